package socket_test

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/nettest"
	"golang.org/x/sync/errgroup"

	"mtm/internal/network/socket"
)

// eachPair runs test on the two wrapped ends of a TCP connection, and of a Unix one.
func eachPair(t *testing.T, test func(t *testing.T, a, b net.Conn)) {
	for network, addr := range map[string]string{"tcp": "127.0.0.1:0", "unix": filepath.Join(t.TempDir(), "s")} {
		t.Run(network, func(t *testing.T) {
			l, err := new(net.ListenConfig).Listen(t.Context(), network, addr)
			require.NoError(t, err)
			defer func() { _ = l.Close() }()
			a, err := new(net.Dialer).DialContext(t.Context(), network, l.Addr().String())
			require.NoError(t, err)
			defer func() { _ = a.Close() }()
			b, err := l.Accept()
			require.NoError(t, err)
			defer func() { _ = b.Close() }()
			test(t, socket.Wrap(a), socket.Wrap(b))
		})
	}
}

func TestAllBytesArriveBeforeEOF(t *testing.T) {
	eachPair(t, func(t *testing.T, a, b net.Conn) {
		sent := make([]byte, 8<<20) // more than the kernel buffers
		_, _ = rand.Read(sent)
		var g errgroup.Group
		g.Go(func() error {
			if _, err := a.Write(sent); err != nil {
				return err
			}
			return a.(interface{ CloseWrite() error }).CloseWrite()
		})
		got, err := io.ReadAll(b)
		require.NoError(t, err)
		require.NoError(t, g.Wait())
		require.True(t, bytes.Equal(sent, got))
	})
}

// runIntoDeadline has a deadline interrupt a write and a read, and clears it. It returns how many bytes were written.
func runIntoDeadline(t *testing.T, conn net.Conn) int {
	require.NoError(t, conn.SetDeadline(time.Now().Add(10*time.Millisecond)))
	n, err := conn.Write(make([]byte, 64<<20))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	_, err = conn.Read(make([]byte, 1))
	var timeout net.Error
	require.ErrorAs(t, err, &timeout)
	require.True(t, timeout.Timeout())

	require.NoError(t, conn.SetDeadline(time.Time{}))
	return n
}

func TestDeadlineInterruptsAndLosesNothing(t *testing.T) {
	eachPair(t, func(t *testing.T, a, b net.Conn) {
		n := runIntoDeadline(t, a)
		_, err := io.ReadFull(b, make([]byte, n))
		require.NoError(t, err)
		_, err = a.Write([]byte("next"))
		require.NoError(t, err)
		got := make([]byte, 4)
		_, err = io.ReadFull(b, got)
		require.NoError(t, err)
		require.Equal(t, "next", string(got))
	})
}

func TestCloseEndsBothSides(t *testing.T) {
	eachPair(t, func(t *testing.T, a, b net.Conn) {
		var g errgroup.Group
		g.Go(func() error {
			_, err := a.Read(make([]byte, 1))
			return err
		})
		require.NoError(t, a.Close())
		require.ErrorIs(t, g.Wait(), net.ErrClosed)
		var err error
		for err == nil {
			_, err = b.Write([]byte("x"))
		}
		var errno syscall.Errno
		require.ErrorAs(t, err, &errno)
		require.Contains(t, []syscall.Errno{syscall.EPIPE, syscall.ECONNRESET}, errno)
	})
}

func TestExchangeDoesNotAllocate(t *testing.T) {
	eachPair(t, func(t *testing.T, a, b net.Conn) {
		buf := make([]byte, 1)
		var failure error
		require.Zero(t, testing.AllocsPerRun(100, func() {
			if _, failure = a.Write(buf); failure == nil {
				_, failure = b.Read(buf)
			}
		}))
		require.NoError(t, failure)
	})
}

// The kernel tells of the last bytes and of the end at once.
func TestEOFFollowsAShortRead(t *testing.T) {
	eachPair(t, func(t *testing.T, a, b net.Conn) {
		require.False(t, socket.HungUp(b))
		_, err := a.Write([]byte("last"))
		require.NoError(t, err)
		require.NoError(t, a.Close())
		require.Eventually(t, func() bool { return socket.HungUp(b) }, time.Minute, time.Millisecond)
		got, err := io.ReadAll(b)
		require.NoError(t, err)
		require.Equal(t, "last", string(got))
	})
}

func TestItIsANetConn(t *testing.T) {
	for _, network := range []string{"tcp", "unix"} {
		t.Run(network, func(t *testing.T) {
			nettest.TestConn(t, func() (a, b net.Conn, stop func(), err error) {
				l, err := nettest.NewLocalListener(network)
				if err != nil {
					return nil, nil, nil, err
				}
				defer func() { _ = l.Close() }()
				if a, err = new(net.Dialer).DialContext(t.Context(), network, l.Addr().String()); err != nil {
					return nil, nil, nil, err
				}
				a = socket.Wrap(a)
				b, err = socket.Listener(l, time.Minute).Accept()
				return a, b, func() { _, _ = a.Close(), b.Close() }, err
			})
		})
	}
}
