package fault

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Disk lets tests make the journal's disk bad (testcluster/faultdisk): MTM_FAULT_DISK names a directory in which the file
// fault says "slow MICROSECONDS" (or "slow-journal"), "eio" or "enospc", and in which we keep, in the file synced, how far the log is durable, so that a power
// cut can lose the rest. Without the variable both are nil.
func Disk() (before func(point string) error, synced func(path string, offset int64)) {
	dir := os.Getenv("MTM_FAULT_DISK")
	if dir == "" {
		return nil, nil
	}
	before = func(point string) error {
		kind, n := readFault(dir)
		syncs := point == "sync" || point == "put"
		switch {
		case (kind == "slow" || kind == "slow-journal") && syncs:
			time.Sleep(time.Duration(n) * time.Microsecond)
		case kind == "eio" && syncs:
			return syscall.EIO
		case kind == "enospc" && point != "sync":
			return syscall.ENOSPC
		}
		return nil
	}
	file, err := os.Create(filepath.Join(dir, "synced"))
	if err != nil {
		return before, nil
	}
	return before, func(path string, offset int64) {
		// One write of one length: whoever reads it after we were killed finds this one or the last.
		if _, err := file.WriteAt(fmt.Appendf(nil, "%020d %s\n", offset, path), 0); err != nil {
			panic(err)
		}
	}
}

// Clock lets tests set the wall clock, as far as the ages of transactions go: the same file says "clock SECONDS". Without the variable it is nil.
func Clock() func() time.Duration {
	dir := os.Getenv("MTM_FAULT_DISK")
	if dir == "" {
		return nil
	}
	return func() time.Duration {
		if kind, n := readFault(dir); kind == "clock" {
			return time.Duration(n) * time.Second
		}
		return 0
	}
}

func readFault(dir string) (kind string, n int) {
	text, _ := os.ReadFile(filepath.Join(dir, "fault")) // absent: there is none
	kind, number, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
	n, _ = strconv.Atoi(number) // some kinds have none
	return kind, n
}
