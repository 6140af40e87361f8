package capture

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/logrep"
	"mtm/logrep/internal/lockwait"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

func TestLargeTransactionIsStreamedToASpillFile(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE small (id int PRIMARY KEY)")
	spills := p.A.Cfg.Spills.(*pgtest.DirSpills)
	c := p.Commit("INSERT INTO t SELECT g, repeat('x', 100) FROM generate_series(1, 100000) g", "UPDATE t SET v = 'y' WHERE id % 10000 = 0",
		"INSERT INTO small VALUES (1)", "DELETE FROM t WHERE id > 99000", "TRUNCATE small")
	require.NotEmpty(t, c.Payload.Spill)
	require.Greater(t, c.Payload.Size, int64(10<<20))
	require.Equal(t, 99000, p.Same("t", "small"))
	require.Equal(t, 1, spills.Count())
}

func TestSavepointRolledBackInAStreamedTransaction(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)", "CREATE TABLE u (id int PRIMARY KEY)")
	const fill = "INSERT INTO t SELECT g, repeat('x', 100) FROM generate_series(%d, %d) g"
	c := p.Commit(fmt.Sprintf(fill, 1, 30000), "SAVEPOINT a", fmt.Sprintf(fill, 30001, 60000), "INSERT INTO u VALUES (1)",
		"SAVEPOINT b", fmt.Sprintf(fill, 60001, 90000), "ROLLBACK TO a",
		"INSERT INTO u VALUES (2)", "SAVEPOINT c", fmt.Sprintf(fill, 30001, 60000), "RELEASE c", "UPDATE t SET v = 'z' WHERE id = 30001",
		"SAVEPOINT d", "ALTER TABLE u ADD x int", "INSERT INTO u VALUES (3, 3)", fmt.Sprintf(fill, 60001, 90000), "ROLLBACK TO d", "INSERT INTO u VALUES (4)")
	require.NotEmpty(t, c.Payload.Spill)
	require.Equal(t, 60000+2, p.Same("t", "u"))
	// All that counted was rolled back: nothing is left to replicate.
	c = p.Prepare("SAVEPOINT a", "INSERT INTO t SELECT g, repeat('x', 200) FROM generate_series(100000, 150000) g", "ROLLBACK TO a",
		"SELECT pg_logical_emit_message(true, 'mtm', 'wait=off')")
	require.True(t, c.Payload.Has(mtm.PayloadEmpty|mtm.PayloadWaitLocal))
	require.Nil(t, p.Apply(c))
	p.Finish(c.GID, true)
}

func TestStreamedTransactionsThatEndBadlyLeaveNoSpillFile(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	p.A.Exec("BEGIN")
	p.A.Exec("INSERT INTO t SELECT g, repeat('x', 100) FROM generate_series(1, 100000) g")
	p.A.Exec("ROLLBACK")
	p.Commit("INSERT INTO t VALUES (1, 'a')")
	require.Zero(t, p.A.Cfg.Spills.(*pgtest.DirSpills).Count())
}

func TestFlags(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE mtm.x (id int PRIMARY KEY); CREATE UNLOGGED TABLE un (id int)")
	drop := func(c pgtest.Captured) { p.Finish(c.GID, false) }
	note := "SELECT pg_logical_emit_message(true, 'mtm', '%s')"
	for text, want := range map[string]mtm.PayloadFlags{"wait=off": mtm.PayloadWaitLocal, "wait=on": 0, "x=1 wait=No": mtm.PayloadWaitLocal,
		"await=off": 0, "": 0, "wait= isolation=serializable": mtm.PayloadSerializable, "isolation=off wait=serializable": 0} {
		c := p.Prepare("INSERT INTO t VALUES (1, 'a')", fmt.Sprintf(note, text))
		require.Equal(t, want, c.Payload.Flags, text)
		drop(c)
	}
	c := p.Prepare("INSERT INTO mtm.x VALUES (1)", "INSERT INTO un VALUES (1)", fmt.Sprintf(note, ""), "SELECT pg_logical_emit_message(true, 'mtm.user', 'x')")
	require.Equal(t, mtm.PayloadEmpty, c.Payload.Flags)
	drop(c)
}

func TestWritesThatBypassUsAreIncidents(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE mtm.x (id int PRIMARY KEY)")
	p.A.Exec("INSERT INTO mtm.x VALUES (1)") // ours: no incident
	p.A.Exec("SELECT pg_replication_origin_create('somebody'), pg_replication_origin_session_setup('somebody')")
	p.A.Exec("INSERT INTO t VALUES (100, 'replicated')") // came by replication: none
	p.A.Exec("SELECT pg_replication_origin_session_reset()")
	p.A.Exec("INSERT INTO t VALUES (1, 'a')")
	require.Contains(t, pgtest.Wait(t, p.Sink.Incidents, "Incident"), "public.t")
	p.A.Exec("INSERT INTO t VALUES (2, 'a')") // within the second: counted, not told
	p.A.Exec("BEGIN; INSERT INTO t VALUES (3, 'a'); PREPARE TRANSACTION 'users'")
	p.A.Exec("COMMIT PREPARED 'users'")
	// Other nodes' transactions are echoes, not captured.
	p.A.Exec("BEGIN; INSERT INTO t VALUES (4, 'a'); PREPARE TRANSACTION 'mtm-3-1-1'")
	p.A.Exec("COMMIT PREPARED 'mtm-3-1-1'")
	p.Commit("DELETE FROM t WHERE id < 0", "SELECT pg_logical_emit_message(true, 'mtm', '')")
	require.Empty(t, p.Sink.Incidents)
	require.Empty(t, p.Sink.Captures)
}

func TestNothingIsConfirmedBeforeAck(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	c := p.Prepare("INSERT INTO t VALUES (1, 'a')")
	passed := func(lsn mtm.LSN) bool {
		return p.A.Rows(fmt.Sprintf("SELECT confirmed_flush_lsn >= '%s' FROM pg_replication_slots WHERE slot_name = '%s'", lsn, p.A.Cfg.Slot))[0] == "|t"
	}
	seen, confirmed := p.capture.positions()
	require.GreaterOrEqual(t, seen, c.LSN)
	require.Less(t, confirmed, c.LSN)
	p.Finish(c.GID, true)
	require.False(t, passed(c.LSN))
	p.capture.Ack(c.LSN)
	pgtest.Until(t, "the slot moves to what was acknowledged", func() bool { return passed(c.LSN) })
	// Idle WAL does not stay either, nor does what a user prepared and could not announce.
	flushed := func() mtm.LSN {
		lsn, err := postgres.ParseLSN([]byte(p.A.Rows("SELECT pg_current_wal_flush_lsn()")[0][1:]))
		require.NoError(t, err)
		return lsn
	}
	for range 2 {
		p.A.Exec("CREATE TABLE filler AS SELECT g FROM generate_series(1, 10000) g; DROP TABLE filler")
		lsn := flushed()
		pgtest.Until(t, "idle WAL is confirmed", func() bool { return passed(lsn) })
		gid := p.GID()
		p.A.Cfg.Catalog.Announces(gid)
		p.A.Exec("BEGIN; INSERT INTO t VALUES (2, 'b'); PREPARE TRANSACTION '" + gid.UserName() + "'")
		p.A.Exec("ROLLBACK PREPARED '" + gid.UserName() + "'")
		lsn = flushed()
		pgtest.Until(t, "it is decoded", func() bool { seen, _ := p.capture.positions(); return seen >= lsn }) // later it would be an earlier life's
		p.A.Cfg.Catalog.AnnouncesNot(gid)
	}
}

func TestCaptureGoesOnAfterItsConnectionIsLost(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	p.Commit("INSERT INTO t VALUES (1, 'a')")
	c := p.Prepare("INSERT INTO t VALUES (2, 'not acknowledged')")
	p.A.Exec("SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots WHERE slot_name = '" + p.A.Cfg.Slot + "'")
	require.Nil(t, p.Apply(c))
	p.Finish(c.GID, true)
	p.Commit("INSERT INTO t VALUES (3, 'c')") // and what comes again is not delivered again
	require.Empty(t, p.Sink.Captures)
	require.Equal(t, 3, p.Same("t"))
}

func TestWhatWasNotAcknowledgedComesAgain(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	c := p.Prepare("INSERT INTO t VALUES (4, 'd')")
	sink := pgtest.NewSink()
	second := NewCapture(p.A.Cfg, sink) // takes the slot from the first, as a new process does
	p.Run(second.Run)
	again := pgtest.Wait(t, sink.Captures, "Captured again")
	require.Equal(t, c.GID, again.GID)
	require.Equal(t, c.LSN, again.LSN)
	require.Equal(t, c.Payload, again.Payload)
}

// decodingWaits reports whether Unblock can see that the walsender waits for a lock. A new one may wait before capture knows its process.
func decodingWaits(c *Capture, n *pgtest.Node) bool {
	return len(n.Rows(fmt.Sprintf("SELECT FROM pg_locks WHERE pid = %d AND NOT granted", c.walsender.Load()))) > 0
}

// TestWhatCannotBeDecodedIsTold: decoding waits for a lock that goes only if somebody else makes it go.
func TestWhatCannotBeDecodedIsTold(t *testing.T) {
	p := newPair(t, "CREATE TYPE known AS (a int); CREATE TABLE uses (k known)")
	watch := p.A.Session()
	look := func() { require.NoError(t, p.capture.Unblock(t.Context(), watch)) }
	stalled := func() bool { return decodingWaits(p.capture, p.A) }
	look()
	look()

	gid := p.GID()
	p.A.Exec("BEGIN")
	p.A.Exec("CREATE TYPE fresh AS (a int)")
	p.A.Exec("CREATE TABLE made (f fresh)")
	p.A.Exec("INSERT INTO made VALUES (ROW(1))")
	p.A.Exec(gid.SQL("PREPARE TRANSACTION"))
	p.capture.Expect(gid)
	pgtest.Until(t, "decoding waits", stalled)
	look()
	require.Empty(t, p.Sink.Blocks, "one look is not enough")
	look()
	require.Equal(t, [2]mtm.GID{gid}, pgtest.Wait(t, p.Sink.Blocks, "Stalled"))
	p.A.Exec(gid.SQL("ROLLBACK PREPARED"))
	pgtest.Until(t, "decoding goes on", func() bool { return !stalled() })

	// A session that is idle, and does not belong to the gateway, is ended.
	idle := p.A.Session()
	p.A.Exec("SELECT ROW(1)::known")
	require.NoError(t, postgres.Run(t.Context(), idle, "BEGIN; ALTER TYPE known RENAME ATTRIBUTE a TO b"))
	gid = p.GID()
	p.A.Exec("BEGIN")
	p.A.Exec("INSERT INTO uses VALUES (ROW(1))")
	p.A.Exec(gid.SQL("PREPARE TRANSACTION"))
	p.capture.Expect(gid)
	pgtest.Until(t, "decoding waits", stalled)
	look()
	look()
	require.Equal(t, idle.PID(), pgtest.Wait(t, p.Sink.Conflicts, "Stalled"))
	c := pgtest.Wait(t, p.Sink.Captures, "Captured")
	for c.GID != gid { // the first may come yet: as it was rolled back, or not at all
		c = pgtest.Wait(t, p.Sink.Captures, "Captured")
	}
	require.Error(t, postgres.Run(t.Context(), idle, "SELECT 1"))
	p.A.Exec(gid.SQL("ROLLBACK PREPARED"))
	look()
	require.Empty(t, p.capture.blockers)
}

// TestWhoWorksMayFinish: a session that keeps PostgreSQL from decoding is left alone while it works, and only then.
func TestWhoWorksMayFinish(t *testing.T) {
	p := newPair(t, "CREATE TABLE uses (id int PRIMARY KEY); INSERT INTO uses VALUES (1)",
		"CREATE FUNCTION slow(i int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(current_setting('my.sleep', true)::float); RETURN i; END $$; "+
			"CREATE TABLE rewritten (i int); CREATE INDEX slowly ON rewritten (slow(i)); INSERT INTO rewritten VALUES (1)")
	watch := p.A.Session()
	looks := func(n int) {
		for range n {
			require.NoError(t, p.capture.Unblock(t.Context(), watch))
		}
	}
	decodingWaitsFor := func(holder *pgconn.PgConn, doing string) {
		pgtest.Until(t, "decoding waits for the session", func() bool {
			return len(p.A.Rows(fmt.Sprintf("SELECT FROM pg_stat_activity h WHERE h.pid = ANY (pg_blocking_pids(%d)) AND h.pid = %d AND %s",
				p.capture.walsender.Load(), holder.PID(), doing))) > 0
		})
	}
	known := 0
	holds := func(then string) (*pgconn.PgConn, mtm.GID) {
		holder := p.A.Session()
		gid := p.GID()
		known++ // the walsender has met none of them
		p.A.Exec(fmt.Sprintf("CREATE TYPE known%[1]d AS (a int); CREATE TABLE knows%[1]d (k known%[1]d)", known))
		p.A.Exec("BEGIN")
		p.A.Exec("UPDATE uses SET id = id")
		p.A.Exec(fmt.Sprintf("INSERT INTO knows%d VALUES (ROW(1))", known))
		require.NoError(t, postgres.Run(t.Context(), holder, fmt.Sprintf("SET my.sleep = 600; BEGIN; ALTER TYPE known%d RENAME ATTRIBUTE a TO b", known)))
		p.A.Exec(gid.SQL("PREPARE TRANSACTION"))
		p.capture.Expect(gid)
		var running sync.WaitGroup
		running.Go(func() { _ = postgres.Run(t.Context(), holder, then) })
		t.Cleanup(running.Wait) // before holder is closed
		decodingWaitsFor(holder, "h.state = 'active' AND h.query = "+mtm.QuoteLiteral(then))
		return holder, gid
	}
	ended := func(gid mtm.GID) {
		require.NotZero(t, pgtest.Wait(t, p.Sink.Conflicts, "Stalled"))
		pgtest.Until(t, "the session has gone", func() bool {
			return len(p.A.Rows("SELECT FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()")) == 0
		})
		p.A.Exec(gid.SQL("ROLLBACK PREPARED"))
		looks(1)
		require.Empty(t, p.capture.blockers)
	}
	_, gid := holds("SELECT pg_sleep(600)")
	looks(workingLooks - 1)
	require.Empty(t, p.Sink.Conflicts)
	looks(1)
	ended(gid)

	holder, gid := holds("CLUSTER rewritten USING slowly")
	looks(2 * workingLooks)
	require.Empty(t, p.Sink.Conflicts)
	p.A.Exec(fmt.Sprintf("SELECT pg_terminate_backend(%d, 5000)", holder.PID()))
	p.A.Exec(gid.SQL("ROLLBACK PREPARED"))

	holder, gid = holds("UPDATE uses SET id = 3") // waits for the prepared one, whose decoding waits for it
	decodingWaitsFor(holder, "h.wait_event_type = 'Lock'")
	looks(1)
	require.Equal(t, gid, pgtest.Wait(t, p.Sink.Refusals, "Refused").GID)
	p.A.Exec(gid.SQL("ROLLBACK PREPARED"))
	decodingWaitsFor(holder, "h.state = 'idle in transaction'")
	looks(stalledLooks)
	require.NotZero(t, pgtest.Wait(t, p.Sink.Conflicts, "Stalled"))
}

// TestWhoHasTheCatalogsIsSeen: what Unblock asks is answered while somebody has them to himself.
func TestWhoHasTheCatalogsIsSeen(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY)")
	watch, owner := p.A.Session(), p.A.Session()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, p.capture.Unblock(ctx, watch))
	require.NoError(t, postgres.Run(ctx, owner, "BEGIN; LOCK TABLE pg_class, pg_attribute, pg_proc, pg_type IN ACCESS EXCLUSIVE MODE"))
	require.NoError(t, p.capture.Unblock(ctx, watch))
	works, err := p.capture.working(ctx, lockwait.Wait{Blocker: owner.PID()}, true)
	require.NoError(t, err)
	require.False(t, works, "it is idle")
	err = p.capture.asks.TerminateBlocker(ctx, lockwait.Wait{Blocker: owner.PID()})
	require.NoError(t, err)
}

// TestWhatIsNotDecodedGivesWay: a question without an answer is all that is seen of who has PostgreSQL's catalogs to himself.
func TestWhatIsNotDecodedGivesWay(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	sink := pgtest.NewSink()
	c := NewCapture(logrep.Config{}, sink)
	gid := mtm.GID{Origin: 1, Gen: 1, Seq: 1}
	c.Expect(gid)
	require.NoError(t, c.Attend(func() error {
		require.Equal(t, pgtest.Applied{GID: gid, Err: errGivesWay}, pgtest.Wait(t, sink.Refusals, "Refused"))
		return nil
	}))
	require.NoError(t, c.Attend(func() error { return nil }))
	require.Empty(t, sink.Refusals)
}
