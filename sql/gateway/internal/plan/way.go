package plan

import (
	"iter"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/statement"
)

// Form says whether the client has sent a request by the simple or the extended query protocol.
type Form uint8

// The two forms of a client's request: the simple and the extended query protocol.
const (
	Query Form = iota // one simple-protocol message, whose statements PostgreSQL runs as one transaction
	Batch             // extended-protocol messages up to a Sync
)

// Way is the strategy by which the session sends the statements of one request to PostgreSQL.
type Way uint8

// The strategies for sending a client's request to PostgreSQL.
const (
	// Forward sends the statements unchanged.
	Forward Way = iota
	// Guarded sends the statements outside a transaction block, with default_transaction_read_only on, and holds back the response. If they fail
	// because they try to write, they run again in a writable block that the gateway opens (Wrapped).
	Guarded
	// Unguarded turns default_transaction_read_only off before the statement. The gateway otherwise keeps it on to prevent unreplicated writes, but
	// PostgreSQL refuses this statement both in a transaction block and in a read-only transaction.
	Unguarded
	// Wrapped runs the statements in a block that the gateway opens and commits, and retries after a conflict.
	Wrapped
	// Stepwise sends the statements one at a time, because the gateway must act between them, as for BEGIN, COMMIT or DDL.
	Stepwise
)

// PlanAll appends a plan for each statement of a request, as far as one can be made before any of them runs. The statements of a multi-statement
// Query are planned as if in a block. alone is true if the request is complete and has only one statement.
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

// Way chooses how a request is sent to PostgreSQL. plans must come from PlanAll. repeatable is true if the request's messages can be sent again.
func (s *State) Way(form Form, plans []Plan, repeatable bool) Way {
	for i := range plans {
		// Flag as a write each SELECT that may write through a function, or that locks rows across nodes, so that it gets a writable transaction
		// block. This precedes the returns below, because NeedsBlock relies on the flags too.
		if p := &plans[i]; s.Status == Idle && p.Kind == statement.Read && !p.Wrote() && (p.Trial != nil || s.mayWrite(plans[i:i+1])) {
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
		guarded = guarded && !plans[i].Serializable && s.runsGuarded(plans[i].Statement, form, len(plans))
	}
	switch p := &plans[0]; {
	case p.Alone && p.Has(statement.Unguarded) && !s.ReadOnly.Current:
		return Unguarded
	case p.Alone && (p.Kind == statement.Local || p.Kind == statement.Session && !p.prepares() && !s.wouldShowGuard(p.Statement, Outside)):
		return Forward
	case guarded && repeatable:
		return Guarded
	}
	return Wrapped
}

// needsSteps reports whether the request's n statements must be sent one at a time, because the gateway must act before or after this one, as for a
// COMMIT or DDL.
func (p *Plan) needsSteps(form Form, n int) bool {
	switch {
	case p.Action != Send, p.Controls():
		return true
	case p.Trial != nil && (p.State.Status != Idle || n > 1):
		return true
	case p.Kind == statement.DDL:
		return form == Batch || !p.Alone
	case p.Kind == statement.CopyFrom && form == Batch:
		// Send the statements one at a time. PostgreSQL ignores a Sync that arrives during COPY FROM STDIN, so the session would wait for its answer
		// in vain.
		return true
	case p.State.Status == Idle:
		return n > 1 && (p.InOrder || p.Kind == statement.Read && p.Locks != nil ||
			form == Batch && p.Flags&(statement.Unguarded|statement.Everywhere|statement.ShowsReadOnly) != 0)
	}
	return len(p.Before) > 0 || len(p.After) > 0
}

// runsGuarded reports whether st, one of n statements in its request, looks like a read and may be tried in read-only mode, which saves a BEGIN and a
// COMMIT. If the request turns out to write, the gateway repeats all of it in a block that it commits on all nodes.
func (s *State) runsGuarded(st Statement, form Form, n int) bool {
	if n > 1 && (st.Has(statement.Lasting) || st.Kind == statement.Local && form == Query) {
		// A statement such as FETCH or PREPARE must not run twice. So do not try the request in read-only mode first, where a write by another of its
		// statements would force a repeat.
		return false
	}
	return Plain(st)
}

// Plain reports whether st can run outside the transaction blocks that the gateway replicates, without the risk of an unreplicated write. It must not
// look like a write, nor turn off default_transaction_read_only, which the gateway keeps on to catch unexpected writes.
func Plain(st Statement) bool {
	switch st.Kind {
	case statement.Read, statement.Session:
		return !st.Wrote() && !st.Unguards() && !st.prepares()
	case statement.Local:
		return !st.Has(statement.Unguarded)
	}
	return false
}

// prepares reports whether st is SQL's PREPARE, which runs the checks of domains in its constants, and must not run twice.
func (st Statement) prepares() bool {
	return st.Kind == statement.Session && st.Timing == statement.Stored
}

// Attempt says how to run an autocommit write in a transaction block of the gateway's, such as with or without PREPARE TRANSACTION. The options may
// change for a retry after a failed commit.
type Attempt struct {
	// AtOnce sends PREPARE TRANSACTION together with the client's statement, which saves a round trip. The node's commit coordinator must then admit
	// the commit before the statement runs, and any change of cluster membership has to wait for the statement.
	AtOnce bool
	// Once is true if the request cannot be retried, because the client's data is not buffered or a rollback would not undo all its effects.
	Once bool
	// Hold is true if PostgreSQL would refuse to prepare the transaction, so that the session must hold it open during the commit.
	Hold bool

	// temporary is true if the request is already expected to use temporary objects, so that a plain retry would not help a failed PREPARE
	// TRANSACTION.
	temporary bool
	// bare is true if DDL whose commit failed over a temporary object is retried in a form that avoids it: CREATE FUNCTION without
	// check_function_bodies, which opens the tables in the body, or REFRESH MATERIALIZED VIEW without CONCURRENTLY.
	bare bool
}

// IsDML reports whether plans describe exactly one INSERT, UPDATE, DELETE or MERGE.
func IsDML(plans []Plan) bool {
	return len(plans) == 1 && plans[0].Kind == statement.Write && plans[0].Has(statement.PlainDML)
}

// FirstAttempt chooses the options for the first try of an autocommit write, which the gateway wraps in a transaction block in order to commit it on
// all nodes by two-phase commit: whether it may be retried, and whether PREPARE TRANSACTION is sent together with its statement.
func (s *State) FirstAttempt(plans []Plan, repeatable bool) Attempt {
	a := Attempt{Once: !repeatable || !s.Repeatable(plans, nil)}
	for _, p := range plans {
		a.temporary = a.temporary || s.IsTemporary(p.Statement.Statement)
	}
	// Send PREPARE TRANSACTION together with a statement only if it has run before and was not slow. Its commit is then admitted in advance, and
	// changes of cluster membership wait for admitted commits. So a slow one is cancelled and repeated, which wastes its sequence values.
	if st := plans[0].Statement.Statement; IsDML(plans) && !s.ReadOnly.Current && !a.Once && !a.temporary && st.Seen() && !st.Slow() && !plans[0].Thrifty {
		facts := s.factsOf(st)
		mayWaitForNodes := facts.Direct&TakesLock != 0 && s.Node.ClusterLocks || plans[0].Trial != nil || unlisted(facts)
		a.AtOnce = !mayWaitForNodes && !plans[0].Serializable && !s.unpreparable(facts.Direct) && !facts.May(statement.WritesLarge|statement.Sets) &&
			!facts.Runs(statement.SetsSequence) && s.Node.LargeObjects != ChecksAll
	}
	return a
}

// Steps returns the gateway's SQL to run before the request's first statement. It turns check_function_bodies off to retry a CREATE FUNCTION whose
// commit failed because the body names a temporary object, which PREPARE TRANSACTION refuses and the other nodes lack.
func (a *Attempt) Steps(first Statement) []Step {
	if a.bare && first.Has(statement.Routine) {
		return []Step{noBodies}
	}
	return nil
}

// Fallback reports whether a request whose commit failed with e, usually since PREPARE TRANSACTION refuses temporary objects, should be retried in
// another way, and adjusts a for that retry. If first is DDL, Fallback may rewrite its text. The fallbacks are tried in this order:
//
//   - The request is simply repeated, since the gateway has only now learned that it uses temporary objects, and will check for them.
//   - A function whose body names a temporary object is created with check_function_bodies off; the failed attempt has checked the body.
//     REFRESH runs without CONCURRENTLY, and then needs no temporary table.
//   - The transaction is not prepared, but stays open in the session until the cluster has decided its commit.
func (a *Attempt) Fallback(first *Statement, e *mtm.Error) bool {
	// A CREATE FUNCTION whose body names a temporary object fails on the other nodes, which lack that object. Their error, of class 42, fails the
	// commit, and the gateway then retries the statement with check_function_bodies off.
	bodyNamesOne := a.temporary && first.Has(statement.Routine) && strings.HasPrefix(e.Code, "42")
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

// NeedsBlock reports whether the gateway must open a transaction block for the next statements of a pipeline, up to the next transaction control
// statement. Only in such a block can a write be committed on all nodes. complete is true if no more messages follow.
//
// Even a read needs a block, because it may turn out to write, and a pipeline that is sent statement by statement cannot be retried.
func NeedsBlock(next iter.Seq2[Use, Statement], complete bool) bool {
	// begun means that PostgreSQL has taken a snapshot, after which the client's BEGIN could not make the transaction READ WRITE; the gateway keeps
	// the default read-only. bound means that a Bind has not been executed yet. Either may require opening a writable block beforehand.
	begun, bound := false, false
	read := false
	for use, st := range next {
		switch {
		case use == Parse:
			begun = begun || st.analyzed()
		case use == Bind:
			bound = !complete
		case st.Kind == statement.FinishPrepared: // COMMIT PREPARED and ROLLBACK PREPARED are refused in a block
			return begun && bound
		case st.Kind == statement.PrepareTx:
			return begun && bound || read
		case st.Kind == statement.Savepoint:
			return bound || read
		case st.Controls():
			return begun
		case !Plain(st), !complete:
			return true
		default:
			begun, read = true, read || st.Kind == statement.Read
		}
	}
	return bound || read
}

// Use says whether an extended-protocol message parses, binds or executes its statement.
type Use uint8

// The extended-protocol messages that refer to a statement.
const (
	Parse Use = iota
	Bind
	Execute
)
