package gateway

import (
	"cmp"
	"context"

	"mtm"
	"mtm/sql/statement"
)

// refuse answers a Query with an error, which in a block makes the block fail.
func (s *session) refuse(e *mtm.Error) error {
	s.srv.count.refused.Add(1)
	s.resetStep(false)
	s.provoke(e, false)
	s.sync(false)
	return s.send()
}

// refusal says why a statement may not run, if so. tx is the state in which it would.
func (s *session) refusal(ctx context.Context, st *statement.Statement, tx byte) *mtm.Error {
	s.noteAnalysis(st)
	switch st.Kind {
	case statement.Refused:
		return &mtm.Error{Code: cmp.Or(st.Code, mtm.CodeNotSupported), Msg: st.Why, Hint: st.Hint}
	case statement.PrepareTx, statement.FinishPrepared:
		if st.Kind == statement.PrepareTx && tx == 'T' { // it ends the block, also if it is refused
			return s.admit(ctx, true)
		}
		if e := refusalOfGID(st.GID); e != nil {
			return e
		}
		if st.Kind == statement.FinishPrepared && tx == 'T' {
			return &mtm.Error{Code: "25001", Msg: finishTag(st) + " cannot run inside a transaction block"}
		}
		return s.admit(ctx, true)
	case statement.Begin, statement.Commit, statement.Rollback, statement.Savepoint:
		return nil
	}
	if tx == 'T' && st.Has(statement.Concurrently) {
		what := "CREATE INDEX CONCURRENTLY"
		switch st.Verb {
		case "drop":
			what = "DROP INDEX CONCURRENTLY"
		case "alter":
			what = "ALTER TABLE ... DETACH CONCURRENTLY"
		}
		return &mtm.Error{Code: "25001", Msg: what + " cannot run inside a transaction block"}
	}
	if tx == 'T' && st.Has(statement.Exclusive) {
		return &mtm.Error{
			Code: mtm.CodeNotSupported, Msg: "a system catalog cannot be locked in a transaction block of a cluster",
			Detail: "A prepared transaction that holds such a lock would block all access to the database.",
		}
	}
	if st.ReadsOrWrites() {
		if e := s.admit(ctx, st.Kind != statement.Read); e != nil {
			return e
		}
	}
	return s.announce(ctx, st)
}

// refusalOf is refusal, for an Execute.
func (s *session) refusalOf(ctx context.Context, m *meta, tx byte) *mtm.Error {
	if tx == 'E' {
		return nil
	}
	if e := s.executeInit(ctx, m); e != nil {
		return e
	}
	st := m.def.stmt
	if st == nil {
		return s.admit(ctx, true)
	}
	return s.refusal(ctx, st, tx)
}

// refuseStep fails what comes next, as PostgreSQL would.
func (s *session) refuseStep(e *mtm.Error) {
	s.provoke(e, false)
	s.ext.failed = true
}

// What is said of transaction control in a text that the lexer does not take.
const (
	unreadable     = "transaction control in a query that the gateway cannot parse"
	unreadableHint = "Send it by itself, without comments."
)

func errUnreadable() *mtm.Error {
	return &mtm.Error{Code: mtm.CodeNotSupported, Msg: unreadable, Hint: unreadableHint}
}

// errUnread refuses what must not run without being read; nil: it may.
func errUnread(text string) *mtm.Error {
	what := statement.Unread(text)
	if what == "" {
		return nil
	}
	return &mtm.Error{
		Code: mtm.CodeNotSupported, Msg: what + " in a query that the gateway cannot parse",
		Hint: "Send it without a backslash, or with standard_conforming_strings = on and client_encoding = UTF8.",
	}
}
