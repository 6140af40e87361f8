package gateway

import (
	"crypto/tls"
	"net"
	"time"
)

// With client_connection_check_interval PostgreSQL ends a statement whose client has hung up. Its client is the gateway, so the gateway
// passes the hang-up on, by closing its own sending side, and PostgreSQL acts on its setting. After that nothing can be committed, whereas
// PostgreSQL without the setting would commit what a client left running: so only sessions that may have the setting are watched.

// goneInterval is how often such a session looks at its client's socket. A hang-up is passed on when it was seen twice.
const goneInterval = 200 * time.Millisecond

// watchHangUp starts the watch, once. It ends with the connection to PostgreSQL.
func (s *session) watchHangUp() {
	s.cancel.hangUpWatch.Do(func() {
		s.srv.background(func() {
			tick := time.NewTicker(goneInterval)
			defer tick.Stop()
			for seen := false; ; {
				select {
				case <-s.over:
					return
				case <-tick.C:
				}
				if seen && s.passHangUp() {
					return
				}
				seen = s.runsStatement() && hungUp(socketOf(s.client))
			}
		})
	})
}

func (s *session) runsStatement() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.owed() > 0
}

// passHangUp closes the sending side of the connection to PostgreSQL, if a statement runs and no commit is under way: outcome sees to that.
func (s *session) passHangUp() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queue.owed() == 0 || s.commit.phase != commitIdle {
		return false
	}
	s.cancel.byClient = true // it is not run again
	half, ok := socketOf(s.back).(interface{ CloseWrite() error })
	return ok && half.CloseWrite() == nil
}

// socketOf is the connection beneath TLS.
func socketOf(conn net.Conn) net.Conn {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	if peeked, ok := conn.(*prefixConn); ok {
		conn = peeked.Conn
	}
	return conn
}
