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

// Code names a kind of warning, for scripts and alerts. docs/warnings.md explains each.
type Code string

// The codes that code or tests compare. Any other is only in its Declaration.
const (
	CodeAlone         Code = "alone"
	CodeCertificate   Code = "certificate_expiry"
	CodeCommitsHang   Code = "commits_hang"
	CodeConfiguration Code = "configuration"
	CodeDiskSpace     Code = "disk_space"
	CodeDraining      Code = "draining"
	CodeDrift         Code = "drift"
	CodeDropped       Code = "dropped"
	CodeInDoubt       Code = "in_doubt"
	CodeIncidents     Code = "incidents"
	CodeKeptOut       Code = "kept_out"
	CodeLinkDown      Code = "link_down"
	CodeMtmdFailed    Code = "mtmd_failed"
	CodeMtmdStopped   Code = "mtmd_stopped"
	CodeNoLogin       Code = "no_login"
	CodeNoSlot        Code = "no_slot"
	CodeNoWrites      Code = "no_writes"
	CodeNotInCluster  Code = "not_in_cluster"
	CodeNotServing    Code = "not_serving"
	CodeOlderNode     Code = "older_node"
	CodeOtherCluster  Code = "other_cluster"
	CodePaused        Code = "paused"
	CodePostgresDown  Code = "postgres_down"
	CodeRecovering    Code = "recovering"
	CodeRefereeDown   Code = "referee_down"
	CodeRefused       Code = "commits_refused"
	CodeRetrying      Code = "retrying"
	CodeSlow          Code = "slow"
	CodeStandby       Code = "standby_wait"
	CodeTLSRefused    Code = "tls_refused"
	CodeTooFarBehind  Code = "too_far_behind"
	CodeUnreachable   Code = "unreachable"
	CodeVersions      Code = "mixed_versions"
)

// CauseName tells apart the warnings that share CodeConfiguration.
type CauseName string

// Warning is something that an operator should know. A WarningKind raises it.
type Warning struct {
	Severity Severity  `json:"severity"`
	Code     Code      `json:"code"`
	Cause    CauseName `json:"cause,omitempty"` // empty with other codes
	Node     int       `json:"node,omitempty"`  // 0: about the cluster or the referee
	Message  string    `json:"message"`         // without the node's number
	Hint     string    `json:"hint,omitempty"`  // what to do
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
	if c.explains() || c == CodeOlderNode {
		return -1
	}
	if c == CodeRecovering || c == CodeAlone || c == CodeKeptOut || c == CodeCommitsHang {
		return 1
	}
	return 0
}
