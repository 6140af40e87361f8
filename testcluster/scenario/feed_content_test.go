package scenario

import (
	"bytes"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// requireNoViewRowsInFeeds: a subscriber could not apply them. The consumers have the slot outbox.
func requireNoViewRowsInFeeds(t *testing.T, db *pgx.Conn, consumers []*pgx.Conn) {
	execSQL(t, db, "CREATE MATERIALIZED VIEW digest AS SELECT string_agg(md5(random()::text), '') FROM generate_series(1, 500) WITH NO DATA")
	execSQL(t, db, "REFRESH MATERIALIZED VIEW digest; INSERT INTO orders VALUES (2)")
	for _, pg := range consumers {
		require.Equal(t, []string{"table public.orders: INSERT: id[integer]:2"},
			one[[]string](t, pg, "SELECT array_agg(left(data, 60)) FROM pg_logical_slot_get_changes('outbox', NULL, NULL) WHERE data ~ '^table public'"))
		require.Equal(t, one[string](t, db, "TABLE digest"), one[string](t, pg, "TABLE digest"))
		require.Zero(t, one[int](t, pg, "SELECT count(*) FROM pg_class WHERE relrewrite <> 0"))
	}
}

// requireOriginFiltersAreNamed streams from n with and without the option that leaves out origins.
func requireOriginFiltersAreNamed(t *testing.T, n *testcluster.Node) {
	plugin, options := "test_decoding", map[string]string{"whole": `"only-local" '0'`, "filtered": `"only-local" '1'`}
	if one[bool](t, n.ConnectPg(), "SELECT current_setting('server_version_num')::int >= 160000") {
		const rest = ", proto_version '1', publication_names 'of_orders'"
		execSQL(t, n.Connect(), "CREATE PUBLICATION of_orders FOR TABLE orders")
		plugin, options = "pgoutput", map[string]string{"whole": "origin 'any'" + rest, "filtered": "origin 'none'" + rest}
	}
	cfg, err := pgconn.ParseConfig(n.PgURL())
	require.NoError(t, err)
	cfg.RuntimeParams["replication"] = "database"
	for _, slot := range []string{"whole", "filtered"} {
		conn, err := pgconn.ConnectConfig(t.Context(), cfg)
		require.NoError(t, err)
		defer func() { require.NoError(t, conn.Close(t.Context())) }()
		require.NoError(t, conn.Exec(t.Context(), "CREATE_REPLICATION_SLOT "+slot+" TEMPORARY LOGICAL "+plugin).Close())
		conn.Frontend().Send(&pgproto3.Query{String: "START_REPLICATION SLOT " + slot + " LOGICAL 0/0 (" + options[slot] + ")"})
		require.NoError(t, conn.Frontend().Flush())
	}
	n.WaitFor("the warning", func(s testcluster.Status) bool { return bytes.Contains(s.Raw, []byte(`\"filtered\" misses`)) })
	require.NotContains(t, string(n.Status().Raw), `\"whole\" misses`)
}
