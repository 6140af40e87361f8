package gateway

import (
	"cmp"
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

	"mtm/internal/mtm"
	"mtm/internal/network/socket"
	"mtm/internal/process/contain"
	"mtm/internal/process/retry"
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
	conf Config
	main served // Config.Database

	listeners []net.Listener // those of Config.Listen, and then those of Config.LeaderListen
	gate      login.Gate
	cache     *statement.Cache
	winners   winner.Waits
	drain     drainer
	outage    atomic.Pointer[outage] // nil: the node serves
	exits     exits
	count     counters
	losses    *lossLimit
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
	if err := requireFields(conf); err != nil {
		return nil, err
	}
	s := &Server{
		conf: conf, main: newServed(conf.DatabaseConfig), cache: statement.NewCache(cacheBytes),
		sessions: map[int32]*open{}, exits: newExits(), guard: contain.New(conf.Log), losses: newLossLimit(),
		winners: winner.Waits{Await: conf.AwaitWinner, Refused: conf.Commits.Refused}, slowCancels: semaphore.NewWeighted(maxSlowCancels),
	}
	s.gate = login.Gate{
		Backend: conf.Backend, Database: conf.Database, BackendTLS: conf.BackendTLS, TrustRemote: conf.TrustRemote, Access: conf.Access, Log: conf.Log,
		Place: *s.main.place(), Stopping: func() bool { return s.stops() != nil }, Hangs: conf.Commits.LoginsHang, Shed: conf.Databases.Shed,
		Behind: s.behind, Cluster: conf.Defaults, Cancel: s.cancel, Deals: conf.Deals,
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

// Close gives up the addresses of a server that is not run.
func (s *Server) Close() {
	for _, l := range s.listeners {
		l.Close()
	}
	s.conf.Router.Forwarded().Close()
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
	g.Go(func() error { return s.accept(ctx, s.conf.Router.Forwarded(), &conns, s.connection) })
	err := g.Wait()
	conns.Wait()
	s.work.Wait()
	s.main.vacate()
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

func (s *Server) pace() session.Pace {
	return session.Pace{Commit: time.Duration(s.commitTime.Load()), MinSlow: cmp.Or(s.conf.slowStatement, minSlowStatement)}
}

// LongAfter is how long a transaction must have run to count as long work.
func (s *Server) LongAfter() time.Duration { return s.pace().Long() }

// SerializableElsewhere notes that another node commits a SERIALIZABLE transaction.
func (s *Server) SerializableElsewhere() { s.serializable.Store(time.Now().UnixNano()) }

// serializableElsewhere reports whether one has within the last hour.
func (s *Server) serializableElsewhere() bool {
	return time.Since(time.Unix(0, s.serializable.Load())) <= time.Hour
}
