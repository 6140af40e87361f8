package catalog

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testpg"
	"mtm/internal/testsize"
)

// changes each alter what the gateway must know.
var changes = []string{
	"CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'",
	"CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN NOTIFY x; RETURN 1; END'",
	"ALTER TABLE t1 ALTER n SET DEFAULT f(1)", "ALTER TABLE t1 RENAME TO renamed", "ALTER TABLE renamed ALTER n DROP DEFAULT",
	"ALTER TABLE t2 ADD CHECK (f(n) > 0)", "CREATE INDEX i ON t3 (f(n))", "DROP INDEX i",
	"CREATE POLICY p ON t3 USING (f(n) > 0)", "ALTER POLICY p ON t3 USING (true)",
	"CREATE TRIGGER g AFTER INSERT ON t4 EXECUTE FUNCTION fired()", "ALTER TABLE t4 DISABLE TRIGGER g",
	"CREATE OR REPLACE VIEW v5 AS SELECT n FROM t5 FOR UPDATE", "CREATE RULE r AS ON INSERT TO t5 DO NOTIFY x", "DROP VIEW v5",
	"CREATE DOMAIN d AS int", "ALTER DOMAIN d ADD CHECK (f(VALUE) > 0)", "ALTER DOMAIN d RENAME TO e", "ALTER TABLE t6 ADD m e[]",
	"ALTER TABLE t6 ALTER m TYPE int[]", "CREATE TYPE pair AS (a e)", "ALTER TYPE pair RENAME TO couple",
	"ALTER TABLE t8 INHERIT t7", "ALTER TABLE t8 NO INHERIT t7", "ALTER TABLE t60 ADD FOREIGN KEY (n) REFERENCES t9 ON DELETE CASCADE", "DROP TABLE t60 CASCADE",
	"CREATE OPERATOR !! (FUNCTION = f, RIGHTARG = int)", "CREATE AGGREGATE agg(int) (SFUNC = int4pl, STYPE = int, FINALFUNC = f)",
	"CREATE FUNCTION on_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'", "CREATE EVENT TRIGGER e ON sql_drop EXECUTE FUNCTION on_ddl()",
	"DO $$ BEGIN FOR i IN 11..59 BY 2 LOOP EXECUTE format('ALTER TABLE t%s ALTER n SET DEFAULT f(1)', i); END LOOP; END $$", // more than maxReads
	"DROP FUNCTION f CASCADE",
}

func TestReadingTheChangesEqualsReadingAll(t *testing.T) {
	testsize.Long(t)
	ctx := t.Context()
	conn, err := pgx.Connect(ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=postgres jit=off", testpg.New(t).Port))
	require.NoError(t, err)
	defer func() { _ = conn.Close(ctx) }()
	after := func(sql string, old *Snapshot) *Snapshot {
		_, err := conn.Exec(ctx, sql)
		require.NoError(t, err, sql)
		fresh, err := readSnapshot(ctx, conn, old)
		require.NoError(t, err)
		return fresh
	}
	known := after(`CREATE FUNCTION fired() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
		DO $$ BEGIN FOR i IN 0..60 LOOP
			EXECUTE format('CREATE TABLE t%s (n int PRIMARY KEY); CREATE VIEW v%1$s AS SELECT n FROM t%1$s', i);
			PERFORM lo_create(0) FROM generate_series(1, 64); -- the next is in another range
		END LOOP; END $$`, &Snapshot{})
	untouched := func() *edgeRow { return &known.ranges[firstUserOID>>rangeBits].edges[0] }
	first := untouched()
	for _, change := range changes {
		functions, edges := known.ranges.content()
		known = after(change, known)
		whole := after("", &Snapshot{builtins: known.builtins})
		require.Equal(t, whole, known, change)
		newFunctions, newEdges := known.ranges.content()
		require.NotEqual(t, fmt.Sprint(functions, edges), fmt.Sprint(newFunctions, newEdges), change)
		require.Same(t, first, untouched(), "%s has read another table again", change)
	}
}
