package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	loopback   = "127.0.0.1"
	serverWait = 2 * time.Minute // for a server to answer after its start
)

func loopbackAddr(port int) string { return net.JoinHostPort(loopback, strconv.Itoa(port)) }

// server is a program of another product that runs in the background.
type server struct {
	cmd    *exec.Cmd
	cancel context.CancelFunc
	log    string
	ended  chan struct{}
}

// serverUser is the user who runs this program, or postgres in place of root.
func serverUser() (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return &syscall.Credential{Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid()), NoSetGroups: true}, nil
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		return nil, fmt.Errorf("servers do not run as root: %w", err)
	}
	uid, err1 := strconv.ParseUint(u.Uid, 10, 32)
	gid, err2 := strconv.ParseUint(u.Gid, 10, 32)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, errors.Join(err1, err2)
}

// startServer runs a program as serverUser, in a session of its own like the servers of a dev cluster: the kernel may share processors by session.
func startServer(ctx context.Context, log, program string, args ...string) (*server, error) {
	owner, err := serverUser()
	if err != nil {
		return nil, err
	}
	out, err := os.Create(log)
	if err != nil {
		return nil, err
	}
	defer func() { _ = out.Close() }() // the server has its own copy
	ctx, cancel := context.WithCancel(ctx)
	s := &server{cmd: exec.CommandContext(ctx, program, args...), cancel: cancel, log: log, ended: make(chan struct{})}
	s.cmd.Stdout, s.cmd.Stderr = out, out
	s.cmd.Dir, s.cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: owner, Setsid: true, Pdeathsig: syscall.SIGKILL}
	s.cmd.Cancel = func() error { return syscall.Kill(-s.cmd.Process.Pid, syscall.SIGKILL) }
	if err := s.cmd.Start(); err != nil {
		cancel()
		return nil, fmt.Errorf("start as user %d, who must be able to read the program: %w", owner.Uid, err)
	}
	go func() {
		defer close(s.ended)
		_ = s.cmd.Wait() // its log says how it ended
	}()
	return s, nil
}

// await calls ready until it succeeds. It fails if the server ends first, or serverWait does.
func (s *server) await(ctx context.Context, ready func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, serverWait)
	defer cancel()
	for {
		err := ready(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-time.After(100 * time.Millisecond):
			continue
		case <-s.ended:
			err = errors.New("it has ended")
		case <-ctx.Done():
		}
		return s.explain(fmt.Errorf("not ready: %w", err))
	}
}

// finish waits for a program that ends by itself.
func (s *server) finish() error {
	select {
	case <-s.ended:
	case <-time.After(serverWait):
		return s.explain(fmt.Errorf("still running after %v", serverWait))
	}
	if !s.cmd.ProcessState.Success() {
		return s.explain(errors.New(s.cmd.ProcessState.String()))
	}
	return nil
}

// explain adds the end of the log to an error.
func (s *server) explain(err error) error {
	log, _ := os.ReadFile(s.log) // without it there is still err
	return fmt.Errorf("%s: %w\n%s", s.cmd.Path, err, log[max(0, len(log)-2000):])
}

// stop kills the server, whose data nobody needs, and waits for its end.
func (s *server) stop() {
	s.cancel()
	<-s.ended
}

// freePorts finds n ports on loopback where nobody listens. They lie below those of dev clusters and of outgoing connections.
func freePorts(ctx context.Context, n int) ([]int, error) {
	const first, count = 12000, 8000
	var ports []int
	for i, start := 0, rand.IntN(count); i < count; i++ {
		port := first + (start+i)%count
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", loopbackAddr(port))
		if err != nil {
			continue
		}
		if err := l.Close(); err != nil {
			return nil, err
		}
		if ports = append(ports, port); len(ports) == n {
			return ports, nil
		}
	}
	return nil, fmt.Errorf("found no %d free ports on %s from %d to %d", n, loopback, first, first+count-1)
}

// runProgram runs a program to its end, for at most statementWait, and gives its output.
func runProgram(ctx context.Context, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, statementWait)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", program, err, bytes.TrimSpace(out))
	}
	return string(bytes.TrimSpace(out)), nil
}

// findProgram looks in PATH, and where Debian puts servers.
func findProgram(name, debianPackage string) (string, error) {
	for _, candidate := range []string{name, "/usr/sbin/" + name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is not in PATH: make bench unpacks it on Debian (package %s); or leave its subject out with -subjects", name, debianPackage)
}

// versionOf is what a program says of its version, without its path and its platform.
func versionOf(ctx context.Context, program string) string {
	out, err := exec.CommandContext(ctx, program, "--version").Output()
	if err != nil {
		return filepath.Base(program) + " of an unknown version"
	}
	line, _, _ := strings.Cut(string(out), "\n")
	line, _, _ = strings.Cut(line, " for ")
	words := strings.Fields(line)
	if len(words) > 0 {
		words[0] = filepath.Base(words[0])
	}
	return strings.Join(words, " ")
}
