// Package admin keeps the released names of mtm/internal/cluster/admin, mtm/internal/cluster/lifecycle and
// mtm/internal/operator/runbook, where they are documented. It adds nothing.
package admin

import (
	"mtm/internal/cluster/admin"
	"mtm/internal/cluster/lifecycle"
	"mtm/internal/operator/runbook"
)

// The released types.
type (
	AddOptions     = lifecycle.AddOptions
	AddProgress    = admin.AddProgress
	Caller         = admin.Caller
	Check          = admin.Check
	Conn           = admin.Conn
	CopyAnswer     = admin.CopyAnswer
	CopyPhase      = admin.CopyPhase
	CopyRequest    = admin.CopyRequest
	CopyState      = admin.CopyState
	DiscardRequest = admin.DiscardRequest
	DropPlan       = runbook.DropPlan
	Dropped        = lifecycle.Dropped
	ForcedQuorum   = runbook.ForcedQuorum
	Incidents      = admin.Incidents
	InspectRequest = admin.InspectRequest
	Installation   = admin.Installation
	Membership     = admin.Membership
	Node           = admin.Node
	NodeChecks     = admin.NodeChecks
	Operator       = admin.Operator
	Quorum         = admin.Quorum
	QuorumPlan     = runbook.QuorumPlan
	ReinitOptions  = runbook.ReinitOptions
	ReinitPlan     = runbook.ReinitPlan
	Reiniter       = admin.Reiniter
	RepairRequest  = admin.RepairRequest
	RepairedRows   = admin.RepairedRows
	Standing       = admin.Standing
	Uninstaller    = admin.Uninstaller
	Watcher        = admin.Watcher
)

// The released constants.
const (
	CheckPgDump    = admin.CheckPgDump
	CopyDiscarding = admin.CopyDiscarding
	CopyJoining    = admin.CopyJoining
	CopyMember     = admin.CopyMember
	CopyUnusable   = admin.CopyUnusable
	CopyWaiting    = admin.CopyWaiting
	MemberDropped  = admin.MemberDropped
	MemberNone     = admin.MemberNone
	MemberOffline  = admin.MemberOffline
	MemberOnline   = admin.MemberOnline
)

// The released errors.
var (
	ErrAdding       = admin.ErrAdding
	ErrDropsItself  = lifecycle.ErrDropsItself
	ErrMember       = admin.ErrMember
	ErrNotReachable = admin.ErrNotReachable
	ErrPrecheck     = admin.ErrPrecheck
	ErrTooOld       = admin.ErrTooOld
)

// The released functions.
var (
	Add               = lifecycle.Add
	Alive             = admin.Alive
	Dial              = admin.Dial
	DialReferee       = admin.DialReferee
	Drop              = lifecycle.Drop
	DropWithProgress  = lifecycle.DropWithProgress
	EncodeEvent       = admin.EncodeEvent
	Failed            = lifecycle.Failed
	Init              = lifecycle.Init
	InitRouted        = lifecycle.InitRouted
	LocaleOf          = admin.LocaleOf
	ParseNode         = admin.ParseNode
	PlanReinit        = runbook.PlanReinit
	Precheck          = lifecycle.Precheck
	PrecheckAdd       = lifecycle.PrecheckAdd
	PrecheckAddWith   = lifecycle.PrecheckAddWith
	PrecheckDrop      = runbook.PrecheckDrop
	ProgressLine      = admin.ProgressLine
	Refusal           = admin.Refusal
	RegisterOperator  = admin.RegisterOperator
	RegisterQuorum    = admin.RegisterQuorum
	RegisterReinit    = admin.RegisterReinit
	RegisterUninstall = admin.RegisterUninstall
	Reinit            = runbook.Reinit
	Size              = admin.Size
)
