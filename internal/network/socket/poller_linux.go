package socket

import (
	"cmp"
	"errors"
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// poller tells connections when their sockets are ready. While there are any, it has an epoll instance, and a goroutine that waits for
// that in the runtime's poller.
type poller struct {
	mu     sync.Mutex
	epoll  *os.File        // nil: there is no connection
	fd     int             // of epoll
	conns  map[int32]*conn // by id. An event may outlast its socket, whose descriptor is soon that of another
	lastID int32
}

var shared = poller{conns: map[int32]*conn{}}

// add begins to watch c for something to read. After an error too, remove is due.
func (p *poller) add(c *conn) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.lastID++; p.conns[p.lastID] != nil; {
		p.lastID++
	}
	c.id, p.conns[p.lastID] = p.lastID, c
	if p.epoll == nil {
		if err := p.start(); err != nil {
			return err
		}
	}
	c.epoll = p.fd
	return c.control(unix.EPOLL_CTL_ADD)
}

// start leaves no goroutine after an error; mu is held.
func (p *poller) start() (err error) {
	if p.fd, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return os.NewSyscallError("epoll_create", err)
	}
	err = unix.SetNonblock(p.fd, true) // or the runtime does not take it
	epoll := os.NewFile(uintptr(p.fd), "epoll")
	raw, other := epoll.SyscallConn()
	if err = cmp.Or(err, other, epoll.SetDeadline(time.Time{})); err != nil { // the last fails unless the runtime has
		return errors.Join(err, epoll.Close())
	}
	p.epoll = epoll
	go p.run(raw)
	return nil
}

// remove precedes closing the socket: a child process that is being started may still have it.
func (p *poller) remove(c *conn) {
	_ = unix.EpollCtl(c.epoll, unix.EPOLL_CTL_DEL, c.fd, nil) // it fails only if add has
	var unused *os.File
	p.mu.Lock()
	if delete(p.conns, c.id); len(p.conns) == 0 {
		unused, p.epoll = p.epoll, nil
	}
	p.mu.Unlock()
	if unused != nil {
		_ = unused.Close() // which waits for run
	}
}

// run stays in one raw.Read: each call of that forgets an event that has come before it.
func (p *poller) run(raw syscall.RawConn) {
	var events [128]unix.EpollEvent
	_ = raw.Read(func(fd uintptr) bool { // until it is closed
		for {
			n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, fd, uintptr(unsafe.Pointer(&events)), uintptr(len(events)), 0, 0, 0)
			if errno != 0 { // a signal
				continue
			}
			if p.dispatch(events[:n]); int(n) < len(events) {
				return false
			}
		}
	})
}

func (p *poller) dispatch(events []unix.EpollEvent) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range events {
		if c := p.conns[e.Fd]; c != nil {
			c.notify(e.Events)
		}
	}
}

// control has c watched for c.events, and for the end of its input. An event that is due already is reported.
func (c *conn) control(op int) error {
	return os.NewSyscallError("epoll_ctl", unix.EpollCtl(c.epoll, op, c.fd, &unix.EpollEvent{Events: c.events | unix.EPOLLRDHUP | unix.EPOLLET, Fd: c.id}))
}
