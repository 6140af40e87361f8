package gateway

import (
	"net"
	"time"

	"mtm/internal/network/socket"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/session"
)

// With client_connection_check_interval, PostgreSQL ends a statement whose client has hung up. PostgreSQL's client is the gateway, so the
// gateway passes a hang-up on by closing its own sending side, and PostgreSQL then acts on its setting. After that the gateway can commit
// nothing, whereas PostgreSQL without the setting would commit what a client left running. Therefore only sessions that may have the setting are
// watched.

// hangUpCheckInterval is how often watchHangUp checks the client's socket. A hang-up is passed on to PostgreSQL one interval after it was seen.
const hangUpCheckInterval = 200 * time.Millisecond

// watchHangUp starts to check periodically whether the client has hung up during a statement, and passes a hang-up on to PostgreSQL. The checks
// end with the session.
func (d *driver) watchHangUp() {
	var look func(seen bool)
	look = func(seen bool) {
		time.AfterFunc(hangUpCheckInterval, func() {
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
