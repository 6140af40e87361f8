package capture

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/testutil/testsize"
	"mtm/logrep"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/slots"
)

// origin is a node with its capture alone, under short limits.
type origin struct {
	*pair
	lost    chan error
	aborted chan *mtm.Error
}

func newOrigin(t *testing.T, setup string, tune func(*captureLimits)) *origin {
	o := newIdleOrigin(t, setup, tune)
	o.Run(o.capture.Run)
	return o
}

// newIdleOrigin is newOrigin with a capture that does not run yet.
func newIdleOrigin(t *testing.T, setup string, tune func(*captureLimits)) *origin {
	o := &origin{pair: &pair{Pair: &pgtest.Pair{T: t, A: pgtest.NewNode(t, pgtest.ServerA, 1), Sink: pgtest.NewSink()}}, lost: make(chan error, 1), aborted: make(chan *mtm.Error, 100)}
	o.A.Exec(setup + "; CREATE PUBLICATION mtm FOR ALL TABLES")
	_, err := slots.CreateSlot(t.Context(), o.A.Cfg)
	require.NoError(t, err)
	cfg := o.A.Cfg
	cfg.SlotLost = func(cause error) {
		select {
		case o.lost <- cause:
		default:
		}
	}
	cfg.AbortSession = func(_ uint32, cause *mtm.Error) bool { o.aborted <- cause; return false }
	o.capture = NewCapture(cfg, o.Sink)
	o.capture.limits.tick = 50 * time.Millisecond
	if tune != nil {
		tune(&o.capture.limits)
	}
	return o
}

// begin prepares sql under a new gid, and does not wait for it.
func (p *pair) begin(sql string) mtm.GID {
	gid := p.GID()
	p.A.Exec("BEGIN; " + sql + "; " + gid.SQL("PREPARE TRANSACTION"))
	p.capture.Expect(gid)
	return gid
}

// refusal is why gid was refused; it is rolled back.
func (p *pair) refusal(gid mtm.GID) *mtm.Error {
	p.T.Helper()
	r := pgtest.Wait(p.T, p.Sink.Refusals, "Refused")
	require.Equal(p.T, gid, r.GID, r.Err)
	p.A.Exec(gid.SQL("ROLLBACK PREPARED"))
	return r.Err
}

// delivered asserts that gid is the next to be captured, with text in it; it is committed.
func (p *pair) delivered(gid mtm.GID, text string) {
	p.T.Helper()
	c := p.Next(gid)
	require.Contains(p.T, string(c.Payload.Data), text)
	p.A.Exec(gid.SQL("COMMIT PREPARED"))
	p.capture.Ack(c.LSN)
}

func (p *pair) goesOn() {
	p.T.Helper()
	p.delivered(p.begin("INSERT INTO t VALUES ('goes on')"), "goes on")
}

// hold is what the gateway says last in a transaction that it holds open.
func hold(gid mtm.GID) string {
	return fmt.Sprintf("SELECT pg_logical_emit_message(true, 'mtm', 'wait='), pg_logical_emit_message(true, '%s', rpad('%s %s ' || pg_current_xact_id(), %d))",
		mtm.OpenPrefix, pgtest.TestToken, gid, mtm.OpenPad)
}

const (
	poison   = "INSERT INTO t VALUES (chr(129))" // WIN1252 has no such character
	streamed = "INSERT INTO t SELECT repeat('x', 200) FROM generate_series(1, 2000)"
)

func TestWhatCannotBeDecodedIsRefusedAndNothingElse(t *testing.T) {
	pgtest.DatabaseOptions = " ENCODING WIN1252 LOCALE 'C' TEMPLATE template0"
	defer func() { pgtest.DatabaseOptions = "" }()
	o := newOrigin(t, "CREATE TABLE t (v text)", nil)
	long := o.A.Session() // spans all that is skipped
	require.NoError(t, postgres.Run(t.Context(), long, "BEGIN; INSERT INTO t VALUES ('began first')"))

	for _, sql := range []string{poison, streamed + "; " + poison + "; " + streamed} {
		o.capture.Rest(true) // so that all three are prepared before the stream fails
		before, bad, after := o.begin("INSERT INTO t VALUES ('before')"), o.begin(sql), o.begin("INSERT INTO t VALUES ('after')")
		o.capture.Rest(false)
		o.delivered(before, "before")
		err := o.refusal(bad)
		require.Equal(t, "22P05", err.Code)
		require.Contains(t, err.Detail, "0x81")
		o.delivered(after, "after")
	}

	o.A.Exec(poison)
	require.Contains(t, pgtest.Wait(t, o.Sink.Incidents, "Incident"), "cannot be decoded")
	o.goesOn()

	open := o.A.Session()
	require.NoError(t, postgres.Run(t.Context(), open, "BEGIN; "+poison+"; "+streamed))
	o.goesOn()
	require.Equal(t, "22P05", pgtest.Wait(t, o.aborted, "AbortSession").Code)
	pgtest.Until(t, "the session is ended", func() bool { return postgres.Run(t.Context(), open, "SELECT") != nil })

	gid := o.GID()
	require.NoError(t, postgres.Run(t.Context(), long, gid.SQL("PREPARE TRANSACTION")))
	o.delivered(gid, "began first")
	require.Empty(t, o.Sink.Refusals)

	pgtest.Until(t, "streaming is on again, which a transaction that is held open needs", func() bool {
		gid := o.GID()
		require.NoError(t, postgres.Run(t.Context(), long, "BEGIN; INSERT INTO t VALUES ('held'); "+hold(gid)))
		defer func() { require.NoError(t, postgres.Run(t.Context(), long, "ROLLBACK")) }()
		o.capture.ExpectOpen(gid)
		select {
		case c := <-o.Sink.Captures:
			return c.GID == gid
		case <-o.Sink.Refusals:
			return false
		}
	})
	require.Empty(t, o.lost)
}

func TestATooLargeValueIsNamed(t *testing.T) {
	c := NewCapture(logrep.Config{}, pgtest.NewSink())
	for _, pg := range []*pgconn.PgError{
		{Code: "XX000", Message: "invalid memory alloc request size 1080000003"}, {Code: "54000", Message: "out of memory"},
	} {
		require.True(t, failsPermanently(pg))
		e := c.undecodable(pg)
		require.Equal(t, "54000", e.Code)
		require.Contains(t, e.Hint, "under 1 GB")
	}
}

func TestDecodingWaitsForALockOnlySoLong(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text); CREATE TABLE item (a int); CREATE TABLE history (was item)",
		func(l *captureLimits) { l.lock = 200 * time.Millisecond })
	o.A.Exec("SELECT ROW(1)::item") // so that this session needs no lock for it
	holder := o.A.Session()
	require.NoError(t, postgres.Run(t.Context(), holder, "BEGIN; LOCK TABLE item"))
	err := o.refusal(o.begin("INSERT INTO history VALUES (ROW(1))"))
	require.Equal(t, mtm.CodeSerialization, err.Code)
	require.Contains(t, err.Detail, "waited 200ms for a lock")
	o.goesOn()
	require.NoError(t, postgres.Run(t.Context(), holder, "COMMIT"))
}

func TestWhatWaitsGivesWayWhileNoStreamCanStart(t *testing.T) {
	testsize.Long(t)
	o := newOrigin(t, "CREATE TABLE t (v text)", func(l *captureLimits) { l.lock = 200 * time.Millisecond })
	o.goesOn()
	holder, gid := o.A.Session(), o.GID()
	require.NoError(t, postgres.Run(t.Context(), holder, "BEGIN; LOCK TABLE pg_class"))
	require.NoError(t, syscall.Kill(int(o.capture.walsender.Load()), syscall.SIGTERM))
	o.capture.Expect(gid)
	refused := pgtest.Wait(t, o.Sink.Refusals, "Refused")
	require.NoError(t, postgres.Run(t.Context(), holder, "COMMIT"))
	require.Equal(t, pgtest.Applied{GID: gid, Err: errGivesWay}, refused)
	o.goesOn()
}

// The worker that alters the table waits for a prepared transaction, that for the walsender, and the walsender behind the worker.
func TestWhatAnApplyWorkerAndDecodingWaitForGivesWay(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text); CREATE TABLE item (a int); CREATE TABLE history (was item)",
		func(l *captureLimits) { l.lock = time.Hour })
	waiting := func(app string) func() bool {
		return func() bool {
			return len(o.A.Rows("SELECT FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE NOT granted AND application_name = '"+app+"'")) > 0
		}
	}
	client, gid := o.A.Session(), o.GID()
	worker, err := o.A.Cfg.Connect(t.Context(), pgpool.Apply, map[string]string{"search_path": "public"})
	require.NoError(t, err)
	defer postgres.CloseConn(worker)
	require.NoError(t, postgres.Run(t.Context(), client, "BEGIN; INSERT INTO item VALUES (1); INSERT INTO history SELECT item FROM item"))
	altered := make(chan error, 1)
	go func() { altered <- postgres.Run(t.Context(), worker, "ALTER TABLE item ADD b int") }()
	pgtest.Until(t, "the worker waits", waiting(postgres.AppApply))
	require.NoError(t, postgres.Run(t.Context(), client, gid.SQL("PREPARE TRANSACTION")))
	o.capture.Expect(gid)
	pgtest.Until(t, "decoding waits", func() bool { return decodingWaits(o.capture, o.A) })
	require.NoError(t, o.capture.Unblock(t.Context(), o.A.Session()))
	require.Equal(t, errGivesWay, o.refusal(gid))
	require.NoError(t, pgtest.Wait(t, altered, "ALTER TABLE"))
}

// From version 16 on, each of these finds a stream that leaves out what has an origin.
func TestAClientsReplicationOriginIsNotOurs(t *testing.T) {
	const (
		setup  = "SELECT pg_replication_origin_session_setup('%[1]s'); "
		insert = "INSERT INTO t VALUES ('loaded'); "
		reset  = "SELECT pg_replication_origin_session_reset(); "
	)
	with := func(t *testing.T, name string) *origin {
		o := newOrigin(t, "CREATE TABLE t (v text)", nil)
		o.A.Exec("SELECT pg_replication_origin_create('" + name + "')")
		t.Cleanup(func() {
			o.A.Exec("SELECT pg_replication_origin_session_reset() WHERE pg_replication_origin_session_is_setup()")
			o.A.Exec("SELECT pg_replication_origin_drop('" + name + "')")
		})
		return o
	}
	for name, sql := range map[string]string{"loader": setup + insert, "mtm_writer": setup + insert + reset, "late": insert + setup, "mtm_w998": setup + insert + reset} {
		t.Run(name, func(t *testing.T) {
			o := with(t, name)
			o.delivered(o.begin(fmt.Sprintf(sql, name)), "loaded")
		})
	}
	t.Run("one of ours to the end", func(t *testing.T) {
		o := with(t, "mtm_w999")
		gid := o.begin(fmt.Sprintf(setup+insert, "mtm_w999"))
		o.A.Exec(reset)
		require.Equal(t, errPassedOver, o.refusal(gid))
		o.goesOn()
	})
	t.Run("a direct commit", func(t *testing.T) {
		o := with(t, "direct")
		o.A.Exec("BEGIN; " + fmt.Sprintf(setup+insert+reset, "direct") + "COMMIT")
		require.Contains(t, pgtest.Wait(t, o.Sink.Incidents, "Incident"), "public.t")
	})
}

func TestWhatANodeAppliesIsNotDecoded(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text)", nil)
	o.goesOn()
	before := o.capture.heard.Load()
	o.A.Exec("SELECT pg_replication_origin_create('mtm_w997')")
	o.A.Exec("SELECT pg_replication_origin_session_setup('mtm_w997')")
	o.A.Exec("BEGIN; INSERT INTO t SELECT generate_series(1, 5000); PREPARE TRANSACTION 'mtm-2-1-1'")
	o.A.Exec("COMMIT PREPARED 'mtm-2-1-1'")
	o.A.Exec("SELECT pg_replication_origin_session_reset(), pg_replication_origin_drop('mtm_w997')")
	o.goesOn()
	require.Equal(t, postgres.ServerVersion(o.A.Conn) >= firstWithOrigins, o.capture.heard.Load()-before < 5000)
}

func TestWhatWaitsForAStreamThatStandsStillIsRefused(t *testing.T) {
	sink := pgtest.NewSink()
	m := &captureMonitor{Capture: NewCapture(logrep.Config{}, sink)}
	gid := mtm.GID{Origin: 1, Gen: 1, Seq: 1}
	m.limits.tick, m.limits.stall = time.Hour, 3*time.Hour
	m.Expect(gid)
	for range 10 { // a large transaction takes its time
		m.moved.Add(1)
		m.checkExpected(t.Context())
	}
	m.checkExpected(t.Context())
	m.checkExpected(t.Context())
	require.Empty(t, sink.Refusals)
	m.checkExpected(t.Context())
	require.Contains(t, pgtest.Wait(t, sink.Refusals, "Refused").Err.Detail, "no progress")
	require.Empty(t, m.expected)
}

// renewed makes a new slot, which must deliver whole transactions.
func (o *origin) renewed() {
	o.T.Helper()
	_, err := o.capture.Renew(o.T.Context())
	require.NoError(o.T, err)
	o.delivered(o.begin(halved), "left out")
}

// repaired plays the daemon's part once capture has reported its slot: gid, prepared meanwhile, is rolled back, and a new slot is made.
func (o *origin) repaired(gid mtm.GID) {
	o.T.Helper()
	inTheWay, err := o.capture.Renew(o.T.Context())
	require.Error(o.T, err)
	require.Equal(o.T, []mtm.GID{gid}, inTheWay)
	o.A.Exec(gid.SQL("ROLLBACK PREPARED"))
	_, err = o.capture.Renew(o.T.Context())
	require.NoError(o.T, err)
	next := o.begin("INSERT INTO t VALUES ('repaired')")
	c := pgtest.Wait(o.T, o.Sink.Captures, "Captured")
	if c.GID == gid { // the old slot may get past it, now that it is rolled back
		c = pgtest.Wait(o.T, o.Sink.Captures, "Captured")
	}
	require.Equal(o.T, next, c.GID)
	require.Contains(o.T, string(c.Payload.Data), "repaired")
	o.A.Exec(next.SQL("COMMIT PREPARED"))
	for len(o.lost) > 0 {
		require.Error(o.T, <-o.lost)
	}
}

func TestAFrozenWalsenderIsLeftForANewSlot(t *testing.T) {
	testsize.Long(t)
	o := newOrigin(t, "CREATE TABLE t (v text)", func(l *captureLimits) { l.frozen = 500 * time.Millisecond })
	o.goesOn()
	pid := int(o.capture.walsender.Load())
	pgtest.Until(t, "it is idle", func() bool {
		return len(o.A.Rows(fmt.Sprintf("SELECT FROM pg_stat_activity WHERE pid = %d AND wait_event ILIKE 'WalSenderWaitForWAL'", pid))) > 0
	})
	require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	defer func() { require.NoError(t, syscall.Kill(pid, syscall.SIGCONT)) }()
	gid := o.begin("INSERT INTO t VALUES ('waits')")
	require.Equal(t, "55006", pgpool.SQLState(pgtest.Wait(t, o.lost, "SlotLost")))
	o.repaired(gid)
}

func TestALostSlotOrPublicationIsMadeAgain(t *testing.T) {
	testsize.Long(t)
	o := newOrigin(t, "CREATE TABLE t (v text)", nil)
	o.goesOn()
	require.NoError(t, o.capture.CheckPublication(t.Context(), o.A.Conn))
	require.Empty(t, o.lost)

	require.NoError(t, slots.DropSlot(t.Context(), o.A.Cfg))
	require.ErrorIs(t, pgtest.Wait(t, o.lost, "SlotLost"), errSlotGone)
	o.repaired(o.begin("INSERT INTO t VALUES ('no slot')"))

	o.A.Exec("DROP PUBLICATION mtm")
	gid := o.begin("INSERT INTO t VALUES ('no publication')")
	require.ErrorIs(t, pgtest.Wait(t, o.lost, "SlotLost"), errPublication)
	o.repaired(gid)

	for _, harm := range []string{"ALTER PUBLICATION mtm SET (publish = 'update')", "DROP PUBLICATION mtm; CREATE PUBLICATION mtm"} {
		o.A.Exec(harm)
		require.NoError(t, o.capture.CheckPublication(t.Context(), o.A.Conn))
		require.ErrorIs(t, pgtest.Wait(t, o.lost, "SlotLost"), errPublication)
		_, err := o.capture.Renew(t.Context())
		require.NoError(t, err)
		o.goesOn()
	}
}
