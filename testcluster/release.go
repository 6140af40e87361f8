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
	"sync"
)

// The commits of the releases whose clusters this version takes over.
const (
	FirstRelease = "a5c4038" // 0.1.0
	LastRelease  = "da77b3b" // 0.2.0
)

// building keeps tests that overlap from building one release twice.
var building sync.Mutex

// BuildRelease builds mtmd and mtmctl of a commit of this repository, and gives their directory. They are kept in .cache.
func BuildRelease(ctx context.Context, commit string) (dir string, err error) {
	building.Lock()
	defer building.Unlock()
	top, err := output(ctx, "", "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return "", fmt.Errorf("release %s is built from git history, and this is no clone: %w", commit, err)
	}
	root := strings.TrimSpace(string(top))
	dir = filepath.Join(root, ".cache", "release-"+commit)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	source, err := output(ctx, root, filepath.Join(root, "scripts", "release-source.sh"), commit)
	if err != nil {
		return "", err
	}
	aside, err := os.MkdirTemp(filepath.Dir(dir), "build-")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(aside)) }()
	bin := filepath.Join(aside, "bin")
	_, err = output(ctx, strings.TrimSpace(string(source)), "go", "build", "-buildvcs=false", "-ldflags", "-w -X main.version="+commit, "-o", bin+"/", "./cmd/mtmd", "./cmd/mtmctl")
	if err != nil {
		return "", err
	}
	if err := os.Rename(bin, dir); err != nil && !errors.Is(err, os.ErrExist) { // another test may have been faster
		return "", err
	}
	return dir, nil
}

// output runs a program in dir, and gives its standard output.
func output(ctx context.Context, dir, program string, args ...string) ([]byte, error) {
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Stderr = dir, &said
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", program, args[0], err, bytes.TrimSpace(said.Bytes()))
	}
	return out, nil
}
