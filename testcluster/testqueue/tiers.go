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
	{"admin/ cmd/ coordinator/journal/ daemon/ dmq/ internal/ logrep/ operator/ sql/ docs/commands.md", "long-units/others"},
	{"coordinator/ generations/ testcluster/sim/", "simulator planted-bugs"},
	{"coordinator/ dmq/ daemon/engine/ logrep/applymissed/", "KilledAtEveryStep TestFaults TestSoak race-cluster"},
	{"coordinator/outvote.go internal/pg/selfcheck/ logrep/apply/ logrep/internal/executor/", "Outvote UnlistedWays BrokenLeader UsersCode"},
	{"coordinator/recapture.go daemon/engine/renew.go logrep/capture/ logrep/internal/wal/publication.go", "CaptureIsRenewed"},
	{"generations/ referee/", "TwoOfThreeDown TestLimping LostWinner"},
	{"coordinator/locks/ coordinator/certify/ daemon/locking/ sql/gateway/internal/feature/", "LocksHold LockingSelects LockView Serializable"},
	{"logrep/ sql/schema/ sql/gateway/ sql/statement/ internal/pg/sqltoken/ internal/pg/pgname/", "TestOneCluster TestOneBusyCluster SQLAsOnOneServer differential/"},
	{"logrep/ sql/schema/", "ReplayedDDL KeysHold IDsAscend TestLargeObjects race-units/logrep race-units/sql/schema"},
	{"sql/schema/heads.sql sql/schema/deals.sql sql/schema/setback.sql sql/schema/drawn.sql daemon/jobs/seqalloc/", "IDsAscend FirstIDs IDsFollowTheModel"},
	{"sql/schema/sequences.sql sql/schema/sequences_ddl.sql sql/schema/setval.sql sql/gateway/internal/feature/drawn/", "IDsAscend FirstIDs IDsFollowTheModel"},
	{"sql/gateway/internal/plan/heads.go logrep/internal/executor/drawn.go logrep/internal/executor/heads.go", "IDsFollowTheModel"},
	{"testcluster/ids/", "ids/"},
	{"logrep/internal/audit/ sql/schema/ddl.sql sql/schema/repack.sql sql/schema/monotonic.sql", "TestRepack"},
	{"sql/gateway/internal/procedure/ sql/gateway/internal/session/ sql/schema/procedures.sql sql/schema/copies.sql", "TestProceduresCommit LeavesAPrefix"},
	{"logrep/internal/executor/ sql/gateway/ sql/schema/", "TestNothingGrows"},
	{"sql/gateway/", "WhoIsNotTrusted race-units/sql/gateway"},
	{"sql/gateway/outage.go docs/balancers.md", "TestPoolsLeave"},
	{"proto/ sql/schema/ coordinator/journal/ dmq/features.go", "TestUpgradeFrom"},
	{"internal/testutil/releases/", "TestUpgradeFrom long-units/sql/schema"},
	{"logrep/initcopy/ daemon/members/", "ThatRunsIsCopied IsRehearsed NodesAreAdded NodesAreDropped TestFreshCopy LostMajority TestOneWriter"},
	{"admin/ownport/ admin/lifecycle/ daemon/members/membership/direct.go sql/schema/direct.sql", "NobodyWritesPast"},
	{"internal/pg/pgpool/", "HostileSettings"},
	{"internal/text/anybytes/ internal/pg/pgpool/ internal/network/remote/codec.go", "TestAnyBytes"},
	{"testcluster/scenario/testdata/bytes/", "TestAnyBytes"},
	{"coordinator/turns/ daemon/engine/turns.go sql/gateway/internal/feature/rowlock/", "SessionsWaitAsOnPlainServer LockingSelects ApplicationsRelyOnLocks"},
	{"daemon/jobs/", "EveryDatabase ConcurrentIndexes FeedsMove TestAnalyze"},
	{"sql/channel/ sql/schema/channel.sql", "TestProceduresCommit TableLocksHold LockViewAndDeadlocks OneFullDisk"},
	{"cmd/ daemon/adminserver/ admin/ daemon/health/ operator/", "InitClusterRefuses WrongConfiguration SeeWaitAndMonitor RepairRows"},
	{"daemon/health/pgmonitor/ logrep/apply/finish.go", "TestOlderCopy"},
	{"generations/logins.go daemon/health/pgmonitor/login.go daemon/health/pgmonitor/login_cause.go daemon/members/leader/handover.go", "TakesNoLogin"},
	{"internal/pg/fulldisk/ daemon/disks/ sql/gateway/fulldisk.go", "OneFullDisk"},
	{"admin/overview/ daemon/health/reporting/ daemon/engine/renew.go testcluster/faults/", "TestCommonFaults"},
	{"daemon/health/repair/quarantine.go daemon/health/repair/incidents.go sql/gateway/quarantine.go", "WrongDataIsNotServed"},
	{"sql/schema/online.go daemon/health/reporting/online.go operator/uninstall/whole.go", "ARestoreNeeds"},
	{"daemon/health/pgmonitor/standby.go", "HangingStandby"},
	{"cmd/mtmctl/repair.go operator/repairer/ internal/compare/indexprobe/ admin/definitions/ admin/majority/ daemon/health/repair/ daemon/health/scrub/ admin/verify/ logrep/rowsync/", "TestDamage"},
	{"operator/setup/ packaging/ docs/install.md docs/nodes.md docs/referee.md docs/credentials.md docs/setup.md docs/upgrade.md", "InstallationManual FifteenCommands"},
	{"packaging/ scripts/install.sh scripts/dist.sh", "TestMakeInstall TestTarball TestRPM"},
	{"operator/container/ packaging/container/ docs/containers.md", "TestContainers"},
	{"operator/container/ packaging/container/ packaging/helm/ docs/kubernetes.md", "TestChart TestKubernetes"},
	{"packaging/monitoring/ packaging/helm/mtm/mtm-alerts.yml", "AlertsFire DashboardQueries"},
	{"testcluster/recipes/testdata/", "AlertsFire TestUninstall"},
	{"testcluster/recipes/testdata/tools/ docs/drivers.md docs/change-feeds.md", "TestTools"},
	{"docs/tutorial.md sql/gateway/internal/session/loss.go", "TestTutorial"},
	{"testcluster/manual/testdata/", "InstallationManual"},
	{"sql/gateway/testdata/", "long-units/sql/gateway"},
	{"sql/schema/testdata/", "long-units/sql/schema"},
	{"docs/", "RefusalsAreDocumented SQLExamples EverySectionWithCommands"},
	{"docs/ scripts/site/", "site"},
	{"sql/testdata/ testcluster/scenario/testdata/", "SQLAsOnOneServer"},
	{"logrep/ sql/ testcluster/scenario/testdata/size/", "CostDoesNotGrow"},
	{"testcluster/scenario/testdata/rights/", "TestTripwire"},
	{"logrep/ sql/schema/ sql/gateway/ daemon/adminserver/ internal/compare/indexprobe/ admin/ daemon/jobs/ operator/ operator/advise/", "TestTripwire"},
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
