package drawn

import (
	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// A sequence that cycles, or whose values the nodes allocate in blocks, has narrower bounds on each node than the user gave it. These statements
// restore the user's bounds while code runs that calls PostgreSQL's own setval(), and narrow them again afterwards. They do nothing if schema mtm is
// not upgraded yet and lacks mtm.lift_bounds.
var (
	liftBlocks, restoreBlocks = plan.Declare("lift_blocks", liftSQL("true, false")), plan.Declare("restore_blocks", liftSQL("false, false"))
	liftAll, restoreAll       = plan.Declare("lift_bounds", liftSQL("true, true")), plan.Declare("restore_bounds", liftSQL("false, true"))
)

func liftSQL(arguments string) string {
	return "DO $$ BEGIN IF pg_catalog.to_regproc('mtm.lift_bounds') IS NOT NULL THEN PERFORM mtm.lift_bounds(" + arguments + "); END IF; END $$"
}

var errOwnBounds = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "setval: the value is outside this node's range of the sequence",
	Detail: "The session's next transaction gets the whole range.", Hint: "Retry the transaction in this session, or call mtm.setval instead.",
}

// OutOfBounds returns the error that replaces an out-of-bounds error of setval(), or nil to keep PostgreSQL's error. own means that
// the value violated only the narrower bounds that mtm gives the sequence on this node. The client then gets 40001, and its retry runs
// with the bounds that the user defined.
func (f *Feature) OutOfBounds(own bool) *mtm.Error {
	if lifted := f.lifts.Swap(false); lifted || !own {
		return nil
	}
	f.lifts.Store(true)
	return errOwnBounds
}

// Statement implements plan.Feature. mtm narrows the bounds of some sequences on each node, and Statement restores the user's bounds around code that
// calls setval(). That locks the sequences, so for a function, which may run often, it happens only after a setval() has failed. For a DO block it
// happens at once, for the sequences whose values the nodes allocate in blocks.
func (f *Feature) Statement(p *plan.Plan) {
	const setsInDo = statement.Anonymous | statement.SetsSequence
	switch {
	case !p.Where.Open():
	case f.lifts.Load() && p.State.Facts(p.Statement.Statement).Runs(statement.SetsSequence):
		p.Before, p.After = append([]plan.Step{liftAll}, p.Before...), append(p.After, restoreAll)
	case p.Body.Commands&setsInDo == setsInDo:
		p.Before, p.After = append([]plan.Step{liftBlocks}, p.Before...), append(p.After, restoreBlocks)
	}
}
