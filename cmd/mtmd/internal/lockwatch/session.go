package lockwatch

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/cmd/mtmd/internal/localpg"
)

// idleLimit is how long the session stays open without use.
const idleLimit = 10 * time.Second

// session is the Watcher's connection to PostgreSQL, for one user at a time.
type session struct {
	connect localpg.ConnectFunc
	turn    chan struct{} // who has put a value in owns the fields below
	conn    *pgx.Conn
	used    time.Time
}

func newSession(connect localpg.ConnectFunc) *session {
	return &session{connect: connect, turn: make(chan struct{}, 1)}
}

func (s *session) use(ctx context.Context, do func(*pgx.Conn) error) (err error) {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if s.conn == nil {
		if s.conn, err = s.connect(ctx, "mtm_locks"); err != nil {
			return err
		}
		_, err = s.conn.Exec(ctx, "SET search_path = pg_catalog, pg_temp; SET client_encoding = 'UTF8'; SET jit = off; SET default_transaction_isolation = 'read committed'")
	}
	if err == nil {
		err = do(s.conn)
	}
	if s.used = time.Now(); err != nil {
		s.disconnect()
	}
	return err
}

func (s *session) closeIfIdle() {
	select {
	case s.turn <- struct{}{}:
		if time.Since(s.used) > idleLimit {
			s.disconnect()
		}
		<-s.turn
	default:
	}
}

func (s *session) close() {
	s.turn <- struct{}{}
	s.disconnect()
	<-s.turn
}

func (s *session) disconnect() {
	if s.conn != nil {
		localpg.CloseNow(s.conn)
		s.conn = nil
	}
}
