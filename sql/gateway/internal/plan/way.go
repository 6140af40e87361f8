package plan

import (
	"iter"
	"strings"

	"mtm"
	"mtm/sql/statement"
)

// Form is how the client has sent a request.
type Form uint8

// The forms.
const (
	Query Form = iota // one message; PostgreSQL runs its statements as one transaction
	Batch             // extended messages up to a Sync
)

// Way is how the statements of a request go to PostgreSQL.
type Way uint8

// The ways.
const (
	Forward   Way = iota // as they are
	Guarded              // as they are, with their answer held back; Wrapped, if they turn out to write
	Unguarded            // with the guard off: PostgreSQL refuses the statement in a block, and in a read-only transaction
	Wrapped              // in a block that the gateway commits, and repeats after a conflict
	Stepwise             // each by its Action
)

// PlanAll appends the plans of a request's statements, as far as they can be made before any of them runs. The statements of a Query count
// as being in a block. alone: the request has one statement, and it is complete.
func (pl *Planner) PlanAll(plans []Plan, form Form, stmts []Statement, alone bool) []Plan {
	where := PlaceOf(pl.Status)
	for _, st := range stmts {
		if form == Query && len(stmts) > 1 && where == Outside {
			where = Explicit
		}
		plans = append(plans, Plan{})
		pl.Plan(&plans[len(plans)-1], st, where, alone && where == Outside)
		if where == FailedOne && plans[len(plans)-1].Action != Send {
			where = Explicit
		}
	}
	return plans
}

// Way chooses the way of a request. plans are those of PlanAll. repeatable: its messages can be sent again.
func (s *State) Way(form Form, plans []Plan, repeatable bool) Way {
	for i := range plans { // first: NeedsBlock must know it too
		if p := &plans[i]; s.Status == Idle && p.Kind == statement.Read && !p.Wrote() && (p.Trial != nil || s.mayWrite(p.Statement)) {
			p.MarkWrote()
		}
	}
	for i := range plans {
		if plans[i].needsSteps(form, len(plans)) {
			return Stepwise
		}
	}
	switch {
	case s.Status != Idle || len(plans) == 0:
		return Forward
	}
	guarded := true
	for i := range plans {
		guarded = guarded && s.runsGuarded(plans[i].Statement, form, len(plans))
	}
	switch p := &plans[0]; {
	case p.Alone && p.Has(statement.Unguarded) && !s.ReadOnly.Current:
		return Unguarded
	case p.Alone && (p.Kind == statement.Local || p.Kind == statement.Session && !s.unmasks(p.Statement, Outside)):
		return Forward
	case guarded && repeatable:
		return Guarded
	}
	return Wrapped
}

// needsSteps reports whether the statement, one of n in its request, cannot go to PostgreSQL together with the others.
func (p *Plan) needsSteps(form Form, n int) bool {
	switch {
	case p.Action != Send, p.Controls():
		return true
	case p.Trial != nil && (p.State.Status != Idle || n > 1):
		return true
	case p.Kind == statement.DDL:
		return form == Batch || !p.Alone
	case p.Kind == statement.CopyFrom && form == Batch: // PostgreSQL ignores the Sync behind it
		return true
	case p.State.Status == Idle:
		return n > 1 && (p.Kind == statement.Read && p.Locks != nil ||
			form == Batch && p.Flags&(statement.Unguarded|statement.Everywhere|statement.ShowsReadOnly) != 0)
	}
	return len(p.Before) > 0 || len(p.After) > 0
}

// runsGuarded reports whether st, one of n in its request, may run outside of a block.
func (s *State) runsGuarded(st Statement, form Form, n int) bool {
	if n > 1 && (st.Has(statement.Lasting) || st.Kind == statement.Local && form == Query) { // it could not be repeated
		return false
	}
	return Plain(st)
}

// Plain reports whether st can do no harm outside of a block: it looks like no write, and leaves the guard up.
func Plain(st Statement) bool {
	switch st.Kind {
	case statement.Read, statement.Session:
		return !st.Wrote() && !st.Unguards()
	case statement.Local:
		return !st.Has(statement.Unguarded)
	}
	return false
}

// Attempt is how a Wrapped request is run next.
type Attempt struct {
	// AtOnce: PREPARE TRANSACTION goes out in the same write as the statement, which so holds a permit while it runs.
	AtOnce bool
	// Once: it cannot be run again. The client's data is gone, or something is left that no rollback undoes.
	Once bool
	// Hold: PostgreSQL would not prepare it, so its session holds it open.
	Hold bool

	temporary bool // the session was known to use temporary objects
	bare      bool // the statement runs in a way that touches fewer of them
}

// IsDML reports whether plans are those of one INSERT, UPDATE, DELETE or MERGE.
func IsDML(plans []Plan) bool {
	return len(plans) == 1 && plans[0].Kind == statement.Write && plans[0].Has(statement.PlainDML)
}

// FirstAttempt is the first Attempt of a Wrapped request.
func (s *State) FirstAttempt(plans []Plan, repeatable bool) Attempt {
	a := Attempt{Once: !repeatable}
	for _, p := range plans {
		a.temporary = a.temporary || s.IsTemporary(p.Statement.Statement)
		a.Once = a.Once || s.RunsOnce(p.Statement)
	}
	// Not the first time that a statement is seen: one that is cancelled for taking long has used up its values of sequences.
	if st := plans[0].Statement.Statement; IsDML(plans) && !s.ReadOnly.Current && !a.Once && !a.temporary && st.Seen() && !st.Slow() {
		facts := s.factsOf(st)
		mayWaitForNodes := facts.Direct&TakesLock != 0 && s.Node.ClusterLocks || plans[0].Trial != nil
		a.AtOnce = !mayWaitForNodes && !s.unpreparable(facts.Direct) && !facts.May(statement.WritesLarge|statement.Sets) &&
			!facts.Runs(statement.SetsSequence) && s.Node.LargeObjects != ChecksAll
	}
	return a
}

// Steps is what precedes first, the first statement of the request, in this attempt.
func (a *Attempt) Steps(first Statement) []Step {
	if a.bare && first.Has(statement.Routine) {
		return []Step{noBodies}
	}
	return nil
}

// Fallback reports whether a request that ran, and whose commit failed with e, is run again in another way. It may change the Source of
// first, if that is DDL. In turn:
//
//   - It was perhaps not known that the request touches temporary objects.
//   - A function whose body names one is created without a look at its body, which has been checked by now. REFRESH without
//     CONCURRENTLY needs no temporary table.
//   - The transaction is held open instead of being prepared.
func (a *Attempt) Fallback(first *Statement, e *mtm.Error) bool {
	bodyNamesOne := a.temporary && first.Has(statement.Routine) && strings.HasPrefix(e.Code, "42") // said by a node that lacks it
	switch {
	case e.Code != mtm.CodeNotSupported && !bodyNamesOne:
		return false
	case !a.temporary:
		a.temporary = true
		return true
	case !a.bare && first.Kind == statement.DDL && (len(first.Without) > 0 || first.Has(statement.Routine)):
		a.bare, first.Source = true, statement.Apply(first.Source, first.Without)
		return true
	}
	again := !a.Hold && e.Code == mtm.CodeNotSupported
	a.Hold = true
	return again
}

// NeedsBlock reports whether the statements that come next in a Stepwise request, up to the next transaction control, need an Implicit block.
// complete: no more are to come. ended: a transaction has ended in this request, and what it did to the guard may have been committed.
//
// A read needs one too: it may turn out to write, and a Stepwise request is not run again.
func NeedsBlock(next iter.Seq2[Use, Statement], complete, ended bool) bool {
	begun, bound := false, false // PostgreSQL has begun a transaction, which BEGIN could not make one that writes; a Bind has not run yet
	read := false
	for use, st := range next {
		switch {
		case use == Parse:
			begun = begun || st.Kind == statement.Read || st.Kind == statement.Write
		case use == Bind:
			bound = !complete
		case st.Kind == statement.FinishPrepared: // it is refused in a block
			return begun && bound
		case st.Kind == statement.PrepareTx:
			return begun && bound || read
		case st.Kind == statement.Savepoint:
			return bound || read
		case st.Controls():
			return begun
		case !Plain(st), !complete, ended && st.Kind != statement.Local:
			return true
		default:
			begun, read = true, read || st.Kind == statement.Read
		}
	}
	return bound || read
}

// Use is what a message of a Batch does with a statement.
type Use uint8

// The uses.
const (
	Parse Use = iota
	Bind
	Execute
)
