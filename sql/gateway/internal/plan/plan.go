package plan

import (
	"cmp"
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Place says in what kind of block a statement would run.
type Place uint8

// The kinds of transaction block in which a statement can run.
const (
	// Outside means that no transaction block is open.
	Outside Place = iota
	// Wrapping is the transaction block that the gateway opens around a client's autocommit request, so that it can commit the writes on all nodes.
	// The client knows of no block, so the gateway refuses no statement for being inside one.
	Wrapping
	// Implicit is a block that the gateway has opened within a Query, where PostgreSQL would use an implicit transaction block.
	Implicit
	// Pipeline is a block that the gateway has opened within an extended-protocol batch, to replicate its writes. Unlike one opened within a simple
	// Query, it allows savepoints and AND CHAIN.
	Pipeline
	// Explicit means that the statement runs in a transaction block that the client has opened with BEGIN.
	Explicit
	// FailedOne means that the statement runs in a client's transaction block that an error has aborted (status E in ReadyForQuery).
	FailedOne
)

// PlaceOf returns the Place that corresponds to a transaction status of ReadyForQuery.
func PlaceOf(status Status) Place {
	switch status {
	case InBlock:
		return Explicit
	case Failed:
		return FailedOne
	}
	return Outside
}

// Open reports whether p is a transaction block that has not failed.
func (p Place) Open() bool { return p != Outside && p != FailedOne }

// Action is what the session does with a statement.
type Action uint8

// The things that a session can do with a client's statement.
const (
	Send   Action = iota // forward the statement to PostgreSQL
	Refuse               // answer with Plan.Refusal
	Begin                // forward a BEGIN that opens a block
	// BeginAgain handles a BEGIN inside an open transaction block: the gateway runs it as its own statement, and sends the client the command tag.
	BeginAgain
	Commit // commit the block
	Abort  // forward a ROLLBACK
	Mend   // forward a statement that may end or recover a failed block, and then read the new status
	// Rechain emulates AND CHAIN in a failed block: the gateway rolls the block back, begins the next one, and answers ROLLBACK.
	Rechain
	// Replace runs the gateway's own code (Plan.Instead) in place of the client's statement, and answers with the command tag Plan.Tag.
	Replace
)

// Plan describes how the session handles one statement: the action, and the steps that run before and after it.
type Plan struct {
	Statement
	State *State
	Where Place
	// Alone is true if the client has no open block, and no other statement is known to run in the same transaction.
	Alone bool
	// Serializable is true if the statement's transaction may need the checks of that level. They need a block, and steps between the statement
	// and its commit.
	Serializable bool

	// Thrifty is true if the statement must not be cancelled and repeated merely because it is slow: its sequence is expected to leave no gap.
	Thrifty bool
	// InOrder is true if Before depends on what the earlier statements of the request have done, and so must not run ahead of them.
	InOrder bool

	Action  Action
	Refusal *mtm.Error
	// Warning, if not nil, is sent to the client before the statement's response.
	Warning *mtm.Error
	Tag     string

	// Early, if not nil, is work of the gateway that runs before any statement of the client's request. If it returns an error, the statement is
	// refused.
	Early Job
	// Before and After are the gateway's own SQL or Go code around the client's statement, in its transaction, for example to lock tables on other
	// nodes.
	Before []Step
	After  []Step
	// Trial, if not nil, checks each run of the statement, and may have it undone and repeated, as when SELECT FOR UPDATE has locked a row that
	// another node has locked too. If Trial is nil, the first run is final.
	Trial Trial
	// Locking is true if the statement is known to run a locking clause that must hold on all nodes, also by way of the session's own objects.
	Locking bool
	// TriedOnce is true if Trial cannot have the statement repeated.
	TriedOnce bool
	// Restore, if not nil, undoes what the statement's runs have done to the session-level advisory locks, so that those do not forbid a repeat.
	// Trial does so itself between its runs.
	Restore Job
	// BeforeCall, if not nil, runs before a CALL or DO that commits inside, and after each of its commits. Trial judges each transaction as a Last run.
	BeforeCall Job
	// Instead is the gateway's code that runs in place of the client's statement when Action is Replace. If the statement is the only one of its
	// transaction, Instead may return ErrDeclined to have it run normally.
	Instead Job
	// Finally runs after the request has been answered, before its ReadyForQuery.
	Finally Job

	facts   graph.Facts
	factsOf *statement.Statement // nil until Facts is called
}

// Facts is State.Facts of the statement, for the features that plan it. It is computed once.
func (p *Plan) Facts() graph.Facts {
	if st := p.Statement.Statement; p.factsOf != st {
		p.factsOf, p.facts = st, p.State.Facts(st)
	}
	return p.facts
}

// ErrDeclined is returned by code that was to run in place of a client's statement (Plan.Instead), if it has done nothing. The session then sends the
// statement to PostgreSQL as usual.
var ErrDeclined = &mtm.Error{Code: "XX000", Msg: "declined"}

var warnNoBlock = &mtm.Error{Code: "25P01", Msg: "there is no transaction in progress"}

// Plan overwrites p with the plan for st, including what each feature adds.
func (pl *Planner) Plan(p *Plan, st Statement, where Place, alone bool) {
	*p = Plan{Statement: st, State: &pl.State, Where: where, Alone: alone}
	if where == FailedOne {
		p.inFailedBlock()
		return
	}
	if e := refusal(st, where, alone); e != nil {
		p.Refuse(e)
		return
	}
	if st.Has(statement.Holds) && pl.MayDo(st.Statement)&statement.WritesLarge != 0 {
		p.Refuse(errHeldLarge)
		return
	}
	p.control()
	if where.Open() && pl.wouldShowGuard(st, where) {
		p.Before = append(p.Before, showOff)
		if st.Kind == statement.Read && slices.Contains(st.Body.Settings, Guard) {
			p.After = append(p.After, readGuard)
		}
	}
	for _, f := range pl.Features {
		f.Statement(p)
	}
}

// Refuse makes the session answer the statement with the error e, instead of running it.
func (p *Plan) Refuse(e *mtm.Error) { p.Action, p.Refusal = Refuse, e }

// Replace makes the session run job instead of the statement, and answer with the command tag tag.
func (p *Plan) Replace(tag string, job Job) { p.Action, p.Tag, p.Instead = Replace, tag, job }

// Admits reports whether the statement must be refused on a node that may lack commits of the cluster, as when it is cut off or catching up.
func (st Statement) Admits() bool {
	return st.ReadsOrWrites() || st.Has(statement.Notifies) || st.Kind == statement.PrepareTx || st.Kind == statement.FinishPrepared
}

// Controls reports whether st is a transaction control statement, including savepoints and two-phase commit.
func (st Statement) Controls() bool {
	switch st.Kind {
	case statement.Begin, statement.Commit, statement.Rollback, statement.Savepoint, statement.PrepareTx, statement.FinishPrepared:
		return true
	}
	return false
}

func refusal(st Statement, where Place, alone bool) *mtm.Error {
	switch {
	case st.Kind == statement.Refused:
		return &mtm.Error{Code: cmp.Or(st.Code, mtm.CodeNotSupported), Msg: st.Why, Hint: st.Hint}
	case where == Outside || where == Wrapping:
	case st.Has(statement.Concurrently) && !alone:
		what := map[string]string{"drop": "DROP INDEX CONCURRENTLY", "alter": "ALTER TABLE ... DETACH CONCURRENTLY"}[st.Verb]
		return NotInBlock(cmp.Or(what, "CREATE INDEX CONCURRENTLY"))
	case st.Has(statement.Exclusive):
		return &mtm.Error{
			Code: mtm.CodeNotSupported, Msg: "a system catalog cannot be locked in a transaction block of a cluster",
			Detail: "A prepared transaction that holds such a lock would block all access to the database.",
		}
	case where == Implicit && needsClientsBlock(st) != "":
		return &mtm.Error{Code: "25P01", Msg: needsClientsBlock(st) + " can only be used in transaction blocks"}
	}
	return nil
}

// NotInBlock returns the error that PostgreSQL raises for a command that cannot run inside a transaction block.
func NotInBlock(command string) *mtm.Error {
	return &mtm.Error{Code: "25001", Msg: command + " cannot run inside a transaction block"}
}

// needsClientsBlock returns the name of st's command if PostgreSQL refuses it in an implicit transaction block, and otherwise "".
func needsClientsBlock(st Statement) string {
	switch {
	case st.Kind == statement.Commit && st.Has(statement.Chain):
		return "COMMIT AND CHAIN"
	case st.Kind == statement.Rollback && st.Has(statement.Chain):
		return "ROLLBACK AND CHAIN"
	case st.Kind != statement.Savepoint:
		return ""
	}
	switch text := strings.ToUpper(st.Own()); {
	case strings.HasPrefix(text, "SAVEPOINT"):
		return "SAVEPOINT"
	case strings.HasPrefix(text, "RELEASE"):
		return "RELEASE SAVEPOINT"
	}
	return "ROLLBACK TO SAVEPOINT"
}

// control sets the action for statements that begin or end a block. A COMMIT outside a block is just forwarded, and PostgreSQL warns of it.
func (p *Plan) control() {
	if p.Where == Implicit && (p.EndsBlock() || p.Kind == statement.Rollback) {
		p.Warning = warnNoBlock
	}
	switch {
	case p.Kind == statement.Commit && p.Where != Outside:
		p.Action = Commit
	case p.Kind == statement.Rollback:
		p.Action = Abort
	case p.Kind != statement.Begin:
	case p.Where == Outside:
		p.Action = Begin
		if wants := p.State.NeedsReadWrite(p.Statement); wants && !p.Writable {
			// At Parse, the gateway appends READ WRITE to a BEGIN if the client's default_transaction_read_only is off, since the real setting is
			// always on. The client has changed its value since then, so correct the transaction's access mode.
			p.After = append(p.After, readWrite)
		} else if !wants && p.Writable {
			p.After = append(p.After, readOnly)
		}
	default:
		// BEGIN inside a block: PostgreSQL applies its transaction modes and warns. The warning is suppressed if the gateway opened the block.
		p.Action, p.Tag = BeginAgain, strings.ToUpper(p.Verb)
		step := Once(p.Own())
		if p.Where != Explicit {
			step.Flags = Silent
		}
		p.Before = append(p.Before, step)
	}
}

// inFailedBlock plans a statement in an aborted block, where PostgreSQL accepts only those that end the block or roll back to a savepoint. The error
// has reset the block's modes to the gateway's read-only default, so the gateway replaces AND CHAIN with ROLLBACK and its own BEGIN. A block that
// PostgreSQL itself began by AND CHAIN keeps its modes, and does not need that.
func (p *Plan) inFailedBlock() {
	b := &p.State.Block
	switch chain := p.Has(statement.Chain); {
	case chain && !b.Native && (!p.State.ReadOnly.Current || b.Chain != ""):
		p.Action, p.Tag = Rechain, "ROLLBACK"
	case chain, p.EndsBlock(), p.Kind == statement.Savepoint:
		p.Action = Mend
	case p.Kind == statement.Rollback:
		p.Action = Abort
	}
}
