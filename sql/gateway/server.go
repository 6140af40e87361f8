package gateway

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"mtm"
	"mtm/internal/base/contain"
	"mtm/internal/base/retry"
	"mtm/internal/base/socket"
	"mtm/sql/gateway/internal/feature/winner"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/procedure"
	"mtm/sql/gateway/internal/session"
	"mtm/sql/statement"
)

var taskAccept = retry.Task{
	Failure: "could not accept a client connection", Level: slog.LevelWarn,
	Hint: "If mtmd has too many open files, raise its limit (LimitNOFILE).",
}

// Server listens for clients and serves each with a connection of its own to PostgreSQL.
type Server struct {
	served // Config.Database

	listeners []net.Listener // those of Config.Listen, and then those of Config.LeaderListen
	gate      login.Gate
	cache     *statement.Cache
	databases Databases // nil: there are no others
	excluded  func(database string) bool
	feeds     Feeds
	pacers    func(hurried func() bool) Pacer // nil: nothing is paced
	readers   Readers                         // nil: the node always keeps up
	winners   winner.Waits
	drain     drainer
	outage    atomic.Pointer[outage] // nil: the node serves
	exits     exits
	count     counters
	guard     *contain.Guard
	work      sync.WaitGroup // what runs beside sessions: cancel requests, and watchOutages

	callSlots    procedure.Slots
	slowCancels  *semaphore.Weighted // see session.Env.MayCancelSlow
	commitTime   atomic.Int64        // session.Pace.Commit
	serializable atomic.Int64        // when another node committed a SERIALIZABLE transaction, in nanoseconds since 1970; 0: never

	mu       sync.Mutex
	sessions map[int32]*open // by the process id of their PostgreSQL
}

// maxSlowCancels is how many cancel requests for slow statements may be under way at once.
const maxSlowCancels = 4

// New binds the addresses, so that a wrong one is told at once. Run serves them; Close gives them up instead.
func New(conf Config) (*Server, error) {
	conf.defaults()
	if len(conf.Listen) == 0 || conf.Backend == "" || conf.Commits == nil {
		return nil, errors.New("gateway: Listen, Backend and Commits are required")
	}
	s := &Server{
		served: newServed(conf), cache: statement.NewCache(conf.CacheBytes), sessions: map[int32]*open{}, exits: newExits(), guard: contain.New(conf.Log),
		winners: winner.Waits{Await: conf.AwaitWinner, Refused: conf.Commits.Refused}, slowCancels: semaphore.NewWeighted(maxSlowCancels),
	}
	s.gate = login.Gate{
		Backend: conf.Backend, Database: conf.Database, TLS: conf.TLS, BackendTLS: conf.BackendTLS, TrustRemote: conf.TrustRemote,
		StartupTimeout: conf.StartupTimeout, Cluster: conf.Defaults, Log: conf.Log,
		Own: s.lookups, Stopping: func() bool { return s.stops() != nil }, Uninstalled: s.catalog.Uninstalled, Cancel: s.cancel,
	}
	if watch, ok := conf.Commits.(loginWatcher); ok {
		s.gate.Hangs = watch.LoginsHang
	}
	if all, ok := conf.Commits.(interface{ KnowHeads() bool }); ok {
		s.gate.Heads = all.KnowHeads
	}
	for _, addr := range slices.Concat(conf.Listen, conf.LeaderListen) {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			s.Close()
			return nil, err
		}
		s.listeners = append(s.listeners, l)
	}
	return s, nil
}

// Addrs are the addresses that the server listens on; a port 0 in Config.Listen has become a real one.
func (s *Server) Addrs() []net.Addr {
	var addrs []net.Addr
	for _, l := range s.listeners {
		addrs = append(addrs, l.Addr())
	}
	return addrs
}

// Close gives up the addresses of a server that is not run.
func (s *Server) Close() {
	for _, l := range s.listeners {
		l.Close()
	}
	if s.conf.Router != nil {
		s.conf.Router.Forwarded().Close()
	}
}

// Run serves until ctx ends, then tells each client 57P01 and returns when all sessions have ended.
func (s *Server) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	stop := context.AfterFunc(ctx, s.Close)
	defer stop()
	s.background(func() { s.watchOutages(ctx) })
	var conns sync.WaitGroup
	for i, l := range s.listeners {
		serve := s.connection
		if i >= len(s.conf.Listen) {
			serve = s.leaderConnection
		}
		g.Go(func() error { return s.accept(ctx, l, &conns, serve) })
	}
	if s.conf.Router != nil {
		g.Go(func() error { return s.accept(ctx, s.conf.Router.Forwarded(), &conns, s.connection) })
	}
	err := g.Wait()
	conns.Wait()
	s.work.Wait()
	s.vacate()
	if ctx.Err() != nil && errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// acceptPause is how long accepting rests after a failure, such as too many open files.
const acceptPause = 50 * time.Millisecond

func (s *Server) accept(ctx context.Context, l net.Listener, conns *sync.WaitGroup, serve func(context.Context, net.Conn)) error {
	for {
		conn, err := l.Accept()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			taskAccept.FailedAs(s.conf.Log, taskAccept.Level, keyError, err)
			select {
			case <-time.After(acceptPause):
			case <-ctx.Done():
			}
			continue
		}
		s.count.accepted.Add(1)
		conns.Go(func() { s.guard.Session(func() { serve(ctx, socket.Wrap(conn)) }) })
	}
}

// background runs f beside the sessions; Run waits for it.
func (s *Server) background(f func()) { s.work.Go(f) }

// stops is why the node serves nobody any more, if it is being stopped.
func (s *Server) stops() *mtm.Error {
	if e := s.conf.Commits.Refused(); e != nil && e.Code == mtm.CodeAdminShutdown {
		return e
	}
	return nil
}

func (s *Server) refuses() bool { return s.conf.Commits.Refused() != nil }

// clusterLocks reports whether advisory locks, row locks and SERIALIZABLE hold across nodes.
func (s *Server) clusterLocks() bool { return s.conf.ClusterLocks != nil && s.conf.ClusterLocks() }

func (s *Server) pace() session.Pace {
	return session.Pace{Commit: time.Duration(s.commitTime.Load()), MinSlow: s.conf.SlowStatement}
}

// LongAfter is how long a transaction must have run to count as long work.
func (s *Server) LongAfter() time.Duration { return s.pace().Long() }

// SerializableElsewhere notes that another node commits a SERIALIZABLE transaction.
func (s *Server) SerializableElsewhere() { s.serializable.Store(time.Now().UnixNano()) }

// serializableElsewhere reports whether one has within the last hour.
func (s *Server) serializableElsewhere() bool {
	return time.Since(time.Unix(0, s.serializable.Load())) <= time.Hour
}

// SetAccess has the Server ask current, which must be cheap, for the Access of each new connection.
func (s *Server) SetAccess(current func() Access) { s.gate.Access.Store(&current) }

// SetAudit says who checks such transactions. Call it before Run.
func (s *Server) SetAudit(audit Audit) { s.audit = audit }

// SetLargeObjects must be called before Run. Without it the gateway sends no large objects.
func (s *Server) SetLargeObjects(l LargeObjects) { s.large = l }

// SetExcluded must be called before Run. From then on, a session in another database is warned at its first write, unless excluded says that
// the database is local on purpose.
func (s *Server) SetExcluded(excluded func(database string) bool) { s.excluded = excluded }

// SetFounder must be called before Run. Without it there is no mtm.init_cluster() before a cluster exists.
func (s *Server) SetFounder(f Founder) { s.founder = f }
