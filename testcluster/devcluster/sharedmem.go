package devcluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// sharedMemory is the named shared memory of PostgreSQL processes. It outlives a server that is killed, and the kernel allows only
// 4,096 System V segments by default.
type sharedMemory struct {
	segments map[int]bool    // System V, by id
	files    map[string]bool // POSIX, by path
}

// sharedMemoryOf reads what procs have mapped. One that has ended meanwhile adds nothing.
func sharedMemoryOf(procs []Proc) sharedMemory {
	const inodeField, pathField = 4, 5 // of a line of /proc/PID/maps
	m := sharedMemory{segments: map[int]bool{}, files: map[string]bool{}}
	for _, p := range procs {
		maps, _ := os.ReadFile(fmt.Sprintf("/proc/%d/maps", p.Pid))
		for line := range strings.Lines(string(maps)) {
			fields := strings.Fields(line)
			switch {
			case len(fields) <= pathField:
			case strings.HasPrefix(fields[pathField], "/dev/shm/PostgreSQL."):
				m.files[fields[pathField]] = true
			case strings.HasPrefix(fields[pathField], "/SYSV"):
				if id, err := strconv.Atoi(fields[inodeField]); err == nil {
					m.segments[id] = true
				}
			}
		}
	}
	return m
}

// remove frees what is still there.
func (m sharedMemory) remove() error {
	var failed []error
	for id := range m.segments {
		if _, err := unix.SysvShmCtl(id, unix.IPC_RMID, nil); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.EIDRM) {
			failed = append(failed, fmt.Errorf("remove shared memory segment %d: %w", id, err))
		}
	}
	for path := range m.files {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			failed = append(failed, err)
		}
	}
	return errors.Join(failed...)
}
