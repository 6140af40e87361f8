package engine

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// clock counts milliseconds since it was made. It goes on while the process is stopped and while the machine sleeps: a
// lease runs out meanwhile, whoever looks at it afterwards.
type clock struct{ zero int64 }

func newClock() clock { return clock{zero: bootNanos()} }

// now is in milliseconds.
func (c clock) now() uint64 { return uint64(max(sinceBoot()-c.zero, 0)) / 1e6 }

// bootNanos cannot block, so the scheduler is not told of its system call: see package socket.
func bootNanos() int64 {
	var ts unix.Timespec
	if _, _, errno := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0); errno != 0 {
		panic("mtmd: CLOCK_BOOTTIME: " + errno.Error()) // Linux has it since 2.6.39
	}
	return ts.Nano()
}

func millis(e time.Duration) uint64 { return uint64(e.Milliseconds()) }
