package initcopy_test

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/logrep/initcopy"
	"mtm/testcluster"
)

// pair is a database of one PostgreSQL that is copied, and an empty one of another.
type pair struct {
	t            *testing.T
	source, dest *testcluster.Node
}

func newPair(t *testing.T) pair {
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, PostgresOnly: true})
	return pair{t, c.Node(1), c.Node(2)}
}

func (p pair) exec(n *testcluster.Node, sql string) {
	p.t.Helper()
	_, err := n.ConnectPg().Exec(p.t.Context(), sql)
	require.NoError(p.t, err, sql)
}

func (p pair) text(n *testcluster.Node, sql string) (text string) {
	p.t.Helper()
	require.NoError(p.t, n.ConnectPg().QueryRow(p.t.Context(), sql).Scan(&text), sql)
	return text
}

// open takes a snapshot of a database of the source.
func (p pair) open(url string) (*initcopy.Source, initcopy.Description) {
	p.t.Helper()
	src, err := initcopy.OpenSource(p.t.Context(), url)
	require.NoError(p.t, err)
	p.t.Cleanup(src.Close)
	require.NoError(p.t, src.Export(p.t.Context()))
	d, err := src.Describe(p.t.Context())
	require.NoError(p.t, err)
	return src, d
}

func (p pair) schema(src *initcopy.Source, section initcopy.Section) string {
	p.t.Helper()
	var script strings.Builder
	require.NoError(p.t, src.Schema(p.t.Context(), section, &script))
	return script.String()
}

func (p pair) rows(src *initcopy.Source, piece initcopy.Piece) *bytes.Buffer {
	p.t.Helper()
	var b bytes.Buffer
	require.NoError(p.t, src.Rows(p.t.Context(), piece, &b))
	return &b
}

// target has the roles of the description.
func (p pair) target(url string, d initcopy.Description) *initcopy.Target {
	p.t.Helper()
	dst, err := initcopy.NewTarget(p.t.Context(), url)
	require.NoError(p.t, err)
	require.NoError(p.t, dst.Roles(p.t.Context(), d, func([]string) error { return nil }))
	return dst
}

// TestTemporaryObjectsAreNoChangeOfTheSchema: other sessions make them all the time.
func TestTemporaryObjectsAreNoChangeOfTheSchema(t *testing.T) {
	p := newPair(t)
	p.exec(p.source, "CREATE TABLE t (id int PRIMARY KEY)")
	src, _ := p.open(p.source.PgURL())
	p.exec(p.source, `CREATE TEMP TABLE a (id serial PRIMARY KEY, x int CHECK (x > 0) DEFAULT 1, y int REFERENCES a); CREATE TEMP VIEW v AS SELECT * FROM t;
		CREATE FUNCTION pg_temp.f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
		CREATE TRIGGER g BEFORE INSERT ON a FOR EACH ROW EXECUTE FUNCTION pg_temp.f();
		CREATE RULE r AS ON DELETE TO a DO INSTEAD NOTHING; CREATE DOMAIN pg_temp.d AS int CHECK (value > 0); CREATE TYPE pg_temp.e AS ENUM ('x')`)
	require.NoError(t, src.Unchanged(t.Context()))
	p.exec(p.source, "CREATE VIEW v AS SELECT * FROM t")
	require.ErrorIs(t, src.Unchanged(t.Context()), initcopy.ErrChanged)
}

// TestViewsThatComeWithThePrimaryKeysAreFilled: pg_dump puts materialized views that group by one, and what is built on them, behind the rows.
func TestViewsThatComeWithThePrimaryKeysAreFilled(t *testing.T) {
	p := newPair(t)
	p.exec(p.source, `CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (1, 'one'), (2, 'two');
		CREATE MATERIALIZED VIEW early AS SELECT count(*) AS n FROM t;
		CREATE MATERIALIZED VIEW late AS SELECT id, name, count(*) AS n FROM t GROUP BY id; CREATE UNIQUE INDEX ON late (id);
		CREATE MATERIALIZED VIEW later AS SELECT sum(id) AS s FROM late; CREATE MATERIALIZED VIEW never AS SELECT name FROM t GROUP BY id WITH NO DATA;
		INSERT INTO t VALUES (3, 'after the views')`)
	src, d := p.open(p.source.PgURL())
	dst := p.target(p.dest.PgURL(), d)
	require.NoError(t, dst.Create(t.Context(), d))
	require.NoError(t, dst.Schema(t.Context(), p.schema(src, initcopy.PreData)))
	require.NoError(t, dst.Mark(t.Context(), d, "", p.schema(src, initcopy.PostData)))
	late, err := dst.LateViews(t.Context(), &d)
	require.NoError(t, err)
	require.Len(t, late, 2)
	require.NoError(t, dst.Views(t.Context(), d, true))
	for n, piece := range d.Pieces {
		require.NoError(t, dst.Rows(t.Context(), n, piece, p.rows(src, piece)))
	}
	post, err := dst.Unmark(t.Context())
	require.NoError(t, err)
	require.NoError(t, dst.Views(t.Context(), d, false))
	require.NoError(t, dst.Schema(t.Context(), post))
	for _, piece := range late {
		require.NoError(t, dst.FillLate(t.Context(), piece, p.rows(src, piece)))
	}
	require.NoError(t, dst.Swap(t.Context()))
	require.Equal(t, "2 3 2 3 f", p.text(p.dest, `SELECT concat_ws(' ', (SELECT n FROM early), (SELECT count(*) FROM t), (SELECT count(*) FROM late), (SELECT s FROM later),
		(SELECT relispopulated FROM pg_class WHERE relname = 'never'))`))
	p.exec(p.dest, "REFRESH MATERIALIZED VIEW CONCURRENTLY late")

	// A DROP DATABASE that is cut off leaves it like this.
	p.exec(p.dest, "UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'mtm_before'")
	require.NoError(t, dst.Clean(t.Context()))
	require.Equal(t, "0", p.text(p.dest, "SELECT count(*)::text FROM pg_database WHERE datname ~ '^mtm'"))
}

// TestACopyOfAnotherEncoding: names and functions are text too.
func TestACopyOfAnotherEncoding(t *testing.T) {
	p := newPair(t)
	const latin = "CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0"
	p.exec(p.source, latin)
	p.exec(p.dest, latin)
	in := func(n *testcluster.Node) string { return strings.Replace(n.PgURL(), "/postgres?", "/latin?", 1) }
	conn := func(n *testcluster.Node) *pgx.Conn {
		db, err := pgx.Connect(t.Context(), in(n))
		require.NoError(t, err)
		t.Cleanup(func() { db.Close(context.Background()) })
		return db
	}
	_, err := conn(p.source).Exec(t.Context(), `CREATE TABLE "Straße" (x text DEFAULT 'é'); INSERT INTO "Straße" VALUES ('ü')`)
	require.NoError(t, err)
	src, d := p.open(in(p.source))
	dst := p.target(in(p.dest), d)
	require.NoError(t, dst.Create(t.Context(), d))
	require.NoError(t, dst.Schema(t.Context(), p.schema(src, initcopy.PreData)))
	require.NoError(t, dst.Mark(t.Context(), d, "", ""))
	require.Len(t, d.Pieces, 1)
	require.NoError(t, dst.Rows(t.Context(), 0, d.Pieces[0], p.rows(src, d.Pieces[0])))
	require.NoError(t, dst.Swap(t.Context()))
	var x string
	require.NoError(t, conn(p.dest).QueryRow(t.Context(), `INSERT INTO "Straße" DEFAULT VALUES RETURNING (SELECT x FROM "Straße") || x`).Scan(&x))
	require.Equal(t, "üé", x)
}

const roleSQL = `SELECT string_agg(concat_ws(' ', rolname, rolsuper, rolcreatedb, rolcanlogin, rolconnlimit, rolpassword, rolvaliduntil, shobj_description(oid, 'pg_authid'),
	(SELECT setconfig FROM pg_db_role_setting WHERE setrole = u.oid AND setdatabase = 0),
	(SELECT string_agg(concat(roleid::regrole, admin), ',' ORDER BY 1) FROM (SELECT roleid, bool_or(admin_option) AS admin FROM pg_auth_members WHERE member = u.oid GROUP BY 1) m)),
	E'\n' ORDER BY rolname) FROM pg_authid u WHERE rolname IN ('boss', 'clerk', 'guest', 'staff')`

// TestRolesBecomeThoseOfTheSource: also those that were there, of an earlier life of the node; but not the one that mtmd has.
func TestRolesBecomeThoseOfTheSource(t *testing.T) {
	p := newPair(t)
	p.exec(p.source, `CREATE ROLE boss CREATEROLE PASSWORD 'b'; CREATE ROLE staff; CREATE ROLE clerk LOGIN PASSWORD 'new' CONNECTION LIMIT 7; CREATE ROLE guest;
		GRANT staff TO boss WITH ADMIN OPTION; GRANT staff TO clerk WITH ADMIN OPTION; SET ROLE boss; GRANT staff TO clerk; RESET ROLE;
		GRANT pg_monitor TO guest; ALTER ROLE clerk SET work_mem = '9MB'; ALTER ROLE postgres PASSWORD 'theirs'; COMMENT ON ROLE staff IS 'all'`)
	p.exec(p.dest, `CREATE ROLE staff LOGIN; CREATE ROLE clerk SUPERUSER PASSWORD 'old' VALID UNTIL '2020-01-01'; CREATE ROLE guest PASSWORD 'old'; CREATE ROLE stranger LOGIN IN ROLE staff, pg_read_all_data, pg_monitor;
		GRANT clerk TO staff; GRANT staff TO guest WITH ADMIN OPTION; SET ROLE guest; GRANT staff TO stranger; RESET ROLE;
		ALTER ROLE clerk SET temp_buffers = '9MB'; ALTER ROLE postgres PASSWORD 'own'; COMMENT ON ROLE clerk IS 'stray'`)
	const own = "SELECT rolpassword FROM pg_authid WHERE rolname = 'postgres'"
	before := p.text(p.dest, own)
	_, d := p.open(p.source.PgURL())
	dst := p.target(p.dest.PgURL(), d)
	for range 2 {
		strangers, err := dst.AlignRoles(t.Context(), d)
		require.NoError(t, err)
		require.Equal(t, []string{"stranger"}, strangers)
		require.Equal(t, p.text(p.source, roleSQL), p.text(p.dest, roleSQL))
		require.Equal(t, before, p.text(p.dest, own))
	}
	require.Equal(t, "pg_monitor", p.text(p.dest, "SELECT string_agg(roleid::regrole::text, ' ') FROM pg_auth_members WHERE member = 'stranger'::regrole"))
	require.NoError(t, dst.LockOut(t.Context(), []string{"stranger", "postgres"}))
	require.Equal(t, "clerk postgres", p.text(p.dest, "SELECT string_agg(rolname, ' ' ORDER BY rolname) FROM pg_roles WHERE rolcanlogin"))
}
