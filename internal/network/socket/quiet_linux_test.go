package socket_test

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/internal/network/socket"
)

// eachQuiet runs test on a quiet TCP connection and on a quiet Unix one. drained gets the other end.
func eachQuiet(t *testing.T, drained func(p socket.Pause, far net.Conn), test func(t *testing.T, quiet, far net.Conn)) {
	for network, addr := range map[string]string{"tcp": "127.0.0.1:0", "unix": filepath.Join(t.TempDir(), "s")} {
		t.Run(network, func(t *testing.T) {
			l, err := new(net.ListenConfig).Listen(t.Context(), network, addr)
			require.NoError(t, err)
			defer func() { _ = l.Close() }()
			near, err := new(net.Dialer).DialContext(t.Context(), network, l.Addr().String())
			require.NoError(t, err)
			far, err := l.Accept()
			require.NoError(t, err)
			defer func() { _ = far.Close() }()
			quiet, err := socket.Quiet(near, func(p socket.Pause) { drained(p, far) })
			require.NoError(t, err)
			defer func() { _ = quiet.Close() }()
			test(t, quiet, far)
		})
	}
}

func gather(p socket.Pause, _ net.Conn) { p.Gather() }

func TestQuietCarriesAllBytesBothWays(t *testing.T) {
	eachQuiet(t, gather, func(t *testing.T, quiet, far net.Conn) {
		sent := make([]byte, 8<<20) // more than the kernel buffers
		_, _ = rand.Read(sent)
		var g errgroup.Group
		g.Go(func() error {
			_, err := quiet.Write(sent)
			return err
		})
		g.Go(func() error {
			defer func() { _ = far.Close() }()
			_, err := io.CopyN(far, far, int64(len(sent)))
			return err
		})
		got, err := io.ReadAll(quiet)
		require.NoError(t, err)
		require.NoError(t, g.Wait())
		require.True(t, bytes.Equal(sent, got))
	})
}

// The other end answers only in a pause, so each byte but the first arrives while the socket is muted, or just after.
func TestQuietPausesOnceBetweenBatchesAndMissesNothing(t *testing.T) {
	pauses := 0
	answer := func(p socket.Pause, far net.Conn) {
		pauses++
		p.Mute()
		go func() { _, _ = far.Write([]byte{1}) }()
	}
	eachQuiet(t, answer, func(t *testing.T, quiet, far net.Conn) {
		pauses = 0
		require.NoError(t, quiet.SetDeadline(time.Now().Add(time.Minute)))
		_, err := far.Write([]byte{1})
		require.NoError(t, err)
		_, err = io.ReadFull(quiet, make([]byte, 200))
		require.NoError(t, err)
		require.Equal(t, 199, pauses)
	})
}

func TestQuietIsInterruptedByDeadlinesAndClose(t *testing.T) {
	eachQuiet(t, gather, func(t *testing.T, quiet, far net.Conn) {
		n := runIntoDeadline(t, quiet)
		var g errgroup.Group
		g.Go(func() error {
			_, err := quiet.Read(make([]byte, 1))
			return err
		})
		require.NoError(t, quiet.Close())
		require.ErrorIs(t, g.Wait(), net.ErrClosed)
		got, err := io.Copy(io.Discard, far)
		require.NoError(t, err)
		require.EqualValues(t, n, got, "what was written, and then the end")
	})
}
