package scenario

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

const (
	smallSchema = `CREATE TABLE owners (id int PRIMARY KEY); INSERT INTO owners VALUES (1);
		CREATE TABLE orders (id bigserial PRIMARY KEY, parent int REFERENCES owners); CREATE TABLE counter (id int PRIMARY KEY, n int);
		INSERT INTO counter VALUES (1, 0); CREATE SEQUENCE cached CACHE 10;
		CREATE FUNCTION place() RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO orders DEFAULT VALUES; END';
		CREATE FUNCTION quiet() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT n FROM counter WHERE id = 1); END';
		CREATE TABLE items (id bigserial PRIMARY KEY, parent bigint REFERENCES orders, product int REFERENCES counter);
		CREATE ROLE app; CREATE TABLE notes (id bigserial PRIMARY KEY, parent bigint REFERENCES notes); ALTER TABLE notes OWNER TO app; INSERT INTO notes VALUES (0);
		CREATE TABLE events (id bigserial, tenant int) PARTITION BY LIST (tenant); CREATE TABLE events0 PARTITION OF events FOR VALUES IN (0)`
	// growSchema adds the objects with number %[1]d.
	growSchema = `CREATE TABLE t%[1]d (id serial PRIMARY KEY, parent int REFERENCES t%[1]d, made timestamptz DEFAULT now());
		CREATE FUNCTION f%[1]d() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM t%[1]d';
		CREATE TABLE events%[1]d PARTITION OF events FOR VALUES IN (%[1]d);`

	addedTables = 200
	lockHolders = 10 // each has read all added tables
	explainRuns = 3
)

// sized are transactions whose cost must not depend on the rest of the database. | separates statements. Each runs in a session of its own.
var sized = []struct{ once, measured, undo string }{
	{measured: "INSERT INTO orders (parent) VALUES (1)"},
	{once: "SET ROLE app", measured: "INSERT INTO notes (parent) VALUES (0)"},
	{measured: "UPDATE counter SET n = n + 1 WHERE id = 1"},
	{measured: "INSERT INTO events (tenant) VALUES (0)"},
	{measured: "INSERT INTO orders VALUES (-nextval('cached'))"},
	{measured: "SELECT place()"},
	{measured: "SELECT quiet()"},
	{measured: "BEGIN ISOLATION LEVEL SERIALIZABLE|SELECT FROM owners WHERE id = 1|UPDATE counter SET n = 0 WHERE id = 1|COMMIT"},
	{measured: "BEGIN|SELECT FROM counter WHERE id = 1 FOR UPDATE|COMMIT"},
	{measured: "BEGIN|SELECT pg_advisory_xact_lock(1)|INSERT INTO orders DEFAULT VALUES|COMMIT"},
	{once: "CREATE TEMPORARY TABLE scratch (n int)", measured: "INSERT INTO orders DEFAULT VALUES"},
	{once: "CREATE TEMPORARY TABLE scratch (n int)", measured: "INSERT INTO scratch VALUES (1)"},
	{measured: "CREATE TABLE made (id bigserial PRIMARY KEY)|INSERT INTO made DEFAULT VALUES", undo: "DROP TABLE made"},
	{measured: "ALTER TABLE counter ADD added text|ALTER TABLE counter DROP added"},
	{measured: "CREATE INDEX made ON counter (n)", undo: "DROP INDEX made"},
}

// explainer runs statements on node 1 of two, and tells which queries they cause.
type explainer struct {
	*testing.T
	c    *testcluster.Cluster
	peer *pgx.Conn
}

func (e explainer) logs(on bool) {
	for _, n := range e.c.Nodes() {
		db, want := n.ConnectPg(), map[bool]string{true: "0", false: "-1"}[on]
		execAll(e, db, "ALTER SYSTEM SET auto_explain.log_min_duration = "+want, "SELECT pg_reload_conf()")
		await(e, e.c, "the setting", func() error {
			return db.QueryRow(e.Context(), "SELECT WHERE current_setting('auto_explain.log_min_duration') = $1", want).Scan()
		})
	}
}

func (e explainer) queries(once, measured, undo string) (least []explainedQuery) {
	db := connectAs(e, e.c.Node(1), "postgres", map[string]string{"application_name": "client"}, nil)
	defer func() { _ = db.Close(e.Context()) }()
	run := func(script string) {
		sendEach(e.T, db, strings.FieldsFunc(script, func(r rune) bool { return r == '|' })...)
		execSQL(e, e.peer, "SELECT FROM owners") // waits for the peer's commit
	}
	run(once)
	for i := range 1 + explainRuns {
		if found := explained(e.T, e.c, func() { run(measured) }); i == 1 { // the first run fills the caches
			least = found
		} else {
			least = leastOf(least, found)
		}
		run(undo)
	}
	return least
}

func (e explainer) allSized() (all [][]explainedQuery) {
	e.logs(true)
	defer e.logs(false)
	for _, s := range sized {
		all = append(all, e.queries(s.once, s.measured, s.undo))
	}
	return all
}

func TestCostDoesNotGrowWithTheDatabase(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoProxy: true, Settings: explainSettings})
	c.Node(2).StopMtmd()
	c.Node(2).StartMtmd("MTM_EXPLAIN_WORKERS=1")
	c.WaitOnline()
	db := c.Node(1).Connect()
	execSQL(t, db, smallSchema)
	e := explainer{t, c, connectAs(t, c.Node(2), "postgres", map[string]string{"application_name": "waiting"}, nil)}
	e.logs(true)
	if one[int](t, db, "SELECT current_setting('server_version_num')::int / 10000") == 15 { // later versions take other branches
		datadriven.RunTest(t, "testdata/size/queries", e.transcript)
	}
	small := e.allSized()

	var grow, read strings.Builder
	for i := 1; i <= addedTables; i++ {
		_, _ = fmt.Fprintf(&grow, growSchema, i)
		_, _ = fmt.Fprintf(&read, "SELECT FROM t%d;", i)
		if i%20 == 0 || i == addedTables { // on a busy machine, all at once take longer than a statement may
			execSQL(t, db, grow.String())
			grow.Reset()
		}
	}
	for _, n := range c.Nodes() {
		for range lockHolders {
			sendEach(t, n.Connect(), "BEGIN", read.String())
		}
	}
	for _, statistics := range []string{"SELECT", "ANALYZE pg_class, pg_attribute, pg_depend, pg_constraint, pg_index, pg_trigger, pg_type, pg_proc, pg_inherits, pg_sequence"} {
		for _, n := range c.Nodes() { // plans are made for the small catalogs first, and then for the large ones
			execAll(t, n.ConnectPg(), "SET default_transaction_read_only = off", statistics)
		}
		for i, large := range e.allSized() {
			require.NotEmpty(t, large)
			requireNoGrowth(t, sized[i].measured, small[i], large)
		}
	}
}

// requireNoGrowth allows each query another level in its indexes, and some rows. One that scans what was added exceeds that by far.
func requireNoGrowth(t *testing.T, what string, small, large []explainedQuery) {
	t.Helper()
	before := map[string]explainedQuery{}
	for _, q := range small {
		before[q.text] = q
	}
	for _, q := range large {
		was := before[q.text]
		for source, n := range q.rows {
			assert.LessOrEqual(t, n, was.rows[source]+addedTables/4, "%s: rows of %s, in %.300s", what, source, q.text)
		}
		assert.LessOrEqual(t, q.buffers, was.buffers*3/2+addedTables/10, "%s: buffers, in %.300s", what, q.text)
	}
}

// transcript runs the first line of its input, and undoes that with the second.
func (e explainer) transcript(_ *testing.T, d *datadriven.TestData) string {
	measured, undo, _ := strings.Cut(d.Input, "\n")
	var out strings.Builder
	queries := e.queries("", measured, undo)
	slices.SortFunc(queries, func(a, b explainedQuery) int { return strings.Compare(a.text, b.text) }) // their own order depends on OIDs
	for _, q := range queries {
		// Whether there are direct connections is asked by the clock. The peer's gateway works for the test's own read.
		if !strings.Contains(q.text, "pg_stat_get_db_sessions") && !strings.HasPrefix(q.text, "2 mtm_gateway") {
			_, _ = fmt.Fprintf(&out, "%d× %s\n", q.runs, strings.TrimSpace(fmt.Sprintf("%.170s", q.text)))
		}
	}
	return out.String()
}
