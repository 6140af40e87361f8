package catalog

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testpg"
	"mtm/internal/testutil/testsize"
	"mtm/sql/gateway/internal/graph"
)

// changes each alter what the gateway must know.
var changes = []string{
	"CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'",
	"CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN NOTIFY x; RETURN 1; END'",
	"ALTER TABLE t1 ALTER n SET DEFAULT f(1)", "ALTER TABLE t1 RENAME TO renamed", "ALTER TABLE renamed ALTER n DROP DEFAULT",
	"ALTER TABLE t2 ADD CHECK (f(n) > 0)", "CREATE INDEX i ON t3 (f(n))", "DROP INDEX i",
	"CREATE UNIQUE INDEX CONCURRENTLY u ON t3 ((n + 1))", "DROP INDEX CONCURRENTLY u", "ALTER TABLE t0 DROP CONSTRAINT t0_pkey", "ALTER TABLE t0 ADD UNIQUE (n)",
	"ALTER TABLE t0 ADD CONSTRAINT k FOREIGN KEY (n) REFERENCES t3", "ALTER TABLE t0 DROP CONSTRAINT k", "ALTER TABLE t0 SET UNLOGGED",
	"CREATE POLICY p ON t3 USING (f(n) > 0)", "ALTER POLICY p ON t3 USING (true)",
	"CREATE TRIGGER g AFTER INSERT ON t4 EXECUTE FUNCTION fired()", "ALTER TABLE t4 DISABLE TRIGGER g",
	"CREATE OR REPLACE VIEW v5 AS SELECT n FROM t5 FOR UPDATE", "CREATE RULE r AS ON INSERT TO t5 DO NOTIFY x", "DROP VIEW v5",
	"CREATE DOMAIN d AS int", "ALTER DOMAIN d ADD CHECK (f(VALUE) > 0)", "ALTER DOMAIN d RENAME TO e", "ALTER TABLE t6 ADD m e[]",
	"ALTER TABLE t6 ALTER m TYPE int[]", "CREATE TYPE pair AS (a e)", "ALTER TYPE pair RENAME TO couple",
	"ALTER TABLE t8 INHERIT t7", "ALTER TABLE t8 NO INHERIT t7", "ALTER TABLE t10 ADD FOREIGN KEY (n) REFERENCES t9 ON DELETE CASCADE", "DROP TABLE t10 CASCADE",
	"CREATE OPERATOR !! (FUNCTION = f, RIGHTARG = int)", "CREATE AGGREGATE agg(int) (SFUNC = int4pl, STYPE = int, FINALFUNC = f)",
	"CREATE FUNCTION on_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'", "CREATE EVENT TRIGGER e ON sql_drop EXECUTE FUNCTION on_ddl()",
	"DO $$ BEGIN FOR i IN 11..13 LOOP EXECUTE format('ALTER TABLE t%s ALTER n SET DEFAULT f(1)', i); END LOOP; END $$",
	"DROP FUNCTION f CASCADE",
}

// versionsSQL gives each object of the user's with a number that changes when one of its catalog rows does.
const versionsSQL = `SELECT oid, sum(xmin::text::int8)::int8 FROM (
	SELECT oid, xmin FROM pg_class UNION ALL SELECT oid, xmin FROM pg_proc UNION ALL SELECT oid, xmin FROM pg_type UNION ALL SELECT oid, xmin FROM pg_operator
	UNION ALL SELECT attrelid, xmin FROM pg_attribute UNION ALL SELECT greatest(conrelid, contypid), xmin FROM pg_constraint
	UNION ALL SELECT tgrelid, xmin FROM pg_trigger UNION ALL SELECT ev_class, xmin FROM pg_rewrite UNION ALL SELECT polrelid, xmin FROM pg_policy
	UNION ALL SELECT indrelid, xmin FROM pg_index UNION ALL SELECT inhrelid, xmin FROM pg_inherits UNION ALL SELECT oid, xmin FROM pg_event_trigger) v
	WHERE oid >= 16384 GROUP BY oid`

// database stands in for the write-ahead log: it tells the objects whose own catalog rows have changed.
type database struct {
	*testing.T
	conn     *pgx.Conn
	oid      uint32
	port     int
	versions map[uint32]int64
}

func newDatabase(t *testing.T) *database {
	d := &database{T: t, port: testpg.New(t).Port}
	d.conn = d.connect()
	require.NoError(t, d.conn.QueryRow(t.Context(), "SELECT oid FROM pg_database WHERE datname = current_database()").Scan(&d.oid))
	return d
}

func (d *database) connect() *pgx.Conn {
	conn, err := pgx.Connect(d.Context(), fmt.Sprintf("host=127.0.0.1 port=%d user=postgres jit=off", d.port))
	require.NoError(d, err)
	d.Cleanup(func() { _ = conn.PgConn().Conn().Close() })
	return conn
}

func (d *database) run(sql string) (changed []mtm.CatalogChange) {
	_, err := d.conn.Exec(d.Context(), sql)
	require.NoError(d, err, sql)
	old, oid, version := d.versions, uint32(0), int64(0)
	d.versions = map[uint32]int64{}
	rows, _ := d.conn.Query(d.Context(), versionsSQL)
	_, err = pgx.ForEachRow(rows, []any{&oid, &version}, func() error {
		d.versions[oid] = version
		return nil
	})
	require.NoError(d, err)
	for _, side := range []map[uint32]int64{old, d.versions} {
		for oid := range side {
			if old[oid] != d.versions[oid] {
				changed = append(changed, mtm.CatalogChange{Database: d.oid, OID: oid})
			}
		}
	}
	return changed
}

func (d *database) renew(old *Snapshot, changed []mtm.CatalogChange) *Snapshot {
	fresh, err := old.renewed(d.Context(), d.conn, changed, true, false)
	require.NoError(d, err)
	return fresh
}

func (d *database) readAll() *Snapshot { return d.renew(Empty(), nil) }

// answers are all that r says about the objects that exist.
func (d *database) answers(r *Snapshot) (all []*graph.Reach) {
	rows, _ := d.conn.Query(d.Context(), `SELECT oid, relname::text FROM pg_class WHERE oid >= 16384 UNION ALL SELECT oid, proname FROM pg_proc WHERE oid >= 16384
		UNION ALL SELECT oid, typname FROM pg_type WHERE oid >= 16384 UNION ALL SELECT oid, oprname FROM pg_operator WHERE oid >= 16384 ORDER BY 1`)
	var oid uint32
	var name string
	_, err := pgx.ForEachRow(rows, []any{&oid, &name}, func() error {
		for _, kind := range []graph.Kind{graph.Call, graph.Use, graph.Fill, graph.Change, graph.Type, graph.Field} {
			all = append(all, r.Walk(graph.Node{Kind: kind, OID: oid}), r.Walk(graph.Node{Kind: kind, Name: name}))
		}
		return nil
	})
	require.NoError(d, err)
	return append(all, r.Walk(graph.Node{Kind: graph.Events}))
}

func TestReadingTheChangesEqualsReadingAll(t *testing.T) {
	testsize.Long(t)
	d := newDatabase(t)
	d.run(`CREATE FUNCTION fired() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NOTIFY x; RETURN NULL; END';
		DO $$ BEGIN FOR i IN 0..13 LOOP
			EXECUTE format('CREATE TABLE t%s (n int PRIMARY KEY); CREATE VIEW v%1$s AS SELECT n FROM t%1$s', i);
		END LOOP; END $$`)
	known := d.readAll()
	for _, change := range changes {
		before := known
		known = d.renew(known, d.run(change))
		require.Equal(t, d.answers(d.readAll()), d.answers(known), change)
		require.NotSame(t, before.Index, known.Index, "%s has changed nothing", change)
	}

	d.run("CREATE TABLE untold ()")
	known = d.renew(known, d.run("CREATE TABLE told ()"))
	require.True(t, known.Knows(graph.Node{Kind: graph.Use, Name: "told"}))
	require.False(t, known.Knows(graph.Node{Kind: graph.Use, Name: "untold"}), "all objects were read again")
}

// The write-ahead log has a commit before other sessions see it.
func TestAChangeThatIsNotVisibleYetIsReadAgain(t *testing.T) {
	d := newDatabase(t)
	known, other := d.readAll(), d.connect()
	_, err := other.Exec(t.Context(), "BEGIN; CREATE TABLE late ()")
	require.NoError(t, err)
	change := mtm.CatalogChange{Database: d.oid}
	require.NoError(t, other.QueryRow(t.Context(), "SELECT 'late'::regclass::oid, pg_current_xact_id()::xid").Scan(&change.OID, &change.XID))
	known = d.renew(known, []mtm.CatalogChange{change})
	_, err = other.Exec(t.Context(), "COMMIT")
	require.NoError(t, err)
	require.True(t, d.renew(known, nil).Knows(graph.Node{Kind: graph.Use, Name: "late"}))
}
