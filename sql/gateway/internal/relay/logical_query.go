package relay

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// A logical replication connection accepts SQL too, but not the extended protocol, which the gateway needs to commit on all nodes. Therefore
// such a connection must commit no write at all. Each statement runs by itself inside a transaction block, where no code can commit, and a block
// commits only after PostgreSQL has confirmed that it has no transaction ID. Each query also starts READ ONLY, because no rollback undoes the
// change of a sequence.

var (
	errWrites = &mtm.Error{
		Code: mtm.CodeReadOnly, Msg: "cannot write on a replication connection", Hint: "Use a connection without replication=database, to the same address.",
	}
	errNotLogical = &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: "the gateway cannot read this as a query or as a command of logical replication",
		Hint: "Check its syntax. Physical replication and base backups need replication=true.",
	}
	errAmbiguous = &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: "the gateway cannot tell where this statement ends",
		Hint: "Set standard_conforming_strings to on, and client_encoding to UTF8.",
	}
	errOrigins = &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: "a change feed cannot leave out transactions that have a replication origin",
		Detail: "The cluster's commits have one, on every node.", Hint: "Use origin = any, and do not use only-local.",
	}
)

// unwrittenSQL returns true if the transaction has written nothing. It closes all cursors first, because COMMIT would run the query of one WITH
// HOLD.
const unwrittenSQL = "CLOSE ALL; SELECT pg_catalog.pg_current_xact_id_if_assigned() IS NULL"

// query handles one Query message of the client. The caller sends the ReadyForQuery.
func (w *walsender) query(ctx context.Context, text string) {
	if command, ok := statement.ParseReplication(text); ok {
		w.command(ctx, command, text)
		return
	}
	all, ok := statement.Split(text)
	reads := func(st *statement.Statement) bool {
		return st.Kind != statement.Rollback && st.Kind != statement.Commit // COMMIT reads nothing, since this session has no deferred triggers
	}
	if w.cluster.Read != nil && slices.ContainsFunc(all, reads) {
		done, err := w.cluster.Read(ctx)
		defer done()
		if e := wire.AsError(err); e != nil {
			w.refuse(e)
			return
		}
	}
	if !ok {
		w.refuse(errNotLogical)
	} else if len(all) == 0 {
		w.run("")
	}
	for _, st := range all {
		own := st.Text(text)
		if st.Kind == statement.Read && w.login.Mode == login.Replicated {
			own = plan.Patched(text, st.Start, st.End, st.Hide)
		}
		if !w.statement(st, own) {
			return
		}
	}
}

func (w *walsender) command(ctx context.Context, c statement.Replication, text string) {
	if c.Refusal != nil {
		w.refuse(c.Refusal)
		return
	}
	var e *mtm.Error
	switch {
	case w.cluster.Feeds == nil, c.Action == statement.OtherAction:
	case c.Action == statement.DropsSlot:
		// The cluster records which node each logical slot streams from. Once the client has dropped its slot, Feeds updates that record. If the call
		// fails, the node notices by itself that the slot is gone.
		defer func() { _ = w.cluster.Feeds(ctx, c) }()
	case statement.FiltersOrigins(text):
		e = errOrigins
	default:
		e = w.cluster.Feeds(ctx, c)
	}
	if e == nil {
		w.run(text)
		return
	}
	// A subscription counts an error, and heeds disable_on_error, only once its stream has begun. So a CopyBothResponse precedes the error.
	if c.Action == statement.StreamsSlot {
		w.tell([]byte{'W', 0, 0, 0, 7, 0, 0, 0})
	}
	w.refuse(e)
}

// statement runs one SQL statement, or refuses it if it may write, and reports whether it has succeeded.
func (w *walsender) statement(st *statement.Statement, text string) bool {
	if strings.Contains(text, ";") && w.last.settings.Misread(`\`) {
		return w.refuse(errAmbiguous)
	}
	switch st.Kind {
	case statement.Commit:
		return w.unwritten() && w.run(text)
	case statement.Begin, statement.Rollback, statement.Savepoint:
		return w.run(text)
	case statement.Read, statement.Session:
		return w.read(st, text)
	case statement.Refused:
		return w.refuse(&mtm.Error{Code: cmp.Or(st.Code, mtm.CodeNotSupported), Msg: st.Why, Hint: st.Hint})
	case statement.Unknown:
		return w.refuse(errNotLogical)
	default:
		return w.refuse(errWrites)
	}
}

// read runs a statement that must not write, in the client's transaction block or else in one that the gateway opens. The gateway commits its
// block, so that a SET lasts.
func (w *walsender) read(st *statement.Statement, text string) bool {
	if w.last.status != plan.Idle {
		return (st.Kind != statement.Read || w.ask("SET TRANSACTION READ ONLY")) && w.run(text)
	}
	begin := "BEGIN READ ONLY"
	if st.Has(statement.Show) { // drivers recognize a primary by SHOW transaction_read_only
		begin = "BEGIN READ WRITE"
	}
	ok := w.ask(begin) && w.run(text) && w.unwritten() && w.ask("COMMIT")
	if w.last.status != plan.Idle {
		w.ask("ROLLBACK")
	}
	return ok
}

// unwritten reports whether the transaction has written nothing, and so may commit: a write on a replication connection could not be committed on all
// nodes. Otherwise it rolls the block back, and the client has received an error.
func (w *walsender) unwritten() bool {
	if w.last.status != plan.InBlock {
		return true
	}
	ok := w.ask(unwrittenSQL) && (w.last.value == "t" || w.refuse(errWrites))
	if !ok {
		w.ask("ROLLBACK")
	}
	return ok
}

// refuse sends the client the error e, and returns false.
func (w *walsender) refuse(e *mtm.Error) bool {
	w.tell(wire.AppendError(nil, 'E', "ERROR", e))
	return false
}
