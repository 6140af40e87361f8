package rowdigest_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/compare/rowdigest"
	"mtm/testcluster"
)

// releasedKeySQL is the key by which a node of release 0.6.0 repairs a table.
const releasedKeySQL = `SELECT (i.indkey::int2[])[0:i.indnkeyatts - 1] FROM pg_index i WHERE i.indrelid = c.oid AND (i.indisreplident OR i.indisprimary)
	AND NOT EXISTS (SELECT FROM pg_attribute g WHERE g.attrelid = i.indrelid AND g.attgenerated <> '' AND g.attnum = ANY (i.indkey))
	ORDER BY i.indisreplident DESC LIMIT 1`

func TestTheKeyOfATable(t *testing.T) {
	db := testcluster.Start(t, testcluster.Options{Nodes: 1, PostgresOnly: true}).Node(1).ConnectPg()
	const identity = "CREATE UNIQUE INDEX i ON t (b); ALTER TABLE t REPLICA IDENTITY USING INDEX i"
	for indexes, want := range map[string]string{
		"CREATE INDEX ON t (a); CREATE UNIQUE INDEX ON t (a, nullable)":                   "",
		"CREATE UNIQUE INDEX ON t (a, (b + 1)); CREATE UNIQUE INDEX ON t (a) WHERE b > 0": "",
		"ALTER TABLE t ADD UNIQUE (a), ADD PRIMARY KEY (b, a) INCLUDE (nullable)":         "{2,1} t t",
		"ALTER TABLE t ADD PRIMARY KEY (a) DEFERRABLE":                                    "{1} t t",
		"ALTER TABLE t ADD PRIMARY KEY (a); " + identity:                                  "{2} t t",
		"ALTER TABLE t ADD UNIQUE (b), ADD UNIQUE (a) INCLUDE (nullable)":                 "{1} f t",
		"ALTER TABLE t ADD UNIQUE (a), ADD PRIMARY KEY (computed)":                        "{4} f t",
		"ALTER TABLE t ADD PRIMARY KEY (a) INCLUDE (computed)":                            "{1} f t",
	} {
		_, err := db.Exec(t.Context(), `DROP TABLE IF EXISTS t;
			CREATE TABLE t (a int NOT NULL, b int NOT NULL, nullable int, computed int GENERATED ALWAYS AS (a + b) STORED); `+indexes)
		require.NoError(t, err)
		var key string
		var asReleased bool
		require.NoError(t, db.QueryRow(t.Context(), `SELECT concat_ws(' ', k.columns, k.identity, k.strict),
				CASE WHEN k.identity THEN k.columns END IS NOT DISTINCT FROM (`+releasedKeySQL+`)
			FROM pg_class c LEFT JOIN LATERAL (`+rowdigest.KeySQL+`) k ON true WHERE c.oid = to_regclass('t')`).Scan(&key, &asReleased))
		require.Equal(t, want, key, indexes)
		require.True(t, asReleased, indexes)
	}
}
