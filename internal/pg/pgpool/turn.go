package pgpool

import (
	"bytes"
	"context"
	"net"

	"github.com/jackc/pgx/v5/pgconn"
)

// InTurn has the connections that dial opens wait for turn before they say Terminate, which ends a PostgreSQL process. Inside TLS
// nobody sees it, and they do not wait.
func InTurn(dial pgconn.DialFunc, turn func()) pgconn.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return turnConn{conn, turn}, nil
	}
}

type turnConn struct {
	net.Conn
	turn func()
}

var terminate = []byte{'X', 0, 0, 0, 4}

// Write implements net.Conn.
func (c turnConn) Write(b []byte) (int, error) {
	if bytes.Equal(b, terminate) {
		c.turn()
	}
	return c.Conn.Write(b)
}
