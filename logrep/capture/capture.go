package capture

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep"
	"mtm/logrep/internal/lockwait"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/rowclaim"
	"mtm/logrep/internal/rowkeys"
)

// Capture delivers what was prepared here. Make it with NewCapture, run it with Run; Ack and Expect may be called at
// any time, from any goroutine.
type Capture struct {
	cfg      logrep.Config
	sink     CaptureSink
	kick     chan struct{}     // a status update is wanted now
	push     chan struct{}     // WAL is to be flushed now
	audits   chan auditRequest // for flush
	namer    *rowclaim.Namer
	occupier *rowclaim.Occupier

	home   *Capture // of a follower; else nil
	others *others
	losses *losses      // the home's
	waits  *streamWaits // the home's

	missedLarge atomic.Bool // see MissedLargeObjects

	renewed   chan struct{}                 // the slot is another one
	renewLag  int64                         // see Renew
	announced []mtm.GID                     // see ownPrepared; only Renew touches it
	resting   atomic.Pointer[chan struct{}] // closed when the rest is over; nil: there is none
	restWAL   int64                         // see Rest
	restless  atomic.Bool                   // the slot kept more than that: no rest until Renew

	lists *pgconn.PgConn // Run's: where to ask which tables are local; nil: there is no list

	batch     batching
	limits    captureLimits
	resume    resumption                              // Run's
	misreads  misreads                                // Run's
	endStream atomic.Pointer[context.CancelCauseFunc] // nil: there is no stream, nor an attempt at one
	heard     atomic.Uint64                           // messages of walsenders, and attempts to reach one
	moved     atomic.Uint64                           // those of the messages that show progress
	receiving atomic.Bool                             // the reader waits for the walsender
	inXID     atomic.Uint32                           // the transaction that the walsender is in; 0: none
	echoing   atomic.Bool                             // the walsender is in a transaction that this node applied for another

	runs      atomic.Int32     // how many runs that Follow has returned have not ended yet
	walsender atomic.Uint32    // its process, or 0
	blockers  map[blocker]int  // whom Unblock found last, and how often in a row
	asks      lockwait.Session // where Unblock has prepared its questions

	slots sync.Mutex // held while one slot is being replaced by another, or chosen; before mu

	mu        sync.Mutex
	acked     mtm.LSN                  // what Ack said
	delivered mtm.LSN                  // end of the last transaction that the sink got
	idle      mtm.LSN                  // all WAL up to here was seen, and was not between a begin and its end
	asked     bool                     // the walsender wants a status update
	expected  map[mtm.GID]*expectation // prepared, not decoded yet
	recent    map[mtm.GID]struct{}     // decoded lately: Expect may come after the fact
	order     []mtm.GID                // of recent, a ring
	next      int                      // in order
	slot      string                   // the one to read, see Renew
	from      mtm.LSN                  // where a new one begins; 0: it is not new
	quiet     time.Time                // no incident is told before
	ending    mtm.LSN                  // where the transaction ends whose last message is being handled; only the reader touches it
	began     mtm.LSN                  // where WAL ended as this life began; only the reader touches it
	since     mtm.LSN                  // of a follower: where the replication of its database began; only the reader touches it
	health    slotHealth               // of slot
	muted     int                      // how many were not

	unreadFrom []mtm.LSN // where the PREPARE of each transaction begins that waits for readKeys, in order; under mu

	user map[mtm.GID]*capturedTxn // what users prepared and is not announced yet; only the reader touches it
}

// expectation is a prepared transaction that the walsender should be sending.
type expectation struct {
	due, since time.Time
	updates    int // status updates that were sent for it
	gaveWay    bool
	before     mtm.LSN // its last record lies before this; 0: not known. Only the monitor touches it
}

const (
	recentGIDs     = 8192
	expectFirst    = 3 * time.Millisecond
	expectMax      = time.Second
	incidentPeriod = time.Second
	goneLimit      = 5 * time.Second
	restWAL        = 1 << 30 // bytes
	restCheck      = 5 * time.Second
)

// NewCapture makes a Capture; nothing happens before Run.
func NewCapture(cfg logrep.Config, sink CaptureSink) *Capture {
	cfg = cfg.WithDefaults()
	c := &Capture{
		cfg: cfg, sink: sink, slot: cfg.Slot, renewLag: renewLag, restWAL: restWAL, kick: make(chan struct{}, 1), push: make(chan struct{}, 1), renewed: make(chan struct{}, 1),
		audits: make(chan auditRequest), limits: defaultCaptureLimits, expected: map[mtm.GID]*expectation{}, recent: map[mtm.GID]struct{}{}, user: map[mtm.GID]*capturedTxn{},
	}
	c.namer, c.occupier = rowclaim.NewNamer(cfg), rowclaim.NewOccupier(cfg)
	c.others = &others{home: c, unseen: map[uint32]span{}, running: map[*Capture]int{}}
	c.losses, c.waits = &losses{reporters: map[*Capture]bool{}}, &streamWaits{}
	c.batch.hurry, c.batch.overdue = make(chan struct{}, 1), time.AfterFunc(expectFirst, c.wake)
	return c
}

// Run reads the slot until ctx ends, connecting again whenever PostgreSQL goes away. It returns ctx's error or, without Config.SlotLost,
// errSlotGone if something waits for a slot that is lost. Renew makes another.
func (c *Capture) Run(ctx context.Context) error {
	defer c.closeLists()
	ctx, cancel := context.WithCancel(ctx)
	var monitor sync.WaitGroup
	monitor.Go(func() { (&captureMonitor{Capture: c}).run(ctx) })
	monitor.Go(func() { c.namer.Run(ctx) })
	monitor.Go(func() { c.occupier.Run(ctx) })
	if c.home == nil {
		monitor.Go(func() { c.watchBacklog(ctx) })
	}
	defer monitor.Wait()
	defer cancel()
	var gone time.Time // since when there is no slot for what is prepared, or no connection to read it
	for n := 1; ; n++ {
		start, slot := time.Now(), c.losses.current()
		if c.forgetEarlierSlot(slot) {
			n, gone = 1, time.Time{}
		}
		err := c.session(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if errors.Is(err, errRenewed) || errors.Is(err, errRestart) {
			n, gone = 0, time.Time{}
			continue
		}
		// No stream can start while a catalog is locked, whose holder may wait for the undecoded transactions. A lock on the database keeps
		// out even the login, for which lock_timeout does not hold.
		if pgpool.SQLState(err) == pgpool.CodeLockTimeout || pgconn.Timeout(err) {
			c.giveWay()
		}
		slotGone := errors.Is(err, errSlotGone)
		if lasts := slotGone && c.awaited() || c.home == nil && refusesConnection(err); !lasts {
			gone = time.Time{}
		} else if gone.IsZero() {
			gone = start
		}
		overdue := !gone.IsZero() && time.Since(gone) > goneLimit
		if c.cfg.SlotLost != nil && (slotGone || overdue || errors.Is(err, errPublication) || c.unreadable()) {
			c.reportLoss(slot, err)
		} else if slotGone && overdue {
			return err
		}
		c.closeLists()
		if time.Since(start) > 10*time.Second {
			n = 1
		}
		if slotGone {
			c.cfg.Retrying(taskSlotGone, err)
		} else {
			c.cfg.Retrying(taskStream, err)
		}
		if err := c.cfg.Backoff(ctx, n); err != nil {
			return err
		}
	}
}

// session is one connection: a reader and a writer of status updates.
func (c *Capture) session(parent context.Context) error {
	if c.losses.unpublished(c) { // another stream would only decode its way to the same change
		return errPublication
	}
	ctx, end := context.WithCancelCause(parent)
	defer end(nil)
	c.heard.Add(1)
	c.endStream.Store(&end)
	defer c.endStream.Store(nil)
	conn, err := c.cfg.ConnectThrough(ctx, pgpool.Stream, map[string]string{
		"replication": "database", "logical_decoding_work_mem": c.cfg.DecodingMem,
		"lock_timeout": postgres.Milliseconds(c.limits.lock), "client_min_messages": "warning",
	}, c.inBatches)
	if err != nil {
		return err
	}
	defer postgres.CloseConn(conn)
	find := c.findSlot
	if c.home != nil {
		find = c.copySlot
	}
	slot, err := find(ctx, conn)
	if err != nil {
		return err
	}
	s := &captureStream{Capture: c, conn: conn, rels: map[uint32]*relation{}, streams: map[uint32]*capturedTxn{}}
	defer s.drop()
	err = s.run(ctx, slot)
	if parent.Err() != nil { // its cause is what clients are told at a stop, and no fault of the transaction in the stream
		return parent.Err()
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if c.home != nil && s.log == nil { // the copy is new, so no other slot would help
		return err
	}
	return c.streamFailed(s.at, err)
}

// findSlot makes the slot of the home database free for the walsender of conn.
func (c *Capture) findSlot(ctx context.Context, conn *pgconn.PgConn) (string, error) {
	if c.began == 0 {
		system, err := pglogrepl.IdentifySystem(ctx, conn)
		if err != nil {
			return "", err
		}
		c.began = mtm.LSN(system.XLogPos)
	}
	slot, err := c.choose(ctx, conn)
	if err != nil {
		return "", err
	}
	return slot, c.evict(ctx, conn, slot)
}

// run starts the stream and reads it until it fails.
func (s *captureStream) run(ctx context.Context, slot string) error {
	c, conn := s.Capture, s.conn
	if err := c.openLists(ctx); err != nil {
		return err
	}
	if err := s.chooseOrigins(ctx); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	defer postgres.Interruptible(ctx, conn)()
	if err := startReplication(conn, slot, c.cfg.Publication, c.resume, s.skipsApplied); err != nil {
		return err
	}
	if err := s.openLog(ctx); err != nil {
		return err
	}
	c.batch.follow(s)
	c.batch.on.Store(true)
	defer c.batch.on.Store(false)
	c.walsender.Store(conn.PID())
	defer c.walsender.Store(0)
	defer c.echoing.Store(false)
	defer c.inXID.Store(0)
	var passed mtm.LSN
	if xid, cause := c.resume.streamed, c.resume.cause; xid != 0 {
		g.Go(func() error {
			end, err := c.outlast(ctx, xid, cause)
			if err != nil {
				return err
			}
			passed = end
			return errRestart
		})
	}
	s.unread, s.keys = make(chan unreadTxn, maxUnread), rowkeys.NewFinder(s.cfg)
	g.Go(func() error {
		defer close(s.unread)
		return s.read(ctx)
	})
	g.Go(func() error {
		s.readKeys(ctx)
		return nil
	})
	g.Go(func() error { return c.status(ctx, conn) })
	g.Go(func() error { return s.flush(ctx) })
	g.Go(func() error {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-c.renewed:
			return errRenewed
		}
	})
	err := g.Wait()
	if passed != 0 {
		c.resume = resumption{at: max(c.resume.at, passed), allOrigins: c.resume.allOrigins}
	}
	return err
}

// evict ends a reader of the slot that an earlier process left behind: only one may read it. Who makes or drops the slot has it, too, and is let be.
func (c *Capture) evict(ctx context.Context, conn *pgconn.PgConn, slot string) error {
	// A replication connection takes simple queries only; the slot's name is made of [a-z0-9_].
	return postgres.Run(ctx, conn, "SELECT pg_terminate_backend(pid, 2000) FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid "+
		"WHERE slot_name = "+mtm.QuoteLiteral(slotName(slot)))
}

// slotName drops what PostgreSQL allows in no slot's name.
func slotName(s string) string {
	out := make([]byte, 0, len(s))
	for _, b := range []byte(s) {
		if b == '_' || b >= '0' && b <= '9' || b >= 'a' && b <= 'z' {
			out = append(out, b)
		}
	}
	return string(out)
}

// Ack says that everything delivered up to lsn is safe here: the slot may forget it.
func (c *Capture) Ack(lsn mtm.LSN) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acked = max(c.acked, lsn)
}

// Rest makes Run take nothing from the slot while on, so that PostgreSQL soon decodes nothing. It is for a node that catches up: nobody needs
// what it does meanwhile, and Renew, which also ends the rest, replaces the slot in the end. A slot for which PostgreSQL keeps more than
// 1 GiB of WAL is read all the same: small changes may write much, and an earlier life may have left some.
func (c *Capture) Rest(on bool) {
	var next *chan struct{}
	if on {
		if c.resting.Load() != nil {
			return
		}
		rest := make(chan struct{})
		next = &rest
	}
	if before := c.resting.Swap(next); before != nil {
		close(*before)
	}
}

// rested returns when there is no rest.
func (c *Capture) rested(ctx context.Context) error {
	for {
		rest := c.resting.Load()
		if rest == nil || c.restless.Load() {
			return nil
		}
		select {
		case <-*rest:
		case <-time.After(restCheck):
			c.restless.Store(!c.keepsLittle(ctx))
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// keepsLittle reports whether PostgreSQL is known to keep no more than restWAL for the slot.
func (c *Capture) keepsLittle(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, restCheck)
	defer cancel()
	conn, err := c.cfg.Connect(ctx, pgpool.Slot, nil)
	if err != nil {
		return false
	}
	defer postgres.CloseConn(conn)
	rows, err := postgres.Query(ctx, conn, "SELECT FROM pg_replication_slots WHERE slot_name = $1 AND pg_current_wal_lsn() - restart_lsn <= $2::int8",
		c.slotNow(), strconv.FormatInt(c.restWAL, 10))
	return err == nil && len(rows) > 0
}

// Expect says that PostgreSQL has prepared gid, so that it should be decoded any moment. A walsender can miss that
// (PostgreSQL 16 and later); if it does, Capture wakes it.
func (c *Capture) Expect(gid mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, done := c.recent[gid]; done {
		return
	}
	now := time.Now()
	c.expected[gid] = &expectation{due: now.Add(expectFirst), since: now}
	if len(c.expected) == 1 {
		c.batch.expect()
	}
}

// awaited reports whether something is prepared and not decoded.
func (c *Capture) awaited() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.expected) > 0
}

// overdue reports whether something is prepared and should have been decoded by now.
func (c *Capture) overdue() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.expected {
		if e.updates > 0 {
			return true
		}
	}
	return false
}

// decoded notes that gid has come out of the slot.
func (c *Capture) decoded(gid mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.expected, gid)
	if len(c.expected) == 0 {
		c.batch.overdue.Stop()
	}
	if _, again := c.recent[gid]; again {
		return
	}
	if len(c.order) < recentGIDs {
		c.order = append(c.order, gid)
	} else {
		delete(c.recent, c.order[c.next])
		c.order[c.next] = gid
	}
	c.next = (c.next + 1) % recentGIDs
	c.recent[gid] = struct{}{}
}

func (c *Capture) wake() {
	select {
	case c.kick <- struct{}{}:
	default:
	}
}

// incident tells the sink of a write that bypassed us, unless it has just been told of another.
func (c *Capture) incident(text string) {
	c.mu.Lock()
	now := time.Now()
	if now.Before(c.quiet) {
		c.muted++
		c.mu.Unlock()
		return
	}
	if c.muted > 0 {
		text = fmt.Sprintf("%s (%d similar events were suppressed)", text, c.muted)
	}
	c.quiet, c.muted = now.Add(incidentPeriod), 0
	c.mu.Unlock()
	c.sink.Incident(text)
}

var errStreamEnded = errors.New("PostgreSQL ended the replication stream")
