package drawn

import (
	"strconv"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// To keep nodes from generating the same values, a sequence that cycles or is allocated in blocks has a narrower MINVALUE and MAXVALUE on each node
// than the user gave it. setval() would reject a valid value outside them, so these statements restore the user's bounds while code that calls it
// runs, and narrow them again afterwards.
var (
	liftBlocks, restoreBlocks = plan.Declare("lift_blocks", liftSQL("true, false")), plan.Declare("restore_blocks", liftSQL("false, false"))
	liftAll, restoreAll       = plan.Declare("lift_bounds", liftSQL("true, true")), plan.Declare("restore_bounds", liftSQL("false, true"))
)

// PostgreSQL's own setval() shows only by its effect. These run around code that calls it, and have all nodes follow if it has gone back.
var (
	watchSets = plan.Declare("watch_sets", "SELECT mtm.watch_sets(CASE WHEN NOT $2::pg_catalog.bool THEN $1::pg_catalog.oid[] END, $3::pg_catalog.bool)")
	dealSets  = plan.Declare("deal_sets", "SELECT mtm.deal_sets()")
)

func liftSQL(arguments string) string {
	return "DO $$ BEGIN PERFORM mtm.lift_bounds(" + arguments + "); END $$"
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
	defer f.planHeads(p)
	if p.Where.Open() && p.Action == plan.Send && p.Facts().Commands&statement.SetsSequence != 0 && p.Kind != statement.DDL && !p.Has(statement.PlainDML) {
		if sequences, all := p.Sets(); all || len(sequences) > 0 {
			lifts := !all || p.Body.Commands&statement.Anonymous != 0 // a function that may set any sequence must not lock all, each time that it runs
			p.Before = append(p.Before, watchSets.With(plan.OIDs(sequences), strconv.FormatBool(all), strconv.FormatBool(lifts)))
			p.After = append(p.After, dealSets)
		}
	}
	const setsInDo = statement.Anonymous | statement.SetsSequence
	switch {
	case !p.Where.Open():
	case f.lifts.Load() && p.Facts().Runs(statement.SetsSequence):
		p.Before, p.After = append([]plan.Step{liftAll}, p.Before...), append(p.After, restoreAll)
	case p.Body.Commands&setsInDo == setsInDo:
		p.Before, p.After = append([]plan.Step{liftBlocks}, p.Before...), append(p.After, restoreBlocks)
	}
}
