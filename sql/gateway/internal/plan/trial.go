package plan

import (
	"cmp"
	"context"

	"mtm/internal/mtm"
)

// Trial controls a statement that may have to run several times, such as SELECT FOR UPDATE. The session withholds each run's response, and undoes
// and repeats the run until Judge accepts it. The methods that take no context must not block.
type Trial interface {
	// Steps returns the gateway's SQL statements that run before and after each execution of the client's statement, to find out which rows it
	// locked. before.Note, the callback for the first one's result, must not be nil.
	Steps() (before, behind Step)
	// Judge is called after each execution of a statement such as SELECT FOR UPDATE, to check its row locks against those of other nodes. It returns
	// nil to let the client have the result, or ErrAgain to have the statement undone and repeated.
	Judge(ctx context.Context, c Conn, run Run) *mtm.Error
	// Prepare is called after the client's statement was undone, usually because another node has locked one of its rows. It waits until another
	// execution can succeed, for example for that row's lock. An error fails the statement.
	Prepare(ctx context.Context, c Conn) *mtm.Error
	// Abandon is called when the client's statement has failed and will not be repeated. It releases the cluster-wide row locks that were taken for
	// the statement.
	Abandon(ctx context.Context, c Conn) *mtm.Error
	// Sure reports whether the next execution of a statement such as SELECT FOR UPDATE is unlikely to be undone for another node's row locks. A long
	// response may then stream to the client, instead of being held back.
	Sure() bool
}

// Run tells Trial.Judge how a run of the statement ended, and whether it can be repeated.
type Run uint8

// The ways in which one run of a repeatable statement, such as SELECT FOR UPDATE, can end.
const (
	Repeatable Run = iota
	// Last is an execution of a statement such as SELECT FOR UPDATE that cannot be undone and repeated, for example because the client has some of
	// its rows. The check of its row locks (Trial.Judge) must accept it or fail it, and must not return ErrAgain.
	Last
	// Rehearsal is an execution of a statement such as SELECT FOR UPDATE whose response was discarded, being too long to buffer while its row locks
	// are checked against other nodes. If none conflicts, the statement runs one last time, and that response streams to the client.
	Rehearsal
	// Erring is an execution of a statement such as SELECT FOR UPDATE that has failed, and was rolled back to a savepoint. The error may come from a
	// row that another node was changing, so the check of its row locks (Trial.Judge) either has it repeated, or returns nil to let the client get
	// the error.
	Erring
)

// ErrAgain has a statement such as SELECT FOR UPDATE undone and repeated. Trial.Judge returns it if another node has locked one of the same rows.
var ErrAgain = &mtm.Error{Code: "XX000", Msg: "the statement is to run again"}

// The savepoint commands with which the session undoes or keeps one run of a statement that it may have to repeat, such as SELECT FOR UPDATE.
var (
	BeginTrial = Declare("trial", "SAVEPOINT _mtm_trial")
	UndoTrial  = Declare("trial_undo", "ROLLBACK TO _mtm_trial")
	EndTrial   = Declare("trial_end", "RELEASE _mtm_trial")
)

// AddTrial makes t judge the statement's runs, after the Trial that the plan may have already.
func (p *Plan) AddTrial(t Trial) {
	if p.Trial != nil {
		t = both{p.Trial, t}
	}
	p.Trial = t
}

// both accepts a run that two trials accept. The first may be asked to Prepare or Abandon after it has accepted a run, and its Steps are not run.
type both struct{ first, second Trial }

func (b both) Steps() (before, behind Step) {
	b.first.Steps()
	return b.second.Steps()
}

func (b both) Judge(ctx context.Context, c Conn, run Run) *mtm.Error {
	if e := b.first.Judge(ctx, c, run); e != nil {
		return e
	}
	return b.second.Judge(ctx, c, run)
}

func (b both) Prepare(ctx context.Context, c Conn) *mtm.Error {
	if e := b.first.Prepare(ctx, c); e != nil {
		return e
	}
	return b.second.Prepare(ctx, c)
}

func (b both) Abandon(ctx context.Context, c Conn) *mtm.Error {
	return cmp.Or(b.second.Abandon(ctx, c), b.first.Abandon(ctx, c))
}

func (b both) Sure() bool { return b.first.Sure() && b.second.Sure() }

// Reopening returns a step that repeats the client's BEGIN statement st, so that the block can be restarted with the same modes.
func (s *State) Reopening(st Statement) Step {
	if s.NeedsReadWrite(st) {
		return Once(st.Own() + " READ WRITE")
	}
	return Once(st.Own())
}
