package engine

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"mtm"
	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/generations"
	"mtm/internal/node/fault"
	"mtm/internal/node/localpg"
	"mtm/internal/node/metrics"
	"mtm/referee"
	"mtm/sql/gateway"
)

// Config is what an Engine needs from the start of the process.
type Config struct {
	NodeID         mtm.NodeID
	HeartbeatSend  time.Duration
	HeartbeatRecv  time.Duration
	PermitTimeout  time.Duration
	ResolveTimeout time.Duration
	LogMinCommit   time.Duration
	OneRoundTrip   bool
	ReadersWait    bool
	SlowAfter      time.Duration
	Slow           generations.SlowPolicy
	Rejoin         time.Duration
	Referee        string // host:port; empty: none
	RefereeConfig  func() (referee.ClientConfig, error)
	Journal        *journal.Journal
	Connect        localpg.ConnectFunc
	Metrics        *metrics.Metrics
	Incident       func(text string) // records a write that bypassed the gateway
	Log            *slog.Logger
}

// Engine is the state machine as the rest of the daemon sees it. It refuses clients until a Member runs. All its methods are safe for
// concurrent use.
type Engine struct {
	cfg       Config
	mail      *mailbox
	gate      *gate
	readers   *readers
	locks     *lockClient
	upgrading upgrading
	activity  activity
	stopping  atomic.Bool
	current   atomic.Pointer[Member]             // nil until Attach
	status    atomic.Pointer[coordinator.Status] // nil until the event loop runs
	stirred   atomic.Pointer[chan struct{}]      // see Stirred; nil: nobody has asked since the last change
}

// New makes an Engine. It starts no goroutine.
func New(cfg Config) *Engine {
	if cfg.Metrics == nil {
		cfg.Metrics = metrics.New()
	}
	e := &Engine{cfg: cfg, mail: newMailbox()}
	e.gate = newGate(cfg.NodeID, e.mail.post, cfg.Metrics, newLease(newClock(), cfg.PermitTimeout), cfg.PermitTimeout, cfg.ResolveTimeout)
	e.gate.log, e.gate.slow, e.gate.ages.skew = cfg.Log, cfg.LogMinCommit, fault.Clock()
	e.readers = &readers{lease: e.gate.lease, waited: cfg.Metrics.ReaderWaits.Inc, enabled: cfg.ReadersWait}
	e.readers.pledged.Store(true) // until the journal is read
	e.locks = newLockClient(e.mail.post, e.gate.lease, cfg.Metrics.Locks)
	return e
}

// Commits is how sessions commit.
func (e *Engine) Commits() gateway.Commits { return e.gate }

// Post queues an event for the state machine. It never blocks.
func (e *Engine) Post(ev coordinator.Event) { e.mail.post(ev) }

// Status is the latest status of the state machine; nil: the node is not part of a running cluster.
func (e *Engine) Status() *coordinator.Status { return e.status.Load() }

// Refuse makes clients fail with why while there is no lease; nil makes them wait.
func (e *Engine) Refuse(why *mtm.Error) { e.gate.lease.refuse(why) }

// Refusal is what clients get while there is no lease.
func (e *Engine) Refusal() *mtm.Error { return e.gate.lease.why() }

// LeaseHeld reports whether the node may answer reads now.
func (e *Engine) LeaseHeld() bool { return e.gate.lease.held() }

// Began is when a transaction of that age began by this node's clock, in microseconds since 1970; 0: unknown.
func (e *Engine) Began(age uint64) uint64 {
	return mtm.StartOf(e.gate.ages.wall(age), uint64(time.Now().UnixMicro()))
}

// Quiesce keeps new commits waiting, and returns when none of this node is in progress; each of the two lasts limit at most.
// release lets them go on, and reports whether they had waited until then.
func (e *Engine) Quiesce(ctx context.Context, limit time.Duration) (release func() bool, err error) {
	return e.gate.still(ctx, limit)
}

// Progress estimates what remains of the recovery that s, the latest status, shows.
func (e *Engine) Progress(s coordinator.Status) Progress {
	if m := e.current.Load(); m != nil {
		return m.catchUp.now(s)
	}
	return Progress{}
}

// Referee is the state of the link to the referee; nil: there is none.
func (e *Engine) Referee() *RefereeReport {
	if m := e.current.Load(); m != nil {
		return m.referee.report()
	}
	return nil
}

// Stirred gives a channel that is closed when the status changes.
func (e *Engine) Stirred() <-chan struct{} {
	for {
		if c := e.stirred.Load(); c != nil {
			return *c
		}
		c := make(chan struct{})
		e.stirred.CompareAndSwap(nil, &c)
	}
}

// CatalogState implements gateway.Config.Catalog.
func (e *Engine) CatalogState() any { return e.gate.holds.catalog.Load().State() }

// Pacer is for gateway.Server.SetPacers.
func (e *Engine) Pacer(hurried func() bool) gateway.Pacer {
	return e.gate.holds.catalog.Load().Pacer(hurried)
}

// Stopping reports whether the node is leaving the cluster, or has left it, by Depart.
func (e *Engine) Stopping() bool { return e.stopping.Load() }

// CancelSession implements gateway.Config.Cancel.
func (e *Engine) CancelSession(pid int32) error {
	if l := e.current.Load(); l != nil {
		return l.applier.CancelSession(uint32(pid))
	}
	return errors.New("the node is not ready yet")
}

// reach is the round trip to the furthest peer; 0 on a local network.
func (e *Engine) reach() time.Duration {
	if s := e.Status(); s != nil {
		return duration(s.Reach)
	}
	return 0
}

// departLimit bounds an orderly leave; the brain gives up earlier.
const departLimit = time.Second

// Depart leaves the others: what is being committed is finished, the lease is given back, and they go on without this node.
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
