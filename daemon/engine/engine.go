package engine

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/daemon/fault"
	"mtm/daemon/localpg"
	"mtm/daemon/metrics"
	"mtm/generations"
	"mtm/internal/mtm"
	"mtm/internal/pg/fulldisk"
	"mtm/referee"
	"mtm/sql/gateway"
)

// Config holds the settings and services that an Engine needs, all of which are available when the process starts.
type Config struct {
	NodeID         mtm.NodeID
	HeartbeatSend  time.Duration
	HeartbeatRecv  time.Duration
	PermitTimeout  time.Duration
	ResolveTimeout time.Duration
	OutageGrace    time.Duration
	LogMinCommit   time.Duration
	OneRoundTrip   bool
	ReadersWait    bool
	SlowAfter      time.Duration
	Slow           generations.SlowPolicy
	Rejoin         time.Duration
	Referee        string // Referee is the referee's host:port, or empty if the cluster has none.
	RefereeConfig  func() (referee.ClientConfig, error)
	Journal        *journal.Journal
	Connect        localpg.ConnectFunc
	Metrics        *metrics.Metrics
	Reserve        fulldisk.Reserve // may be nil
	// LoginsHang reports whether PostgreSQL leaves logins unanswered. It must not block, and may be nil.
	LoginsHang func() bool
	// Incident records, for the operator, a write that bypassed replication, after which the nodes' data in a database may differ.
	Incident func(database mtm.DatabaseID, text string)
	// AwaitNote returns when PostgreSQL records that the journal has reached record, or with the error of ctx.
	AwaitNote func(ctx context.Context, record uint64) error
	Log       *slog.Logger
}

// Engine is the daemon's interface to the state machine of the commit and election protocols: sessions commit, take cluster-wide locks and check the
// read lease through it. It refuses clients until the event loop runs (see Attach). All its methods are safe for concurrent use.
type Engine struct {
	cfg       Config
	mail      *mailbox
	gate      *gate
	readers   *readers
	locks     *lockClient
	upgrading upgrading
	activity  activity
	stopping  atomic.Bool
	// current holds the event loop and its connections to PostgreSQL and the peers. It is nil until the node runs as part of a cluster (Attach).
	current atomic.Pointer[Member]
	status  atomic.Pointer[coordinator.Status] // status is the state machine's latest status, or nil until the event loop runs.
	// stirred is the channel that wakes those who wait for the node's status to change: it is closed at the next change. It is nil if nobody has
	// asked for it (Stirred) since the last one.
	stirred atomic.Pointer[chan struct{}]
}

// New makes an Engine. It starts no goroutine.
func New(cfg Config) *Engine {
	if cfg.Metrics == nil {
		cfg.Metrics = metrics.New()
	}
	e := &Engine{cfg: cfg, mail: newMailbox()}
	e.gate = newGate(cfg.NodeID, e.mail.post, cfg.Metrics, newLease(newClock(), cfg.PermitTimeout), cfg.PermitTimeout, cfg.ResolveTimeout)
	e.gate.log, e.gate.slow, e.gate.ages.skew = cfg.Log, cfg.LogMinCommit, fault.Clock()
	e.gate.grace, e.gate.hang, e.gate.reserve = cfg.OutageGrace, cfg.LoginsHang, cmp.Or(cfg.Reserve, e.gate.reserve)
	e.readers = &readers{lease: e.gate.lease, waited: cfg.Metrics.ReaderWaits.Inc, enabled: cfg.ReadersWait}
	// Block clients' requests until the journal is replayed. Other nodes may have acknowledged commits that are only prepared here, trusting the
	// last mtmd process's promise to serve no read before it had committed them.
	e.readers.pledged.Store(true)
	e.locks = newLockClient(e.mail.post, e.gate.lease, cfg.Metrics.Locks)
	e.locks.turns.node, e.locks.turns.upgraded = cfg.NodeID, e.KnowHeads
	return e
}

// Commits returns the interface through which sessions commit in the cluster's main (home) database, the one that holds mtm's own state.
func (e *Engine) Commits() gateway.Commits { return homeCommits{e.gate, e.locks.turns} }

// Post queues an event for the state machine. It never blocks.
func (e *Engine) Post(ev coordinator.Event) { e.mail.post(ev) }

// Status returns the latest status of the state machine, or nil if the node is not part of a running cluster.
func (e *Engine) Status() *coordinator.Status { return e.status.Load() }

// Refuse makes clients' requests fail with why while the node has no read lease. If why is nil, they wait for the lease instead.
func (e *Engine) Refuse(why *mtm.Error) { e.gate.lease.refuse(why) }

// Refusal returns the error that clients get while the node lacks the majority's permission to serve reads (its lease). It returns nil if the lease
// is expected back soon, as during a change of membership, so that clients wait for it instead.
func (e *Engine) Refusal() *mtm.Error { return e.gate.lease.why() }

// LeaseHeld reports whether the node may answer reads now.
func (e *Engine) LeaseHeld() bool { return e.gate.lease.held() }

// Began converts a transaction's age, the timestamp that ranks it in conflicts, to its start time by this node's clock, in microseconds since 1970.
// It returns 0 if that is unknown.
func (e *Engine) Began(age uint64) uint64 {
	return mtm.StartOf(e.gate.ages.wall(age), uint64(time.Now().UnixMicro()))
}

// Quiesce blocks new commits on this node, and returns when none is in progress. The block and the wait each last for limit at most. release
// lifts the block, and reports whether it was still in force.
func (e *Engine) Quiesce(ctx context.Context, limit time.Duration) (release func() bool, err error) {
	return e.gate.still(ctx, limit)
}

// Progress estimates how much of this node's recovery remains. s must be the latest status.
func (e *Engine) Progress(s coordinator.Status) Progress {
	if m := e.current.Load(); m != nil {
		return m.catchUp.now(s)
	}
	return Progress{}
}

// Referee returns the state of the link to the referee, or nil if there is no such link.
func (e *Engine) Referee() *RefereeReport {
	if m := e.current.Load(); m != nil {
		return m.referee.report()
	}
	return nil
}

// Stirred returns a channel that is closed at the next change of the node's status.
func (e *Engine) Stirred() <-chan struct{} {
	for {
		if c := e.stirred.Load(); c != nil {
			return *c
		}
		c := make(chan struct{})
		e.stirred.CompareAndSwap(nil, &c)
	}
}

// CatalogState implements gateway.DatabaseConfig.Catalog.
func (e *Engine) CatalogState() any { return e.gate.holds.catalog.Load().State() }

// Pacer returns the function that throttles a large transaction while logical decoding is behind, for gateway.Config.Pacer.
func (e *Engine) Pacer(hurried func() bool) gateway.Pacer {
	return e.gate.holds.catalog.Load().Pacer(hurried)
}

// Stopping reports whether Depart has been called, so that the node is leaving the cluster or has left it.
func (e *Engine) Stopping() bool { return e.stopping.Load() }

// CancelSession implements gateway.Config.Cancel.
func (e *Engine) CancelSession(pid int32) error {
	if l := e.current.Load(); l != nil {
		return l.applier.CancelSession(uint32(pid))
	}
	return errors.New("the node is not ready yet")
}

// reach returns the round-trip time to the furthest peer, or 0 on a local network.
func (e *Engine) reach() time.Duration {
	if s := e.Status(); s != nil {
		return duration(s.Reach)
	}
	return 0
}

// departLimit is how long Depart waits for the other nodes to exclude this one. The state machine's own timeout for that is shorter.
const departLimit = time.Second

// Depart takes this node out of the cluster for a shutdown. The node finishes the commits in progress, gives up its read lease, and waits a
// limited time for the other nodes to go on without it.
func (e *Engine) Depart() {
	l := e.current.Load()
	if l == nil {
		return
	}
	e.stopping.Store(true)
	e.gate.lease.refuse(ErrStopping)
	e.mail.post(coordinator.Leave{})
	select {
	case <-l.gone:
	case <-time.After(departLimit + 3*e.reach()):
		e.cfg.Log.Warn("the other nodes have not excluded this node yet; stopping anyway")
	}
}
