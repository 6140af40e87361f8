package pgtest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/internal/mtm"
	"mtm/logrep"
	"mtm/logrep/apply"
	"mtm/logrep/payload"
	"mtm/logrep/slots"
)

// Pair is a test fixture of two nodes: A captures the transactions that the test runs on it, and B applies them. There is no commit protocol, so the
// test itself decides when to apply, commit or roll back.
type Pair struct {
	T       testing.TB
	A, B    *Node
	source  Capturer
	Applier *apply.Applier
	FinishA *apply.Finisher
	FinishB *apply.Finisher
	Sink    *Sink
	seq     uint64
}

// Sink turns callbacks into channels that tests wait on.
type Sink struct {
	Captures  chan Captured
	Incidents chan string
	Applies   chan Applied
	Finishes  chan mtm.GID
	Blocks    chan [2]mtm.GID
	Conflicts chan uint32
	Refusals  chan Applied
	// Handled is what the Conflict callback returns when a local session blocks the applier. If it is true, the applier leaves that session to the
	// test; otherwise it cancels or terminates the session itself.
	Handled bool

	mu   sync.Mutex
	Seen map[mtm.GID]int // how often the applier has reported a result for each transaction
}

// Captured is a transaction that capture has delivered to the test's Sink, with its WAL position and its changes.
type Captured struct {
	GID     mtm.GID
	LSN     mtm.LSN
	Payload mtm.Payload
	At      time.Time
}

// Applied is the result that the test's Sink has received for a transaction that was applied, or that capture refused. Err is nil on success.
type Applied struct {
	GID mtm.GID
	Err *mtm.Error
}

// NewSink returns a Sink with buffered channels.
func NewSink() *Sink {
	return &Sink{
		Captures: make(chan Captured, 10000), Incidents: make(chan string, 1000), Applies: make(chan Applied, 10000),
		Finishes: make(chan mtm.GID, 20000), Blocks: make(chan [2]mtm.GID, 100000), Conflicts: make(chan uint32, 100000), Refusals: make(chan Applied, 100),
		Seen: map[mtm.GID]int{},
	}
}

func (s *Sink) Captured(gid mtm.GID, lsn mtm.LSN, p mtm.Payload) {
	s.Captures <- Captured{gid, lsn, p, time.Now()}
}
func (s *Sink) Refused(gid mtm.GID, _ mtm.LSN, err *mtm.Error) { s.Refusals <- Applied{gid, err} }
func (s *Sink) Stalled(gid mtm.GID, pid uint32) bool {
	if pid != 0 {
		s.Conflicts <- pid
	} else {
		s.Blocks <- [2]mtm.GID{gid}
	}
	return pid == 0
}
func (s *Sink) Incident(text string) { s.Incidents <- text }
func (s *Sink) Applied(gid mtm.GID, err *mtm.Error) {
	s.mu.Lock()
	s.Seen[gid]++
	s.mu.Unlock()
	s.Applies <- Applied{gid, err}
}
func (s *Sink) Finished(gid mtm.GID)                     { s.Finishes <- gid }
func (s *Sink) Blocked(waiter, holder mtm.GID, _ string) { s.Blocks <- [2]mtm.GID{waiter, holder} }
func (s *Sink) Conflict(_ mtm.GID, _ uint64, pid uint32, _ string, _ func() error) bool {
	s.Conflicts <- pid
	return s.Handled
}

// Wait returns the next value from c, or fails the test after a minute.
func Wait[T any](t testing.TB, c <-chan T, what string) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(60 * time.Second):
		require.Fail(t, "nothing came: "+what)
	}
	panic("unreachable")
}

// Capturer is the part of a Capture that a Pair uses. This package cannot import package capture, whose own tests import this package.
type Capturer interface {
	Run(ctx context.Context) error
	Expect(gid mtm.GID)
	Ack(lsn mtm.LSN)
}

// NewPair runs setup on both nodes, then starts everything. newCapture makes the origin's capture.
func NewPair(t testing.TB, newCapture func(logrep.Config, *Sink) Capturer, setup ...string) *Pair {
	p := &Pair{T: t, A: NewNode(t, ServerA, 1), B: NewNode(t, pgB, 2), Sink: NewSink()}
	for _, sql := range setup {
		if strings.Contains(sql, "provider = icu") && len(p.A.Rows("SELECT 1 FROM pg_collation WHERE collname = 'und-x-icu'")) == 0 {
			t.Skip("this PostgreSQL has no ICU, as conda-forge builds 16")
		}
		p.A.Exec(sql)
		p.B.Exec(sql)
	}
	p.A.Exec("CREATE PUBLICATION mtm FOR ALL TABLES")
	_, err := slots.CreateSlot(t.Context(), p.A.Cfg)
	require.NoError(t, err)
	p.B.Cfg.Spills = p.A.Cfg.Spills // share the spill files, as if they had been sent to the member
	p.source = newCapture(p.A.Cfg, p.Sink)
	p.Applier = apply.NewApplier(p.B.Cfg, p.Sink)
	p.FinishA = apply.NewFinisher(p.A.Cfg, p.Sink)
	p.FinishB = apply.NewFinisher(p.B.Cfg, p.Sink)
	p.Run(p.source.Run, p.Applier.Run, p.FinishA.Run, p.FinishB.Run)
	return p
}

// Run starts each of parts, such as a capture or an applier, in a goroutine, and stops them when the test ends.
func (p *Pair) Run(parts ...func(context.Context) error) {
	ctx, cancel := context.WithCancel(context.Background())
	var g errgroup.Group
	for _, part := range parts {
		g.Go(func() error { return part(ctx) })
	}
	p.T.Cleanup(func() {
		cancel()
		require.ErrorIs(p.T, g.Wait(), context.Canceled)
	})
}

// GID returns a new cluster-wide transaction name for a transaction of node 1, on which the test's statements run.
func (p *Pair) GID() mtm.GID {
	p.seq++
	return mtm.GID{Origin: 1, Gen: 1, Seq: p.seq}
}

// Prepare runs statements on the origin and prepares them; it returns what was captured.
func (p *Pair) Prepare(sql ...string) Captured {
	p.T.Helper()
	gid := p.GID()
	p.A.Exec("BEGIN")
	for _, s := range sql {
		p.A.Exec(s)
	}
	p.A.Exec(gid.SQL("PREPARE TRANSACTION"))
	p.source.Expect(gid)
	return p.Next(gid)
}

// Next asserts that gid is the next transaction to be decoded from node A's slot, and returns it. It skips repeats of earlier transactions that were
// replicated while still open, without PREPARE: after a reconnect, those are decoded again until the slot has moved past their commit.
func (p *Pair) Next(gid mtm.GID) Captured {
	p.T.Helper()
	c := Wait(p.T, p.Sink.Captures, "Captured")
	for c.Payload.Has(mtm.PayloadStreamed) && c.GID.Seq < gid.Seq {
		c = Wait(p.T, p.Sink.Captures, "Captured")
	}
	require.Equal(p.T, gid, c.GID)
	return c
}

// Apply applies a captured transaction on the member, and returns the error that the applier reports, or nil.
func (p *Pair) Apply(c Captured) *mtm.Error {
	p.T.Helper()
	p.Applier.Apply(c.GID, 0, c.Payload)
	r := Wait(p.T, p.Sink.Applies, "Applied")
	require.Equal(p.T, c.GID, r.GID)
	return r.Err
}

// Finish commits or rolls back gid on both nodes, and waits for that.
func (p *Pair) Finish(gid mtm.GID, commit bool) {
	p.T.Helper()
	p.FinishA.Finish(gid, commit)
	p.FinishB.Finish(gid, commit)
	require.Equal(p.T, gid, Wait(p.T, p.Sink.Finishes, "Finished"))
	require.Equal(p.T, gid, Wait(p.T, p.Sink.Finishes, "Finished"))
}

// Commit runs the statements on the origin in one transaction, applies that on the member, and commits it on both nodes.
func (p *Pair) Commit(sql ...string) Captured {
	p.T.Helper()
	c := p.Prepare(sql...)
	if err := p.Apply(c); err != nil {
		p.Finish(c.GID, false)
		lines, _ := payload.Describe(c.Payload, p.A.Cfg.Spills, 20)
		require.Fail(p.T, "not applied", "%+v\n%s", err, strings.Join(lines, "\n"))
	}
	p.Finish(c.GID, true)
	p.source.Ack(c.LSN)
	return c
}

// Same asserts that the tables are equal on both nodes, and returns how many rows they have.
func (p *Pair) Same(tables ...string) int {
	p.T.Helper()
	n := 0
	for _, table := range tables {
		sql := fmt.Sprintf("SELECT x::text FROM %s x ORDER BY x::text COLLATE \"C\"", table)
		a, b := p.A.Rows(sql), p.B.Rows(sql)
		require.Equal(p.T, a, b, table)
		n += len(a)
	}
	return n
}

// Until polls ok until it returns true, and fails the test after 30 s. It is for state of PostgreSQL for which there is no event to wait on.
func Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(30 * time.Second)
	for !ok() {
		require.True(t, time.Now().Before(deadline), what)
		time.Sleep(5 * time.Millisecond)
	}
}

// Idle implements apply.ApplySink: a client always reads.
func (*Sink) Idle() bool { return false }

// Proxied implements apply.ApplySink.
func (*Sink) Proxied(int32) bool { return false }

// AppliedUnread implements apply.ApplySink.
func (s *Sink) AppliedUnread(gid mtm.GID) { s.Applied(gid, nil) }

// Writes implements apply.ApplySink.
func (*Sink) Writes(mtm.GID, mtm.Payload, []uint64) {}
