package remote

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/emptypb"
)

// cable loses all bytes in both directions once it is cut, and tells neither end.
type cable struct {
	net.Conn
	cut    *atomic.Bool
	closed context.Context // by this end
	close  context.CancelFunc
}

func (c cable) Write(b []byte) (int, error) {
	if c.cut.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c cable) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); !c.cut.Load() {
			return n, err
		} else if err != nil {
			<-c.closed.Done() // nor does the server's goodbye arrive
			return 0, err
		}
	}
}

func (c cable) Close() error {
	c.close()
	if c.cut.Load() {
		_ = c.SetReadDeadline(time.Now())
		time.AfterFunc(time.Hour, func() { _ = c.Conn.Close() })
		return nil
	}
	return c.Conn.Close()
}

func TestAWebProxyIsNotUsed(t *testing.T) {
	listen := func() net.Listener {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		require.NoError(t, err)
		return l
	}
	node, proxy, server := listen(), listen(), NewServer(0)
	require.NoError(t, proxy.Close())
	t.Setenv("HTTPS_PROXY", "http://"+proxy.Addr().String())
	t.Setenv("NO_PROXY", "none")
	go func() { _ = server.Serve(node) }()
	defer server.Stop()
	// In capitals, the name is not exempt from the proxy.
	conn, err := Dial(strings.Replace(node.Addr().String(), "127.0.0.1", "LOCALHOST", 1), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close()) }()
	require.Equal(t, codes.Unimplemented, status.Code(conn.Invoke(t.Context(), "/none/None", &emptypb.Empty{}, &emptypb.Empty{})))
}

func TestALongCallLastsUntilThePeerIsSilent(t *testing.T) { synctest.Test(t, longCall) }

func longCall(t *testing.T) {
	l, served, called := bufconn.Listen(1<<16), make(chan time.Time, 1), make(chan error, 1)
	server := NewServer(0, grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		<-s.Context().Done()
		served <- time.Now()
		return nil
	}))
	go func() { _ = server.Serve(l) }()
	var cut atomic.Bool
	conn, err := Dial("peer", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			c, err := l.DialContext(ctx)
			closed, cancel := context.WithCancel(context.Background())
			return cable{c, &cut, closed, cancel}, err
		}))
	require.NoError(t, err)
	defer func() {
		_ = conn.Close()
		server.Stop()
		<-time.After(3 * time.Hour) // of the fake clock: the cable's timers end
	}()
	go func() { called <- conn.Invoke(t.Context(), "/test/Wait", &emptypb.Empty{}, &emptypb.Empty{}) }()
	select {
	case err := <-called:
		require.Fail(t, "a call to a live peer has ended", "%v", err)
	case <-time.After(time.Hour):
	}
	cut.Store(true)
	began := time.Now()
	require.Equal(t, codes.Unavailable, status.Code(<-called))
	require.LessOrEqual(t, time.Since(began), Silence)
	require.LessOrEqual(t, (<-served).Sub(began), Silence)
}
