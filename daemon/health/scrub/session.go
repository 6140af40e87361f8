package scrub

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"mtm/daemon/fault"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/network/remote"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/contain"
	"mtm/internal/process/retry"
	"mtm/proto/mtmpb"
)

// Only a node's own mtmd can log in to its PostgreSQL. So that mtmd opens the session, and relays its bytes to the driver.

const (
	connectLimit = 15 * time.Second
	// yieldEvery is how often a node looks whether another session waits for a lock of the scrub's.
	yieldEvery = 200 * time.Millisecond
)

// connect opens a session on a node. wait returns when the closed session has left nothing running.
func (t *turn) connect(ctx context.Context, id mtm.NodeID) (_ *pgx.Conn, wait func(), err error) {
	conf, err := pgx.ParseConfig("host=127.0.0.1 user=relayed sslmode=disable") // nothing is dialed
	if err != nil {
		return nil, nil, err
	}
	ours, theirs := net.Pipe()
	var dialed atomic.Bool
	conf.DefaultQueryExecMode, conf.ConnectTimeout = pgx.QueryExecModeExec, connectLimit
	conf.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		if dialed.Swap(true) {
			return nil, errors.New("a relayed session takes no cancel request")
		}
		return ours, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	var relay contain.Group
	var relayed error
	relay.Start(func() {
		defer func() { _ = theirs.Close() }()
		if peer := t.peers[id]; peer == nil {
			relayed = t.serve(ctx, t.database.ID, theirs)
		} else {
			relayed = forward(ctx, peer.Scrub(), t.database.ID, theirs)
		}
	})
	wait = func() { cancel(); _ = theirs.Close(); relay.Join() }
	conn, err := pgx.ConnectConfig(ctx, conf)
	if err != nil {
		wait()
		return nil, nil, errors.Join(relayed, err)
	}
	pgpool.KeepBytes(conn)
	return conn, wait, nil
}

// forward relays between the driver's end of a session and another node.
func forward(ctx context.Context, client mtmpb.ScrubClient, database mtm.DatabaseID, driver net.Conn) error {
	stream, err := client.OpenScrubSession(ctx)
	if err != nil {
		return err
	}
	_ = stream.Send(&mtmpb.ScrubChunk{Database: uint64(database)}) // Recv has the cause of a failure
	var sending contain.Group
	defer sending.Join()
	defer func() { _ = driver.Close() }()
	sending.Start(func() { _ = remote.SendAll(stream, driver, chunkOf) })
	return remote.ReceiveAll(driver, stream)
}

func chunkOf(data []byte) *mtmpb.ScrubChunk { return &mtmpb.ScrubChunk{Data: data} }

// served is a session that this node relays.
type served struct {
	database mtm.DatabaseID
	end      context.CancelFunc
}

// Vacate ends the scrub's sessions in a database that is to be dropped, renamed or copied.
func (s *Scrubber) Vacate(database mtm.DatabaseID) {
	for key := range s.served.Range {
		if session, is := key.(*served); is && session.database == database {
			session.end()
		}
	}
}

// serve opens a session in this node's PostgreSQL, and relays it to the driver until either side ends.
func (s *Scrubber) serve(ctx context.Context, database mtm.DatabaseID, driver net.Conn) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	session := &served{database, end}
	s.served.Store(session, true)
	defer s.served.Delete(session)
	fault.Panic("panic-scrub")
	connect := s.cfg.Databases.Connect(database)
	conn, err := connect(ctx, pgpool.Scrub)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	if _, err := conn.Exec(ctx, "SET client_connection_check_interval = '1s'; SET max_parallel_workers_per_gather = 0"); err != nil {
		return err
	}
	if err := errors.Join(conn.PgConn().SyncConn(ctx), greet(driver, conn)); err != nil {
		return err
	}
	server := conn.PgConn().Conn()
	g, ctx := contain.WithContext(ctx)
	defer context.AfterFunc(ctx, func() { _ = driver.Close(); _ = server.SetDeadline(time.Now()) })()
	relay := func(to io.Writer, from io.Reader) func() error {
		return func() error {
			_, err := io.Copy(to, from)
			return errors.Join(err, io.EOF)
		}
	}
	g.Go(relay(server, driver))
	g.Go(relay(driver, server))
	g.Go(func() error { return yield(ctx, connect, conn.PgConn().PID()) })
	return g.Wait()
}

// greet answers the driver's startup message as PostgreSQL has answered that of conn.
func greet(driver net.Conn, conn *pgx.Conn) error {
	backend := pgproto3.NewBackend(driver, driver)
	if _, err := backend.ReceiveStartupMessage(); err != nil {
		return err
	}
	backend.Send(&pgproto3.AuthenticationOk{})
	for _, name := range []string{"server_version", "client_encoding", "standard_conforming_strings"} {
		backend.Send(&pgproto3.ParameterStatus{Name: name, Value: conn.PgConn().ParameterStatus(name)})
	}
	backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	return backend.Flush()
}

// yieldSQL reads the sessions, and the locks only of those that wait for one.
const yieldSQL = `SELECT pg_terminate_backend($1) WHERE EXISTS (SELECT FROM pg_stat_get_activity(NULL)
	WHERE CASE wait_event_type WHEN 'Lock' THEN $1 = ANY (pg_blocking_pids(pid)) END)`

// yield ends the scrub's session as soon as another waits for it. Only DDL can, but writers would queue up behind that.
func yield(ctx context.Context, connect localpg.ConnectFunc, pid uint32) error {
	watcher := pgpool.Keep(func(ctx context.Context) (*pgx.Conn, error) { return connect(ctx, pgpool.Scrub) }, "", pgpool.Forever)
	defer watcher.Close()
	for {
		if err := retry.Pause(ctx, yieldEvery); err != nil {
			return err
		}
		err := watcher.Use(ctx, func(conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, yieldSQL, pid)
			return err
		})
		if err != nil {
			return err
		}
	}
}
