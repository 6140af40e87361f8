package logrep

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm"
)

// origin is a node with its capture alone, under short limits.
type origin struct {
	*pair
	lost    chan error
	aborted chan *mtm.Error
}

func newOrigin(t *testing.T, setup string, tune func(*captureLimits)) *origin {
	o := &origin{pair: &pair{t: t, a: newNode(t, pgA, 1), sink: newTestSink()}, lost: make(chan error, 1), aborted: make(chan *mtm.Error, 100)}
	o.a.exec(setup + "; CREATE PUBLICATION mtm FOR ALL TABLES")
	_, err := CreateSlot(t.Context(), o.a.cfg)
	require.NoError(t, err)
	cfg := o.a.cfg
	cfg.SlotLost = func(cause error) {
		select {
		case o.lost <- cause:
		default:
		}
	}
	cfg.AbortSession = func(_ uint32, cause *mtm.Error) bool { o.aborted <- cause; return false }
	o.capture = NewCapture(cfg, o.sink)
	o.capture.limits.tick = 50 * time.Millisecond
	if tune != nil {
		tune(&o.capture.limits)
	}
	o.run(o.capture.Run)
	return o
}

// begin prepares sql under a new gid, and does not wait for it.
func (p *pair) begin(sql string) mtm.GID {
	gid := p.gid()
	p.a.exec("BEGIN; " + sql + "; " + gid.SQL("PREPARE TRANSACTION"))
	p.capture.Expect(gid)
	return gid
}

// refusal is why gid was refused; it is rolled back.
func (p *pair) refusal(gid mtm.GID) *mtm.Error {
	p.t.Helper()
	r := wait(p.t, p.sink.refused, "Refused")
	require.Equal(p.t, gid, r.gid, r.err)
	p.a.exec(gid.SQL("ROLLBACK PREPARED"))
	return r.err
}

// delivered asserts that gid is the next to be captured, with text in it; it is committed.
func (p *pair) delivered(gid mtm.GID, text string) {
	p.t.Helper()
	c := wait(p.t, p.sink.captured, "Captured")
	require.Equal(p.t, gid, c.gid)
	require.Contains(p.t, string(c.p.Data), text)
	p.a.exec(gid.SQL("COMMIT PREPARED"))
	p.capture.Ack(c.lsn)
}

func (p *pair) goesOn() {
	p.t.Helper()
	p.delivered(p.begin("INSERT INTO t VALUES ('goes on')"), "goes on")
}

// hold is what the gateway says last in a transaction that it holds open.
func hold(gid mtm.GID) string {
	return fmt.Sprintf("SELECT pg_logical_emit_message(true, 'mtm', 'wait='), pg_logical_emit_message(true, '%s', rpad('%s %s ' || pg_current_xact_id(), %d))",
		mtm.OpenPrefix, testToken, gid, mtm.OpenPad)
}

const (
	poison   = "INSERT INTO t VALUES (chr(255))" // in SQL_ASCII
	streamed = "INSERT INTO t SELECT repeat('x', 200) FROM generate_series(1, 2000)"
)

func TestWhatCannotBeDecodedIsRefusedAndNothingElse(t *testing.T) {
	databaseOptions = " ENCODING SQL_ASCII TEMPLATE template0"
	defer func() { databaseOptions = "" }()
	o := newOrigin(t, "CREATE TABLE t (v text)", nil)
	long := o.a.session() // spans all that is skipped
	require.NoError(t, run(t.Context(), long, "BEGIN; INSERT INTO t VALUES ('began first')"))

	for _, sql := range []string{poison, streamed + "; " + poison + "; " + streamed} {
		o.capture.Rest(true) // so that all three are prepared before the stream fails
		before, bad, after := o.begin("INSERT INTO t VALUES ('before')"), o.begin(sql), o.begin("INSERT INTO t VALUES ('after')")
		o.capture.Rest(false)
		o.delivered(before, "before")
		err := o.refusal(bad)
		require.Equal(t, "22021", err.Code)
		require.Contains(t, err.Detail, "0xff")
		o.delivered(after, "after")
	}

	o.a.exec(poison)
	require.Contains(t, wait(t, o.sink.incidents, "Incident"), "cannot be decoded")
	o.goesOn()

	open := o.a.session()
	require.NoError(t, run(t.Context(), open, "BEGIN; "+poison+"; "+streamed))
	o.goesOn()
	require.Equal(t, "22021", wait(t, o.aborted, "AbortSession").Code)
	until(t, "the session is ended", func() bool { return run(t.Context(), open, "SELECT") != nil })

	gid := o.gid()
	require.NoError(t, run(t.Context(), long, gid.SQL("PREPARE TRANSACTION")))
	o.delivered(gid, "began first")
	require.Empty(t, o.sink.refused)

	until(t, "streaming is on again, which a transaction that is held open needs", func() bool {
		gid := o.gid()
		require.NoError(t, run(t.Context(), long, "BEGIN; INSERT INTO t VALUES ('held'); "+hold(gid)))
		defer func() { require.NoError(t, run(t.Context(), long, "ROLLBACK")) }()
		o.capture.ExpectOpen(gid)
		select {
		case c := <-o.sink.captured:
			return c.gid == gid
		case <-o.sink.refused:
			return false
		}
	})
	require.Empty(t, o.lost)
}

func TestATooLargeValueIsNamed(t *testing.T) {
	c := NewCapture(Config{}, newTestSink())
	for _, pg := range []*pgconn.PgError{
		{Code: "XX000", Message: "invalid memory alloc request size 1080000003"}, {Code: "54000", Message: "out of memory"},
	} {
		require.True(t, certain(pg))
		e := c.undecodable(pg)
		require.Equal(t, "54000", e.Code)
		require.Contains(t, e.Hint, "under 1 GB")
	}
}

func TestDecodingWaitsForALockOnlySoLong(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text); CREATE TABLE item (a int); CREATE TABLE history (was item)",
		func(l *captureLimits) { l.lock = 200 * time.Millisecond })
	o.a.exec("SELECT ROW(1)::item") // so that this session needs no lock for it
	holder := o.a.session()
	require.NoError(t, run(t.Context(), holder, "BEGIN; LOCK TABLE item"))
	err := o.refusal(o.begin("INSERT INTO history VALUES (ROW(1))"))
	require.Equal(t, mtm.CodeSerialization, err.Code)
	require.Contains(t, err.Detail, "waited 200ms for a lock")
	o.goesOn()
	require.NoError(t, run(t.Context(), holder, "COMMIT"))
}

func TestWhatWaitsGivesWayWhileNoStreamCanStart(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text)", func(l *captureLimits) { l.lock = 200 * time.Millisecond })
	o.goesOn()
	holder, gid := o.a.session(), o.gid()
	require.NoError(t, run(t.Context(), holder, "BEGIN; LOCK TABLE pg_class"))
	require.NoError(t, syscall.Kill(int(o.capture.walsender.Load()), syscall.SIGTERM))
	o.capture.Expect(gid)
	refused := wait(t, o.sink.refused, "Refused")
	require.NoError(t, run(t.Context(), holder, "COMMIT"))
	require.Equal(t, applied{gid, errGivesWay}, refused)
	o.goesOn()
}

// The worker that alters the table waits for a prepared transaction, that for the walsender, and the walsender behind the worker.
func TestWhatAnApplyWorkerAndDecodingWaitForGivesWay(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text); CREATE TABLE item (a int); CREATE TABLE history (was item)",
		func(l *captureLimits) { l.lock = time.Hour })
	waiting := func(app string) func() bool {
		return func() bool {
			return len(o.a.rows("SELECT FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE NOT granted AND application_name = '"+app+"'")) > 0
		}
	}
	client, worker, gid := o.a.session(), o.a.session(), o.gid()
	require.NoError(t, run(t.Context(), client, "BEGIN; INSERT INTO item VALUES (1); INSERT INTO history SELECT item FROM item"))
	require.NoError(t, run(t.Context(), worker, "SET application_name = "+appApply))
	altered := make(chan error, 1)
	go func() { altered <- run(t.Context(), worker, "ALTER TABLE item ADD b int") }()
	until(t, "the worker waits", waiting(appApply))
	require.NoError(t, run(t.Context(), client, gid.SQL("PREPARE TRANSACTION")))
	o.capture.Expect(gid)
	until(t, "decoding waits", waiting("mtm_capture"))
	require.NoError(t, o.capture.Unblock(t.Context(), o.a.session()))
	require.Equal(t, errGivesWay, o.refusal(gid))
	require.NoError(t, wait(t, altered, "ALTER TABLE"))
}

func TestAClientsReplicationOriginIsNotOurs(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text)", nil)
	as := func(name string) string {
		o.a.exec("SELECT pg_replication_origin_create('" + name + "')")
		t.Cleanup(func() { o.a.exec("SELECT pg_replication_origin_drop('" + name + "')") })
		return "SELECT pg_replication_origin_session_setup('" + name + "'); INSERT INTO t VALUES ('loaded')"
	}
	const reset = "SELECT pg_replication_origin_session_reset()"
	o.delivered(o.begin(as("loader")), "loaded")
	o.a.exec(reset)
	o.delivered(o.begin(as("mtm_writer")+"; "+reset), "loaded")

	gid := o.begin(as("mtm_w999"))
	o.a.exec(reset)
	require.Equal(t, errPassedOver, o.refusal(gid))
	o.goesOn()
}

func TestWhatWaitsForAStreamThatStandsStillIsRefused(t *testing.T) {
	sink := newTestSink()
	m := &captureMonitor{Capture: NewCapture(Config{}, sink)}
	gid := mtm.GID{Origin: 1, Gen: 1, Seq: 1}
	m.limits.tick, m.limits.stall = time.Hour, 3*time.Hour
	m.Expect(gid)
	for range 10 { // a large transaction takes its time
		m.moved.Add(1)
		m.checkExpected(t.Context())
	}
	m.checkExpected(t.Context())
	m.checkExpected(t.Context())
	require.Empty(t, sink.refused)
	m.checkExpected(t.Context())
	require.Contains(t, wait(t, sink.refused, "Refused").err.Detail, "no progress")
	require.Empty(t, m.expected)
}

// repaired plays the daemon's part once capture has reported its slot: gid, prepared meanwhile, is refused, and a new slot is made.
func (o *origin) repaired(gid mtm.GID) {
	o.t.Helper()
	renewed := make(chan error, 1)
	go func() {
		_, err := o.capture.Renew(o.t.Context())
		renewed <- err
	}()
	require.Equal(o.t, mtm.CodeSerialization, o.refusal(gid).Code)
	require.NoError(o.t, wait(o.t, renewed, "Renew"))
	next := o.begin("INSERT INTO t VALUES ('repaired')")
	c := wait(o.t, o.sink.captured, "Captured")
	if c.gid == gid { // the old slot may get past it, now that it is rolled back
		c = wait(o.t, o.sink.captured, "Captured")
	}
	require.Equal(o.t, next, c.gid)
	require.Contains(o.t, string(c.p.Data), "repaired")
	o.a.exec(next.SQL("COMMIT PREPARED"))
	for len(o.lost) > 0 {
		require.Error(o.t, <-o.lost)
	}
}

func TestAFrozenWalsenderIsLeftForANewSlot(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text)", func(l *captureLimits) { l.frozen = 500 * time.Millisecond })
	o.goesOn()
	pid := int(o.capture.walsender.Load())
	until(t, "it is idle", func() bool {
		return len(o.a.rows(fmt.Sprintf("SELECT FROM pg_stat_activity WHERE pid = %d AND wait_event ILIKE 'WalSenderWaitForWAL'", pid))) > 0
	})
	require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	defer func() { require.NoError(t, syscall.Kill(pid, syscall.SIGCONT)) }()
	gid := o.begin("INSERT INTO t VALUES ('waits')")
	require.Equal(t, "55006", sqlState(wait(t, o.lost, "SlotLost")))
	o.repaired(gid)
}

func TestALostSlotOrPublicationIsMadeAgain(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text)", nil)
	o.goesOn()
	require.NoError(t, o.capture.CheckPublication(t.Context(), o.a.conn))
	require.Empty(t, o.lost)

	require.NoError(t, DropSlot(t.Context(), o.a.cfg))
	require.ErrorIs(t, wait(t, o.lost, "SlotLost"), errSlotGone)
	o.repaired(o.begin("INSERT INTO t VALUES ('no slot')"))

	o.a.exec("DROP PUBLICATION mtm")
	gid := o.begin("INSERT INTO t VALUES ('no publication')")
	require.ErrorIs(t, wait(t, o.lost, "SlotLost"), errPublication)
	o.repaired(gid)

	for _, harm := range []string{"ALTER PUBLICATION mtm SET (publish = 'update')", "DROP PUBLICATION mtm; CREATE PUBLICATION mtm"} {
		o.a.exec(harm)
		require.NoError(t, o.capture.CheckPublication(t.Context(), o.a.conn))
		require.ErrorIs(t, wait(t, o.lost, "SlotLost"), errPublication)
		_, err := o.capture.Renew(t.Context())
		require.NoError(t, err)
		o.goesOn()
	}
}
