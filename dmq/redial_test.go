package dmq

import (
	"context"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/proto"
	"mtm/proto/mtmpb"
)

func TestGreetingEndsADialThatHangs(t *testing.T) {
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	require.NoError(t, err)
	defer func() { _ = syscall.Close(socket) }()
	require.NoError(t, syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	require.NoError(t, syscall.Listen(socket, 0))
	name, err := syscall.Getsockname(socket)
	require.NoError(t, err)
	cfg := Config{Node: 1}
	cfg.fill()
	l := newLink(&cfg, 2, fmt.Sprint("127.0.0.1:", name.(*syscall.SockaddrInet4).Port), newRest())
	first, err := l.reach(t.Context()) // which fills the backlog: nobody gets an answer from now on
	require.NoError(t, err)
	defer func() { _ = first.Close() }()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ended := make(chan error, 1)
	go func() { _, err := l.reachAnew(ctx); ended <- err }()
	require.Eventually(t, func() bool { l.mu.Lock(); defer l.mu.Unlock(); return l.redial != nil }, time.Minute, time.Millisecond)
	_, _, err = l.greeted(&stream{}, &mtmpb.Hello{End: end{1, 1}.encode(), Features: uint64(proto.Supported)})
	require.NoError(t, err)
	require.ErrorIs(t, <-ended, errStale)
}
