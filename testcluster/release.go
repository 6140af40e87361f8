package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// BuildRelease builds mtmd and mtmctl of a commit of this repository, and gives their directory. They report the commit as their
// version: as given if it is a hash, and otherwise, as for a branch, its full hash.
//
// They are kept below mtm in [os.UserCacheDir], where all clones and processes of this user share them. Other users, such as
// PostgreSQL's, may be unable to enter it.
func BuildRelease(ctx context.Context, commit string) (dir string, err error) {
	root, err := output(ctx, "", "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return "", fmt.Errorf("release %s is built from git history, and this is no clone: %w", commit, err)
	}
	hash, err := output(ctx, root, "git", "rev-parse", "--verify", "--end-of-options", commit+"^{commit}")
	if err != nil {
		return "", fmt.Errorf("commit %s is not in this clone (if it is shallow: git fetch --unshallow): %w", commit, err)
	}
	if !strings.HasPrefix(hash, commit) {
		commit = hash // a name means another commit in another clone, or later
	}
	toolchain, err := output(ctx, root, "go", "env", "GOVERSION", "GOOS", "GOARCH")
	if err != nil {
		return "", err
	}
	cache, err := os.UserCacheDir()
	if err != nil { // there is no home directory
		cache = filepath.Join(root, ".cache")
	}
	dir = filepath.Join(cache, "mtm", "release-"+commit+"-"+strings.Join(strings.Fields(toolchain), "-"))
	err = fillOnce(ctx, dir, func(bin string) error {
		source, err := output(ctx, root, filepath.Join(root, "scripts", "release-source.sh"), commit)
		if err != nil {
			return err
		}
		_, err = output(ctx, source, "go", "build", "-buildvcs=false", "-trimpath", "-ldflags", "-w -X main.version="+commit,
			"-o", bin+"/", "./cmd/mtmd", "./cmd/mtmctl")
		return err
	})
	if err != nil {
		return "", fmt.Errorf("building release %s: %w", commit, err)
	}
	return dir, nil
}

// fillOnce makes dir with what fill writes into an empty directory, unless dir exists. Callers in all processes take turns, and dir
// appears only when it is complete.
func fillOnce(ctx context.Context, dir string, fill func(aside string) error) (err error) {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	lock, err := lockFile(ctx, dir+".lock")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	aside, err := os.MkdirTemp(filepath.Dir(dir), "build-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(aside)) }()
	if err := fill(aside); err != nil {
		return err
	}
	if err := os.Chmod(aside, 0o755); err != nil {
		return err
	}
	return os.Rename(aside, dir)
}

// lockFile waits for an exclusive lock on path, which lasts until the file is closed or the process ends.
func lockFile(ctx context.Context, path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	tick := time.NewTicker(100 * time.Millisecond) // a blocking flock could not be cancelled
	defer tick.Stop()
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			return f, nil
		}
		if errors.Is(err, syscall.EWOULDBLOCK) {
			select {
			case <-tick.C:
				continue
			case <-ctx.Done():
				err = context.Cause(ctx)
			}
		}
		return nil, errors.Join(fmt.Errorf("locking %s: %w", path, err), f.Close())
	}
}

// output runs a program in dir, and gives its standard output, trimmed.
func output(ctx context.Context, dir, program string, args ...string) (string, error) {
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Stderr = dir, &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", program, args[0], err, bytes.TrimSpace(said.Bytes()))
	}
	return string(bytes.TrimSpace(out)), nil
}
