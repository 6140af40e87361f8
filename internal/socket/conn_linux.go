package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
)

// maxCall bounds the bytes of one system call, during which the goroutine cannot be preempted.
const maxCall = 256 << 10

// stream is what net.TCPConn and net.UnixConn have in common.
type stream interface {
	net.Conn
	syscall.Conn
	CloseWrite() error
}

// Wrap returns a connection that behaves like conn, with its methods CloseWrite and SyscallConn. One that is neither a
// net.TCPConn nor a net.UnixConn of a stream is returned as it is.
func Wrap(conn net.Conn) net.Conn {
	var s stream
	switch conn := conn.(type) {
	case *net.TCPConn:
		s = conn
	case *net.UnixConn:
		s = conn
	}
	if s == nil || s.LocalAddr().Network() != "tcp" && s.LocalAddr().Network() != "unix" {
		return conn
	}
	raw, err := s.SyscallConn()
	if err != nil {
		return conn
	}
	c := &wrapped{stream: s, raw: raw}
	c.in.try, c.out.try = c.in.read, c.out.write
	return c
}

type wrapped struct {
	stream
	raw     syscall.RawConn
	in, out transfer
}

// transfer is the read or the write that is under way. It is kept between them, so that none allocates.
type transfer struct {
	try func(fd uintptr) (over bool) // read or write

	mu   sync.Mutex
	buf  []byte
	done int
	err  error
}

func (t *transfer) read(fd uintptr) (over bool) {
	for {
		n, err := receive(fd, t.buf[:min(len(t.buf), maxCall)])
		switch {
		case err == nil:
			t.done = n
		case errors.Is(err, syscall.EAGAIN):
			return false
		case errors.Is(err, syscall.EINTR):
			continue
		default:
			t.err = err
		}
		return true
	}
}

func (t *transfer) write(fd uintptr) (over bool) {
	for t.done < len(t.buf) {
		n, err := send(fd, t.buf[t.done:min(len(t.buf), t.done+maxCall)])
		switch {
		case err == nil:
			t.done += n
		case errors.Is(err, syscall.EAGAIN):
			return false
		case !errors.Is(err, syscall.EINTR):
			t.err = err
			return true
		}
	}
	return true
}

// Read implements net.Conn.
func (c *wrapped) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return c.stream.Read(b)
	}
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	c.in.buf = b
	n, err := c.finish("read", &c.in, c.raw.Read(c.in.try))
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, err
}

// Write implements net.Conn.
func (c *wrapped) Write(b []byte) (int, error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	c.out.buf = b
	return c.finish("write", &c.out, c.raw.Write(c.out.try))
}

// finish clears t, and gives its result with the error that package net would. waited is the error of the poller.
func (c *wrapped) finish(op string, t *transfer, waited error) (int, error) {
	n, err := t.done, t.err
	t.buf, t.done, t.err = nil, 0, nil
	switch {
	case waited != nil:
		err = errors.Unwrap(waited)
	case err != nil:
		err = os.NewSyscallError(op, err)
	default:
		return n, nil
	}
	return n, &net.OpError{Op: op, Net: c.LocalAddr().Network(), Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}
