// Package verify keeps the released names of mtm/internal/cluster/verify, where they are documented. It adds nothing.
package verify

import (
	"context"

	"mtm/internal/cluster/verify"
)

// The released types.
type (
	Difference  = verify.Difference
	Finding     = verify.Finding
	FindingKind = verify.FindingKind
	Misplaced   = verify.Misplaced
	Options     = verify.Options
	Result      = verify.Result
	Source      = verify.Source
	Table       = verify.Table
)

// The released constants.
const (
	BrokenIndex    = verify.BrokenIndex
	ColumnOrder    = verify.ColumnOrder
	DuplicateKeys  = verify.DuplicateKeys
	LargeObjects   = verify.LargeObjects
	NotChecked     = verify.NotChecked
	OIDDependent   = verify.OIDDependent
	SequenceBehind = verify.SequenceBehind
	ServerSetting  = verify.ServerSetting
	WrongPartition = verify.WrongPartition
)

// ErrConnect is wrapped by the error of Run when a node cannot be reached.
var ErrConnect = verify.ErrConnect

// Run compares the sources, two or more.
func Run(ctx context.Context, sources []Source, o Options) (*Result, error) {
	return verify.Run(ctx, sources, o)
}

// RunAll is Run for the database of sources, and for all that it is the home of.
func RunAll(ctx context.Context, sources []Source, o Options) (*Result, error) {
	return verify.RunAll(ctx, sources, o)
}
