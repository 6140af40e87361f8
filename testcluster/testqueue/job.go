package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// class says what may run beside a job.
type class string

const (
	alone      class = "alone"      // only background jobs
	shared     class = "shared"     // other shared jobs too
	background class = "background" // anything: it starts at once, and must lower its own priority
)

type job struct {
	step    string
	class   class
	name    string
	command string
}

func (j job) String() string { return j.step + "/" + j.name }

// path is that of a file of the job.
func (j job) path(dir, extension string) string {
	return filepath.Join(dir, j.step, strings.ReplaceAll(j.name, "/", "-")+extension)
}

func readJobs(in io.Reader) (jobs []job, err error) {
	lines := bufio.NewScanner(in)
	for lines.Scan() {
		fields := strings.SplitN(lines.Text(), "\t", 4)
		if len(fields) < 4 || !slices.Contains([]class{alone, shared, background}, class(fields[1])) {
			return nil, fmt.Errorf("line %d: %q is not a step, a class, a name and a command", len(jobs)+1, lines.Text())
		}
		j := job{step: fields[0], class: class(fields[1]), name: fields[2], command: fields[3]}
		if slices.ContainsFunc(jobs, func(other job) bool { return other.path("", "") == j.path("", "") }) {
			return nil, fmt.Errorf("line %d: there is a job %s already", len(jobs)+1, j)
		}
		jobs = append(jobs, j)
	}
	return jobs, lines.Err()
}

// run carries out the job, in a session of its own. It kills the job's process group when ctx ends.
func (j job) run(ctx context.Context, dir string) result {
	r := result{job: j, began: time.Now()}
	r.processor, r.err = j.execute(ctx, dir)
	r.ended = time.Now()
	return r
}

func (j job) execute(ctx context.Context, dir string) (processor time.Duration, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	if err := os.MkdirAll(filepath.Join(dir, j.step), 0o755); err != nil {
		return 0, err
	}
	log, err := os.Create(j.path(dir, ".log"))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	cmd := exec.CommandContext(ctx, self, superviseArgument, j.command)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = append(os.Environ(), "events="+j.path(dir, ".json"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err = cmd.Run(); cmd.ProcessState != nil {
		processor = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	return processor, err
}

// superviseArgument makes this program the supervisor of one command.
const superviseArgument = "-supervise"

// supervise runs a command and gives its exit code. It adopts the command's orphans, such as the backends of a killed PostgreSQL, so that
// their processor time counts as its own.
func supervise(command string) int {
	cmd := exec.Command("bash", "-o", "pipefail", "-c", command)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
	if err == nil {
		err = cmd.Start()
	}
	for err == nil || errors.Is(err, unix.EINTR) {
		var status unix.WaitStatus
		var pid int
		if pid, err = unix.Wait4(-1, &status, 0, nil); pid != cmd.Process.Pid {
			continue
		} else if status.Signaled() {
			return 128 + int(status.Signal())
		}
		return status.ExitStatus()
	}
	fmt.Fprintln(os.Stderr, "testqueue:", err)
	return 1
}
