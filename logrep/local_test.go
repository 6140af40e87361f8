package logrep_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

// localSetup is what sql/schema makes, without the triggers.
var localSetup = []string{
	"CREATE TABLE mtm.local_tables (relid regclass PRIMARY KEY)",
	"CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE \"Loc\" (id int PRIMARY KEY)",
	"CREATE UNLOGGED TABLE un (id int)",
}

// list makes a table local, as the triggers do it.
func list(name string) []string {
	return []string{
		"LOCK TABLE ONLY " + name + " IN SHARE ROW EXCLUSIVE MODE",
		"UPDATE pg_class SET relname = relname WHERE oid = '" + name + "'::regclass",
		"INSERT INTO mtm.local_tables VALUES ('" + name + "')",
	}
}

// TestLocalTables: a table stops being replicated when the transaction that lists it commits, on both nodes, whatever was captured of
// it before.
func TestLocalTables(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, localSetup...)
	note := "SELECT pg_logical_emit_message(true, 'mtm', '')"
	p.Commit(`INSERT INTO "Loc" VALUES (1)`)

	// Rolled back: nothing.
	c := p.Prepare(list(`"Loc"`)...)
	require.Nil(t, p.Apply(c))
	p.Finish(c.GID, false)
	p.Commit(append([]string{"SAVEPOINT a"}, append(list(`"Loc"`), "ROLLBACK TO a", `INSERT INTO "Loc" VALUES (2)`)...)...)
	require.Empty(t, p.B.Rows("SELECT relid FROM mtm.local_tables"))
	require.Equal(t, 2, p.Same(`"Loc"`))

	// What the transaction itself writes is on all nodes, before and after.
	c = p.Commit(append([]string{`INSERT INTO "Loc" VALUES (3)`}, append(list(`"Loc"`), `INSERT INTO "Loc" VALUES (4)`)...)...)
	require.True(t, c.Payload.Has(mtm.PayloadDDL))
	require.Equal(t, 4, p.Same(`"Loc"`, "mtm.local_tables")-1)

	c = p.Commit(`INSERT INTO "Loc" VALUES (5)`, `TRUNCATE "Loc"`, `INSERT INTO "Loc" VALUES (6)`, note)
	require.Equal(t, mtm.PayloadEmpty, c.Payload.Flags)
	require.Len(t, p.B.Rows(`SELECT id FROM "Loc"`), 4)
	p.Commit(`TRUNCATE "Loc", un, t`, "INSERT INTO t VALUES (1, 'a')")
	p.Same("t")
	require.Len(t, p.B.Rows(`SELECT id FROM "Loc"`), 4)

	// By another name, large and in a new stream.
	p.Commit(pgtest.Text(`ALTER TABLE "Loc" RENAME TO other`)...)
	c = p.Commit("INSERT INTO other SELECT generate_series(10, 200000)", "INSERT INTO t VALUES (2, 'b')")
	require.Empty(t, c.Payload.Spill)
	p.A.Exec("SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots WHERE slot_name = '" + p.A.Cfg.Slot + "'")
	p.Commit("INSERT INTO other VALUES (7)", "INSERT INTO t VALUES (3, 'c')")
	p.Same("t")
	require.Len(t, p.B.Rows("SELECT id FROM other"), 4)
	p.A.Exec("INSERT INTO other VALUES (8)")
	p.Commit("INSERT INTO t VALUES (4, 'd')")
	require.Empty(t, p.Sink.Incidents, "it concerns nobody else")

	// In one transaction with the DDL that makes it, and dropped.
	p.Commit(append(pgtest.Text("CREATE TABLE late (id int)"), append(list("late"), "INSERT INTO late VALUES (1)")...)...)
	p.Commit("INSERT INTO late VALUES (2)", note)
	require.Len(t, p.B.Rows("SELECT id FROM late"), 1)
	p.Commit(append(pgtest.Text("DROP TABLE late"), pgtest.Text("CREATE TABLE late (id int)")...)...)
	p.Commit("INSERT INTO late VALUES (3)")
	require.Equal(t, 1, p.Same("late"))
}

// TestTableOfAnotherNodesListIsLocalHere: it was listed by a transaction that this node's slot need not show.
func TestTableOfAnotherNodesListIsLocalHere(t *testing.T) {
	p := newPair(t, localSetup...)
	p.Commit(`INSERT INTO "Loc" VALUES (1)`)
	p.A.Exec("BEGIN")
	p.A.Exec("INSERT INTO t VALUES (1, 'before')") // it has begun, and writes to the table later
	other := p.A.Session()
	require.NoError(t, postgres.Run(t.Context(), other, "SELECT pg_replication_origin_create('mtm_w77'), pg_replication_origin_session_setup('mtm_w77'); BEGIN"))
	for _, sql := range list(`"Loc"`) {
		require.NoError(t, postgres.Run(t.Context(), other, sql))
	}
	require.NoError(t, postgres.Run(t.Context(), other, "PREPARE TRANSACTION 'mtm-2-1-1'"))
	require.NoError(t, postgres.Run(t.Context(), other, "COMMIT PREPARED 'mtm-2-1-1'"))
	require.NoError(t, postgres.Run(t.Context(), other, "SELECT pg_replication_origin_session_reset(), pg_replication_origin_drop('mtm_w77')"))
	gid := p.GID()
	p.A.Exec(`INSERT INTO "Loc" VALUES (2)`)
	p.A.Exec(gid.SQL("PREPARE TRANSACTION"))
	p.capture.Expect(gid)
	c := pgtest.Wait(t, p.Sink.Captures, "Captured")
	require.Nil(t, p.Apply(c))
	p.Finish(c.GID, true)
	require.Equal(t, 1, p.Same("t"))
	require.Len(t, p.B.Rows(`SELECT id FROM "Loc"`), 1)
}
