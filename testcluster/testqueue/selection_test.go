package main

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster/internal/testevents"
)

const top = "../.."

func realCatalog(t *testing.T) ([]test, []job) {
	tests, err := declaredTests(os.DirFS(top))
	require.NoError(t, err)
	return tests, catalog(tests)
}

func TestEveryTestBelongsToATier(t *testing.T) {
	tests, jobs := realCatalog(t)
	require.Greater(t, len(tests), 1000)
	require.Empty(t, withoutTier(tests, jobs))
	files := map[string]bool{}
	for _, j := range jobs {
		require.False(t, files[j.path("", "")], "two jobs are named %s", j)
		files[j.path("", "")] = true
	}
	require.Len(t, targetRelease.of(jobs), len(jobs))
}

func TestTheListsNameWhatExists(t *testing.T) {
	_, jobs := realCatalog(t)
	for _, entry := range slices.Concat(mainFeatures, versionTests, []string{oneCluster}) {
		name, _, _ := strings.Cut(entry, "/")
		require.True(t, slices.ContainsFunc(jobs, func(j job) bool { return j.name == name }), "there is no test %s", name)
	}
	for _, s := range subjects {
		for _, path := range strings.Fields(s.paths) {
			_, err := os.Stat(filepath.Join(top, path))
			require.NoError(t, err)
		}
		for _, part := range strings.Fields(s.jobs) {
			require.True(t, slices.ContainsFunc(targetCI.of(jobs), func(j job) bool { return strings.Contains(j.String(), part) }), "%s names no job of CI", part)
		}
	}
}

func TestATestJoinsMakeTestOnlyByName(t *testing.T) {
	unnamed := test{Name: testevents.Name{Package: "mtm/testcluster/scenario", Test: "TestNew"}, parallel: true}
	long := test{Name: testevents.Name{Package: "mtm/dmq", Test: "TestLong"}, long: true}
	for _, j := range targetTest.of(catalog([]test{unnamed, long})) {
		require.Empty(t, j.tests, j)
	}
}

// ci is a machine that pretends to run CI, within synctest.Test. Its make test takes a quarter of an hour.
type ci struct {
	record record
	jobs   []job
}

const budget = 45 * time.Minute

// run returns the names of the jobs that ran, in the order of their start.
func (c ci) run(t *testing.T, commit string, changed changes) (ran []string, took time.Duration) {
	began := time.Now()
	<-time.After(15 * time.Minute)
	jobs, err := selection{
		record: c.record, commit: commit, began: began, budget: budget,
		changesSince: func(treeID) (changes, error) { return changed, nil },
	}.order(c.jobs)
	require.NoError(t, err)
	results := pretend(t, jobs, 0)
	require.Len(t, results, len(c.jobs), "each job runs, or is listed as left out")
	for _, r := range results {
		c.record.note(r, treeID(commit))
	}
	for _, j := range jobs {
		if slices.ContainsFunc(results, func(r result) bool { return r.String() == j.String() && r.outcome == passed }) {
			ran = append(ran, j.String())
		}
	}
	return ran, time.Since(began)
}

// newMachine has the real jobs of CI. Each takes between a sixth of its guess and all of it, which is more than on a real machine.
func newMachine(t *testing.T) ci {
	_, all := realCatalog(t)
	c := ci{record: record{}, jobs: targetCI.of(all)}
	for i, j := range c.jobs {
		c.jobs[i].command = (j.guess / time.Duration(1+i%6)).String()
	}
	return c
}

func TestRepeatedRunsReachEveryJobWithinTheBudget(t *testing.T) {
	for name, changed := range map[string]changes{
		"no change":                            {},
		"each commit changes the referee":      {paths: []string{"referee/server.go"}},
		"each commit names more jobs than fit": {paths: []string{"cmd/a.go", "coordinator/a.go", "logrep/a.go", "proto/a.go", "sql/gateway/a.go"}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newMachine(t)
			synctest.Test(t, func(t *testing.T) {
				const turn = 16 // runs in which each job must have its turn
				for round := range 3 {
					reached := map[string]bool{}
					for i := range turn {
						ran, took := c.run(t, fmt.Sprint("commit ", round, i), changed)
						require.LessOrEqual(t, took, budget)
						require.Less(t, len(ran), len(c.jobs), "the budget must matter")
						for _, name := range ran {
							reached[name] = true
						}
					}
					for _, j := range c.jobs {
						require.True(t, reached[j.String()], "round %d did not reach %s", round, j)
					}
				}
			})
		})
	}
}

func TestTheCommitChoosesWhereANewMachineBegins(t *testing.T) {
	c := newMachine(t)
	synctest.Test(t, func(t *testing.T) {
		first := func(commit string) []string {
			ran, _ := ci{record: record{}, jobs: c.jobs}.run(t, commit, changes{})
			return ran
		}
		require.Equal(t, first("a"), first("a"))
		reached := map[string]bool{}
		// Real commits are hashes; similar texts would choose similar places. A long job fits only from a few places.
		for i := 0; i < 10*len(c.jobs) && len(reached) < len(c.jobs); i++ {
			for _, name := range first(fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, i)))) {
				reached[name] = true
			}
		}
		require.Len(t, reached, len(c.jobs), "machines that are always new reach every job too")
	})
}

func TestChangedTestsComeFirstThenNamedOnesThenTheLongestWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := ci{record: record{}}
		changed := changes{paths: []string{"packaging/container/compose.yaml"}, tests: map[testevents.Name]urgency{{Test: "edited"}: required}}
		for days, name := range []string{"edited", "failed", "TestContainers", "recent", "old", "too-long"} {
			j := job{step: "s", name: name, class: alone, command: "5m", tests: []testevents.Name{{Test: name}}}
			e := entry{Passed: time.Now().AddDate(0, 0, -days), Seconds: 300, Owed: name == "failed"}
			if name == "too-long" {
				e.Seconds = 720
			}
			c.jobs, c.record[j.String()] = append(c.jobs, j), e
		}
		ran, _ := c.run(t, "a", changed)
		require.Equal(t, []string{"s/failed", "s/edited", "s/TestContainers", "s/old", "s/recent"}, ran)
		ran, _ = c.run(t, "b", changes{})
		require.Equal(t, "s/too-long", ran[0], "a job that did not fit keeps its place")
	})
}

func TestChangedTestsRunBeyondTheBudgetButNotBeyondTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := ci{record: record{}}
		changed := changes{tests: map[testevents.Name]urgency{}}
		for i := range 8 {
			name := testevents.Name{Test: fmt.Sprint(i)}
			c.jobs = append(c.jobs, job{step: "s", name: name.Test, class: alone, command: "10m", guess: 10 * time.Minute, tests: []testevents.Name{name}})
			changed.tests[name] = required
		}
		first, took := c.run(t, "a", changed)
		require.Len(t, first, 6)
		require.LessOrEqual(t, took, requiredLimit)
		second, _ := c.run(t, "a", changes{})
		for _, name := range second[:2] {
			require.NotContains(t, first, name, "the next run begins with the two that are owed")
		}
	})
}

func TestChangedTestDataIsAChangedTest(t *testing.T) {
	j := job{step: "scenario", name: "TestSQLAsOnOneServer"}
	for path, want := range map[string]urgency{"sql/testdata/dml.sql": required, "sql/schema/ddl.sql": named, "sql/schema/ddl_test.go": waiting, "dmq/queue.go": waiting} {
		require.Equal(t, want, changes{paths: []string{path}}.urgencyOf(j), path)
	}
	require.Equal(t, named, urgencyByPath("sql/gateway/internal/plan/testdata/features", j), "that is the data of another test")
}

func TestAJobThatNeverPassedLooksBackToTheLastRun(t *testing.T) {
	var asked []treeID
	_, err := selection{
		record:       record{lastCI: {Tree: "last run"}, "s/old": {Tree: "own"}},
		changesSince: func(tree treeID) (changes, error) { asked = append(asked, tree); return changes{}, nil },
	}.order([]job{{step: "s", name: "old"}, {step: "s", name: "new"}})
	require.NoError(t, err)
	require.ElementsMatch(t, []treeID{"own", "last run"}, asked)
}
