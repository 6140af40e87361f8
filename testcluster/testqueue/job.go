package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mtm/testcluster/internal/testevents"
)

// class says what may run beside a job.
type class string

const (
	alone      class = "alone"      // only background jobs
	shared     class = "shared"     // other shared jobs too
	background class = "background" // anything: it starts at once, and must lower its own priority
)

// job is a command that the queue starts or leaves out as a whole.
type job struct {
	step    string // the name of a group of jobs
	name    string
	class   class
	tier    tier
	command string            // for bash, with the functions of scripts/test.sh
	tests   []testevents.Name // that the command must run
	repeat  bool              // other jobs run these tests too, so this one may skip some
	guess   time.Duration     // how long the job may take on a machine that has no record of it

	// The selection sets the rest.
	estimate time.Duration // the time that the job needs to start
	required bool          // the run fails unless the job has run
	deadline time.Time     // by which the job should end; zero: none
}

func (j job) String() string { return j.step + "/" + j.name }

// path is that of a file of the job.
func (j job) path(dir, extension string) string {
	return filepath.Join(dir, j.step, strings.ReplaceAll(j.name, "/", "-")+extension)
}

// fits reports whether the job would end by its deadline if it started now.
func (j job) fits() bool { return j.deadline.IsZero() || time.Until(j.deadline) >= j.estimate }

// run carries out the job, in a session of its own. It kills the job's process group when ctx ends, or when the job overruns its deadline.
func (j job) run(ctx context.Context, dir string) result {
	if !j.deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, j.deadline.Add(grace))
		defer cancel()
	}
	r := result{job: j, outcome: passed, began: time.Now()}
	r.processor, r.err = j.execute(ctx, dir)
	r.ended = time.Now()
	events, err := j.events(dir)
	r.err = errors.Join(r.err, err)
	has := func(wanted testevents.Action) bool {
		return slices.ContainsFunc(events, func(e testevents.Result) bool { return e.Outcome == wanted && !e.CutOff })
	}
	hung := !j.deadline.IsZero() && r.ended.Sub(r.began) > max(hungAfter, 3*j.estimate)
	switch {
	case r.err != nil && ctx.Err() != nil && !hung && !has(testevents.Failed):
		r.outcome = stopped
	case r.err != nil:
		r.outcome = failed
	case !j.repeat && has(testevents.Skipped):
		r.outcome = skipped
	}
	return r
}

// events returns the results of the job's tests and of their subtests. A pattern can also select a namesake in another package.
func (j job) events(dir string) ([]testevents.Result, error) {
	all, err := testevents.ReadFiles([]string{j.path(dir, ".json")})
	if errors.Is(err, fs.ErrNotExist) { // the job has no tests, or did not get to them
		return nil, nil
	}
	return slices.DeleteFunc(all, func(r testevents.Result) bool {
		whole, _, _ := strings.Cut(r.Test, "/")
		return !slices.Contains(j.tests, testevents.Name{Package: r.Package, Test: whole})
	}), err
}

func (j job) execute(ctx context.Context, dir string) (processor time.Duration, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	if err := os.MkdirAll(filepath.Join(dir, j.step), 0o755); err != nil {
		return 0, err
	}
	if err := os.RemoveAll(j.path(dir, ".json")); err != nil { // of a run that this one resumes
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
	if j.class == shared {
		cmd.Env = append(cmd.Env, "MTM_NICE=-10") // other jobs must not starve the heartbeats of this job's daemons
	}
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
