package scenario

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// A commit asks only about the sequences and tables that its code reaches. These are ways to one that the code does not name.

// reachedSchema is made anew for each way. Its functions and its domain each insert ten rows into the table drawn.
// Its sequence is beyond the first values, which the other nodes need not follow.
const reachedSchema = `CREATE SCHEMA %[1]s; SET search_path = %[1]s; CREATE SEQUENCE s; SELECT setval('s', 1601); CREATE TABLE plain (n int); CREATE TABLE drawn (id bigint DEFAULT nextval('s'), n int);
	CREATE FUNCTION draw() RETURNS int LANGUAGE plpgsql AS 'BEGIN INSERT INTO drawn (n) SELECT generate_series(1, 10); RETURN 1; END';
	CREATE FUNCTION draws() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM draw(); RETURN NULL; END'; CREATE DOMAIN d AS int CHECK (draw() > 0);`

const tenRows = " SELECT generate_series(1, 10)"

// waysToASequence have statements that | separates. Those of define run in the session that then runs those of use.
var waysToASequence = []struct{ define, use string }{
	{"CREATE VIEW v AS SELECT n FROM drawn", "INSERT INTO v" + tenRows},
	{"CREATE VIEW v AS TABLE plain|ALTER VIEW v ALTER n SET DEFAULT nextval('s')", "INSERT INTO v VALUES (DEFAULT), (DEFAULT)"},
	{"CREATE DOMAIN id AS int DEFAULT nextval('s')|ALTER TABLE plain ADD id id", "INSERT INTO plain" + tenRows},
	{"ALTER TABLE plain ADD id int|ALTER TABLE plain ALTER id SET DEFAULT nextval('s'::text)", "INSERT INTO plain" + tenRows},
	{"CREATE RULE r AS ON INSERT TO plain DO ALSO INSERT INTO drawn (n) VALUES (NEW.n)", "INSERT INTO plain" + tenRows},
	{"CREATE TEMPORARY VIEW v AS SELECT draw()", "BEGIN|TABLE v|COMMIT"},
	{"CREATE TEMPORARY TABLE scratch (n int, id int DEFAULT nextval('s'))", "INSERT INTO scratch" + tenRows},
	{"SELECT draw()", "UPDATE drawn SET id = DEFAULT"},
	{"SELECT draw()", "UPDATE drawn SET (id, n) = (DEFAULT, 1)"},
	{"SELECT draw()|PREPARE u AS UPDATE drawn SET id = DEFAULT", "BEGIN|UPDATE drawn SET n = 0|EXECUTE u|COMMIT|DEALLOCATE u"},
	{"SELECT draw()", "BEGIN|UPDATE drawn SET n = 0|COPY drawn (n) FROM PROGRAM 'seq 10'|COMMIT"},
	{"", "MERGE INTO drawn USING generate_series(1, 10) g ON false WHEN NOT MATCHED THEN INSERT (n) VALUES (g)"},
	{"INSERT INTO plain VALUES (1)|CREATE TRIGGER g AFTER UPDATE ON plain EXECUTE FUNCTION draws()", "UPDATE plain SET n = 2"},
	{"SELECT draw()|CREATE VIEW v AS TABLE drawn|CREATE RULE r AS ON UPDATE TO v DO INSTEAD UPDATE drawn SET id = DEFAULT", "UPDATE v SET n = 2"},
	{"PREPARE p AS SELECT draw()", "BEGIN|EXECUTE p|COMMIT|DEALLOCATE p"},
	{"CREATE TABLE a (a d)", "BEGIN|SELECT '{(1)}'::_a|COMMIT"},
	{"CREATE FUNCTION key(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN nextval(''s''); END'|" +
		"CREATE TABLE whole (n int) PARTITION BY LIST (key(n))|CREATE TABLE part PARTITION OF whole DEFAULT", "INSERT INTO whole" + tenRows},
	{"CREATE FUNCTION f() RETURNS void LANGUAGE plpgsql AS 'DECLARE a d := 1; BEGIN END'|SELECT f()|ALTER DOMAIN d RENAME TO e", "BEGIN|SELECT f()|COMMIT"},
	{"CREATE VIEW v AS SELECT nextval('s') FROM generate_series(1, 10)", "CREATE TABLE copied AS (TABLE v)"},
	{"CREATE UNIQUE INDEX ON drawn (n)|SELECT draw()", "BEGIN|INSERT INTO drawn (n)" + tenRows + " ON CONFLICT DO NOTHING|COMMIT"},
	{"", "BEGIN|SELECT set_config(concat('track_', 'counts'), 'off', true)|SELECT draw()|SELECT set_config(concat('track_', 'counts'), 'on', true)|COMMIT"},
	{"CREATE TABLE later (n int)|CREATE CONSTRAINT TRIGGER g AFTER INSERT ON later INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION draws()|" +
		"CREATE FUNCTION again() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN SET CONSTRAINTS ALL DEFERRED; INSERT INTO later VALUES (1); RETURN NULL; END'|" +
		"CREATE CONSTRAINT TRIGGER g AFTER INSERT ON plain INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION again()", "INSERT INTO plain VALUES (1)"},
}

// reached is a session on node 1 with a schema of its own.
type reached struct {
	*testing.T
	c      *testcluster.Cluster
	db     *pgx.Conn
	schema string
}

func (r reached) run(script string) {
	r.Helper()
	sendEach(r.T, r.db, strings.Split(script, "|")...)
}

// requireFollowed checks that node 2 continues behind what use has drawn on node 1, and has its rows.
func (r reached) requireFollowed(what string, use func()) {
	r.Helper()
	last, rows := "SELECT coalesce(pg_sequence_last_value('"+r.schema+".s'), 0)", "SELECT count(*) FROM "+r.schema+".drawn"
	origin, peer := r.c.Node(1).ConnectPg(), r.c.Node(2).Connect()
	r.run("SELECT 1") // the first block after DDL would ask pg_locks
	before := one[int](r, origin, last)
	use()
	after := one[int](r, origin, last)
	require.Greater(r, after, before, "%s has drawn nothing", what)
	require.Greater(r, one[int](r, peer, "SELECT nextval('"+r.schema+".s')"), after, what)
	require.Equal(r, one[int](r, origin, rows), one[int](r, peer, rows), what)
	_, _ = origin.Close(r.Context()), peer.Close(r.Context())
}

func idsByEveryWay(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	made := 0
	fresh := func() reached {
		made++
		r := reached{t, c, c.Node(1).Connect(), fmt.Sprint("reached", made)}
		r.run(fmt.Sprintf(reachedSchema, r.schema))
		return r
	}
	for _, way := range waysToASequence {
		r := fresh()
		r.run(way.define)
		r.requireFollowed(way.use, func() { r.run(way.use) })
		_ = r.db.Close(t.Context())
	}
	fresh().byPortal()
	fresh().byPassingVersion()
}

// byPortal binds a statement that only FETCH runs.
func (r reached) byPortal() {
	r.requireFollowed("a portal", func() {
		r.run("BEGIN")
		front := r.db.PgConn().Frontend()
		front.Send(&pgproto3.Parse{Query: "SELECT draw()"})
		front.Send(&pgproto3.Bind{DestinationPortal: "bound"})
		front.Send(&pgproto3.Sync{})
		require.NoError(r, front.Flush())
		for ready := false; !ready; {
			m, err := front.Receive()
			require.NoError(r, err)
			_, ready = m.(*pgproto3.ReadyForQuery)
		}
		r.run("FETCH ALL bound|COMMIT")
	})
}

// byPassingVersion has a statement call a version of a function that is made and replaced again while that statement runs.
func (r reached) byPassingVersion() {
	define := "CREATE OR REPLACE FUNCTION " + r.schema + ".f() RETURNS void LANGUAGE plpgsql AS 'BEGIN %s END'"
	r.run(fmt.Sprintf(define, "") + `|CREATE TABLE first (); CREATE TABLE second ()|CREATE FUNCTION calls() RETURNS void LANGUAGE plpgsql AS
		'BEGIN PERFORM FROM first; PERFORM f(); PERFORM FROM second; END'`)
	other, watcher := r.c.Node(1).Connect(), r.c.Node(1).ConnectPg()
	r.requireFollowed("a passing version", func() {
		holders := []*pgx.Conn{r.c.Node(1).ConnectPg(), r.c.Node(1).ConnectPg()}
		sendEach(r.T, holders[0], "BEGIN READ WRITE", "LOCK "+r.schema+".first")
		sendEach(r.T, holders[1], "BEGIN READ WRITE", "LOCK "+r.schema+".second")
		r.run("BEGIN|INSERT INTO plain VALUES (1)")
		done := sendAside(r.T, r.db, "SELECT calls()")
		for i, step := range []struct{ table, body string }{{"first", "PERFORM draw();"}, {"second", ""}} {
			await(r, r.c, "the statement waits", func() error {
				return watcher.QueryRow(r.Context(), "SELECT FROM pg_locks WHERE NOT granted AND relation = $1::text::regclass", r.schema+"."+step.table).Scan()
			})
			sendEach(r.T, other, fmt.Sprintf(define, step.body))
			sendEach(r.T, holders[i], "ROLLBACK")
		}
		require.NoError(r, <-done)
		r.run("COMMIT")
	})
}

// idsAfterChanges checks that a commit goes by what a sequence is now, and not by what the gateway has read before.
func idsAfterChanges(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	r, peer := reached{t, c, c.Node(1).Connect(), "changed"}, c.Node(2).Connect()
	r.run(fmt.Sprintf(reachedSchema, r.schema) + "ALTER SEQUENCE s OWNED BY drawn.id")
	awaitAlone := func(what string) { // a change on one node reaches the gateway within a second
		const last = "SELECT pg_sequence_last_value('changed.s')"
		await(t, c, "a draw "+what, func() error {
			before := one[int](t, peer, last)
			r.run(drawTen)
			return peer.QueryRow(t.Context(), "SELECT WHERE ("+last+") = $1", before).Scan()
		})
	}
	r.requireFollowed("at first", func() { r.run(drawTen) })
	r.run("SET mtm.sequence_mode = step|SELECT mtm.alter_sequences()")
	awaitAlone("in step mode")
	r.run("SET mtm.sequence_mode = ascending|SELECT mtm.alter_sequences()")
	r.requireFollowed("in ascending mode again", func() { r.run(drawTen) })
	r.run("SELECT mtm.make_table_local('drawn')")
	awaitAlone("of a local table")
}
