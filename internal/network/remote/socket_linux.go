package remote

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// limitUnacknowledged covers a connection with data under way, on which the kernel sends no keepalive probes.
func limitUnacknowledged(_, _ string, c syscall.RawConn) (err error) {
	if failed := c.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(Silence.Milliseconds()))
	}); failed != nil {
		return failed
	}
	return err
}
