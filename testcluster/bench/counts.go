package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// callEvent has the number of the kernel's tracepoint at each system call. Only root can read it.
const callEvent = "/sys/kernel/tracing/events/raw_syscalls/sys_enter/id"

// callCounter counts the system calls of a process, by perf_event_open(2). It has a counter for each thread, which new threads inherit.
type callCounter []*os.File

func countCalls(pid int) (c callCounter, err error) {
	text, err := os.ReadFile(callEvent)
	if err != nil {
		return nil, err
	}
	event, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		return nil, err
	}
	attr := unix.PerfEventAttr{Type: unix.PERF_TYPE_TRACEPOINT, Config: event, Bits: unix.PerfBitInherit}
	attr.Size = uint32(unsafe.Sizeof(attr))
	for _, dir := range threadsOf(pid) {
		thread, _ := strconv.Atoi(filepath.Base(dir))
		fd, err := unix.PerfEventOpen(&attr, thread, -1, -1, unix.PERF_FLAG_FD_CLOEXEC)
		if errors.Is(err, unix.ESRCH) {
			continue
		} else if err != nil {
			c.stop()
			return nil, os.NewSyscallError("perf_event_open", err)
		}
		c = append(c, os.NewFile(uintptr(fd), "counter"))
	}
	return c, nil
}

// stop gives the count; NaN if there is none.
func (c callCounter) stop() float64 {
	sum := 0.0
	for _, f := range c {
		var n uint64
		if err := errors.Join(binary.Read(f, binary.NativeEndian, &n), f.Close()); err != nil {
			sum = math.NaN()
		}
		sum += float64(n)
	}
	if len(c) == 0 {
		return math.NaN()
	}
	return sum
}

func threadsOf(pid int) []string {
	dirs, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/[0-9]*", pid)) // fails only for a bad pattern
	return dirs
}

var sleepsLine = regexp.MustCompile(`(?m)^voluntary_ctxt_switches:\s*(\d+)`)

// sleepsOf is how often the threads of a process have blocked.
func sleepsOf(pid int) (sum float64) {
	for _, dir := range threadsOf(pid) {
		text, _ := os.ReadFile(dir + "/status") // it may have ended
		sum += sumOf(sleepsLine, text)
	}
	return sum
}

// sumOf adds up the numbers that the first group of a pattern finds.
func sumOf(pattern *regexp.Regexp, text []byte) (sum float64) {
	for _, m := range pattern.FindAllSubmatch(text, -1) {
		n, _ := strconv.ParseFloat(string(m[1]), 64)
		sum += n
	}
	return sum
}
