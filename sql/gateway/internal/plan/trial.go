package plan

import (
	"context"

	"mtm"
	"mtm/sql/statement"
)

// Trial controls a statement that may have to run several times, such as SELECT FOR UPDATE. The session withholds each run's response, and undoes
// and repeats the run until Judge accepts it. The methods that take no context must not block.
type Trial interface {
	// Steps returns the gateway's SQL statements that run before and after each run of the client's statement. before must have a result callback
	// (Note).
	Steps() (before, behind Step)
	// Judge is called after each run. It returns nil to accept the run, or ErrAgain to have it undone and repeated.
	Judge(ctx context.Context, c Conn, run Run) *mtm.Error
	// Prepare is called after a run of the client's statement was undone, before the statement runs again. An error fails the statement.
	Prepare(ctx context.Context, c Conn) *mtm.Error
	// Abandon is called when the statement has finally failed.
	Abandon(ctx context.Context, c Conn) *mtm.Error
	// Sure reports whether the next run is likely to be accepted, so that a long response need not be held back.
	Sure() bool
}

// Run tells Trial.Judge how a run of the statement ended, and whether it can be repeated.
type Run uint8

// The ways in which one run of a repeatable statement, such as SELECT FOR UPDATE, can end.
const (
	Repeatable Run = iota
	// Last is a run of a statement that cannot be undone and repeated, so Trial.Judge must accept it or fail it, and must not return ErrAgain.
	Last
	// Rehearsal is a run of a statement whose response was too long to buffer, and was discarded. If Trial.Judge accepts the run, the statement runs
	// one last time, and that response streams to the client.
	Rehearsal
	// Erring is a run that has failed and was undone. If Judge returns nil, the client gets the run's error.
	Erring
)

// ErrAgain is returned by Trial.Judge to have the statement's run undone and repeated.
var ErrAgain = &mtm.Error{Code: "XX000", Msg: "the statement is to run again"}

// The savepoint commands with which the session undoes or keeps one run of a statement that it may have to repeat, such as SELECT FOR UPDATE.
var (
	BeginTrial = Declare("trial", "SAVEPOINT _mtm_trial")
	UndoTrial  = Declare("trial_undo", "ROLLBACK TO _mtm_trial")
	EndTrial   = Declare("trial_end", "RELEASE _mtm_trial")
)

// RunsOnce reports whether st must not be retried, because it consumes COPY data or has effects that a rollback does not undo.
func (s *State) RunsOnce(st Statement) bool {
	return st.Kind == statement.CopyFrom || st.Has(statement.Lasting) || s.lingers(st.Statement, s.Facts(st.Statement).And(s.ofTypes(st)))
}

// Reopening returns a step that repeats the client's BEGIN statement st, so that the block can be restarted with the same modes.
func (s *State) Reopening(st Statement) Step {
	if s.NeedsReadWrite(st) {
		return Once(st.Own() + " READ WRITE")
	}
	return Once(st.Own())
}
