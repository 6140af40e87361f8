package scenario

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestCaptureFaults: whatever keeps a transaction from being decoded, it fails with the cause and the node goes on.
func TestCaptureFaults(t *testing.T) {
	t.Parallel()
	var o testcluster.Options
	o.Nodes, o.Encoding = 2, "WIN1252"
	c := testcluster.Start(t, o)
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE captured (id serial PRIMARY KEY, v text)")
	for _, fault := range []struct {
		name string
		run  func(*testing.T, *testcluster.Cluster)
	}{
		{"invalid bytes", invalidBytes}, {"a client's origin", clientOrigin}, {"slot and publication dropped", slotAndPublicationDropped},
		{"the progress of a client's origin", originProgress},
	} {
		t.Run(fault.name, func(t *testing.T) {
			c := c.For(t)
			fault.run(t, c)
			for _, n := range c.Nodes() {
				execSQL(t, n.Connect(), "INSERT INTO captured (v) VALUES ('goes on')")
			}
			requireNonePrepared(t, c)
			c.RequireEqual()
		})
	}
}

func invalidBytes(t *testing.T, c *testcluster.Cluster) {
	const (
		bad  = "INSERT INTO captured (v) VALUES (chr(129)); " // which has no form in UTF-8
		many = "INSERT INTO captured (v) SELECT repeat('x', 200) FROM generate_series(1, 3000); "
	)
	for _, sql := range []string{bad, bad + many, "NOTIFY somebody; " + bad} {
		db := c.Node(1).Connect()
		commit := func() string { return stateOf(t, db, "BEGIN; "+sql+"COMMIT") }
		code := commit()
		// A held-open commit fails with 40001 if the stream restarts just then, as it does after each transaction that cannot be decoded.
		for try := 1; try < 5 && code == "40001" && strings.HasPrefix(sql, "NOTIFY"); try++ {
			code = commit()
		}
		require.Equal(t, "22P05", code, sql)
	}
}

func clientOrigin(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execSQL(t, db, "SELECT pg_replication_origin_create('loader')")
	execSQL(t, db, "SELECT pg_replication_origin_session_setup('loader')")
	execSQL(t, db, "INSERT INTO captured (v) VALUES ('loaded')")
	require.Equal(t, 1, one[int](t, c.Node(2).Connect(), "SELECT count(*) FROM captured WHERE v = 'loaded'"))

	db = c.Node(2).Connect() // in a transaction that is held open
	execSQL(t, db, "SELECT pg_replication_origin_create('loader'), pg_replication_origin_session_setup('loader')")
	execSQL(t, db, "INSERT INTO captured (v) VALUES ('loaded'); NOTIFY loaded")
	require.Equal(t, 2, one[int](t, c.Node(1).Connect(), "SELECT count(*) FROM captured WHERE v = 'loaded'"))
}

const readSlot = "SELECT coalesce(string_agg(slot_name, ',' ORDER BY slot_name), '') FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid"

// awaitNewSlot waits until node 1 is online with another slot than the one it read before, and returns its name.
func awaitNewSlot(t *testing.T, c *testcluster.Cluster, pg *pgx.Conn, before string) (now string) {
	await(t, c, "a new slot", func() error {
		if now = one[string](t, pg, readSlot); now == "" || now == before {
			return errors.New("it reads " + now)
		}
		return nil
	})
	c.WaitOnline()
	return now
}

func slotAndPublicationDropped(t *testing.T, c *testcluster.Cluster) {
	n := c.Node(1)
	pg, direct, idle := n.ConnectPg(), n.ConnectPg(), n.Connect()
	execSQL(t, pg, "SET default_transaction_read_only = off; SET session_replication_role = replica")

	// Open transactions keep PostgreSQL from making a slot. The node ends those of its clients, and does not serve while it waits for others.
	execSQL(t, direct, "BEGIN; SELECT pg_current_xact_id()")
	before := one[string](t, pg, readSlot)
	execSQL(t, idle, "BEGIN; INSERT INTO captured (v) VALUES ('left open')")
	await(t, c, "the slot to be dropped", func() error {
		_, err := pg.Exec(t.Context(), "SELECT pg_terminate_backend(active_pid, 1000), pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
		return err
	})
	n.WaitStatus("recovery")
	execSQL(t, direct, "COMMIT")
	before = awaitNewSlot(t, c, pg, before) // a second look might find none: capture may connect once more
	require.NotEmpty(t, stateOf(t, idle, "COMMIT"))

	execSQL(t, pg, "DELETE FROM pg_publication WHERE pubname = 'mtm'") // no event trigger sees it
	awaitNewSlot(t, c, pg, before)
}

// emitUnseen has an ordinary role emit messages, as the only writes of their transactions, by code that no statement names.
func emitUnseen(t *testing.T, db *pgx.Conn, emit func(content string) string) {
	execAll(t, db, "CREATE ROLE sender; GRANT CREATE ON SCHEMA public TO sender", "SET SESSION AUTHORIZATION sender",
		`CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_logical_emit_message(true, ''outbox'', TG_ARGV[0]); RETURN NULL; END';
		CREATE FUNCTION run(text) RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE $1; END';
		CREATE TABLE watched (id int PRIMARY KEY); CREATE TRIGGER tell AFTER UPDATE ON watched EXECUTE FUNCTION tell('trigger');
		CREATE VIEW outgoing AS SELECT 1 AS id; CREATE TRIGGER tell INSTEAD OF INSERT ON outgoing FOR EACH ROW EXECUTE FUNCTION tell('view')`,
		"UPDATE watched SET id = 1", "INSERT INTO outgoing VALUES (1)")
	execSQL(t, db, "SELECT run($1)", "SELECT "+emit("dynamic"))
	execAll(t, db, "CREATE FUNCTION pg_temp.own() RETURNS pg_lsn LANGUAGE sql RETURN "+emit("private"), "SELECT pg_temp.own()")
}

// TestClientMessages: a consumer on any node gets each of a client's messages once, whatever else its transaction did.
func TestClientMessages(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2})
	db := c.Node(1).Connect()
	execSQL(t, db, "CREATE TABLE orders (id int PRIMARY KEY)")
	var consumers []*pgx.Conn
	for _, n := range c.Nodes() {
		consumers = append(consumers, n.ConnectPg())
		execSQL(t, consumers[n.ID-1], "SELECT pg_create_logical_replication_slot('outbox', 'test_decoding', true)")
	}
	emit := func(content string) string { return "pg_logical_emit_message(true, 'outbox', '" + content + "')" }
	execSQL(t, db, "BEGIN; INSERT INTO orders VALUES (1); SELECT "+emit("rows")+"; COMMIT")
	execSQL(t, db, "SELECT "+emit("alone"))
	execSQL(t, db, "SELECT pg_logical_emit_message(true, 'outbox', $1::text)", "bound")
	for _, sql := range []string{"BEGIN READ ONLY", "SELECT " + emit("block"), "COMMIT"} {
		execSQL(t, db, sql)
	}
	execSQL(t, db, "DO $$ BEGIN PERFORM "+emit("do")+"; BEGIN PERFORM "+emit("undone")+
		"; INSERT INTO orders SELECT generate_series(10, 9000); INSERT INTO orders VALUES (1); EXCEPTION WHEN unique_violation THEN END; END $$")
	execSQL(t, db, "CREATE FUNCTION publish() RETURNS pg_lsn LANGUAGE sql RETURN "+emit("function"))
	execSQL(t, db, "SELECT publish()")
	execSQL(t, db, "CREATE TEMP TABLE scratch (a int)")
	execSQL(t, db, "BEGIN; INSERT INTO scratch VALUES (1); SELECT "+emit("temporary")+"; COMMIT")
	emitUnseen(t, c.Node(1).Connect(), emit)
	execSQL(t, db, "SELECT run($1)", "INSERT INTO scratch SELECT 1 FROM "+emit("beside"))
	for _, pg := range consumers {
		got := one[[]string](t, pg, "SELECT array_agg(split_part(data, 'content:', 2)) FROM pg_logical_slot_get_changes('outbox', NULL, NULL) WHERE data ~ 'prefix: outbox'")
		require.Equal(t, "rows alone bound block do function temporary trigger view dynamic private beside", strings.Join(got, " "))
	}
	requireNoViewRowsInFeeds(t, db, consumers)
	requireOriginFiltersAreNamed(t, c.Node(2))
}
