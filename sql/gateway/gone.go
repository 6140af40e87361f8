package gateway

import (
	"net"
	"time"

	"mtm/internal/base/socket"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/session"
)

// With client_connection_check_interval PostgreSQL ends a statement whose client has hung up. Its client is the gateway, so the gateway
// passes the hang-up on, by closing its own sending side, and PostgreSQL acts on its setting. After that nothing can be committed, whereas
// PostgreSQL without the setting would commit what a client left running: so only sessions that may have the setting are watched.

// goneInterval is how often such a session looks at its client's socket. A hang-up is passed on when it was seen twice.
const goneInterval = 200 * time.Millisecond

// watchHangUp starts the watch. It ends with the session.
func (d *driver) watchHangUp() {
	var look func(seen bool)
	look = func(seen bool) {
		time.AfterFunc(goneInterval, func() {
			d.input(bystander, func(s *session.Session) {
				if seen && s.HangUp() {
					closeWrite(login.Socket(d.login.Backend))
				} else {
					look(s.View().Runs && socket.HungUp(login.Socket(d.login.Conn)))
				}
			})
		})
	}
	look(false)
}

func closeWrite(conn net.Conn) {
	if half, ok := conn.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
}
