package gateway

import (
	"context"
	"net"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
)

// forward connects as the client of another gateway, whose router has begun its term.
func forward(t *testing.T, h *harness) (*pgconn.PgConn, error) {
	addr := &net.UnixAddr{Net: "unix", Name: filepath.Join(t.TempDir(), "s")}
	l, err := net.ListenUnix(addr.Net, addr)
	require.NoError(t, err)
	client, err := net.DialUnix(addr.Net, nil, addr)
	require.NoError(t, err)
	server, err := l.AcceptUnix()
	require.NoError(t, err)
	require.NoError(t, l.Close())
	about := api.Client{Addr: netip.MustParseAddrPort("127.0.0.1:1"), Via: 2, Trusted: true}
	forwarded := &Forwarded{UnixConn: server, Client: about, Route: Route{Term: t.Context(), Done: func() {}}}
	h.background(func() { h.connection(t.Context(), forwarded) })

	conf, err := pgconn.ParseConfig(h.url("postgres"))
	require.NoError(t, err)
	conf.DialFunc = func(context.Context, string, string) (net.Conn, error) { return client, nil }
	return pgconn.ConnectConfig(bg, conf)
}

// A refused login would count against the node that the client dialed, and leave it no host to try.
func TestDrainLetsAForwardedClientLogInAndRunsNothing(t *testing.T) {
	h := start(t)
	fresh(t, h)
	h.Drain(true)
	_, err := pgconn.Connect(bg, h.url("postgres"))
	require.Equal(t, mtm.CodeCannotConnect, code(err))

	conn, err := forward(t, h)
	require.NoError(t, err)
	_, err = conn.Exec(bg, "insert into t values (1)").ReadAll()
	require.Error(t, err)
	<-conn.CleanupDone()
	require.Zero(t, h.direct(t, "select count(*) from t"))
}
