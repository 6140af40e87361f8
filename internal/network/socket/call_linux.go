//go:build !race

package socket

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

func receive(fd uintptr, b []byte) (int, error) { return call(unix.SYS_RECVFROM, fd, b, 0) }

func send(fd uintptr, b []byte) (int, error) { return call(unix.SYS_SENDTO, fd, b, unix.MSG_NOSIGNAL) }

func call(trap, fd uintptr, b []byte, flags uintptr) (int, error) {
	n, _, errno := unix.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), flags|unix.MSG_DONTWAIT, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
