package scenario

// The steps of TestTripwire. Each one checks that mtm has done its work; the test then judges the probes that ran.

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/testcluster"
)

// onFirst runs a command of mtmctl that is given the nodes from 1 to count.
func (w *tripwire) onFirst(t *testing.T, count int, args ...string) {
	args = append(args, "--cluster", w.c.Dev().Name(), "--cert-dir", filepath.Join(w.c.Dev().Dir(), "certs"))
	for _, n := range w.c.Nodes()[:count] {
		args = append(args, "--node", fmt.Sprintf("%d=%s", n.ID, n.Info().Peer))
	}
	out, code := mtmctl(t, args...)
	require.Zero(t, code, out)
}

// requireEverywhere has alice run a query on each node.
func (w *tripwire) requireEverywhere(t *testing.T, want int, query string) {
	t.Helper()
	for _, n := range w.c.Nodes() {
		require.Equal(t, want, one[int](t, w.as(t, "alice", n.ID), query), "node %d: %s", n.ID, query)
	}
}

func (w *tripwire) initCluster(t *testing.T) {
	w.onFirst(t, 1, "init-cluster")
	w.c.Node(1).WaitStatus("online")
}

func (w *tripwire) addNodes(t *testing.T) {
	for id := 2; id <= 3; id++ {
		w.onFirst(t, id-1, "add-node", fmt.Sprintf("%d=%s", id, w.c.Node(id).Info().Peer))
	}
	w.c.WaitOnline()
	w.requireEverywhere(t, 2, "SELECT count(*) FROM own.forced")
}

// writeRows inserts, updates and deletes rows of each table in one transaction, and leaves count more than there were.
func (w *tripwire) writeRows(t *testing.T, alice *pgx.Conn, count int) {
	first := w.lastID + 1
	w.lastID += 2 * count
	execSQL(t, alice, "BEGIN")
	for _, table := range append([]string{"own.unlogged"}, w.tables...) {
		execAll(t, alice, fmt.Sprintf("INSERT INTO %s (id, v) SELECT g, g FROM generate_series(%d, %d) g", table, first, w.lastID),
			fmt.Sprintf("UPDATE %s SET v = v + 1 WHERE id >= %d", table, first), fmt.Sprintf("DELETE FROM %s WHERE id >= %d", table, first+count))
	}
	execSQL(t, alice, "COMMIT")
}

// write changes the tables row by row and in sets, and has foreign keys lock one row and many.
func (w *tripwire) write(t *testing.T) {
	alice := w.as(t, "alice", 1)
	w.writeRows(t, alice, 1)
	execSQL(t, alice, "SET default_transaction_isolation = serializable")
	w.writeRows(t, alice, 8)
	execSQL(t, alice, "RESET default_transaction_isolation")
	execSQL(t, w.as(t, "carol", 2), fmt.Sprintf("INSERT INTO carol.child VALUES (%d, 1); INSERT INTO carol.parent VALUES (%[1]d)", w.lastID))
	require.Equal(t, 8, one[int](t, w.as(t, "alice", 2), "SELECT count(*) FROM own.revoked WHERE id > $1", w.lastID-16))
	ids := fmt.Sprintf("generate_series(%d + 1, %[1]d + 100) g", w.lastID)
	w.lastID += 100
	execAll(t, alice, "INSERT INTO own.parent SELECT g FROM "+ids,
		"INSERT INTO own.searching (id, p) SELECT g, g FROM "+ids+"; INSERT INTO boss.child (id, p) SELECT g, g FROM "+ids,
		"DELETE FROM own.searching WHERE p > 2")
}

// lockRows commits in two phases with a locked row of each table, and then has another node wait for one.
func (w *tripwire) lockRows(t *testing.T) {
	waits := rowWaits{t, w.c, w.as(t, "alice", 1), w.as(t, "alice", 2), w.as(t, "postgres", 3)}
	lock := func(table string) string { return "SELECT v FROM " + table + " WHERE id = 1 FOR UPDATE" }
	execSQL(t, waits.holder, "BEGIN")
	for _, table := range w.tables {
		execSQL(t, waits.holder, lock(table))
	}
	execAll(t, waits.holder, "INSERT INTO own.plain (id) VALUES (-1000)", "PREPARE TRANSACTION 'locks'", "COMMIT PREPARED 'locks'")
	for _, table := range w.tables {
		sendEach(t, waits.holder, "BEGIN", lock(table))
		done := sendAside(t, waits.waiter, lock(table))
		waits.awaitWaiter()
		sendEach(t, waits.holder, "UPDATE "+table+" SET v = v + 1 WHERE id = 1", "COMMIT")
		require.NoError(t, <-done, table)
	}
}

func (w *tripwire) startEarly(t *testing.T) {
	alice := w.as(t, "alice", 1)
	execAll(t, alice, "BEGIN", `INSERT INTO own.plain (id, v, pad)
		SELECT -g, 1, (SELECT string_agg(md5(g || ' ' || h), '') FROM generate_series(1, 10000) h) FROM generate_series(1, 40) g`)
	awaitRows(t, w.c, openSession(t, w.c.Node(2).PgURL(), "postgres"),
		"SELECT DISTINCT mode FROM pg_locks WHERE relation = 'own.plain'::regclass AND mode = 'RowExclusiveLock'", "RowExclusiveLock")
	execAll(t, alice, "COMMIT", "DELETE FROM own.plain WHERE id < 0")
}

// createTables has the other nodes replay the definitions of alice's tables, and some that the origin has to print for them.
func (w *tripwire) createTables(t *testing.T) {
	alice := w.as(t, "alice", 2)
	execSQL(t, alice, "CREATE SCHEMA late; CREATE SCHEMA late_closed")
	runParagraphs(t, w.c.Node(2).URL(), strings.NewReplacer("own.", "late.", "closed", "late_closed").Replace(rightsScript(t, "tables")))
	execAll(t, alice, "CREATE TEMP TABLE model (LIKE own.keyless INCLUDING ALL)", "CREATE TABLE late.printed (LIKE model INCLUDING ALL)",
		"CREATE TABLE late.computed PARTITION OF late.even FOR VALUES IN (ARRAY['bound_constant', pg_backend_pid()::text]::probe.tag[])",
		"CREATE TABLE late.made AS SELECT * FROM own.forced")
	w.requireEverywhere(t, one[int](t, alice, "SELECT count(*) FROM own.forced"), "SELECT count(*) FROM late.made")
	execSQL(t, alice, "DROP SCHEMA late, late_closed CASCADE")
}

func (w *tripwire) alterTables(t *testing.T) {
	alice := w.as(t, "alice", 1)
	tables := strings.Fields("own.plain own.forced own.revoked own.parts")
	if w.major < 17 { // later versions rebuild its indexes without the search_path, and fail
		tables = append(tables, "own.searching")
	}
	for _, table := range tables {
		execAll(t, alice, "ALTER TABLE "+table+" ADD drawn float8 DEFAULT random(), ADD absent probe.checked DEFAULT probe.at('default')",
			"ALTER TABLE "+table+" ADD empty int DEFAULT nullif(probe.at('default'), 0), ADD missing probe.tag[] DEFAULT '{missing_constant}'")
	}
	execSQL(t, alice, "ALTER TABLE own.forced ALTER drawn TYPE int USING drawn * 1000 + probe.at('default')")
	execSQL(t, alice, "GRANT ALL (drawn, absent, empty, missing) ON own.revoked TO alice")
	execAll(t, alice, "BEGIN", "UPDATE own.plain SET id = 0 WHERE id = 2", "CREATE TABLE own.made AS SELECT * FROM own.plain", "TRUNCATE own.parts",
		"INSERT INTO own.parts (id, v) VALUES (1, 1), (2, 2)", "COMMIT",
		"REFRESH MATERIALIZED VIEW own.summary", "CREATE SERVER server FOREIGN DATA WRAPPER wrapper",
		"CREATE FUNCTION own.validated() RETURNS void LANGUAGE validated AS 'BEGIN END'",
		"DROP SERVER server; DROP FUNCTION own.validated") // a dump may have them before what their validators call
	w.requireEverywhere(t, one[int](t, alice, "SELECT sum(drawn) FROM own.forced"), "SELECT sum(drawn) FROM own.forced")
}

// concurrentIndex is the statement that builds an index of the given name.
func concurrentIndex(name, table string) string {
	return "CREATE INDEX CONCURRENTLY " + name + " ON " + table + " ((v + probe.at('concurrent'))) WHERE tags <> '{concurrent_constant}'"
}

func (w *tripwire) buildIndexes(t *testing.T) {
	alice := w.as(t, "alice", 1)
	for _, table := range strings.Fields("own.plain own.forced own.revoked") {
		execAll(t, alice, concurrentIndex("built", table), "REINDEX INDEX CONCURRENTLY own.built")
		w.requireEverywhere(t, 1, "SELECT count(*) FROM pg_index WHERE indexrelid = 'own.built'::regclass AND indisvalid")
		execSQL(t, alice, "DROP INDEX CONCURRENTLY own.built")
	}
	execSQL(t, alice, "ANALYZE own.plain, own.forced, own.revoked, own.parts")
	w.requireEverywhere(t, 1, "SELECT count(*) FROM pg_stats WHERE tablename = 'plain' AND attname = 'v'")
}

// moveSequences makes mtm read the columns that sequences fill.
func (w *tripwire) moveSequences(t *testing.T) {
	alice := w.as(t, "alice", 1)
	for i, mode := range strings.Fields("step block monotonic ascending") {
		sequence, table := "own."+mode, []string{"own.forced", "own.revoked"}[i%2]
		execAll(t, alice, "SET mtm.sequence_mode = "+mode, "CREATE SEQUENCE "+sequence,
			fmt.Sprintf("ALTER TABLE %s ADD %s %s", table, mode, []string{"probe.checked", "bigint"}[i/2]),
			fmt.Sprintf("ALTER TABLE %s ALTER %s SET DEFAULT nextval('%s'); ALTER SEQUENCE %[3]s OWNED BY %[1]s.%[2]s", table, mode, sequence),
			fmt.Sprintf("GRANT ALL (%s) ON %s TO alice", mode, table),
			"ALTER SEQUENCE "+sequence+" INCREMENT 2", "SELECT setval('"+sequence+"', 1000)")
		for _, db := range []*pgx.Conn{alice, w.as(t, "alice", 2)} {
			w.lastID++
			require.Greater(t, one[int](t, db, "INSERT INTO "+table+" (id) VALUES ($1) RETURNING "+mode, w.lastID), 1000, mode)
		}
	}
	execSQL(t, alice, "ALTER TABLE own.revoked ALTER block DROP DEFAULT") // a transaction fails if it exhausts the node's range
}

// standBy has the bystanders work on tables of their own. Their statements name no function, operator or type that could be a probe.
func (w *tripwire) standBy(t *testing.T) {
	for role, table := range map[string]string{"bob": "bob.notes", "dba": "boss.notes"} {
		db := w.as(t, role, 1)
		for _, sql := range []string{
			"CREATE TABLE :t (id serial PRIMARY KEY, n int)", "INSERT INTO :t (n) VALUES (0)", "SELECT FROM :t FOR UPDATE",
			"DO $$ BEGIN EXECUTE 'UPDATE :t SET n = 1'; END $$",
			"BEGIN", "CREATE TABLE :t_keyless AS TABLE :t", "UPDATE :t SET n = 2", "DELETE FROM :t_keyless", "COMMIT",
			"BEGIN ISOLATION LEVEL SERIALIZABLE", "DO $$ BEGIN EXECUTE 'UPDATE :t SET n = 3'; END $$", "COMMIT",
			"CREATE INDEX CONCURRENTLY ON :t (n)", "ANALYZE :t", "TRUNCATE :t_keyless", "DROP TABLE :t_keyless",
			"CREATE FUNCTION :t_count() RETURNS int LANGUAGE sql RETURN 1", "SELECT pg_catalog.pg_advisory_xact_lock(1)", "NOTIFY done",
			"BEGIN", "LOCK TABLE :t", "SAVEPOINT s", "SELECT pg_catalog.setval(':t_id_seq', 100)", "COMMIT AND CHAIN",
			"SELECT pg_catalog.lo_create(0)", "COMMIT",
			"BEGIN", "UPDATE :t SET n = 3", "PREPARE TRANSACTION ':t'", "COMMIT PREPARED ':t'",
			"ALTER SEQUENCE :t_id_seq INCREMENT 2", "TABLE mtm.locks", "SELECT FROM mtm.status()", "VACUUM :t",
		} {
			execSQL(t, db, strings.ReplaceAll(sql, ":t", table))
		}
		require.Equal(t, 3, one[int](t, w.as(t, role, 3), "SELECT n FROM "+table))
	}
	execAll(t, w.as(t, "dba", 2), "DO $$ BEGIN CREATE ROLE passing; END $$", "DROP OWNED BY passing", "DROP ROLE passing",
		"SELECT mtm.check_query('TABLE boss.notes')", "SELECT mtm.alter_sequences()",
		"SET session_replication_role = replica", // or PostgreSQL fires the event trigger
		"ALTER TABLE boss.notes ADD a int DEFAULT 1", "ALTER TABLE boss.notes ADD b serial", "CREATE VIEW boss.seen AS TABLE boss.notes")
}

func (w *tripwire) checkQuery(t *testing.T) {
	root := w.as(t, "postgres", 1)
	execSQL(t, root, "SET search_path = public") // for probe.searching
	queries := []string{
		"SELECT probe.total(id) + probe.searching() FROM boss.parent", "TABLE own.seen",
		"SELECT id FROM own.plain WHERE tags = '{row}' AND s = '[1,2)'",
	}
	for _, table := range w.tables {
		queries = append(queries, "SELECT * FROM "+table+" WHERE v > 0")
	}
	for _, query := range queries {
		require.True(t, one[bool](t, root, "SELECT mtm.check_query($1)", query), query)
	}
	execSQL(t, w.as(t, "alice", 1), "CREATE DOMAIN own.positive AS int CHECK (VALUE > 0)")
	_, err := root.Exec(t.Context(), "SELECT mtm.check_query('SELECT (-id)::own.positive FROM boss.parent')")
	require.ErrorContains(t, err, "violates check constraint", "the query's own casts are checked")
}

// recoverAndUpgrade has node 3 install its functions again and catch up. Its new workers then apply rows with cold caches.
func (w *tripwire) recoverAndUpgrade(t *testing.T) {
	const digest = "SELECT functions FROM mtm.version"
	direct := openSession(t, w.c.Node(3).PgURL(), "postgres")
	current := one[string](t, direct, digest)
	w.c.Node(3).StopMtmd()
	w.c.Node(1).WaitFor("a generation without node 3", func(st testcluster.Status) bool { return len(st.GenMembersOnline) == 2 })
	execAll(t, direct, "SET default_transaction_read_only = off", "SET session_replication_role = replica", "UPDATE mtm.version SET functions = 'older'")
	w.write(t)
	execAll(t, w.as(t, "alice", 1), concurrentIndex("missed", "own.forced"), "ALTER TABLE own.revoked ADD missed float8 DEFAULT random()")
	w.c.Node(3).StartMtmd()
	w.c.WaitOnline()
	require.Equal(t, current, one[string](t, direct, digest))
	w.writeRows(t, w.as(t, "alice", 1), 2)
}

func (w *tripwire) verify(t *testing.T) {
	out := operate(t, w.c, "verify", "--quiet")
	require.Regexp(t, `3 nodes, \d\d tables, \d+ rows: equal`, out)
	require.NotContains(t, out, "not checked")
}

// bypassing returns a session of alice whose writes stay on node 3.
func (w *tripwire) bypassing(t *testing.T) *pgx.Conn {
	w.c.ExcuseIncidents("")
	direct := openSession(t, w.c.Node(3).PgURL(), "alice")
	execSQL(t, direct, "SET default_transaction_read_only = off")
	return direct
}

// scrub makes a pass that finds one row to differ.
func (w *tripwire) scrub(t *testing.T) {
	execSQL(t, w.bypassing(t), "UPDATE own.forced SET v = v + 1 WHERE id = 2")
	operate(t, w.c, "scrub", "pace", "--percent", "100")
	operate(t, w.c, "scrub", "start")
	for last := scrubOf(t, w.c); last.LastPass.IsZero(); last = scrubOf(t, w.c) { // on a busy machine, a whole pass outlasts one wait
		awaitScrub(t, w.c, "progress", func(s overview.Scrub) bool { return s.Done > last.Done || !s.LastPass.IsZero() })
	}
	require.Empty(t, scrubOf(t, w.c).Skipped)
	incidents := scrubIncidents(t, w.c)
	require.Len(t, incidents, 1)
	require.Contains(t, incidents[0], "own.forced")
}

// repair lets node 3 differ in each table.
func (w *tripwire) repair(t *testing.T) {
	direct := w.bypassing(t)
	for _, table := range w.tables {
		execSQL(t, direct, fmt.Sprintf("INSERT INTO %s (id, v) VALUES (%d, 1)", table, w.lastID+1))
		if table != "own.virtual_keyless" { // PostgreSQL refuses that on a direct connection
			execAll(t, direct, "UPDATE "+table+" SET v = v + 1 WHERE id = 1", "DELETE FROM "+table+" WHERE id = 5")
		}
	}
	out := repairing(t, w.c, 5, "verify", "--repair-from", "1")
	for _, table := range strings.Fields("own.forced own.revoked own.keyless closed.odd") {
		require.Regexp(t, table+`: \d inserted.*, rebuilt`, out)
	}
	require.Contains(t, out, "boss.typed: 1 inserted")
	require.Contains(t, out, "boss.classed: not repaired: it could not be rebuilt: its owner is a superuser")

	execSQL(t, direct, "UPDATE own.forced SET v = v + 1 WHERE id = 2")
	require.Contains(t, repairing(t, w.c, 0, "repair"), "own.forced: 0 inserted, 1 updated")
}

func (w *tripwire) advise(t *testing.T) {
	for _, url := range []string{w.c.Node(1).URL(), w.c.Node(2).PgURL()} {
		out, code := mtmctl(t, "advise", "--url", url, "--output", "json")
		require.Zero(t, code, out)
		require.Contains(t, out, "own.unlogged")
	}
}

func (w *tripwire) maintain(t *testing.T) {
	const fileOf = "SELECT pg_relation_filenode('own.forced')::bigint"
	alice := w.as(t, "alice", 3)
	before := one[int](t, alice, fileOf)
	operate(t, w.c, "maintain", "VACUUM (FULL, ANALYZE) own.plain, own.forced, own.revoked")
	operate(t, w.c, "maintain", "REINDEX TABLE own.keyless")
	require.NotEqual(t, before, one[int](t, alice, fileOf))
}

// reinit first has mtm look for rows that only the node has.
func (w *tripwire) reinit(t *testing.T) {
	execSQL(t, w.as(t, "alice", 3), "INSERT INTO own.unlogged (id) VALUES (1)")
	out, code := mtmctl(t, "reinit", "3", "--yes", "--dev", w.c.Dev().Dir())
	require.Equal(t, 4, code, out)
	require.Contains(t, out, "own.unlogged")
	operate(t, w.c, "reinit", "3", "--yes", "--discard-local-data")
	w.c.WaitOnline()
	w.verify(t)
}

func (w *tripwire) uninstall(t *testing.T) {
	operate(t, w.c, "uninstall", "--yes")
	for _, n := range w.c.Nodes() {
		require.True(t, one[bool](t, openSession(t, n.PgURL(), "postgres"), "SELECT to_regnamespace('mtm') IS NULL"), "node %d", n.ID)
	}
}
