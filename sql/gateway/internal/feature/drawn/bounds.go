package drawn

import (
	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// To keep nodes from generating the same values, a sequence that cycles or is allocated in blocks has a narrower MINVALUE and MAXVALUE on each node
// than the user gave it. setval() would reject a valid value outside them, so these statements restore the user's bounds while code that calls it
// runs, and narrow them again afterwards. They do nothing if schema mtm is not upgraded yet and lacks mtm.lift_bounds.
var (
	liftBlocks, restoreBlocks = plan.Declare("lift_blocks", liftSQL("true, false")), plan.Declare("restore_blocks", liftSQL("false, false"))
	liftAll, restoreAll       = plan.Declare("lift_bounds", liftSQL("true, true")), plan.Declare("restore_bounds", liftSQL("false, true"))
)

func liftSQL(arguments string) string {
	return "DO $$ BEGIN IF pg_catalog.to_regproc('mtm.lift_bounds') IS NOT NULL THEN PERFORM mtm.lift_bounds(" + arguments + "); END IF; END $$"
}

// OutOfBounds returns the error that replaces an out-of-bounds error of setval(), or nil to keep PostgreSQL's error. own means that the value
// violated only the narrower bounds by which mtm keeps this node's sequence values apart from other nodes'. The client then gets 40001, and the
// gateway restores the user's bounds around the retried statement.
func (f *Feature) OutOfBounds(own bool) *mtm.Error {
	if lifted := f.lifts.Swap(false); lifted || !own {
		return nil
	}
	f.lifts.Store(true)
	return plan.ErrOwnBounds
}

// Statement implements plan.Feature. mtm narrows some sequences' bounds on each node to keep the nodes' values apart, so setval() may reject a valid
// value. Statement restores the user's bounds around code that calls setval(). That locks the sequences, so for a function, which may run often, it
// happens only after a setval() has failed. A DO block need not fail first, except on a cycling sequence.
func (f *Feature) Statement(p *plan.Plan) {
	f.planHeads(p)
	const setsInDo = statement.Anonymous | statement.SetsSequence
	switch {
	case !p.Where.Open():
	case f.lifts.Load() && p.Facts().Runs(statement.SetsSequence):
		p.Before, p.After = append([]plan.Step{liftAll}, p.Before...), append(p.After, restoreAll)
	case p.Body.Commands&setsInDo == setsInDo:
		p.Before, p.After = append([]plan.Step{liftBlocks}, p.Before...), append(p.After, restoreBlocks)
	}
}
