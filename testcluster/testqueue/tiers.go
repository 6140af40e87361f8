package main

import "slices"

// tier is the first of the three commands that runs a job.
type tier string

const (
	always  tier = "test"    // make test, and so every run of CI
	inTurn  tier = "ci"      // CI, if a change names the job or its turn has come
	release tier = "release" // make test-release only
)

// mainFeatures are the cluster tests of make test. All other cluster tests wait for their turn in CI. The whole of make test must take
// ten minutes on two cores, also on a slow day, so a test that joins this list usually replaces another.
var mainFeatures = []string{
	"TestALostNodeStopsNobody",         // killed, frozen and partitioned nodes, and the README's failover time
	"TestOverloadExcludesNobody",       // a busy cluster with the shipped defaults
	"TestCoreSQL",                      // writes on all nodes, DDL, sequences, conflicts, pgbench
	"TestMinorityIsSilent",             // no stale read behind a partition
	oneCluster,                         // all daemons are killed, and no acknowledged row is lost
	"TestReferee",                      // two nodes and a referee
	"TestNewNodeIsComparedWithAMember", // add-node
	"TestLeaderAndClusterSettings",     // one writer
	"TestAdvisoryLocksHoldAcrossNodes", // locks across nodes
	"TestWritersTakeTurns",             // writers on different nodes wait for each other
}

// subjects say which jobs a changed file names. A path is the beginning of a file's path, and a job is a part of a job's name, as
// testqueue list prints it. Name the tests that a mistake in those files would break first; the others have their turn anyway.
// A path into testdata makes its jobs required, as changed tests are.
var subjects = []struct{ paths, jobs string }{
	{"logrep/", "long-units/logrep"},
	{"sql/", "long-units/sql/"},
	{"cmd/ coordinator/journal/ dmq/ internal/ logrep/ sql/ docs/commands.md", "long-units/others"},
	{"coordinator/ generations/ internal/base/turns/ testcluster/sim/", "simulator planted-bugs"},
	{"coordinator/ dmq/ internal/node/engine/ logrep/recovery/", "KilledAtEveryStep TestFaults TestSoak race-cluster"},
	{"coordinator/outvote.go internal/base/selfcheck/ logrep/apply/ logrep/internal/executor/", "Outvote UnlistedWays BrokenLeader UsersCode"},
	{"coordinator/recapture.go internal/node/engine/renew.go logrep/capture/ logrep/internal/wal/publication.go", "CaptureIsRenewed"},
	{"generations/ referee/", "TwoOfThreeDown TestLimping LostWinner"},
	{"coordinator/locks/ coordinator/certify/ internal/locking/ sql/gateway/internal/feature/", "LocksHold LockingSelects LockView Serializable"},
	{"logrep/ sql/schema/ sql/gateway/ sql/statement/ internal/base/sqltoken/ internal/base/pgname/", "TestOneCluster TestOneBusyCluster SQLAsOnOneServer differential/"},
	{"logrep/ sql/schema/", "ReplayedDDL KeysHold IDsAscend TestLargeObjects race-units/logrep race-units/sql/schema"},
	{"sql/schema/heads.sql sql/schema/drawn.sql internal/jobs/seqalloc/ sql/gateway/internal/feature/drawn/", "IDsAscend FirstIDs"},
	{"logrep/internal/audit/ sql/schema/ddl.sql sql/schema/repack.sql sql/schema/monotonic.sql", "TestRepack"},
	{"sql/gateway/internal/procedure/ sql/gateway/internal/session/ sql/schema/procedures.sql sql/schema/copies.sql", "TestProceduresCommit LeavesAPrefix"},
	{"logrep/internal/executor/ sql/gateway/ sql/schema/", "TestNothingGrows"},
	{"sql/gateway/", "WhoIsNotTrusted race-units/sql/gateway"},
	{"sql/gateway/outage.go docs/balancers.md", "TestPoolsLeave"},
	{"proto/ sql/schema/ coordinator/journal/", "TestUpgradeFrom"},
	{"logrep/initcopy/ internal/members/", "ThatRunsIsCopied IsRehearsed NodesAreAdded NodesAreDropped TestFreshCopy LostMajority TestOneWriter"},
	{"internal/base/pgpool/", "HostileSettings"},
	{"internal/base/anybytes/ internal/base/pgpool/ internal/base/remote/codec.go logrep/internal/payload/encoding.go", "TestAnyBytes"},
	{"testcluster/scenario/testdata/bytes/", "TestAnyBytes"},
	{"internal/jobs/", "EveryDatabase ConcurrentIndexes FeedsMove TestAnalyze"},
	{"internal/base/channel/ sql/schema/channel.sql", "TestProceduresCommit TableLocksHold LockViewAndDeadlocks OneFullDisk"},
	{"cmd/ internal/adminserver/ internal/cluster/ internal/health/ internal/operator/", "InitClusterRefuses WrongConfiguration SeeWaitAndMonitor RepairRows"},
	{"internal/health/pgmonitor/ logrep/apply/finish.go", "TestOlderCopy"},
	{"generations/logins.go internal/health/pgmonitor/login.go internal/health/pgmonitor/login_cause.go internal/members/routing/handover.go", "TakesNoLogin"},
	{"internal/base/fulldisk/ internal/node/disks/ sql/gateway/fulldisk.go", "OneFullDisk"},
	{"internal/cluster/overview/ internal/health/reporting/ internal/node/engine/renew.go testcluster/faults/", "TestCommonFaults"},
	{"internal/health/pgmonitor/standby.go", "HangingStandby"},
	{"cmd/mtmctl/repair.go internal/operator/repairer/ internal/base/indexprobe/ internal/cluster/definitions/ internal/cluster/majority/ internal/health/repair/ internal/health/scrub/ internal/cluster/verify/ logrep/rowsync/", "TestDamage"},
	{"cmd/mtmctl/setup/ packaging/ docs/install.md docs/nodes.md docs/referee.md docs/credentials.md docs/setup.md docs/upgrade.md", "InstallationManual FifteenCommands"},
	{"packaging/ scripts/install.sh scripts/dist.sh", "TestMakeInstall TestTarball TestRPM"},
	{"cmd/mtmctl/internal/container/ packaging/container/ docs/containers.md", "TestContainers"},
	{"cmd/mtmctl/internal/container/ packaging/container/ packaging/helm/ docs/kubernetes.md", "TestChart TestKubernetes"},
	{"packaging/monitoring/ packaging/helm/mtm/mtm-alerts.yml", "AlertsFire DashboardQueries"},
	{"testcluster/recipes/testdata/", "AlertsFire TestUninstall"},
	{"testcluster/recipes/testdata/tools/ docs/drivers.md docs/change-feeds.md", "TestTools"},
	{"testcluster/manual/testdata/", "InstallationManual"},
	{"sql/gateway/testdata/", "long-units/sql/gateway"},
	{"sql/schema/testdata/", "long-units/sql/schema"},
	{"docs/", "RefusalsAreDocumented SQLExamples EverySectionWithCommands"},
	{"docs/ scripts/site/", "site"},
	{"sql/testdata/ testcluster/scenario/testdata/", "SQLAsOnOneServer"},
	{"logrep/ sql/ testcluster/scenario/testdata/size/", "CostDoesNotGrow"},
	{"testcluster/scenario/testdata/rights/", "TestTripwire"},
	{"logrep/ sql/schema/ sql/gateway/ internal/adminserver/ internal/base/indexprobe/ internal/cluster/ internal/jobs/ internal/operator/ cmd/mtmctl/advise/", "TestTripwire"},
	{"testcluster/scenario/testdata/xa/", "WhatUsersPrepare"},
	{"logrep/internal/audit/ logrep/internal/ddltext/ sql/schema/ sql/statement/ testcluster/matrix/testdata/", "EveryStatementInEveryPlace"},
	{"testcluster/differential/testdata/", "differential/"},
	{"testcluster/", "harness-tests"},
	{"testcluster/bench/", "benchmark"},
}

// target is a target of make.
type target string

const (
	targetTest    target = "test"
	targetCI      target = "test-ci"
	targetRelease target = "test-release"
	targetLong    target = "test-long"
	targetQuick   target = "test-quick"
	targetRace    target = "test-race"
	targetMatrix  target = "test-matrix"
)

// targets say whether a target has a job.
var targets = map[target]func(job) bool{
	targetTest:    func(j job) bool { return j.tier == always },
	targetCI:      func(j job) bool { return j.tier == inTurn },
	targetRelease: func(job) bool { return true },
	targetLong:    func(j job) bool { return j.tier == inTurn },
	targetQuick:   isQuick,
	targetRace:    func(j job) bool { return j.step == stepRaceUnits || j.step == stepRaceCluster },
	targetMatrix:  func(j job) bool { return j.repeat || isCore(j.name) },
}

// mostJobs is how many jobs may run at once on a machine. At full size, a test that waits while another job starts may soon need a whole
// processor, and its cluster excludes a starved node. So a release runs one job on each.
func (t target) mostJobs(processors int) int {
	if t == targetRelease {
		return processors
	}
	return 2*processors + 1
}

func isQuick(j job) bool {
	return j.step == stepVet || j.tier == always && j.step != "lint" && (j.step != stepClusters || j.name == oneCluster)
}

func (t target) of(all []job) []job {
	return slices.DeleteFunc(slices.Clone(all), func(j job) bool { return !targets[t](j) })
}
