package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"mtm/internal/process/durable"
)

// account is a user of the operating system.
type account struct{ uid, gid int }

func lookupAccount(name string) (*account, error) {
	u, err := user.Lookup(name)
	if err != nil {
		return nil, err
	}
	uid, uidErr := strconv.Atoi(u.Uid)
	gid, gidErr := strconv.Atoi(u.Gid)
	return &account{uid, gid}, errors.Join(uidErr, gidErr)
}

func ownerOf(info os.FileInfo) *account {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return nil
	}
	return &account{int(stat.Uid), int(stat.Gid)}
}

// act runs f with the account's effective IDs, which peer authentication sees, and which bound what a path named by PostgreSQL can reach.
// They are those of the whole process meanwhile. For a nil account, or if we are not root, f runs as we are.
func (a *account) act(f func() error) (err error) {
	if a == nil || os.Geteuid() != 0 {
		return f()
	}
	gid := os.Getegid()
	if err := syscall.Setegid(a.gid); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, syscall.Setegid(gid)) }()
	if err := syscall.Seteuid(a.uid); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, syscall.Seteuid(0)) }()
	return f()
}

// run runs a program as the account. Its output is part of the error.
func (a *account) run(ctx context.Context, words ...string) error {
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	cmd.Dir, cmd.WaitDelay = "/", time.Second
	if a != nil && os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(a.uid), Gid: uint32(a.gid), Groups: a.groups()}}
	}
	// A server that the program starts may keep its output open.
	if out, err := cmd.CombinedOutput(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// groups are the supplementary groups, which systemd gives a service too.
func (a *account) groups() (ids []uint32) {
	u, err := user.LookupId(strconv.Itoa(a.uid))
	if err != nil {
		return nil
	}
	names, _ := u.GroupIds()
	for _, name := range names {
		if id, err := strconv.ParseUint(name, 10, 32); err == nil {
			ids = append(ids, uint32(id))
		}
	}
	return ids
}

// command is an action that runs a program as we are.
func command(words ...string) action {
	return func(ctx context.Context) error { return (*account)(nil).run(ctx, words...) }
}

func (p *Plan) addCommand(kind Kind, target string, words ...string) {
	p.add(kind, target, strings.Join(words, " "), command(words...))
}

func hasContent(path string, want []byte) bool {
	text, err := os.ReadFile(path)
	return err == nil && bytes.Equal(text, want)
}

// makeDirs creates a directory and its parents so that all users can enter them, whatever the umask.
func makeDirs(path string) error {
	defer syscall.Umask(syscall.Umask(0o022))
	return os.MkdirAll(path, 0o755)
}

// replaceFile writes a file atomically and durably. A symbolic link to it stays one. A nil owner is the present user.
func replaceFile(path string, text []byte, mode os.FileMode, owner *account) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	if err := makeDirs(filepath.Dir(path)); err != nil {
		return err
	}
	return durable.Replace(path, text, func(f *os.File) (err error) {
		if owner != nil {
			err = f.Chown(owner.uid, owner.gid)
		}
		return errors.Join(err, f.Chmod(mode))
	})
}

// editFile replaces a file that must still have the content old, and keeps its owner and mode.
func editFile(path string, old, text []byte) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !hasContent(path, old) {
		return errors.New("the file was changed meanwhile")
	}
	return replaceFile(path, text, info.Mode().Perm(), ownerOf(info))
}
