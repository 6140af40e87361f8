package capture

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/payload"
)

// PostgreSQL sends no abort for a subtransaction of which it has read more than 4096 changes back from disk.
const (
	// largeValue is spilled, since no part of a row is streamed, and has more TOAST chunks than that.
	largeValue = "INSERT INTO big VALUES (repeat('x', 9000000))"
	// failedUpsert makes PostgreSQL spill all that follows, up to the next row.
	failedUpsert = "DO 'BEGIN INSERT INTO u VALUES (2, 1) ON CONFLICT (id) DO NOTHING; EXCEPTION WHEN unique_violation THEN END'"

	subxactTables = "CREATE TABLE t (v text); ALTER TABLE t REPLICA IDENTITY FULL; CREATE TABLE big (v text); ALTER TABLE big ALTER v SET STORAGE EXTERNAL; " +
		"CREATE TABLE u (id int PRIMARY KEY, k int UNIQUE); INSERT INTO u VALUES (1, 1)"
)

const create = "CREATE TABLE undone (id int)"

var announceCreate = say(payload.PrefixDDL, `{"v":1,"text":"`+create+`"}`)

// say is what an event trigger says: a row, which names its subtransaction.
func say(prefix, content string) string {
	return "SELECT mtm.say(" + mtm.QuoteLiteral(prefix) + ", " + mtm.QuoteLiteral(content) + ")"
}

// restartStream ends the walsender, and waits until the next one has read all WAL.
func (p *pair) restartStream() {
	p.A.Exec(fmt.Sprintf("SELECT pg_terminate_backend(%d, 10000)", p.capture.walsender.Load()))
	p.stream()
}

// end prepares the origin's open transaction or holds it open, applies it on the member, and commits it.
func (p *pair) end(held bool) pgtest.Captured {
	p.T.Helper()
	gid := p.GID()
	if held {
		p.A.Exec(hold(gid))
		p.capture.ExpectOpen(gid)
	} else {
		p.A.Exec("SELECT pg_logical_emit_message(true, 'mtm', 'wait='); " + gid.SQL("PREPARE TRANSACTION"))
	}
	c := p.Next(gid)
	require.Nil(p.T, p.Apply(c))
	if held {
		p.A.Exec("COMMIT")
	} else {
		p.capture.Ack(c.LSN)
	}
	p.Finish(gid, true)
	return c
}

func TestAbortsThatPostgreSQLDoesNotSend(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, subxactTables)
	read := p.consumer()
	run := func(sql ...string) func() {
		return func() {
			for _, s := range sql {
				p.A.Exec(s)
			}
		}
	}
	for _, c := range []struct {
		name   string
		undone func()
	}{
		{"a large value", run("DELETE FROM t", largeValue)},
		{"a truncate", run("TRUNCATE t", largeValue)},
		{"released", run("SAVEPOINT inner_one", "DELETE FROM t", largeValue, "RELEASE inner_one")},
		{"DDL", run(announceCreate, create, say(payload.PrefixDDLEnd, ""), largeValue)},
		{"DDL that fails", run(announceCreate, create, largeValue)},
		{"a message before rows", run(emitted("undone"), largeValue)},
		{"messages alone", run(failedUpsert, "SELECT count(pg_logical_emit_message(true, 'outbox', repeat('x', 200))) FROM generate_series(1, 6000)",
			"SAVEPOINT inner_one", "INSERT INTO t VALUES ('undone')")},
		{"a restart of the stream", func() {
			p.A.Exec("INSERT INTO t SELECT 'undone' FROM generate_series(1, 10000)")
			p.stream()
			p.restartStream()
			p.A.Exec("INSERT INTO t VALUES ('undone')")
		}},
	} {
		for _, held := range []bool{false, true} {
			t.Log(c.name, "held:", held)
			p.A.Exec("BEGIN; INSERT INTO t VALUES ('first'); SAVEPOINT kept; INSERT INTO t VALUES ('released'); RELEASE kept; SAVEPOINT s")
			c.undone()
			p.stream()
			p.A.Exec("ROLLBACK TO s; INSERT INTO t VALUES ('last'); " + emitted("last"))
			p.end(held)
			p.Same("t", "big", "u")
			require.Equal(t, []string{"|outbox:last"}, read())
			require.Empty(t, p.B.Rows("SELECT FROM pg_class WHERE relname = 'undone'"))
		}
	}
	require.Equal(t, 8*2*3, p.Same("t"))

	t.Log("on a direct connection")
	for _, sql := range []string{"COMMIT", "PREPARE TRANSACTION 'direct'"} {
		p.A.Exec("BEGIN; SAVEPOINT s; " + largeValue)
		p.stream()
		p.A.Exec("ROLLBACK TO s; " + sql)
		p.stream()
	}
	p.A.Exec("ROLLBACK PREPARED 'direct'")
	require.Empty(t, p.Sink.Incidents)
}

func TestManySubtransactionsAreAskedAbout(t *testing.T) {
	p := newPair(t, subxactTables)
	p.A.Exec(fmt.Sprintf("BEGIN; DO 'BEGIN FOR i IN 1..%d LOOP BEGIN INSERT INTO t VALUES (i); EXCEPTION WHEN others THEN END; END LOOP; END'", statusBatch+1))
	p.A.Exec("SAVEPOINT s; " + largeValue)
	p.stream()
	p.A.Exec("ROLLBACK TO s")
	walsender := p.capture.walsender.Load()
	p.end(false)
	require.Equal(t, statusBatch+1, p.Same("t", "big"))
	require.Equal(t, walsender, p.capture.walsender.Load(), "rows are dropped without decoding them again")
}

// Once a transaction is rolled back, all its subtransactions read as aborted. What is left of it must not travel.
func TestATransactionThatIsRolledBackBeforeTheQuestionIsRefused(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text)", nil)
	o.A.Exec("BEGIN; INSERT INTO t VALUES ('a'); SAVEPOINT s; " + streamed)
	o.stream()
	o.capture.Rest(true)
	o.A.Exec(emitted("ends the wait for a message") + "; " + streamed)
	require.NoError(t, postgres.Run(t.Context(), o.A.Session(), postgres.FlushWAL))
	gid := o.GID()
	o.A.Exec(gid.SQL("PREPARE TRANSACTION"))
	o.A.Exec(gid.SQL("ROLLBACK PREPARED"))
	o.capture.Rest(false)
	require.Equal(t, pgtest.Applied{GID: gid, Err: errRolledBackEarly}, pgtest.Wait(t, o.Sink.Refusals, "Refused"))
}

func TestAnAbortedAnnouncementIsNotSent(t *testing.T) {
	o := newOrigin(t, subxactTables, nil)
	for _, rows := range []string{streamed, largeValue} { // with an abort in the stream, and without
		o.A.Exec("BEGIN; SAVEPOINT s; " + announceCreate + "; " + rows)
		o.stream()
		gid := o.GID()
		o.A.Exec("ROLLBACK TO s; " + emitted("kept") + "; " + gid.SQL("PREPARE TRANSACTION"))
		require.False(t, pgtest.Wait(t, o.Sink.Captures, "Captured").Payload.Has(mtm.PayloadDDL))
		o.A.Exec(gid.SQL("ROLLBACK PREPARED"))
	}
}

func TestTransactionIDsGetTheirEpoch(t *testing.T) {
	const epoch = 1 << 32
	require.EqualValues(t, 5*epoch-2, commitLog{next: 5*epoch + 10}.withEpoch(epoch-2))
	require.EqualValues(t, 5*epoch+4, commitLog{next: 5*epoch - 2}.withEpoch(4))
	require.EqualValues(t, 700, commitLog{next: 750}.withEpoch(700))
}
