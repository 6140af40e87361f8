package main

import (
	"context"
	"errors"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

func TestSubjectsAreChosenInTheirOwnOrder(t *testing.T) {
	for text, want := range map[string]string{
		"bulk,sysbench,bulk": "sysbench bulk",
		"required":           "shop scrub sysbench reads function queue ddl migration bulk roundtrips deployment readers features restore installers application release tpcc one-node all-nodes far-nodes contend long databases rotation",
		"growth,required":    "shop scrub sysbench reads function queue ddl migration bulk roundtrips deployment readers features restore installers application release tpcc one-node all-nodes far-nodes contend long databases rotation growth",
	} {
		chosen, err := chooseSubjects(text)
		require.NoError(t, err)
		var names []string
		for _, s := range chosen {
			names = append(names, s.name)
		}
		require.Equal(t, want, strings.Join(names, " "))
	}
}

func TestBadFlagsAreRefusedBeforeAnythingStarts(t *testing.T) {
	for args, want := range map[string]string{
		"-subjects ddl,nonsense":     `subject "nonsense"`,
		"-subjects ddl,pgbench":      "must stand alone",
		"-subjects ddl -workloads N": "-workloads applies only",
		"-clients 4 -spread":         "-spread does not apply",
		"-subjects bulk -rows -1":    "at least 10",
	} {
		require.ErrorContains(t, run(t.Context(), strings.Fields(args)), want)
	}
}

func TestTurnsAlternate(t *testing.T) {
	turn := 0
	got, err := alternate(3, 2, func(_, _ int) (int, error) { turn++; return turn, nil })
	require.NoError(t, err)
	require.Equal(t, [][]int{{1, 3, 5}, {2, 4, 6}}, got)
	require.Equal(t, []int{2, 4}, column([][]int{{1, 2}, {9}, {3, 4}}, 1))
	require.Equal(t, []int{6, 5, 5}, shareOut(16, 3))
	require.Equal(t, []int{1}, shareOut(1, 3))
}

func TestGoalsCompareMedians(t *testing.T) {
	table := goalTable([]goal{
		ratioGoal("rate", target{atLeast, 0.6, 1}, "tps", series{9000, 700, 10}, "other", series{1000, 900, 1100}),
		ratioGoal("rounded up", target{atLeast, 0.6, 1}, "tps", series{599}, "other", series{1000}),
		ratioGoal("time", target{atMost, 5, 2}, "s", series{3}, "other", series{2}),
		ratioGoal("no target", target{}, "s", series{3}, "other", series{2}),
	})
	require.Contains(t, table, "| rate | 700 tps | other: 1000 tps | **0.70** | ≥ 0.6 | ≥ 1 | met |\n")
	require.Contains(t, table, "| **0.60** | ≥ 0.6 | ≥ 1 | **missed** |\n")
	require.Contains(t, table, "| **1.50** | ≤ 5 | ≤ 2 | met, and the aim |\n")
	require.Contains(t, table, "| **1.50** | – | – | – |\n")
	require.False(t, goal{target: target{atMost, 5, 2}, figure: math.NaN()}.met())
	require.True(t, goal{target: pauseTarget(2), figure: 1}.met())
	require.True(t, goal{target: pauseTarget(20), figure: 4}.met())
	require.False(t, goal{target: pauseTarget(20), figure: 4.1}.met())
}

func TestTheFailedShareIsOverAllTurns(t *testing.T) {
	require.Equal(t, "20.0 (10.0 to 30.0) | 2.00", rateCells([]sample{{count: 100, rate: 10}, {count: 200, rate: 20}, {count: 288, failed: 12, rate: 30}}))
	require.Equal(t, "10.0 | 0", rateCells([]sample{{count: 100, rate: 10}}))
	require.Equal(t, "10.0 | 0.001", rateCells([]sample{{count: 1_000_000, failed: 1, rate: 10}}))
}

func TestAFailedSubjectStopsNoOtherAndCheckSeesAMiss(t *testing.T) {
	missing := subject{name: "slow", measure: func(*lab, context.Context) ([]goal, error) {
		return []goal{{what: "slow", target: target{atLeast, 1, 0}, figure: 0.5}}, nil
	}}
	broken := subject{name: "broken", measure: func(*lab, context.Context) ([]goal, error) { return nil, errors.New("no server") }}
	var out strings.Builder
	l := &lab{report: &out, started: time.Now()}
	require.ErrorContains(t, l.measureAll(t.Context(), []subject{broken, missing}), "broken failed")
	require.Contains(t, out.String(), "| slow |")
	require.Contains(t, out.String(), "broken failed")
	require.NoError(t, l.measureAll(t.Context(), []subject{missing}))
	l.check = true
	require.ErrorContains(t, l.measureAll(t.Context(), []subject{missing}), "missed")
}

func TestReportOfSysbench(t *testing.T) {
	const report = `Threads started!

SQL statistics:
    queries performed:
        total:                           9012
    transactions:                        1500   (299.71 per sec.)
    queries:                             9012   (1800.66 per sec.)
    ignored errors:                      3      (0.60 per sec.)
    reconnects:                          0      (0.00 per sec.)

Latency (ms):
         avg:                                    3.25
`
	got, err := parseSysbench(report)
	require.NoError(t, err)
	require.Equal(t, sample{count: 1500, rate: 299.71, failed: 3, latency: 3250 * time.Microsecond}, got)
	for _, bad := range []string{"", "FATAL: a thread failed\n" + report, strings.Replace(report, "1500", "0", 1)} {
		_, err := parseSysbench(bad)
		require.Error(t, err)
	}
}

func TestProcessorTimePerCommit(t *testing.T) {
	p, err := parseProcess([]byte("7 (a) b (c) S 3 7 7 0 -1 0 10 11 12 13 100 20 5 1 20 0 1 0 99"))
	require.NoError(t, err)
	require.Equal(t, process{parent: 3, own: 1200 * time.Millisecond, reaped: 60 * time.Millisecond}, p)
	_, err = parseProcess([]byte("7 (a) S 3"))
	require.Error(t, err)
	require.Equal(t, "2.50 | 2.00 | – | 0.50", cpuCells([]sample{{count: 1000, cpu: usage{servers: 2 * time.Second, client: time.Second / 2}}}))
}

func TestAChildCountsWhileItRunsAndAfterItHasEnded(t *testing.T) {
	self := []int{os.Getpid()}
	before, err := timeOf(self, func(p process) time.Duration { return p.reaped })
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	child := exec.CommandContext(ctx, "sh", "-c", "while :; do :; done")
	require.NoError(t, child.Start())
	const work = 5 * clockTick
	require.Eventually(t, func() bool { return childrenTime(self) >= work }, time.Minute, clockTick)
	stop()
	require.Error(t, child.Wait())
	own, err := timeOf(self, func(p process) time.Duration { return p.own })
	require.NoError(t, err)
	all, err := familyTime(self)
	require.NoError(t, err)
	require.GreaterOrEqual(t, all-own-before, work-2*clockTick) // user and kernel time are each rounded down
}

func TestEverySubjectRuns(t *testing.T) {
	testcluster.Long(t)
	if os.Getenv("MTM_BENCH") == "" {
		t.Skip("takes minutes, and the programs that make bench provides: set MTM_BENCH=1")
	}
	tools, err := filepath.Abs("../../.cache/tools/bin")
	require.NoError(t, err)
	t.Setenv("PATH", os.Getenv("PATH")+":"+tools)
	goals := map[string]int{"shop": 4, "scrub": 1, "sysbench": 2, "reads": 2, "function": 1, "queue": 1, "ddl": 2, "migration": 1, "bulk": 9,
		"deployment": 1, "features": 3, "restore": 1, "installers": 1, "application": 2, "readers": 2, "roundtrips": 2, "tpcb": 1, "cost": 2, "owner": 1, "release": 3, "databases": 1, "growth": 4,
		"tpcc": 3, "one-node": 5, "all-nodes": 2, "far-nodes": 2, "contend": 6, "long": 2, "rotation": 3}
	require.ElementsMatch(t, subjectNames(), slices.Collect(maps.Keys(goals)))
	lines := 0
	if c, err := countCalls(os.Getpid()); err == nil {
		require.Positive(t, c.stop())
		lines += 2
	}
	for _, n := range goals {
		lines += n
	}
	path := filepath.Join(t.TempDir(), "report.md")
	args := strings.Fields("-rounds 1 -seconds 1 -clients 4 -rows 5000 -table-rows 5000 -scale 1 -allow-elections -subjects " + strings.Join(subjectNames(), ","))
	require.NoError(t, run(t.Context(), append(args, "-o", path)))
	report, err := os.ReadFile(path)
	require.NoError(t, err)
	_, table, _ := strings.Cut(string(report), "### Goals")
	require.Equal(t, lines, strings.Count(table, "\n| ")-1, table)
	require.NotRegexp(t, `NaN|Inf`, string(report))
}
