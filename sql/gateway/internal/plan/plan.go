package plan

import (
	"cmp"
	"strings"

	"mtm"
	"mtm/sql/statement"
)

// Place says in what kind of block a statement would run.
type Place uint8

// The places.
const (
	Outside   Place = iota // in none
	Wrapping               // in the gateway's block around a Wrapped request, which was planned Outside before
	Implicit               // in one that the gateway has begun in the middle of a Query, where PostgreSQL has an implicit one
	Pipeline               // likewise in a Batch. It takes savepoints and AND CHAIN, as the client's does
	Explicit               // in the client's
	FailedOne              // in the client's, which has failed
)

// PlaceOf is the place that a status stands for.
func PlaceOf(status Status) Place {
	switch status {
	case InBlock:
		return Explicit
	case Failed:
		return FailedOne
	}
	return Outside
}

// Open reports whether it is a block that has not failed.
func (p Place) Open() bool { return p != Outside && p != FailedOne }

// Action is what the session does with a statement.
type Action uint8

// The actions.
const (
	Send       Action = iota // pass it on
	Refuse                   // answer with Plan.Refusal
	Begin                    // pass on a BEGIN that opens a block
	BeginAgain               // run the text of a BEGIN in a block as a step, and answer with Plan.Tag
	Commit                   // commit the block
	Abort                    // pass on a ROLLBACK
	Mend                     // pass on what may end or mend a failed block, and find out what came of it
	Rechain                  // end a failed block, begin the next one, and answer with Plan.Tag
	Replace                  // run Plan.Instead, and answer with Plan.Tag
)

// Plan is what happens to one statement.
type Plan struct {
	Statement
	State *State
	Where Place
	Alone bool // the client has no block, and nothing else is known to run in its transaction

	Action  Action
	Refusal *mtm.Error
	Warning *mtm.Error // precedes its answer
	Tag     string

	Early   Job    // runs before anything of the request does; an error refuses the statement
	Before  []Step // run in the statement's transaction
	After   []Step
	Trial   Trial // nil: its first run counts
	Instead Job   // of Replace; it may return ErrDeclined if the statement is Alone
	Finally Job   // runs when the request has been answered, before its ReadyForQuery
}

// ErrDeclined is returned by a Plan.Instead that has done nothing: the statement is to run as any other.
var ErrDeclined = &mtm.Error{Code: "XX000", Msg: "declined"}

var warnNoBlock = &mtm.Error{Code: "25P01", Msg: "there is no transaction in progress"}

// Plan makes the plan of st in p.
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
	if st.Body.Commands&statement.Anonymous != 0 && st.Kind == statement.Write && pl.Facts(st.Statement).Runs(statement.ChangesRoles) { // by a function
		p.Statement.Statement = &statement.Statement{Kind: statement.DDL, Flags: st.Flags | statement.Roles, Start: st.Start, End: st.End, Body: st.Body}
	}
	p.control()
	if where.Open() && pl.unmasks(st, where) {
		p.Before = append(p.Before, showOff)
	}
	for _, f := range pl.Features {
		f.Statement(p)
	}
}

// Refuse has the statement answered with e.
func (p *Plan) Refuse(e *mtm.Error) { p.Action, p.Refusal = Refuse, e }

// Replace has job run in place of the statement.
func (p *Plan) Replace(tag string, job Job) { p.Action, p.Tag, p.Instead = Replace, tag, job }

// Admits reports whether the statement may run only on a node that is up to date.
func (st Statement) Admits() bool {
	return st.ReadsOrWrites() || st.Kind == statement.PrepareTx || st.Kind == statement.FinishPrepared
}

// Controls reports whether it begins or ends a transaction, or a part of one.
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

// NotInBlock is PostgreSQL's error for a command that runs in no block.
func NotInBlock(command string) *mtm.Error {
	return &mtm.Error{Code: "25001", Msg: command + " cannot run inside a transaction block"}
}

// needsClientsBlock names st if PostgreSQL refuses it in an implicit block.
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

// control plans the statements that begin and end blocks. Outside of one, PostgreSQL itself warns of COMMIT.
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
		if wants := p.State.NeedsReadWrite(p.Statement); wants && !p.Writable { // the client's mode was another when it prepared it
			p.After = append(p.After, readWrite)
		} else if !wants && p.Writable {
			p.After = append(p.After, readOnly)
		}
	default: // PostgreSQL sets the modes that it says. It warns, unless the block is the gateway's.
		p.Action, p.Tag = BeginAgain, strings.ToUpper(p.Verb)
		step := Once(p.Own())
		if p.Where != Explicit {
			step.Flags = Silent
		}
		p.Before = append(p.Before, step)
	}
}

// inFailedBlock plans what PostgreSQL would refuse, but for the statements that end the block or go back to a savepoint. After AND CHAIN it
// would give the next block the session's defaults, the guard among them, unless it had itself begun the failed one so.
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
