package lockwatch

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/daemon/localpg"
	"mtm/daemon/metrics"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway"
	"mtm/sql/gateway/api"
)

// Core is the state machine and its drivers, as engine.Engine offers them.
type Core interface {
	Status() *coordinator.Status
	LockState(context.Context) (engine.LockState, error)
	MayDeadlock(waited time.Duration) bool
	FailLockWait(pid int32, cause *mtm.Error) bool
	Reservations() map[uint32]mtm.LockOwner
}

// Sessions are this node's clients, as gateway.Server offers them.
type Sessions interface {
	RetryWaits() map[int32]mtm.Winner
	Waiting(pid int32) (text string, behind *api.Precedence)
	EndRetryWait(pid int32, cause *mtm.Error) bool
	Doom(pid int32, rival gateway.Rival) bool
}

// Config is what a Watcher needs.
type Config struct {
	Several  func() bool // the node replicates more than one database; nil: never
	NodeID   mtm.NodeID
	Core     Core
	Sessions func() Sessions // called only while the node serves
	Dial     admin.Dialer
	Connect  func(mtm.DatabaseID) localpg.ConnectFunc
	Metrics  *metrics.Locks
	Log      *slog.Logger
}

// Watcher is safe for concurrent use.
type Watcher struct {
	mtmpb.UnimplementedLockWatchServer
	cfg     Config
	pg      *pgpool.Kept
	peers   peers
	view    viewTurn
	indexes indexWaits
	waiters atomic.Int64 // sessions that wait for other nodes, but not for the lock manager
	timeout atomic.Int64 // deadlock_timeout, as last read; 0: never
}

const (
	readLimit     = time.Second           // for the locks of one node
	minPeriod     = 50 * time.Millisecond // between two searches for deadlocks
	usualTimeout  = time.Second           // PostgreSQL's default deadlock_timeout
	maxPeriod     = 5 * time.Second
	looksPerLimit = 4 // searches per deadlock_timeout
)

// idleLimit is how long the session stays open without use.
const idleLimit = 10 * time.Second

// New makes a Watcher. It starts no goroutine.
func New(cfg Config) *Watcher {
	connect := func(ctx context.Context) (*pgx.Conn, error) { return cfg.Connect(mtm.HomeDatabase)(ctx, pgpool.Locks) }
	return &Watcher{cfg: cfg, pg: pgpool.Keep(connect, "", idleLimit), peers: peers{dial: cfg.Dial}, view: viewTurn{turn: make(chan struct{}, 1)}}
}

// use runs f in a session of a database. Only the home's is kept.
func (w *Watcher) use(ctx context.Context, database mtm.DatabaseID, f func(*pgx.Conn) error) error {
	if database == mtm.HomeDatabase {
		return w.pg.Use(ctx, f)
	}
	conn, err := w.cfg.Connect(database)(ctx, pgpool.Locks)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	return f(conn)
}

// Register adds the gRPC service LockWatch to s.
func (w *Watcher) Register(s grpc.ServiceRegistrar) { mtmpb.RegisterLockWatchServer(s, w) }

// Run ends deadlocks until ctx ends.
func (w *Watcher) Run(ctx context.Context) error {
	defer w.peers.close()
	defer w.pg.Close()
	for {
		period := min(max(cmp.Or(time.Duration(w.timeout.Load()), usualTimeout)/looksPerLimit, minPeriod), maxPeriod)
		if err := retry.Pause(ctx, period); err != nil {
			return err
		}
		if w.cfg.Core.MayDeadlock(period) || w.waiters.Load() > 0 {
			w.endDeadlocks(ctx)
		}
	}
}

func (w *Watcher) endDeadlocks(ctx context.Context) {
	first := w.readWaits(ctx)
	if len(w.due(first)) == 0 {
		return
	}
	for _, cycle := range w.due(lasting(first, w.readWaits(ctx))) {
		if cause := cycle.failure(); w.abort(int32(cycle[0].waiter.PID), cause) {
			w.cfg.Metrics.Deadlocks.Inc()
			w.cfg.Log.Info("ended a deadlock across nodes", logkey.Error, cause)
		}
	}
}

// abort ends a session's wait, of whatever kind, and reports whether there was one.
func (w *Watcher) abort(pid int32, cause *mtm.Error) bool {
	sessions := w.cfg.Sessions()
	return w.cfg.Core.FailLockWait(pid, cause) || w.indexes.end(pid, cause) || sessions.EndRetryWait(pid, cause) ||
		sessions.Doom(pid, gateway.Rival{Cause: cause})
}

func (w *Watcher) readWaits(ctx context.Context) []wait {
	nodes, err := w.collect(ctx, mtm.HomeDatabase, true)
	if err != nil && ctx.Err() == nil {
		w.cfg.Log.Debug("could not read all lock waits", logkey.Error, err)
	}
	return waitsOf(nodes)
}

// due lists the deadlocks whose victim is a session of this node, and would pass deadlock_timeout before the next search.
func (w *Watcher) due(waits []wait) (due []cycle) {
	patience := time.Duration(w.timeout.Load()) / looksPerLimit * (looksPerLimit - 1)
	for _, c := range deadlocks(waits) {
		if victim := c[0]; victim.waiter.Node == w.cfg.NodeID && (victim.waited >= patience || victim.since == 0) {
			due = append(due, c)
		}
	}
	return due
}
