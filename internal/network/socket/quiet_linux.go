package socket

import (
	"errors"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Quiet is Wrap for a connection whose reader takes what arrives in batches. When a Read finds nothing after one that found something, it
// calls drained, which may pause. It then looks again, and waits as usual. After an error c is closed.
func Quiet(c net.Conn, drained func(Pause)) (net.Conn, error) {
	own, err := takeOver(c)
	if errors.Is(err, errNoStream) {
		return c, nil
	} else if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	timer, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, errors.Join(os.NewSyscallError("timerfd_create", err), own.Close())
	}
	own.quiet = &quiet{conn: own, drained: drained, timer: os.NewFile(uintptr(timer), "timerfd")}
	return own, nil
}

// The longest pauses during which a sender of small messages does not run out of buffer. A Unix socket holds about 270 of them.
const (
	gatherUnix = 200 * time.Microsecond
	gatherTCP  = time.Millisecond
)

// quiet implements Pause. Its other methods do nothing for nil.
type quiet struct {
	*conn
	drained func(Pause)
	timer   *os.File // a timerfd: the runtime's timers are no finer than a millisecond
	found   bool     // something, since drained was called
}

func (q *quiet) read(n int) {
	if q != nil && n > 0 {
		q.found = true
	}
}

func (q *quiet) close() {
	if q != nil {
		_ = q.timer.Close() // nothing was written
	}
}

// pause calls drained if that is due, and reports whether events may have been missed.
func (q *quiet) pause() (muted bool) {
	if q == nil || !q.found {
		return false
	}
	q.found = false
	q.drained(q)
	q.watch.Lock()
	defer q.watch.Unlock()
	return q.events&unix.EPOLLIN == 0
}

// Mute implements Pause.
func (q *quiet) Mute() { _ = q.watchFor(unix.EPOLLIN, false) } // closed: the read says so

// Gather implements Pause.
func (q *quiet) Gather() (late time.Duration) {
	q.Mute()
	pause := gatherTCP
	if q.local.Network() == "unix" {
		pause = gatherUnix
	}
	raw, err := q.timer.SyscallConn()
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
