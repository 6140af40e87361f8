package leader

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/daemon/localpg"
	"mtm/daemon/settings"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/retry"
	"mtm/sql/gateway"
	"mtm/sql/schema"
)

// checkEvery is how often terms are compared with the leader, and how often a client that waits for one tries again.
const checkEvery = 50 * time.Millisecond

const (
	restEvery = 500 * time.Millisecond // takes the place of checkEvery while nothing uses the leader
	restAfter = 5 * time.Second        // after the last change of the node's status
)

// Core is the state machine, as engine.Engine offers it.
type Core interface {
	Status() *coordinator.Status
	Refusal() *mtm.Error
	LeaseHeld() bool
	Stopping() bool
	Quiesce(ctx context.Context, limit time.Duration) (release func() bool, err error)
}

// Settings stores the leader (settings.Cluster).
type Settings interface {
	Current() settings.Values
	Change(ctx context.Context, seen schema.Settings, name schema.Setting, value string) error
}

// Databases are the replicated ones (databases.Registry).
type Databases interface {
	List(ctx context.Context) ([]schema.Database, error)
	Connect(id mtm.DatabaseID) localpg.ConnectFunc
}

// Config is what a Router needs.
type Config struct {
	NodeID    mtm.NodeID
	Wait      time.Duration // how long a client waits for a leader
	Core      Core
	Settings  Settings
	Databases Databases
	State     State
	Dial      admin.Dialer
	Connect   localpg.ConnectFunc
	Stirred   func() <-chan struct{}                       // gives a channel that is closed when Core.Status changes; nil: the Router never rests
	Damaged   func() (nodes mtm.NodeSet, quarantined bool) // whose data is known to be wrong; nil: none
	Full      func() (nodes mtm.NodeSet, minority bool)    // those with a full disk; nil: none
	// EndDraws keeps the routed sessions from further values of dense sequences, and tells the other nodes of those that they have. It
	// waits for a limited time. It may be nil.
	EndDraws func(context.Context)
	Log      *slog.Logger
}

// Router implements gateway.Router. It is safe for concurrent use.
type Router struct {
	cfg       Config
	incoming  *listener
	cancels   chan struct{}                        // one entry for each cancel request that is being passed on
	wanted    atomic.Bool                          // a client or a load balancer has asked this node for the leader
	leaving   atomic.Bool                          // see SetLeaving
	resigning atomic.Bool                          // see resign
	vacancy   atomic.Pointer[error]                // why the last election failed; nil: it did not
	nextXID   atomic.Uint64                        // of this node's PostgreSQL, or an earlier one; 0: not known
	farFrom   atomic.Uint64                        // the ID that this node has to pass, if it is far behind that; else 0
	overdue   atomic.Bool                          // no leader has served for orderLimit
	settled   atomic.Pointer[settings.Appointment] // for which the unlogged tables are as they should be
	switching sync.Mutex                           // held during a switchover

	mu       sync.Mutex
	terms    map[*term]struct{}
	draining bool // this node is the leader, and takes no session because of a switchover
}

// term is the time for which one session may use its leader.
type term struct {
	leader mtm.NodeID
	via    mtm.NodeID // the node that the client dialed
	end    context.CancelFunc
	done   chan struct{} // closed when the session has ended
}

// New makes a Router. It starts no goroutine.
func New(cfg Config) *Router {
	for _, nodes := range []*func() (mtm.NodeSet, bool){&cfg.Damaged, &cfg.Full} {
		if *nodes == nil {
			*nodes = func() (mtm.NodeSet, bool) { return 0, false }
		}
	}
	r := &Router{cfg: cfg, incoming: newListener(), cancels: make(chan struct{}, maxCancels), terms: map[*term]struct{}{}}
	r.settled.Store(&settings.Appointment{})
	return r
}

// Leader is the leader; 0: there is none, or this node does not serve and cannot know.
func (r *Router) Leader() mtm.NodeID {
	status := r.cfg.Core.Status()
	if status == nil || r.refusal() != nil {
		return 0
	}
	if id := r.cfg.Settings.Current().Leader(); id != 0 && status.Generation.Members.Has(id) {
		return id
	}
	return 0
}

// Primary reports whether this node is the leader. From then on it sees to it that there is one.
func (r *Router) Primary() bool {
	r.wanted.Store(true)
	return r.Leader() == r.cfg.NodeID
}

func (r *Router) refusal() *mtm.Error {
	if e := r.cfg.Core.Refusal(); e != nil && !r.cfg.Core.LeaseHeld() {
		return e
	}
	return nil
}

// Route implements gateway.Router.
func (r *Router) Route(ctx context.Context) (gateway.Route, *mtm.Error) {
	r.wanted.Store(true)
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Wait)
	defer cancel()
	for {
		if e := r.refusal(); e != nil {
			return gateway.Route{}, e
		}
		route, err := r.tryRoute(ctx)
		if err == nil {
			return route, nil
		}
		select {
		case <-time.After(checkEvery):
		case <-ctx.Done():
			return gateway.Route{}, r.errNoLeader(err)
		}
	}
}

// errNoLeader is the error for a client that has waited in vain. To elect a leader is a commit, which a node without a slot cannot make.
func (r *Router) errNoLeader(cause error) *mtm.Error {
	e := &mtm.Error{
		Code: mtm.CodeCannotConnect, Msg: "the cluster has no reachable leader", Detail: fmt.Sprintf("The session has mtm.route = leader, but %v.", cause),
		Hint: "Try again, or see mtmctl status.",
	}
	if status := r.cfg.Core.Status(); status != nil && status.NoSlot {
		e.Hint = "This node has no replication slot. Connect with application_name=mtm_admin, and end the transactions in pg_prepared_xacts."
	}
	return e
}

func (r *Router) tryRoute(ctx context.Context) (gateway.Route, error) {
	leader := r.Leader()
	if leader == 0 {
		if why := r.vacancy.Load(); why != nil {
			return gateway.Route{}, fmt.Errorf("none could be elected: %w", *why)
		}
		return gateway.Route{}, errors.New("none is elected yet")
	}
	if s := r.cfg.Core.Status(); s != nil && !s.Held && s.NoLogin.Has(leader) && !s.NoLogin.Contains(s.Online) { // the client waits for the next leader
		return gateway.Route{}, fmt.Errorf("node %d takes no login, and has not handed over yet", leader)
	}
	route, err := r.beginTerm(leader, r.cfg.NodeID)
	if err != nil || leader == r.cfg.NodeID {
		return route, err
	}
	return r.openRelay(ctx, leader, route)
}

// beginTerm registers a session. If leader is out of date, the next check ends the term.
func (r *Router) beginTerm(leader, via mtm.NodeID) (gateway.Route, error) {
	unready := r.unready()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.draining {
		return gateway.Route{}, errors.New("a switchover is in progress")
	}
	if leader == r.cfg.NodeID && unready != nil {
		return gateway.Route{}, unready
	}
	if leader == r.cfg.NodeID && r.leaving.Load() {
		return gateway.Route{}, fmt.Errorf("node %d is drained, and has not handed over yet", leader)
	}
	ctx, end := context.WithCancel(context.Background())
	t := &term{leader: leader, via: via, end: end, done: make(chan struct{})}
	r.terms[t] = struct{}{}
	return gateway.Route{Term: ctx, Done: sync.OnceFunc(func() {
		end()
		close(t.done)
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.terms, t)
	})}, nil
}

func (r *Router) openTerms() (open []*term) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for t := range r.terms {
		open = append(open, t)
	}
	return open
}

// checkTerms ends the sessions of a former leader, and those that came through an excluded node: they would keep their locks.
func (r *Router) checkTerms() {
	open := r.openTerms()                        // first, so that no term is newer than the leader that it is compared with
	if len(open) == 0 || r.cfg.Core.Stopping() { // a shutdown lets commits finish, and ends the sessions itself
		return
	}
	leader, members := r.Leader(), r.cfg.Core.Status().Generation.Members
	for _, t := range open {
		if t.leader != leader && !r.outlasts(t, members) || !members.Has(t.via) {
			t.end()
		}
	}
}

// Run ends terms, elects leaders, empties unlogged tables and keeps transaction IDs in order until ctx ends.
func (r *Router) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return r.every(ctx, r.checkTerms) })
	g.Go(func() error {
		e := election{Router: r}
		return r.every(ctx, func() { e.step(ctx, time.Now()) })
	})
	g.Go(func() error {
		connect := func(ctx context.Context) (*pgx.Conn, error) { return r.cfg.Connect(ctx, pgpool.XIDs) }
		x := xids{Router: r, pg: pgpool.Keep(connect, xidsSetup, time.Minute)}
		defer x.pg.Close()
		return r.every(ctx, func() { x.step(ctx) })
	})
	g.Go(func() error {
		u := unlogged{Router: r, empty: r.emptyUnlogged}
		return r.every(ctx, func() { u.step(ctx, time.Now()) })
	})
	g.Go(func() error {
		a := abdication{Router: r}
		return retry.Every(ctx, restEvery, func() { a.step(ctx, time.Now()) })
	})
	return g.Wait()
}

// every calls do at each checkEvery. While no session is routed and the cluster does not change, it calls do at each restEvery. It returns ctx's error.
func (r *Router) every(ctx context.Context, do func()) error {
	var stirred <-chan struct{}
	for changed := time.Now(); ctx.Err() == nil; {
		period := checkEvery
		if r.cfg.Stirred != nil && stirred == nil {
			stirred = r.cfg.Stirred()
		}
		if stirred != nil && time.Since(changed) > restAfter && !r.cfg.Settings.Current().Routed && !r.wanted.Load() && len(r.openTerms()) == 0 {
			period = restEvery
		}
		select {
		case <-ctx.Done():
		case <-stirred:
			stirred, changed = nil, time.Now()
		case <-time.After(retry.Until(period)):
			do()
		}
	}
	return ctx.Err()
}
