package overview

// Severity says how much attention a warning or an event needs.
type Severity string

// The severities, in rising order.
const (
	OK       Severity = "ok"       // only as Overview.Health
	Notice   Severity = "notice"   // nothing to do
	Warn     Severity = "warning"  // the cluster serves, but needs attention
	Critical Severity = "critical" // the cluster does not serve, is about to stop, or its nodes may differ
)

func (s Severity) rank() int {
	switch s {
	case OK, Notice:
		return 0
	case Critical:
		return 2
	}
	return 1 // also a severity of a later release
}

// Code names the cause of a warning, for scripts and alerts.
type Code string

// Causes that keep the node that reports them from serving.
const (
	CodePostgresDown Code = "postgres_down"
	CodeNoSlot       Code = "no_slot"
	CodeTooFarBehind Code = "too_far_behind"
	CodeDropped      Code = "dropped"
	CodeDraining     Code = "draining"
	CodeNotServing   Code = "not_serving" // for the reason in the message
	CodeNotInCluster Code = "not_in_cluster"
)

// Causes that Compute finds.
const (
	CodeRecovering   Code = "recovering"
	CodeMtmdStopped  Code = "mtmd_stopped"
	CodeMtmdFailed   Code = "mtmd_failed" // it exited with an error, such as a full disk or a restored copy
	CodeUnreachable  Code = "unreachable"
	CodeTLSRefused   Code = "tls_refused"
	CodeNoWrites     Code = "no_writes" // of the whole cluster
	CodeOtherCluster Code = "other_cluster"
	CodeLinkDown     Code = "link_down"
	CodeRefereeDown  Code = "referee_down"
	CodeDrift        Code = "drift" // roles or settings differ between nodes
)

// Causes that a serving node may report.
const (
	CodeIncidents     Code = "incidents"
	CodeQuarantined   Code = "quarantined"
	CodeRetrying      Code = "retrying"  // mtmd keeps failing at something that it must do
	CodeJobEnded      Code = "job_ended" // by a panic
	CodeDiskSpace     Code = "disk_space"
	CodeCertificate   Code = "certificate_expiry"
	CodePaused        Code = "paused"
	CodeAlone         Code = "alone" // under the referee's grant
	CodeInDoubt       Code = "in_doubt"
	CodeConfiguration Code = "configuration"
	CodeOlderNode     Code = "older_node" // a node of an older release has named a cause in words only
	CodeVersions      Code = "mixed_versions"

	CodeLocalDatabases Code = "local_databases" // the server has databases that are not replicated
)

// Causes of writes that fail, or are about to.
const (
	CodeRefused     Code = "commits_refused" // another node cannot apply them
	CodeStorage     Code = "storage_errors"
	CodeOldPrepared Code = "old_prepared"
	CodeWALHeld     Code = "wal_held"
	CodeVacuumHeld  Code = "vacuum_held"
	CodeWraparound  Code = "wraparound"

	CodeArchiveBehind Code = "archive_behind"
	CodeBackupFailed  Code = "backup_failed"
	CodeBackupOld     Code = "backup_old"
)

// Causes that have to do with slow nodes.
const (
	CodeSlow        Code = "slow"     // a member
	CodeKeptOut     Code = "kept_out" // an excluded node that may not return yet
	CodeCommitsHang Code = "commits_hang"
	CodeOverloaded  Code = "overloaded" // a member that is slow because of its clients, and stays
)

// Warning is something that an operator should know.
type Warning struct {
	Severity Severity `json:"severity"`
	Code     Code     `json:"code"`
	Node     int      `json:"node,omitempty"` // 0: about the cluster or the referee
	Message  string   `json:"message"`        // without the node's number
	Hint     string   `json:"hint,omitempty"` // what to do
}

// StopsNode reports whether the warning explains why its node does not serve.
func (w Warning) StopsNode() bool {
	switch w.Code {
	case CodePostgresDown, CodeNoSlot, CodeTooFarBehind, CodeDropped, CodeDraining, CodeNotServing, CodeNotInCluster:
		return true
	}
	return false
}

// order puts a cause before what follows from it.
func (c Code) order() int {
	if c == CodeRecovering || c == CodeAlone || c == CodeKeptOut || c == CodeCommitsHang {
		return 1
	}
	return 0
}
