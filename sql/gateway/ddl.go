package gateway

import (
	"context"
	"regexp"
	"strings"

	"mtm"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// pieces runs a Query of several statements, with transaction control or DDL among them, one statement after the other.
// What is outside of explicit blocks runs in one that the client does not see, as PostgreSQL would have it.
func (s *session) pieces(ctx context.Context, stmts []*statement.Statement, text string) error {
	implicit := false
	age := now()
	s.mu.Lock()
	s.unit.hide = nil // the pieces are sent as they are, but for setval
	s.mu.Unlock()
	for _, st := range stmts {
		var stop bool
		var err error
		implicit, stop, err = s.piece(ctx, st, text, implicit, age)
		if err != nil {
			return err
		}
		if stop {
			return s.endPieces(implicit)
		}
	}
	if implicit {
		failure, err := s.finish(ctx, age)
		if err != nil {
			return err
		}
		if failure != nil {
			return s.failAtEnd(&unit{}, failure)
		}
	}
	s.out.release(wire.AppendReady(nil, s.status()))
	return nil
}

// endPieces ends a Query of which a statement failed.
func (s *session) endPieces(implicit bool) error {
	if implicit {
		if err := s.rollback(); err != nil {
			return err
		}
	}
	s.out.release(wire.AppendReady(nil, s.status()))
	return nil
}

// piece runs one statement of several. stop: it failed.
func (s *session) piece(ctx context.Context, st *statement.Statement, text string, implicit bool, age uint64) (bool, bool, error) {
	tx := s.status()
	piece := s.hidePiece(st, text)
	if s.misread(piece) { // since a SET before it: there may be a COMMIT in what was a string
		return implicit, true, s.failPiece(errUnreadable())
	}
	if e := outsideBlock(st, piece); e != nil && implicit && tx != 'E' {
		s.out.release(wire.AppendError(nil, 'E', "ERROR", e))
		return true, true, nil
	}
	if done, err := s.chainFailed(st); err != nil || done {
		return false, err != nil, err
	}
	native := st.Kind == statement.Rollback || st.Kind == statement.Commit && st.Has(statement.Chain) && s.onlyReads()
	if native {
		s.noteChain(st, tx)
	}
	switch {
	case st.Kind == statement.Begin && implicit:
		stop, err := s.beginPiece(st, piece)
		return stop, stop, err
	case st.Kind == statement.Begin && tx == 'I':
		s.setBlock(st.SaysReadOnly())
		if !st.Has(statement.AccessMode) && !s.readOnly.current {
			piece += " READ WRITE"
		}
	case st.Kind == statement.Commit && tx == 'T' && !native:
		if implicit {
			s.warnNoBlock()
		}
		stop, err := s.commitPiece(ctx, st, age)
		return false, stop, err
	case st.Kind == statement.PrepareTx && tx == 'T':
		stop, err := s.userPiece(ctx, st, implicit)
		return false, stop, err
	case st.Kind == statement.PrepareTx:
	case st.Kind == statement.Rollback && implicit:
		s.warnNoBlock()
		implicit = false
	case st.Kind == statement.Begin: // PostgreSQL warns, but does what it says of modes
		s.setBlock(false)
	case st.Kind == statement.Commit, st.Kind == statement.Rollback, st.Kind == statement.Savepoint:
	case tx == 'I':
		s.injectBegin()
		implicit = true
	}
	if st.ReadsOrWrites() && tx != 'E' && !s.out.leased.Load() { // a commit among them has ended what was asked for before
		if e := s.admit(ctx, st.Kind != statement.Read); e != nil {
			return implicit, true, s.failPiece(e)
		}
	}
	if st.Kind == statement.Session {
		s.noteSet(st)
	}
	defer s.noteDefaults([]*statement.Statement{st}, text)
	s.out.hold(true)
	s.resetStep(false)
	if tx != 'E' {
		s.lockTables(ctx, st)
	}
	if st.Has(statement.ShowsReadOnly) && st.Kind != statement.Begin && !s.readOnly.current {
		s.inject(injShowOff, roleOurs)
	}
	if st.Kind == statement.DDL && tx != 'E' {
		s.beforeDDL(st, piece)
	}
	s.appendQuery(wire.AppendQuery(nil, piece), []*statement.Statement{st},
		expect{op: 'Q', quiet: true, shift: wire.Characters(text[:st.Start]), read: st.Kind == statement.Read})
	if st.Kind == statement.DDL && tx != 'E' {
		s.afterDDL(st)
		s.sync(true)
	}
	err := s.send()
	if err == nil && st.Kind == statement.CopyFrom {
		err = s.copyFrom(ctx)
	}
	if err == nil {
		err = s.waitReady()
	}
	done := s.takeStep()
	if err == nil && done.err != nil && !done.shown {
		s.out.release(done.raw) // of a statement of ours
	}
	return implicit, done.err != nil, err
}

// failPiece answers a piece with an error, which makes the block fail.
func (s *session) failPiece(e *mtm.Error) error {
	s.resetStep(false)
	s.provoke(e, false)
	return s.syncAndWait(false)
}

// blockModes finds what BEGIN or START TRANSACTION says of the block.
var blockModes = regexp.MustCompile(`(?is)^(?:begin|start)(?:` + blank + `+(?:work|transaction))?` + blank + `*(.*?)` + blank + `*$`)

const blank = `(?:\s|--[^\n]*\n|/\*.*?\*/)`

// beginPiece makes the block that the client does not see an explicit one, as PostgreSQL does with an implicit one. text is the BEGIN, st.
func (s *session) beginPiece(st *statement.Statement, text string) (stop bool, err error) {
	if modes := blockModes.FindStringSubmatch(text); len(modes) > 0 && modes[1] != "" {
		s.out.hold(true)
		s.resetStep(false)
		s.injectText("SET TRANSACTION "+modes[1], roleOurs)
		done, err := s.carry()
		if err != nil {
			return false, err
		}
		if done.err != nil {
			if !done.shown {
				s.out.release(done.raw)
			}
			return true, nil
		}
	}
	s.out.release(wire.AppendComplete(nil, strings.ToUpper(st.Verb)))
	return false, nil
}

// outsideBlock is the error with which PostgreSQL refuses st in an implicit block, if it does.
func outsideBlock(st *statement.Statement, text string) *mtm.Error {
	words := strings.Fields(strings.ToUpper(text))
	what := ""
	switch {
	case st.Kind == statement.Savepoint && words[0] == "SAVEPOINT":
		what = "SAVEPOINT"
	case st.Kind == statement.Savepoint && words[0] == "RELEASE":
		what = "RELEASE SAVEPOINT"
	case st.Kind == statement.Savepoint:
		what = "ROLLBACK TO SAVEPOINT"
	case st.Kind == statement.Commit && st.Has(statement.Chain):
		what = "COMMIT AND CHAIN"
	case st.Kind == statement.Rollback && st.Has(statement.Chain):
		what = "ROLLBACK AND CHAIN"
	default:
		return nil
	}
	return &mtm.Error{Code: "25P01", Msg: what + " can only be used in transaction blocks"}
}

// warnNoBlock says what PostgreSQL says to an end of a block that nobody began.
func (s *session) warnNoBlock() {
	s.out.release(wire.AppendError(nil, 'N', "WARNING", &mtm.Error{Code: "25P01", Msg: "there is no transaction in progress"}))
}
