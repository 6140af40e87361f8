package socket

import (
	"net"
	"time"
)

// Listener has l give wrapped connections. One whose data is not acknowledged for unacknowledged fails, as gRPC has it for a net.TCPConn.
func Listener(l net.Listener, unacknowledged time.Duration) net.Listener {
	return listener{l, unacknowledged}
}

type listener struct {
	net.Listener
	unacknowledged time.Duration
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c = Wrap(c)
	limitUnacknowledged(c, l.unacknowledged)
	return c, nil
}
