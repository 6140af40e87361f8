package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == superviseArgument {
		main()
	}
	m.Run()
}

// schedule gives the second at which each job starts. A job's command is its duration.
func schedule(t *testing.T, spare float64, known times, lines ...string) map[string]float64 {
	jobs, err := readJobs(strings.NewReader(strings.ReplaceAll(strings.Join(lines, "\n"), " ", "\t")))
	require.NoError(t, err)
	known.order(jobs)
	starts := map[string]float64{}
	synctest.Test(t, func(t *testing.T) {
		q := queue{fewest: 2, most: 4, spare: func() float64 { return spare }, run: func(_ context.Context, j job) result {
			length, err := time.ParseDuration(j.command)
			began := time.Now()
			return result{job: j, err: err, began: began, ended: <-time.After(length)}
		}}
		zero := time.Now()
		results := q.drain(t.Context(), jobs, func(r result) { starts[r.name] = r.began.Sub(zero).Seconds() })
		require.Zero(t, failures(results))
	})
	return starts
}

func TestOnlyAnIdleMachineGetsMoreJobs(t *testing.T) {
	jobs := []string{"s shared a 10.5s", "s shared b 20.5s", "s shared c 30s", "s shared d 30s", "s shared e 30s"}
	require.Equal(t, map[string]float64{"a": 0, "b": 0, "c": 10.5, "d": 20.5, "e": 40.5}, schedule(t, 0, nil, jobs...))
	require.Equal(t, map[string]float64{"a": 0, "b": 0, "c": 1, "d": 5, "e": 14}, schedule(t, 1, nil, jobs...))
}

func TestOnlyBackgroundJobsRunBesideOneThatRunsAlone(t *testing.T) {
	require.Equal(t, map[string]float64{"lint": 0, "x": 0, "y": 5, "a": 10},
		schedule(t, 2, nil, "s shared a 1s", "s alone x 5s", "s alone y 5s", "s background lint 1h"))
}

func TestNewAndLongJobsStartFirst(t *testing.T) {
	require.Equal(t, map[string]float64{"new": 0, "long": 0, "short": 5},
		schedule(t, 0, times{"s/short": 1, "s/long": 9}, "s shared short 1s", "s shared long 9s", "s shared new 5s"))
}

func TestBadJobsAreRefused(t *testing.T) {
	for input, want := range map[string]string{
		"s\tshared\ta":     "line 1",
		"s\tsoon\ta\ttrue": "line 1",
		"s\tshared\ta/b\ttrue\ns\talone\ta-b\tfalse": "line 2: there is a job",
	} {
		_, err := readJobs(strings.NewReader(input))
		require.ErrorContains(t, err, want)
	}
}

func TestOneFailedJobFailsItsStep(t *testing.T) {
	dir := t.TempDir()
	var results []result
	for _, j := range []job{
		{step: "one", name: "a", command: "true"},
		{step: "one", name: "p/b", command: `echo "wrong in $events"; false | cat`},
		{step: "two", name: "c", command: "true"},
		{step: "three", name: "d", command: "kill -9 $$"},
	} {
		results = append(results, j.run(t.Context(), dir))
	}
	require.Contains(t, results[1].report(dir), "wrong in "+filepath.Join(dir, "one", "p-b.json"))
	require.NoError(t, writeResults(dir, results))
	steps, err := os.ReadFile(filepath.Join(dir, "steps"))
	require.NoError(t, err)
	require.Regexp(t, `^one FAILED \d+ \d+\ntwo ok \d+ \d+\nthree FAILED \d+ \d+\n$`, string(steps))

	path := filepath.Join(dir, "cache", "times")
	require.NoError(t, times{"old/job": 7}.save(path, results))
	remembered := loadTimes(path)
	require.Len(t, remembered, 3, "the old one, and those that passed")
	require.Contains(t, remembered, "two/c")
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
