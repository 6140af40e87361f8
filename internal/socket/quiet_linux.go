package socket

import (
	"cmp"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Quiet returns a connection that replaces conn, and whose reader can take what arrives in batches. The runtime's poller wakes a thread
// for every packet on a socket that it knows, even if no goroutine reads. This socket is hidden from it, except while a Read waits.
//
// When a Read has found nothing after one that found something, it calls drained, which may pause. It then looks again, and waits as usual.
// A connection that is neither a net.TCPConn nor a net.UnixConn is returned as it is. After an error conn is closed.
func Quiet(conn net.Conn, drained func(Pause)) (net.Conn, error) {
	s, is := conn.(stream)
	if !is {
		return conn, nil
	}
	defer func() { _ = conn.Close() }()
	c := &quiet{local: conn.LocalAddr(), remote: conn.RemoteAddr(), fd: -1, drained: drained}
	if err := c.open(s); err != nil {
		return nil, errors.Join(os.NewSyscallError("take over a socket", err), c.Close())
	}
	return c, nil
}

// The longest pauses during which a sender of small messages does not run out of buffer. A Unix socket holds about 270 of them.
const (
	gatherUnix = 200 * time.Microsecond
	gatherTCP  = time.Millisecond
)

type quiet struct {
	local, remote net.Addr
	fd            int
	drained       func(Pause)
	in, out       watch
	timer         *os.File // a timerfd: the runtime's timers are no finer than a millisecond
	found         bool     // by the last Read; under in.mu
	closing       sync.Once
}

// watch waits for one event of a socket. The poller knows only its epoll instance, which holds the socket while it is armed.
type watch struct {
	transfer
	file  *os.File
	raw   syscall.RawConn
	event uint32
	armed bool
}

func (c *quiet) open(s stream) error {
	raw, err := s.SyscallConn()
	if err != nil {
		return err
	}
	if failed := raw.Control(func(fd uintptr) { c.fd, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) }); failed != nil || err != nil {
		return cmp.Or(failed, err)
	}
	timer, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return err
	}
	c.timer = os.NewFile(uintptr(timer), "timerfd")
	c.in.try = func(epoll uintptr) bool {
		return c.in.read(uintptr(c.fd)) || c.found || !c.in.arm(epoll, c.fd, true)
	}
	c.out.try = func(epoll uintptr) bool {
		over := c.out.write(uintptr(c.fd))
		return !c.out.arm(epoll, c.fd, !over) || over
	}
	return errors.Join(c.in.open(unix.EPOLLIN), c.out.open(unix.EPOLLOUT))
}

func (w *watch) open(event uint32) error {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return err
	}
	err = unix.SetNonblock(fd, true) // or the poller does not take it
	w.file, w.event = os.NewFile(uintptr(fd), "epoll"), event
	if err == nil {
		w.raw, err = w.file.SyscallConn()
	}
	return err
}

// arm adds the socket to the epoll instance, or removes it. A failure is that of the transfer.
func (w *watch) arm(epoll uintptr, fd int, on bool) (ok bool) {
	if w.armed == on {
		return true
	}
	op := unix.EPOLL_CTL_DEL
	if on {
		op = unix.EPOLL_CTL_ADD
	}
	if err := unix.EpollCtl(int(epoll), op, fd, &unix.EpollEvent{Events: w.event}); err != nil {
		w.err = err
		return false
	}
	w.armed = on
	return true
}

// Read implements net.Conn.
func (c *quiet) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	for {
		c.in.buf, c.in.done = b, -1 // it stays so if nothing is there
		n, err := c.finish("read", &c.in, c.in.raw.Read(c.in.try))
		switch {
		case err != nil:
			return 0, err
		case n == 0:
			return 0, io.EOF
		case n > 0:
			c.found = true
			return n, nil
		}
		c.found = false
		c.drained(c)
	}
}

// Mute implements Pause.
func (c *quiet) Mute() {
	if c.in.armed {
		_ = c.in.raw.Control(func(epoll uintptr) { c.in.arm(epoll, c.fd, false) }) // closed: the next read says so
	}
}

// Gather implements Pause.
func (c *quiet) Gather() (late time.Duration) {
	c.Mute()
	pause := gatherTCP
	if c.local.Network() == "unix" {
		pause = gatherUnix
	}
	raw, err := c.timer.SyscallConn()
	if err != nil {
		return 0
	}
	start, set := time.Now(), false
	_ = raw.Read(func(fd uintptr) (over bool) { // setting the timer resets it, so it need not be read
		over, set = set, true
		return over || unix.TimerfdSettime(int(fd), 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(pause))}, nil) != nil
	})
	return max(0, time.Since(start)-pause)
}

// Write implements net.Conn.
func (c *quiet) Write(b []byte) (int, error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	c.out.buf = b
	return c.finish("write", &c.out, c.out.raw.Read(c.out.try))
}

// finish clears w's transfer, and gives its result with the error that package net would. waited is the error of the poller.
func (c *quiet) finish(op string, w *watch, waited error) (int, error) {
	n, err := w.done, w.err
	w.buf, w.done, w.err = nil, 0, nil
	switch {
	case errors.Is(waited, os.ErrDeadlineExceeded):
		err = os.ErrDeadlineExceeded
	case waited != nil:
		err = net.ErrClosed
	case err != nil:
		err = os.NewSyscallError(op, err)
	default:
		return n, nil
	}
	return n, &net.OpError{Op: op, Net: c.local.Network(), Source: c.local, Addr: c.remote, Err: err}
}

// Close implements net.Conn. Closing a watch waits for its transfer, so none uses the socket's number afterwards.
func (c *quiet) Close() error {
	err := net.ErrClosed
	c.closing.Do(func() {
		err = nil
		for _, f := range []*os.File{c.in.file, c.out.file, c.timer} {
			if f != nil {
				err = errors.Join(err, f.Close())
			}
		}
		if c.fd >= 0 {
			err = errors.Join(err, unix.Close(c.fd))
		}
	})
	return err
}

// LocalAddr implements net.Conn.
func (c *quiet) LocalAddr() net.Addr { return c.local }

// RemoteAddr implements net.Conn.
func (c *quiet) RemoteAddr() net.Addr { return c.remote }

// SetDeadline implements net.Conn.
func (c *quiet) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (c *quiet) SetReadDeadline(t time.Time) error { return c.in.file.SetReadDeadline(t) }

// SetWriteDeadline implements net.Conn.
func (c *quiet) SetWriteDeadline(t time.Time) error { return c.out.file.SetReadDeadline(t) }
