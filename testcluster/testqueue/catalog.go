package main

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"mtm/testcluster/internal/testevents"
)

const (
	stepVet         = "vet"
	stepClusters    = "clusters"
	stepRaceUnits   = "race-units"
	stepRaceCluster = "race-cluster"

	// programsPackage has the tests of make test-programs. They take too long for CI, and only make test-release provides their programs.
	programsPackage = "testcluster/internal/programs"

	// oneCluster is the cluster test of make test-quick and make test-race.
	oneCluster = "TestCoreAllDaemonsKilledDuringInserts"
)

var (
	// Each test of clusterPackages is a job.
	clusterPackages = strings.Fields("testcluster testcluster/differential testcluster/ids testcluster/manual testcluster/matrix testcluster/recipes testcluster/scenario " + programsPackage)

	// Each of slowUnits has jobs of its own. PostgreSQL does most of their work.
	slowUnits = strings.Fields("logrep sql/schema sql/gateway logrep/capture")

	// pureUnits use no PostgreSQL and no clock, and their code starts no goroutine: the race detector and a second version would add nothing.
	pureUnits = strings.Fields("internal/mtm coordinator coordinator/locks generations sql/statement sql/gateway/internal/plan sql/gateway/internal/session")

	// versionTests are repeated on other versions of PostgreSQL, whose catalogs and WAL differ. After a slash comes a pattern of subtests.
	versionTests = strings.Fields("TestCoreSQL TestLargeObjects TestRolesThatDrift TestReplayedDDL TestCatalogAudit TestReferenceTable TestALoginTriggerLocksNobodyOut TestNodesStayAlike " +
		"TestTripwire TestClusterEqualsPlainServer TestEveryCommandTagHasASample TestEveryStatementInEveryPlace TestSQLAsOnOneServer/^scripts")
)

// A machine without a record guesses how long jobs take. Its caches are empty too, so some jobs must first compile much.
const (
	guessUsual  = 3 * time.Minute
	guessLong   = 6 * time.Minute
	guessBuilds = 12 * time.Minute
)

// isCore reports whether a test is a core scenario, which also runs on a cluster of mixed versions.
func isCore(name string) bool { return strings.HasPrefix(name, "TestCore") }

// catalog returns the jobs of all tiers.
func catalog(tests []test) []job {
	jobs := []job{
		{step: "lint", class: background, tier: always, command: "idly env GOGC=400 scripts/lint.sh"},
		{step: "format", class: background, tier: always, command: "idly formatted"},
		{step: "simulator", class: background, tier: always, command: "idly scripts/sim.sh"},
		{step: "simulator-long", class: shared, tier: inTurn, command: "more_seeds", guess: guessLong},
		{step: stepVet, class: shared, tier: inTurn, command: "env GOGC=400 go vet -cgocall=false ./...", guess: guessUsual}, // scripts/lint.sh says why
		{step: "site", class: shared, tier: inTurn, command: "make -s docs", guess: time.Minute},
	}
	for i := range jobs {
		jobs[i].name = jobs[i].step
	}
	groups := map[string][]test{}
	for _, t := range tests {
		if dir := dirOf(t.Package); slices.Contains(clusterPackages, dir) {
			jobs = append(append(jobs, clusterJob(t)), clusterRepeats(t)...)
		} else {
			groups[groupOf(t)] = append(groups[groupOf(t)], t)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		jobs = append(jobs, unitJobs(name, groups[name])...)
	}
	// A job that runs alone makes the queue wait for all others, so such jobs are neighbours. So are those that need the same builds.
	slices.SortStableFunc(jobs, func(a, b job) int { return cmp.Or(cmp.Compare(a.class, b.class), cmp.Compare(a.step, b.step)) })
	return slices.DeleteFunc(jobs, func(j job) bool { return j.command == "" })
}

// Groups of unit tests. Each of slowUnits is a group too.
const (
	groupPure      = "pure-units"
	groupSimulator = "simulator-tests"
	groupPlanted   = "planted-bugs"
	groupBenchmark = "benchmark"
	groupHarness   = "harness-tests"
	groupOthers    = "others"
)

func groupOf(t test) string {
	switch dir := dirOf(t.Package); {
	case slices.Contains(slowUnits, dir):
		return dir
	case slices.Contains(pureUnits, dir):
		return groupPure
	case dir == "testcluster/sim" && t.long:
		return groupPlanted
	case dir == "testcluster/sim":
		return groupSimulator
	case dir == "testcluster/bench" && t.long:
		return groupBenchmark
	case strings.HasPrefix(dir, "testcluster/") && dir != "testcluster/testqueue": // the queue's tests check the lists of tiers.go
		return groupHarness
	}
	return groupOthers
}

// unitJobs returns the jobs of a group: its usual tests for make test, its long tests, and the repeats of both.
func unitJobs(name string, tests []test) []job {
	of := func(step string, in tier, command string, wanted func(test) bool) job {
		j := job{step: step, name: name, class: shared, tier: in, guess: guessLong}
		return j.running(command, slices.DeleteFunc(slices.Clone(tests), func(t test) bool { return !wanted(t) }))
	}
	all := func(test) bool { return true }
	long := func(t test) bool { return t.long }
	usual := func(t test) bool { return !t.long }
	switch name {
	case groupSimulator, groupPlanted, groupHarness:
		return []job{of(name, inTurn, "with GOGC=400 go_test", all)}
	case groupBenchmark:
		j := of(name, inTurn, "benchmark go_test", all)
		j.guess = guessBuilds
		return []job{j}
	case groupPure:
		j := of(name, always, "idly with GOGC=400 go_test", usual)
		j.class = background
		return []job{j, of("long-units", inTurn, "go_test", long)}
	}
	prefix := ""
	if name == groupOthers {
		prefix = "favored " // dmq's tests work in the job's own session
	}
	repeat := func(step string, in tier, command string) job {
		j := of(step, in, prefix+command, all)
		j.repeat, j.guess = true, guessBuilds
		return j
	}
	return []job{
		// A long test can have the name of a usual one in another package, which the pattern selects. With -short it is skipped.
		of("units", always, prefix+"go_test -short", usual),
		of("long-units", inTurn, prefix+"go_test", long),
		repeat(stepRaceUnits, inTurn, "race_units"),
		repeat("units-on-16", release, "on_postgres 16 go_test"),
		repeat("units-on-17", release, "on_postgres 17 go_test"),
		repeat("units-on-19", release, "on_postgres 19 go_test"),
	}
}

// running gives the job a command that runs the tests. Without tests the job has no command.
func (j job) running(goTest string, tests []test) job {
	var packages, names []string
	for _, t := range tests {
		packages, names, j.tests = append(packages, t.Package), append(names, t.Test), append(j.tests, t.Name)
	}
	slices.Sort(packages)
	timeout := "80m"
	if j.tier == always { // it has no deadline, and a hang must leave CI the time to report it
		timeout = "20m"
	}
	if len(tests) > 0 {
		j.command = fmt.Sprintf("%s -timeout %s -p 2 -run '^(%s)$' %s", goTest, timeout, strings.Join(names, "|"), strings.Join(slices.Compact(packages), " "))
	}
	return j
}

func clusterJob(t test) job {
	dir := dirOf(t.Package)
	j := job{step: path.Base(dir), name: t.Test, class: alone, tier: inTurn, tests: []testevents.Name{t.Name}, guess: guessUsual}
	j.command = fmt.Sprintf("built_test %s -test.run '^%s$'", dir, t.Test)
	if t.parallel {
		j.class = shared
	}
	if t.long {
		j.guess = guessLong
	} else {
		j.command = "short_unless_long " + j.command
	}
	if j.step == "manual" {
		j.step, j.guess = "packages", guessBuilds
	}
	if dir == programsPackage {
		j.tier = release
	}
	if slices.Contains(mainFeatures, t.Test) {
		j.step, j.tier = stepClusters, always
	}
	return j
}

// clusterRepeats returns the jobs that repeat a cluster test under the race detector, or on other versions of PostgreSQL.
func clusterRepeats(t test) (jobs []job) {
	own, pattern, listed := clusterJob(t), "^"+t.Test+"$", false
	for _, entry := range versionTests {
		if name, subtests, _ := strings.Cut(entry, "/"); name == t.Test {
			listed, pattern = true, strings.TrimSuffix(pattern+"/"+subtests, "/")
		}
	}
	add := func(step string, in tier, prefix string) {
		j := own
		j.step, j.tier, j.repeat = step, in, true
		j.command = fmt.Sprintf("with LONG= %s built_test %s -test.run '%s'", prefix, dirOf(t.Package), pattern)
		if !t.long {
			j.command += " -test.short"
		}
		if step == stepRaceCluster {
			j.guess = guessBuilds
		}
		jobs = append(jobs, j)
	}
	if t.Test == oneCluster {
		add(stepRaceCluster, inTurn, "race_cluster")
	}
	if listed {
		add("clusters-on-18", inTurn, "on_postgres 18")
	} else if isCore(t.Test) {
		add("clusters-on-18", release, "on_postgres 18")
	}
	if listed || isCore(t.Test) {
		add("clusters-on-19", release, "on_postgres 19")
		add("clusters-on-17", release, "on_postgres 17")
		add("clusters-on-16", release, "on_postgres 16")
	}
	if isCore(t.Test) {
		add("clusters-mixed", release, "on_all_versions")
	}
	return jobs
}

// onlySteps keeps the jobs that have one of the names, or whose step has. Without names it keeps all.
func onlySteps(jobs []job, names []string) ([]job, error) {
	var steps []string
	for _, j := range jobs {
		steps = append(steps, j.step)
	}
	slices.Sort(steps)
	for _, name := range names {
		if !slices.ContainsFunc(jobs, func(j job) bool { return j.isOneOf(name) }) {
			return nil, fmt.Errorf("this target has no step or job %s; its steps are: %s", name, strings.Join(slices.Compact(steps), " "))
		}
	}
	return slices.DeleteFunc(jobs, func(j job) bool { return len(names) > 0 && !j.isOneOf(names...) }), nil
}

func (j job) isOneOf(names ...string) bool {
	return slices.Contains(names, j.step) || slices.Contains(names, j.name) || slices.Contains(names, j.String())
}
