package durable

import (
	"fmt"
	"syscall"
)

// Space returns how many bytes an ordinary user may still write on the file system of dir, and its size. The size is 0 if it reports none.
func Space(dir string) (free, size int64, err error) {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil {
		return 0, 0, fmt.Errorf("measure the free space of %s: %w", dir, err)
	}
	return int64(fs.Bavail) * fs.Bsize, int64(fs.Blocks) * fs.Bsize, nil //nolint:gosec // no disk has 2^63 blocks
}
