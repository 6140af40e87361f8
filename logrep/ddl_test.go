package logrep_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/pgtest"
)

func TestDDLThenRowsInOneTransaction(t *testing.T) {
	p := newPair(t)
	c := p.Commit(pgtest.Join(pgtest.Text("CREATE TABLE t (id int PRIMARY KEY, v int)"), []string{"INSERT INTO t VALUES (1, 10)"},
		pgtest.Text("ALTER TABLE t ALTER v TYPE text USING 'x' || v, ADD w numeric DEFAULT 1.50"), []string{"INSERT INTO t VALUES (2, 'two')", "UPDATE t SET v = 'y', w = 0.1"},
		pgtest.Text("ALTER TABLE t DROP COLUMN v"), []string{"INSERT INTO t SELECT g, g FROM generate_series(3, 100) g"},
		pgtest.Text("CREATE TYPE mood AS ENUM ('a'); CREATE TABLE m (x mood PRIMARY KEY)"), []string{"INSERT INTO m VALUES ('a')"})...)
	require.True(t, c.Payload.Has(mtm.PayloadDDL))
	require.Equal(t, 100+1, p.Same("t", "m"))
	// Statements that other workers prepared before the change still do right.
	p.Commit("INSERT INTO t VALUES (200, 1)", "UPDATE t SET w = 2 WHERE id = 200")
	p.Commit(pgtest.Text("ALTER TABLE t ALTER w TYPE float8, ADD j jsonb")...)
	p.Commit("INSERT INTO t VALUES (201, 0.1, '{}')", "UPDATE t SET w = 1e-300 WHERE id = 200", "DELETE FROM t WHERE id < 50")
	p.Same("t")
	p.Commit(pgtest.Text("DROP TABLE t")...)
	require.Empty(t, p.B.Rows("SELECT 1 FROM pg_class WHERE relname = 't'"))
}

func TestDDLRunsInTheSurroundingsOfItsClient(t *testing.T) {
	p := newPair(t, "DO $$ BEGIN CREATE ROLE ddl_owner; EXCEPTION WHEN duplicate_object THEN NULL; END $$", "CREATE SCHEMA s AUTHORIZATION ddl_owner")
	p.A.Exec("SET search_path = s, public; SET check_function_bodies = off; SET DateStyle = 'German'")
	d := ddltext.Message{Role: "ddl_owner", SessionUser: "postgres", SearchPath: "s, public",
		Settings: map[string]string{"check_function_bodies": "off", "DateStyle": "German, DMY", "session_replication_role": "origin", "my.own": "1", "not_in_this_version": "1"}}
	d.Text = "CREATE TABLE t (id int PRIMARY KEY, d date DEFAULT '02.03.2024')"
	f := d
	f.Text = "CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT nothing FROM nowhere'"
	p.A.Exec("SET ROLE ddl_owner")
	p.Commit(pgtest.Join(pgtest.DDL(d), []string{"RESET DateStyle", "INSERT INTO t (id) VALUES (1)"}, pgtest.DDL(f))...)
	p.A.Exec("RESET ROLE; RESET DateStyle")
	require.Equal(t, 1, p.Same("s.t"))
	sql := "SELECT pg_get_userbyid(relowner), (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = c.oid) FROM pg_class c WHERE relname = 't'"
	require.Equal(t, p.A.Rows(sql), p.B.Rows(sql))
	p.Commit("INSERT INTO s.t VALUES (2)") // the worker is itself again
	p.Same("s.t")
}

func TestTableAsExecute(t *testing.T) {
	p := newPair(t)
	p.A.Exec("PREPARE q (int) AS SELECT random() AS r, $1 AS i")
	for i, sql := range []string{"CREATE TABLE e AS EXECUTE q(5)", "EXPLAIN (ANALYZE, COSTS OFF) CREATE TABLE f AS EXECUTE q(6)",
		"EXPLAIN ANALYZE VERBOSE CREATE TABLE g AS SELECT random() AS r"} {
		d := ddltext.Message{Text: sql}
		if i < 2 {
			d.Prepared, d.Prepare = "q", "PREPARE q (int) AS SELECT random() AS r, $1 AS i;"
		}
		p.Commit(pgtest.DDL(d)...)
	}
	require.Equal(t, 3, p.Same("e", "f", "g"))
}

func TestRowsThatDDLMadeAreEqual(t *testing.T) {
	p := newPair(t, "CREATE TABLE src (id int PRIMARY KEY); INSERT INTO src SELECT generate_series(1, 100)")
	for _, sql := range []string{
		"CREATE TABLE c1 AS SELECT id, random() r FROM src",
		"CREATE TABLE IF NOT EXISTS c2 (a, b) AS SELECT id, random() FROM src WITH DATA ; -- done",
		"CREATE TABLE c3 AS SELECT id, random() FROM src WITH NO DATA",
		"SELECT id, random() AS r INTO c4 FROM src WHERE id < 50",
		"WITH x AS (SELECT id, random() AS r FROM src) SELECT r, id INTO TABLE public.c5 FROM x /* ; */",
		"CREATE TABLE c6 (id int, r float8 GENERATED ALWAYS AS (id * 2) STORED)",
	} {
		p.Commit(pgtest.Text(sql)...)
	}
	require.Equal(t, 100+100+49+100, p.Same("c1", "c2", "c3", "c4", "c5", "c6"))
	// Row changes of a statement whose text runs here are not applied twice.
	p.Commit(pgtest.Join(pgtest.Text("DO $$ BEGIN INSERT INTO src VALUES (1000); CREATE TABLE c7 (id int); END $$"), []string{"INSERT INTO c7 VALUES (1)"})...)
	require.Equal(t, 101+1, p.Same("src", "c7"))
}

func TestDDLThatFailsIsTold(t *testing.T) {
	p := newPair(t)
	p.B.Exec("CREATE TABLE t (id int)")
	c := p.Prepare(pgtest.Text("CREATE TABLE t (id int)")...)
	err := p.Apply(c)
	require.NotNil(t, err)
	require.Equal(t, "42P07", err.Code)
	p.Finish(c.GID, false)
	c = p.Prepare(pgtest.Say("mtm.ddl", `{"v": 2, "text": "SELECT 1"}`))
	require.Equal(t, mtm.CodeNotSupported, p.Apply(c).Code)
	p.Finish(c.GID, false)
	p.Commit(pgtest.Text("CREATE TABLE x (id int)")...)
}

// Event triggers do not fire where rows are applied: what they write travels. Before the statement, after it, and beside one that is not sent.
func TestRowsThatEventTriggersWrite(t *testing.T) {
	p := newPair(t, "CREATE TABLE seen (n int PRIMARY KEY)", "CREATE TABLE t (id int PRIMARY KEY)")
	say := func(what, content string) string {
		return fmt.Sprintf("SELECT mtm.say('mtm.ddl%s', '%s')", what, content)
	}
	around := func(n int, sql, scope string) []string {
		steps := pgtest.Text(sql)
		return []string{
			steps[0], say("before", ""), fmt.Sprintf("INSERT INTO seen VALUES (%d)", n), say("run", ""), steps[1], say("end", scope),
			fmt.Sprintf("INSERT INTO seen VALUES (%d)", n+1), say("end", scope),
		}
	}
	p.Commit(around(1, "DROP TABLE t", "permanent")...)
	for n, scope := range []string{"temporary", "nothing"} {
		steps := around(3+2*n, "DROP TABLE t", scope)
		steps[4] = "SELECT 'it was temporary, or there was none'"
		c := p.Commit(steps...)
		require.False(t, c.Payload.Has(mtm.PayloadDDL))
	}
	require.Equal(t, 6, p.Same("seen"))
	c := p.Prepare(pgtest.Join(pgtest.Text("DROP TABLE t")[:1], []string{say("end", "nothing")})...)
	require.True(t, c.Payload.Has(mtm.PayloadEmpty), "else it would be an incident when it is committed plainly")
	p.Finish(c.GID, false)
	require.Empty(t, p.B.Rows("SELECT 1 FROM pg_class WHERE relname = 't'"))
}
