// Package admin keeps the released names of mtm/internal/operator/admin, where they are documented. It adds nothing.
package admin

import "mtm/internal/operator/admin"

// The released types.
type (
	AddOptions     = admin.AddOptions
	AddProgress    = admin.AddProgress
	Caller         = admin.Caller
	Check          = admin.Check
	Conn           = admin.Conn
	CopyAnswer     = admin.CopyAnswer
	CopyPhase      = admin.CopyPhase
	CopyRequest    = admin.CopyRequest
	CopyState      = admin.CopyState
	DiscardRequest = admin.DiscardRequest
	DropPlan       = admin.DropPlan
	Dropped        = admin.Dropped
	ForcedQuorum   = admin.ForcedQuorum
	Incidents      = admin.Incidents
	InspectRequest = admin.InspectRequest
	Installation   = admin.Installation
	Membership     = admin.Membership
	Node           = admin.Node
	NodeChecks     = admin.NodeChecks
	Operator       = admin.Operator
	Quorum         = admin.Quorum
	QuorumPlan     = admin.QuorumPlan
	ReinitOptions  = admin.ReinitOptions
	ReinitPlan     = admin.ReinitPlan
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
	ErrDropsItself  = admin.ErrDropsItself
	ErrMember       = admin.ErrMember
	ErrNotReachable = admin.ErrNotReachable
	ErrPrecheck     = admin.ErrPrecheck
	ErrTooOld       = admin.ErrTooOld
)

// The released functions.
var (
	Add               = admin.Add
	Alive             = admin.Alive
	Dial              = admin.Dial
	DialReferee       = admin.DialReferee
	Drop              = admin.Drop
	DropWithProgress  = admin.DropWithProgress
	EncodeEvent       = admin.EncodeEvent
	Failed            = admin.Failed
	Init              = admin.Init
	InitRouted        = admin.InitRouted
	LocaleOf          = admin.LocaleOf
	ParseNode         = admin.ParseNode
	PlanReinit        = admin.PlanReinit
	Precheck          = admin.Precheck
	PrecheckAdd       = admin.PrecheckAdd
	PrecheckAddWith   = admin.PrecheckAddWith
	PrecheckDrop      = admin.PrecheckDrop
	ProgressLine      = admin.ProgressLine
	Refusal           = admin.Refusal
	RegisterOperator  = admin.RegisterOperator
	RegisterQuorum    = admin.RegisterQuorum
	RegisterReinit    = admin.RegisterReinit
	RegisterUninstall = admin.RegisterUninstall
	Reinit            = admin.Reinit
	Size              = admin.Size
)
