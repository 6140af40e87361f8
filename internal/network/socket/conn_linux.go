package socket

import (
	"cmp"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// maxCall bounds the bytes of one system call, during which the goroutine cannot be preempted.
const maxCall = 256 << 10

// Wrap returns a connection that replaces c, and behaves like it, with its method CloseWrite. It returns c itself if that is neither a
// net.TCPConn nor a net.UnixConn of a stream, or if the system has no room for another.
func Wrap(c net.Conn) net.Conn {
	if own, err := takeOver(c); err == nil {
		return own
	}
	return c
}

var errNoStream = errors.New("it is no stream socket")

// takeOver closes c, unless it fails.
func takeOver(c net.Conn) (*conn, error) {
	var from syscall.Conn
	switch c := c.(type) {
	case *conn:
		return c, nil
	case *net.TCPConn:
		from = c
	case *net.UnixConn:
		from = c
	}
	if from == nil || c.LocalAddr().Network() != "tcp" && c.LocalAddr().Network() != "unix" {
		return nil, errNoStream
	}
	raw, err := from.SyscallConn()
	if err != nil {
		return nil, err
	}
	own := &conn{local: c.LocalAddr(), remote: c.RemoteAddr(), epoll: -1, events: unix.EPOLLIN}
	own.in.wake, own.out.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	if other := raw.Control(func(fd uintptr) { own.fd, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) }); other != nil || err != nil {
		return nil, cmp.Or(other, err)
	}
	if err := shared.add(own); err != nil {
		return nil, errors.Join(err, own.Close())
	}
	_ = c.Close() // the socket lives on
	return own, nil
}

type conn struct {
	local, remote net.Addr
	epoll         int   // the descriptor of the poller
	id            int32 // there
	in, out       side
	readable      atomic.Bool // a read may find something
	ended         atomic.Bool // the input has, or the socket has failed. No further event will tell
	quiet         *quiet      // nil: the reader does not pause

	life   sync.RWMutex // Close holds it; all others who use fd share it
	fd     int
	closed atomic.Bool

	watch  sync.Mutex
	events uint32 // for which the poller watches
}

// notify takes the events of the socket.
func (c *conn) notify(events uint32) {
	const failed = unix.EPOLLERR | unix.EPOLLHUP
	if events&(failed|unix.EPOLLRDHUP) != 0 {
		c.ended.Store(true)
	}
	if events&^unix.EPOLLOUT != 0 {
		c.readable.Store(true)
		c.in.signal()
	}
	if events&(failed|unix.EPOLLOUT) != 0 {
		c.out.signal()
	}
}

// use calls f while the socket is open.
func (c *conn) use(f func() error) error {
	c.life.RLock()
	defer c.life.RUnlock()
	if c.closed.Load() {
		return net.ErrClosed
	}
	return f()
}

// watchFor turns an event on or off.
func (c *conn) watchFor(event uint32, on bool) error {
	c.watch.Lock()
	defer c.watch.Unlock()
	if (c.events&event != 0) == on {
		return nil
	}
	c.events ^= event
	return c.use(func() error { return c.control(unix.EPOLL_CTL_MOD) })
}

// stopped is why a transfer must not go on; nil: it may.
func (c *conn) stopped(s *side) error {
	switch {
	case c.closed.Load():
		return net.ErrClosed
	case s.expired.Load():
		return os.ErrDeadlineExceeded
	}
	return nil
}

// Read implements net.Conn. A call that does not fill its buffer has taken all there was, so the next waits for an event.
func (c *conn) Read(b []byte) (n int, err error) {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	b = b[:min(len(b), maxCall)]
	for err = c.stopped(&c.in); err == nil && len(b) > 0; err = c.stopped(&c.in) {
		if !c.readable.Swap(false) {
			if err = c.await(); err != nil {
				break
			}
			continue
		}
		err = c.use(func() (err error) { n, err = receive(uintptr(c.fd), b); return err })
		if errors.Is(err, unix.EAGAIN) {
			continue
		}
		if n <= 0 || n == len(b) || c.ended.Load() {
			c.readable.Store(true)
		}
		if err == nil && n == 0 {
			return 0, io.EOF
		}
		if c.quiet.read(n); !errors.Is(err, unix.EINTR) {
			break
		}
	}
	return max(n, 0), c.explain("read", err)
}

// await returns when the reader is to look again.
func (c *conn) await() error {
	if c.quiet.pause() {
		c.readable.Store(true)
		return nil
	}
	if err := c.watchFor(unix.EPOLLIN, true); err != nil {
		return err
	}
	<-c.in.wake
	return nil
}

// Write implements net.Conn. Room in the socket is watched for only while it is lacking: each read of the other side would be an event.
func (c *conn) Write(b []byte) (done int, err error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	for err = c.stopped(&c.out); err == nil && done < len(b); err = cmp.Or(err, c.stopped(&c.out)) {
		var n int
		err = c.use(func() (err error) { n, err = send(uintptr(c.fd), b[done:min(len(b), done+maxCall)]); return err })
		switch done += max(n, 0); {
		case done == len(b):
			_ = c.watchFor(unix.EPOLLOUT, false) // it is closed
			return done, nil
		case errors.Is(err, unix.EINTR):
			err = nil
		case errors.Is(err, unix.EAGAIN):
			if err = c.watchFor(unix.EPOLLOUT, true); err == nil {
				<-c.out.wake
			}
		}
	}
	return done, c.explain("write", err)
}

// explain gives the error that package net would.
func (c *conn) explain(op string, err error) error {
	if err == nil {
		return nil
	}
	if errno, is := errors.AsType[syscall.Errno](err); is {
		err = os.NewSyscallError(op, errno)
	}
	return &net.OpError{Op: op, Net: c.local.Network(), Source: c.local, Addr: c.remote, Err: err}
}

// CloseWrite is that of net.TCPConn.
func (c *conn) CloseWrite() error {
	return c.explain("close", c.use(func() error { return unix.Shutdown(c.fd, unix.SHUT_WR) }))
}

// HungUp reports whether c is closed, or the other side has ended its output. It reads nothing. It is false of what is no socket.
func HungUp(c net.Conn) (gone bool) {
	look := func(fd uintptr) {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		gone = err == nil && n > 0
	}
	switch c := c.(type) {
	case *conn:
		return c.ended.Load() || c.closed.Load()
	case syscall.Conn:
		raw, err := c.SyscallConn()
		return err != nil || raw.Control(look) != nil || gone
	}
	return false
}

func limitUnacknowledged(c net.Conn, limit time.Duration) {
	if own, is := c.(*conn); is {
		_ = unix.SetsockoptInt(own.fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(limit.Milliseconds())) // a Unix socket has none
	}
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.life.Lock()
	defer c.life.Unlock()
	if c.closed.Swap(true) {
		return c.explain("close", net.ErrClosed)
	}
	for _, s := range []*side{&c.in, &c.out} {
		s.setDeadline(time.Time{})
		s.signal()
	}
	c.quiet.close()
	shared.remove(c)
	return c.explain("close", unix.Close(c.fd))
}

// LocalAddr implements net.Conn.
func (c *conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr implements net.Conn.
func (c *conn) RemoteAddr() net.Addr { return c.remote }

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error {
	return cmp.Or(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error { return c.setDeadline(&c.in, t) }

// SetWriteDeadline implements net.Conn.
func (c *conn) SetWriteDeadline(t time.Time) error { return c.setDeadline(&c.out, t) }

func (c *conn) setDeadline(s *side, t time.Time) error {
	return c.explain("set", c.use(func() error { s.setDeadline(t); return nil }))
}
