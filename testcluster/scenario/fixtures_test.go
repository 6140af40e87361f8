package scenario

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// switchesTriggers does what test fixtures do, which has a short way through the event triggers.
func switchesTriggers(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execSQL(t, db, `CREATE TABLE authors (id int PRIMARY KEY); CREATE TABLE books (author int REFERENCES authors, place int UNIQUE DEFERRABLE)`)
	const states = "SELECT string_agg(DISTINCT tgenabled::text, '') FROM pg_trigger WHERE tgrelid = 'authors'::regclass"
	sendEach(t, db, "ALTER TABLE authors DISABLE TRIGGER ALL; ALTER TABLE books DISABLE TRIGGER ALL")
	requireOnAll(t, c, "D", states)
	sendEach(t, db, "BEGIN", "INSERT INTO books VALUES (1, 1)", "ALTER TABLE authors ENABLE TRIGGER ALL; ALTER TABLE books ENABLE TRIGGER ALL",
		"INSERT INTO authors VALUES (1)", "COMMIT")
	requireOnAll(t, c, "O", states)
	requireOnAll(t, c, "A", "SELECT tgenabled::text FROM pg_trigger WHERE tgrelid = 'books'::regclass AND tgfoid = 'unique_key_recheck'::regproc")

	require.Equal(t, "42P01", sqlState(sendOnce(t, db, "ALTER TABLE authors DISABLE TRIGGER ALL; ALTER TABLE nothing DISABLE TRIGGER ALL")))
	requireOnAll(t, c, "O", states)
	require.Equal(t, "42501", sqlState(sendOnce(t, db, "ALTER TABLE mtm.cluster_settings DISABLE TRIGGER ALL")))
	sendEach(t, db, "BEGIN", "ALTER TABLE authors DISABLE TRIGGER USER", "DO $$ BEGIN ALTER TABLE authors ADD name text; END $$", "COMMIT")
	requireOnAll(t, c, "1", "SELECT count(*)::text FROM authors WHERE name IS NULL")
	requireVerified(t, c)
}

// hidesOwnObjects reads each view of information_schema, as tools do that list or empty all tables.
func hidesOwnObjects(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	views := one[[]string](t, db, "SELECT array_agg(viewname::text) FROM pg_views WHERE schemaname = 'information_schema' AND viewname !~ '^_pg'")
	require.Contains(t, views, "tables")
	var showing []string
	for _, view := range views {
		// A statement that names the schema would see it.
		if one[bool](t, db, "SELECT EXISTS (SELECT FROM information_schema."+view+" v WHERE v::text ~ $1)", "[(,]mtm[,)]") {
			showing = append(showing, view)
		}
	}
	require.Empty(t, strings.Join(showing, " "))
	require.True(t, one[bool](t, db, "SELECT count(*) > 0 FROM information_schema.tables WHERE table_schema = 'pg_catalog'"))
}

// retriesLongAnswers has a single statement lose against another node after it has given its rows.
func retriesLongAnswers(t *testing.T, c *testcluster.Cluster) {
	holder, db := c.Node(2).Connect(), withoutTurns(t, c.Node(1).Connect())
	execSQL(t, db, "CREATE TABLE contested AS SELECT 1 AS id, 0 AS n; ALTER TABLE contested ADD PRIMARY KEY (id)")
	sendEach(t, holder, "BEGIN", "SELECT pg_advisory_lock(1)", "UPDATE contested SET n = n + 1") // the lock makes it long work
	answer := make(chan string, 1)
	go func() {
		var text string
		if err := db.QueryRow(t.Context(), "UPDATE contested SET n = n + 10 RETURNING repeat('x', 1000000) || n").Scan(&text); err != nil {
			text = err.Error()
		}
		answer <- strings.TrimLeft(text, "x")
	}()
	awaitRows(t, c, c.Node(3).Connect(), "SELECT locktype FROM mtm.locks WHERE locktype = 'retry'", "retry")
	sendEach(t, holder, "COMMIT", "SELECT pg_advisory_unlock(1)")
	require.Equal(t, "11", <-answer)
}

func TestWhatFrameworksDo(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	t.Run("fixtures switch triggers", func(t *testing.T) { switchesTriggers(t, c.For(t)) })
	t.Run("information_schema", func(t *testing.T) { hidesOwnObjects(t, c.For(t)) })
	t.Run("definitions of sequences", func(t *testing.T) { showsDefinitions(t, c.For(t)) })
	t.Run("a long answer", func(t *testing.T) { retriesLongAnswers(t, c.For(t)) })
}
