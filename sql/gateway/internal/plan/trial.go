package plan

import (
	"context"

	"mtm"
	"mtm/sql/statement"
)

// Trial has a statement run with its answer held back, and undone, until a run is accepted. Those of its methods that are no Jobs
// must not block.
type Trial interface {
	// Steps run before and behind each run. before has a Note.
	Steps() (before, behind Step)
	// Judge follows a run. Nil accepts it. ErrAgain has it undone and repeated.
	Judge(ctx context.Context, c Conn, run Run) *mtm.Error
	// Prepare precedes each repetition.
	Prepare(ctx context.Context, c Conn) *mtm.Error
	// Abandon follows a statement that has failed.
	Abandon(ctx context.Context, c Conn) *mtm.Error
	// Sure reports whether the next run is likely to count, so that a long answer need not be held back.
	Sure() bool
}

// Run says what can become of a run of a Trial.
type Run uint8

// The runs.
const (
	Repeatable Run = iota
	Last           // it cannot be repeated: Judge must not return ErrAgain
	Rehearsal      // its answer was too long to keep: if Judge has no objection, the Last run follows
	Erring         // it has failed, and is undone: if Judge has no objection, its error stands
)

// ErrAgain is returned by Trial.Judge.
var ErrAgain = &mtm.Error{Code: "XX000", Msg: "the statement is to run again"}

// The steps of a Trial.
var (
	BeginTrial = Declare("trial", "SAVEPOINT _mtm_trial")
	UndoTrial  = Declare("trial_undo", "ROLLBACK TO _mtm_trial")
	EndTrial   = Declare("trial_end", "RELEASE _mtm_trial")
)

// RunsOnce reports whether st leaves something behind that no rollback undoes.
func (s *State) RunsOnce(st Statement) bool {
	return st.Kind == statement.CopyFrom || st.Has(statement.Lasting) || s.lingers(st.Statement, s.Facts(st.Statement).And(s.ofTypes(st)))
}

// Reopening is a step that begins a block as the client's st does.
func (s *State) Reopening(st Statement) Step {
	if s.NeedsReadWrite(st) {
		return Once(st.Own() + " READ WRITE")
	}
	return Once(st.Own())
}
