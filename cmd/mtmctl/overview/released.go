// Package overview keeps the released names of mtm/internal/cluster/overview, where they are documented. It adds nothing.
package overview

import "mtm/internal/cluster/overview"

// The released types.
type (
	Answer          = overview.Answer
	AskFunc         = overview.AskFunc
	Code            = overview.Code
	Details         = overview.Details
	Doubt           = overview.Doubt
	Event           = overview.Event
	EventKind       = overview.EventKind
	Exit            = overview.Exit
	Generation      = overview.Generation
	GenerationStart = overview.GenerationStart
	Lag             = overview.Lag
	Link            = overview.Link
	Node            = overview.Node
	Overview        = overview.Overview
	Peer            = overview.Peer
	Phase           = overview.Phase
	Postgres        = overview.Postgres
	Probe           = overview.Probe
	Referee         = overview.Referee
	Severity        = overview.Severity
	Target          = overview.Target
	Warning         = overview.Warning
)

// The released constants.
const (
	CodeAlone         = overview.CodeAlone
	CodeCertificate   = overview.CodeCertificate
	CodeConfiguration = overview.CodeConfiguration
	CodeDiskSpace     = overview.CodeDiskSpace
	CodeDraining      = overview.CodeDraining
	CodeDropped       = overview.CodeDropped
	CodeInDoubt       = overview.CodeInDoubt
	CodeIncidents     = overview.CodeIncidents
	CodeLinkDown      = overview.CodeLinkDown
	CodeMtmdFailed    = overview.CodeMtmdFailed
	CodeMtmdStopped   = overview.CodeMtmdStopped
	CodeNoSlot        = overview.CodeNoSlot
	CodeNoWrites      = overview.CodeNoWrites
	CodeNotInCluster  = overview.CodeNotInCluster
	CodeNotServing    = overview.CodeNotServing
	CodeOlderNode     = overview.CodeOlderNode
	CodeOtherCluster  = overview.CodeOtherCluster
	CodePaused        = overview.CodePaused
	CodePostgresDown  = overview.CodePostgresDown
	CodeRecovering    = overview.CodeRecovering
	CodeRefereeDown   = overview.CodeRefereeDown
	CodeTLSRefused    = overview.CodeTLSRefused
	CodeTooFarBehind  = overview.CodeTooFarBehind
	CodeUnreachable   = overview.CodeUnreachable
	CodeVersions      = overview.CodeVersions
	Critical          = overview.Critical
	EventDrain        = overview.EventDrain
	EventForceQuorum  = overview.EventForceQuorum
	EventGeneration   = overview.EventGeneration
	EventIncident     = overview.EventIncident
	EventLink         = overview.EventLink
	EventMembership   = overview.EventMembership
	EventMtmd         = overview.EventMtmd
	EventPause        = overview.EventPause
	EventPostgres     = overview.EventPostgres
	EventReferee      = overview.EventReferee
	EventReinit       = overview.EventReinit
	EventRepair       = overview.EventRepair
	EventStatus       = overview.EventStatus
	EventWarning      = overview.EventWarning
	Notice            = overview.Notice
	OK                = overview.OK
	Unreachable       = overview.Unreachable
	Warn              = overview.Warn
)

// The released functions.
var (
	Cause      = overview.Cause
	Compute    = overview.Compute
	EventKinds = overview.EventKinds
	Gather     = overview.Gather
	List       = overview.List
	NodeList   = overview.NodeList
	Plain      = overview.Plain
	Printable  = overview.Printable
	SortEvents = overview.SortEvents
	Span       = overview.Span
)
