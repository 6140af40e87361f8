package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster/internal/testevents"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == superviseArgument {
		main()
	}
	m.Run()
}

// pretend drains the jobs on two processors, within synctest.Test. A job's command is its duration.
func pretend(t *testing.T, jobs []job, spare float64) (results []result) {
	q := queue{fewest: 2, most: 4, spare: func() float64 { return spare }, run: func(_ context.Context, j job) result {
		length, err := time.ParseDuration(j.command)
		assert.NoError(t, err)
		began := time.Now()
		return result{job: j, outcome: passed, began: began, ended: <-time.After(length)}
	}}
	q.drain(t.Context(), jobs, func(r result) { results = append(results, r) })
	return results
}

// schedule gives the second at which each job starts. Each line has a job's step, class, name and duration.
func schedule(t *testing.T, spare float64, known record, lines ...string) map[string]float64 {
	var jobs []job
	for _, line := range lines {
		fields := strings.Fields(line)
		jobs = append(jobs, job{step: fields[0], class: class(fields[1]), name: fields[2], command: fields[3], guess: guessUsual})
	}
	starts := map[string]float64{}
	synctest.Test(t, func(t *testing.T) {
		zero := time.Now()
		for _, r := range pretend(t, longestFirst(jobs, known), spare) {
			starts[r.name] = r.began.Sub(zero).Seconds()
		}
	})
	return starts
}

func TestOnlyAnIdleMachineGetsMoreJobs(t *testing.T) {
	jobs := []string{"s shared a 10.5s", "s shared b 20.5s", "s shared c 30s", "s shared d 30s", "s shared e 30s"}
	require.Equal(t, map[string]float64{"a": 0, "b": 0, "c": 10.5, "d": 20.5, "e": 40.5}, schedule(t, 0, nil, jobs...))
	require.Equal(t, map[string]float64{"a": 0, "b": 0, "c": 1, "d": 5, "e": 14}, schedule(t, 1, nil, jobs...))
}

func TestAReleaseRunsOneJobOnEachProcessor(t *testing.T) {
	for args, want := range map[string]int{"test-release": runtime.NumCPU(), "test-release -jobs 77": 77, "test-ci": 2*runtime.NumCPU() + 1} {
		o, err := parseOptions(strings.Fields("-dir d -target " + args))
		require.NoError(t, err)
		require.Equal(t, want, o.most, args)
	}
}

func TestOnlyBackgroundJobsRunBesideOneThatRunsAlone(t *testing.T) {
	require.Equal(t, map[string]float64{"lint": 0, "x": 0, "y": 5, "a": 10},
		schedule(t, 2, nil, "s shared a 1s", "s alone x 5s", "s alone y 5s", "s background lint 1h"))
}

func TestNewAndLongJobsStartFirst(t *testing.T) {
	known := record{"s/short": {Passed: time.Now(), Seconds: 1}, "s/long": {Passed: time.Now(), Seconds: 9}}
	require.Equal(t, map[string]float64{"new": 0, "long": 0, "short": 5},
		schedule(t, 0, known, "s shared short 1s", "s shared long 9s", "s shared new 5s"))
}

// runJobs runs real commands for a target, in a directory that is named after it.
func runJobs(t *testing.T, parent string, to target, jobs ...job) (steps string, err error) {
	return runWith(t, parent, options{target: to}, jobs...)
}

func runWith(t *testing.T, parent string, o options, jobs ...job) (steps string, err error) {
	o.dir, o.record, o.most, o.began, o.budget = filepath.Join(parent, string(o.target)), filepath.Join(parent, "cache", "record"), 1, time.Now(), time.Hour
	require.NoError(t, os.MkdirAll(o.dir, 0o755))
	require.NoError(t, os.RemoveAll(filepath.Join(o.dir, "steps")))
	err = o.run(t.Context(), jobs)
	text, errRead := os.ReadFile(filepath.Join(o.dir, "steps"))
	require.NoError(t, errRead)
	return string(text), err
}

func TestOneFailedJobFailsItsStep(t *testing.T) {
	parent := t.TempDir()
	newClone(t)
	wrong := job{step: "one", name: "p/b", class: shared, command: `echo "wrong in $events"; false | cat`}
	require.Contains(t, wrong.run(t.Context(), parent).report(parent), "wrong in "+filepath.Join(parent, "one", "p-b.json"))

	steps, err := runJobs(t, parent, targetRelease,
		job{step: "one", name: "a", class: shared, command: "true"}, wrong,
		job{step: "two", name: "c", class: shared, command: "true"},
		job{step: "three", name: "d", class: shared, command: "kill -9 $$"})
	require.ErrorContains(t, err, "2 of 4 jobs failed")
	require.Regexp(t, `^one FAILED \d+ \d+\ntwo ok \d+ \d+\nthree FAILED \d+ \d+\n$`, steps)
	remembered := loadRecord(filepath.Join(parent, "cache", "record"))
	require.NotZero(t, remembered["two/c"].Passed)
	require.Equal(t, entry{Owed: true}, remembered["one/p/b"])
}

func TestAReleaseResumesUntilAFileChanges(t *testing.T) {
	parent := t.TempDir()
	c := newClone(t)
	run := func(affected ...string) string {
		require.NoError(t, os.RemoveAll(filepath.Join(parent, "ran")))
		_, _ = runWith(t, parent, options{target: targetRelease, affected: affected}, // one of them fails
			job{step: "s", name: "good", class: shared, command: "echo good >>" + parent + "/ran"},
			job{step: "s", name: "bad", class: shared, command: "echo bad >>" + parent + "/ran; false"})
		ran, err := os.ReadFile(filepath.Join(parent, "ran"))
		require.NoError(t, err)
		return string(ran)
	}
	require.ElementsMatch(t, []string{"good", "bad"}, strings.Fields(run()))
	require.Equal(t, "bad\n", run())
	require.Equal(t, "bad\n", run())
	c.write("new.go", "package x")
	require.ElementsMatch(t, []string{"good", "bad"}, strings.Fields(run()))
	c.write("new.go", "package y")
	require.Equal(t, "bad\n", run(noJob))
	c.write("new.go", "package z")
	require.ElementsMatch(t, []string{"good", "bad"}, strings.Fields(run("good")))
}

func TestAJobThatOverrunsIsStoppedAndOwed(t *testing.T) {
	j := job{step: "s", name: "a", command: "tail -f /dev/null", deadline: time.Now().Add(100*time.Millisecond - grace)}
	r := j.run(t.Context(), t.TempDir())
	require.Equal(t, stopped, r.outcome)
	require.False(t, r.fails(), "the budget is not the job's fault")
	rec := record{}
	rec.note(r, "")
	require.True(t, rec["s/a"].Owed, "if the job hangs, the next run must show that")
	r.required = true
	require.True(t, r.fails())
}

// reporting is a job with the test TestA. Its command reports one event, and then runs another command.
func reporting(action testevents.Action, then string) job {
	return job{step: "s", name: "a", tests: []testevents.Name{{Package: "p", Test: "TestA"}},
		command: fmt.Sprintf(`echo '{"Package": "p", "Test": "TestA/part", "Action": %q}' >"$events"; %s`, action, then)}
}

func TestAStoppedJobHidesNoFailure(t *testing.T) {
	for action, want := range map[testevents.Action]outcome{testevents.Failed: failed, "run": stopped} {
		dir := t.TempDir()
		j := reporting(action, "touch "+dir+"/reported; tail -f /dev/null")
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan result)
		go func() { done <- j.run(ctx, dir) }()
		assert.EventuallyWithT(t, func(t *assert.CollectT) { assert.FileExists(t, dir+"/reported") }, time.Minute, 10*time.Millisecond)
		stop()
		require.Equal(t, want, (<-done).outcome)
	}
}

func TestAJobThatSkipsATestIsOwed(t *testing.T) {
	j := reporting(testevents.Skipped, "true")
	r, rec := j.run(t.Context(), t.TempDir()), record{}
	rec.note(r, "")
	require.Equal(t, record{"s/a": {Owed: true}}, rec)
	require.False(t, r.fails(), "make test may skip; the verdict may not")
	j.repeat = true
	require.Equal(t, passed, j.run(t.Context(), t.TempDir()).outcome)
}

func TestAnOrphansProcessorTimeCounts(t *testing.T) {
	// The orphan computes until it has used 50 hundredths of a second (proc(5)). The job ends when the orphan has been reaped.
	r := job{step: "s", name: "a", command: `
		work() { while read -ra stat </proc/$BASHPID/stat && ((stat[13] + stat[14] < 50)); do :; done; }
		pid=$(work >/dev/null & echo $!)
		tail --pid "$pid" --sleep-interval 0.05 -f /dev/null`}.run(t.Context(), t.TempDir())
	require.NoError(t, r.err)
	require.GreaterOrEqual(t, r.processor, 500*time.Millisecond)
}
