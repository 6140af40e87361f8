// Package solelock lets statements with a locking clause go without the lock manager while only one node runs any. PostgreSQL then orders
// them all.
//
// One key of the lock manager stands for all rows. A node takes rows from the lock manager only while it shares that key, and does
// without only while it has it exclusively. When another node asks to share it, the holder first takes the rows that its open
// transactions have locked meanwhile. A node that holds no row and has asked for none lately gives its share up.
package solelock

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/coordinator/locks"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway/api"
)

const (
	tendEvery  = 500 * time.Millisecond // how often a node that shares tries to be alone, or gives up
	linger     = 2 * time.Second        // for which it keeps a share that it does not use
	askEvery   = 200 * time.Millisecond // how often it asks the others to share, until they do
	askLimit   = 5 * time.Second        // for the answer of another node
	stepLimit  = 10 * time.Second       // for a try, and for taking the rows of all sessions
	nodeAsUser = 0                      // the process in whose name the node holds the key
)

// Core is the state machine, as engine.Engine offers it.
type Core interface {
	Status() *coordinator.Status
	Locks() api.Locks
	LockState(context.Context) (engine.LockState, error)
}

// Config is what a Lease needs.
type Config struct {
	NodeID mtm.NodeID
	Core   Core
	Claim  func(context.Context) // has all sessions take the rows that they have locked while the node was alone
	Dial   admin.Dialer
}

// Lease is this node's hold on the key. It implements api.SoleLocker, and is safe for concurrent use.
type Lease struct {
	mtmpb.UnimplementedRowLocksServer
	cfg   Config
	joins chan chan *mtm.Error // each has room for its answer
	asked chan struct{}        // capacity 1: another node wants a share
	began time.Time
	used  atomic.Int64 // how long after that a session last needed the key

	users   atomic.Int64 // see Use
	hurried atomic.Int64 // until how long after began the key stays when the turn goes

	precedences precedences

	changing sync.Mutex // is held by whoever changes what follows, for all its requests to the lock manager
	mu       sync.RWMutex
	held     bool // in any mode, as far as is known
	sole     bool
	gen      uint64 // in which that was true. A node can lose its locks in the next
}

// New makes a Lease. It starts no goroutine.
func New(cfg Config) *Lease {
	return &Lease{cfg: cfg, began: time.Now(), joins: make(chan chan *mtm.Error), asked: make(chan struct{}, 1)}
}

// Register adds the gRPC service RowLocks to s.
func (l *Lease) Register(s grpc.ServiceRegistrar) { mtmpb.RegisterRowLocksServer(s, l) }

// ShareRows implements the service RowLocks.
func (l *Lease) ShareRows(context.Context, *mtmpb.ShareRowsRequest) (*mtmpb.ShareRowsResponse, error) {
	select {
	case l.asked <- struct{}{}:
	default:
	}
	return &mtmpb.ShareRowsResponse{}, nil
}

func (l *Lease) generation() mtm.Generation {
	if status := l.cfg.Core.Status(); status != nil {
		return status.Generation
	}
	return mtm.Generation{}
}

// Alone implements api.SoleLocker.
func (l *Lease) Alone(note func()) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if !l.sole || l.gen != l.generation().Num {
		return false
	}
	l.use()
	note()
	return true
}

// Join implements api.SoleLocker.
func (l *Lease) Join(ctx context.Context) *mtm.Error {
	if l.holds() {
		return nil
	}
	answer := make(chan *mtm.Error, 1)
	for offer := l.joins; ; offer = nil {
		select {
		case offer <- answer:
		case e := <-answer:
			return e
		case <-ctx.Done():
			return &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling statement while it waits for row locks of another node", Err: ctx.Err()}
		}
	}
}

// holds reports whether the node has the key. If so, it keeps it for linger at least.
func (l *Lease) holds() bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	l.use()
	return l.held && l.gen == l.generation().Num
}

func (l *Lease) use() { l.used.Store(int64(time.Since(l.began))) }

func (l *Lease) set(held, sole bool, gen uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held, l.sole, l.gen = held, sole, gen
}

// Run takes, shares and gives up the key until ctx ends.
func (l *Lease) Run(ctx context.Context) error {
	for {
		var tend <-chan time.Time
		l.change(func() {
			if l.held {
				tend = time.After(tendEvery)
			}
		})
		select {
		case <-ctx.Done():
			return ctx.Err()
		case answer := <-l.joins:
			l.change(func() { answer <- l.join(ctx) })
		case <-l.asked:
			l.change(func() {
				if l.sole {
					_ = l.share(ctx) // the other node asks again
				}
			})
		case <-tend:
			l.change(func() { l.tend(ctx) })
		}
	}
}

func (l *Lease) change(do func()) {
	l.changing.Lock()
	defer l.changing.Unlock()
	do()
}

func (l *Lease) join(ctx context.Context) *mtm.Error {
	if l.holds() || !l.held && l.tryAlone(ctx) {
		return nil
	}
	return l.share(ctx)
}

func (l *Lease) tryAlone(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	gen := l.generation().Num
	granted, _ := l.cfg.Core.Locks().Acquire(ctx, nodeAsUser, mtm.AllRows, mtm.LockExclusive, true) // share reports an error
	if granted {
		l.set(true, true, gen)
		l.cfg.Core.Locks().Release(nodeAsUser, mtm.AllRows, mtm.LockShare, mtm.GID{})
	}
	return granted
}

// share leaves the node with a share, and with all rows of its sessions in the lock manager.
func (l *Lease) share(ctx context.Context) *mtm.Error {
	gen := l.generation().Num
	l.set(l.held, false, l.gen)
	asking, stop := context.WithCancel(ctx)
	var askers sync.WaitGroup
	defer askers.Wait()
	defer stop()
	granted, e := l.cfg.Core.Locks().Acquire(ctx, nodeAsUser, mtm.AllRows, mtm.LockShare, true)
	if e == nil && !granted {
		askers.Go(func() { l.keepAsking(asking) })
		_, e = l.cfg.Core.Locks().Acquire(ctx, nodeAsUser, mtm.AllRows, mtm.LockShare, false)
	}
	if e == nil {
		l.set(true, false, gen)
	}
	limited, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	l.cfg.Claim(limited)
	l.cfg.Core.Locks().Release(nodeAsUser, mtm.AllRows, mtm.LockExclusive, mtm.GID{})
	return e
}

// keepAsking asks the members of the moment: one that returns can take the key first when the next master hears all requests anew.
func (l *Lease) keepAsking(ctx context.Context) {
	for ctx.Err() == nil {
		l.askOthers(ctx, askLimit, func(ctx context.Context, conn *admin.Conn) error { return conn.ShareRows(ctx) })
		select {
		case <-ctx.Done():
		case <-time.After(askEvery):
		}
	}
}

// askOthers asks the other members at once. It ignores errors: a node that cannot be asked is excluded soon.
func (l *Lease) askOthers(ctx context.Context, limit time.Duration, ask func(context.Context, *admin.Conn) error) {
	l.cfg.Dial.Broadcast(ctx, l.generation().Members.Without(l.cfg.NodeID), limit, ask)
}

// tend follows a change of generation, tries to be alone while the key is used, and gives up a share that is not.
func (l *Lease) tend(ctx context.Context) {
	idle := func() bool { // a node that is alone would let no statement go first
		return time.Since(l.began)-time.Duration(l.used.Load()) > linger && l.precedences.own.Load() == 0
	}
	switch {
	case !l.held:
	case l.gen != l.generation().Num:
		_ = l.share(ctx) // the next statement reports it
	case l.sole:
	case !idle():
		l.tryAlone(ctx)
	case !l.holdsRows(ctx):
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.held = !idle(); !l.held {
			l.cfg.Core.Locks().Release(nodeAsUser, mtm.AllRows, mtm.LockShare, mtm.GID{})
		}
	}
}

// holdsRows reports whether a session holds or awaits one in the lock manager, or may.
func (l *Lease) holdsRows(ctx context.Context) bool {
	state, err := l.cfg.Core.LockState(ctx)
	return err != nil || slices.ContainsFunc(state.Claims, func(c locks.Claim) bool { return c.Key.Row != 0 })
}
