package gateway

import (
	"context"

	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// A client's COMMIT comes in three forms. Each calls commitBlock, and answers as its protocol demands.

// commitQuery answers a COMMIT that is a Query by itself.
func (s *session) commitQuery(ctx context.Context, st *statement.Statement) error {
	res, err := s.commitBlock(ctx, commitRequest{age: now(), chain: st.Has(statement.Chain), canForward: true})
	switch {
	case err != nil:
		return err
	case res.verdict == verdictForward:
		s.noteChain(st, 'T')
		return s.forward(false)
	case res.failure != nil:
		s.out.fail(res.failure, 'I')
	default:
		s.out.release(wire.AppendReady(wire.AppendComplete(nil, "COMMIT"), s.status()))
	}
	return nil
}

// commitPiece answers a COMMIT among the statements of a Query. stop: it failed.
func (s *session) commitPiece(ctx context.Context, st *statement.Statement, age uint64) (stop bool, err error) {
	s.out.release(nil)
	res, err := s.commitBlock(ctx, commitRequest{age: age, chain: st.Has(statement.Chain)})
	switch {
	case err != nil:
		return true, err
	case res.failure != nil:
		s.out.release(wire.AppendError(nil, 'E', "ERROR", res.failure))
		return true, nil
	}
	s.out.release(wire.AppendComplete(nil, "COMMIT"))
	return false, nil
}

// commitStep answers the Execute of a COMMIT. last: the client's Sync follows.
func (s *session) commitStep(ctx context.Context, m *meta, last bool) error {
	s.ext.ended = true
	chain := m.def.stmt.Has(statement.Chain)
	if chain || s.ext.ran || s.ext.sent || s.knownE() || s.earlier(m.def) {
		if err := s.drain(); err != nil || s.ext.failed {
			return err
		}
	}
	res, err := s.commitBlock(ctx, commitRequest{age: now(), chain: chain, canForward: true})
	if err != nil {
		return err
	}
	if res.verdict == verdictSkipped {
		s.ext.failed = true
		return nil
	}
	if !chain || res.verdict == verdictFailed {
		s.ext.cur, s.ext.wrapped = 'I', false
	}
	if res.verdict == verdictForward {
		s.noteChain(m.def.stmt, 'T')
		s.appendMeta(*m)
		return nil
	}
	s.ext.synced = last && !chain && s.status() == 'I' // our last Sync stands for the client's, which saves a round trip
	switch {
	case res.verdict == verdictCommitted:
		s.out.emit(wire.AppendComplete(nil, "COMMIT"))
		if chain {
			s.ext.cur, s.ext.wrapped = 'T', false
		}
	case s.ext.synced:
		s.out.emit(wire.AppendError(nil, 'E', "ERROR", res.failure))
	default:
		s.refuseStep(res.failure)
	}
	return nil
}
