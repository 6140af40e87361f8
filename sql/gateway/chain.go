package gateway

import (
	"mtm"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// characteristics asks for those of the open transaction, to give them to the one that AND CHAIN begins.
func (s *session) characteristics() (text string, failure *mtm.Error, err error) {
	st, err := s.do(roleAsk, injCharacteristics)
	if err != nil {
		return "", nil, err
	}
	if st.err != nil {
		failure, err = s.abortCommit(st.err)
		return "", failure, err
	}
	return st.value, nil, nil
}

// chain begins the next block of AND CHAIN.
func (s *session) chain(characteristics string) error {
	var st step
	for range oursTries {
		s.resetStep(false)
		s.injectText("BEGIN READ WRITE"+characteristics, roleOurs)
		var err error
		if st, err = s.carry(); err != nil {
			return err
		}
		if st.err == nil {
			s.chained(characteristics)
			return nil
		}
		if err := s.rollback(); err != nil {
			return err
		}
	}
	return st.err
}

func (s *session) chained(characteristics string) {
	s.markSnapshot()
	s.mu.Lock()
	s.tx.block = block{chain: characteristics}
	s.mu.Unlock()
}

// chainAfterFailure says whether the gateway must begin the block that follows a failed one by AND CHAIN, and with what
// characteristics. PostgreSQL gives it the session's defaults, the guard among them, unless it had begun the failed one by AND CHAIN.
func (s *session) chainAfterFailure(st *statement.Statement) (characteristics string, ours bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ours = s.tx.status == 'E' && st.Has(statement.Chain) && !s.tx.block.native && (!s.readOnly.current || s.tx.block.chain != "")
	return s.tx.block.chain, ours
}

// chainFailed runs COMMIT or ROLLBACK AND CHAIN in a failed block, if that is for the gateway to do.
func (s *session) chainFailed(st *statement.Statement) (done bool, err error) {
	characteristics, ours := s.chainAfterFailure(st)
	if !ours {
		return false, nil
	}
	if err := s.rollback(); err != nil {
		return false, err
	}
	if err := s.chain(characteristics); err != nil {
		return false, err
	}
	s.out.release(wire.AppendComplete(nil, "ROLLBACK"))
	return true, nil
}

// chainStep is the Execute of COMMIT or ROLLBACK AND CHAIN in a failed block.
func (s *session) chainStep(characteristics string) error {
	s.inPipeline(func() {
		s.inject(injRollback, roleOurs)
		s.injectText("BEGIN READ WRITE"+characteristics, roleOurs)
	})
	s.ext.cur = 'T'
	if err := s.drain(); err != nil || s.ext.failed {
		return err
	}
	s.chained(characteristics)
	s.out.emit(wire.AppendComplete(nil, "ROLLBACK"))
	return nil
}

// noteChain notes that PostgreSQL begins the next block, if st says AND CHAIN.
func (s *session) noteChain(st *statement.Statement, tx byte) {
	if tx == 'T' && st.Has(statement.Chain) {
		s.mu.Lock()
		s.tx.block = block{native: true, readOnly: s.tx.block.readOnly}
		s.mu.Unlock()
	}
}
