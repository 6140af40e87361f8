package testpg

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"
)

// SmallDisk is the directory of a file system that a test can fill.
type SmallDisk string

// NewSmallDisk mounts size bytes of memory until the test ends, or skips a test that may not mount. Call it before you start what will use the disk.
func NewSmallDisk(t testing.TB, size int64) SmallDisk {
	t.Helper()
	dir, err := os.MkdirTemp("", "mtm-disk-")
	check(t, err)
	t.Cleanup(func() { check(t, os.Remove(dir)) })
	err = unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=755,size="+strconv.FormatInt(size, 10))
	if errors.Is(err, unix.EPERM) {
		t.Skip("only root can mount a small disk")
	}
	check(t, err)
	t.Cleanup(func() { check(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return SmallDisk(dir)
}

// Take moves a directory that is not in use to the disk, and leaves a link in its place.
func (d SmallDisk) Take(t testing.TB, dir string) {
	t.Helper()
	to := filepath.Join(string(d), filepath.Base(dir))
	if out, err := exec.CommandContext(t.Context(), "mv", dir, to).CombinedOutput(); err != nil { // os.Rename stays on one disk
		t.Fatalf("%v: %s", err, out)
	}
	check(t, os.Symlink(to, dir))
}

// Fill does what another program might: it takes all free space but leave bytes. The function that it returns gives the space back.
func (d SmallDisk) Fill(t testing.TB, leave int64) (free func()) {
	t.Helper()
	f, err := os.CreateTemp(string(d), "other-")
	check(t, err)
	defer func() { check(t, f.Close()) }()
	for err = unix.ENOSPC; errors.Is(err, unix.ENOSPC); { // others write too
		var fs unix.Statfs_t
		check(t, unix.Statfs(string(d), &fs))
		err = unix.Fallocate(int(f.Fd()), 0, 0, max(int64(fs.Bavail)*fs.Bsize-leave, 0))
	}
	if !errors.Is(err, unix.EINVAL) { // there was nothing to take
		check(t, err)
	}
	return func() { check(t, os.Remove(f.Name())) }
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
