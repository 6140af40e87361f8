package gateway

import (
	"context"
	"strings"
	"time"

	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

func now() uint64 { return uint64(time.Now().UnixMicro()) }

// steps sends what was gathered, message by message, with what must be done before, after or instead of each. end says
// what follows: 'S', the client's Sync; 'H', his Flush; 0, more messages.
func (s *session) steps(ctx context.Context, end byte) error {
	if !s.ext.open {
		s.ext.open, s.ext.cur = true, s.status()
		s.ext.wrapped, s.ext.failed, s.ext.ran = false, false, false
		s.resetStep(false)
	}
	s.resolve()
	metas := s.ext.metas
	var err error
	for i := range metas {
		if s.ext.failed {
			break
		}
		if s.ext.cur == 'I' && !s.ext.wrapped && needsBlock(metas[i:], end, s.ext.ended) {
			if s.ext.ended && s.knownE() { // unless its end fails, the client's block is over
				if err := s.drain(); err != nil {
					return err
				}
				if s.ext.failed {
					break
				}
			}
			s.inPipeline(s.injectBegin)
			s.ext.wrapped = true
			s.newBlock(false)
		}
		if end, err = s.step1(ctx, &metas[i], i == len(metas)-1, end); err != nil {
			return err
		}
	}
	s.ext.metas = metas[:0]
	s.batch = s.batch[:0]
	if end == 'S' {
		return s.endBatch(ctx)
	}
	if s.ext.failed {
		if end == 'H' {
			s.toBackend = wire.AppendFlush(s.toBackend)
		}
		return s.send()
	}
	if s.ext.cur == 'I' && !s.ext.wrapped {
		// Only Parse, Describe and Close so far. What comes may need a block, and one that may write cannot begin once
		// a Parse has looked at the catalog: end PostgreSQL's transaction, which did nothing.
		if err := s.syncAndWait(true); err != nil {
			return err
		}
		if s.ext.failed = s.hasFailed(); !s.ext.failed {
			s.ext = extended{metas: s.ext.metas} // what comes is a unit of its own: asyncpg sends Parse, Describe, Flush before its first Bind
			return s.settle(ctx)
		}
		return nil
	}
	if end == 'H' {
		s.toBackend = wire.AppendFlush(s.toBackend)
	}
	s.ext.sent = true
	return s.send()
}

func (s *session) hasFailed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unit.step.err != nil
}

// needsBlock reports whether what comes, up to the next transaction control, must run in a block. If not all of it is
// known yet, it must. ended: a transaction has ended since the last Sync, and what it did to the guard may have been committed.
func needsBlock(metas []meta, end byte, ended bool) bool {
	ran := false // PostgreSQL has begun a transaction by then, which BEGIN could not make one that writes, or one that may turn out to write
	for i := range metas {
		m := &metas[i]
		switch {
		case m.typ == 'B' && end != 'S':
			return ran || !controls(metas[i:])
		case m.typ == 'P':
			ran = ran || m.kind() == statement.Read || m.kind() == statement.Write
		case m.typ != 'E':
		case m.kind() == statement.Begin, m.kind() == statement.Commit, m.kind() == statement.Rollback:
			return ran
		case m.kind() == statement.PrepareTx, m.kind() == statement.FinishPrepared:
			return false
		case !m.plain():
			return m.kind() != statement.Savepoint
		case end != 'S', ended && m.kind() != statement.Local:
			return true
		default:
			ran = true
		}
	}
	return false
}

// controls reports whether the first thing bound here is transaction control.
func controls(metas []meta) bool {
	for i := range metas {
		if metas[i].typ == 'E' {
			switch metas[i].kind() {
			case statement.Begin, statement.Commit, statement.Rollback, statement.PrepareTx, statement.FinishPrepared:
				return true
			}
			return false
		}
	}
	return false
}

// step1 deals with one message. It returns end, or 0 if the client's Sync is not to be passed on.
func (s *session) step1(ctx context.Context, m *meta, last bool, end byte) (byte, error) {
	if m.typ == 'B' { // what came before it may have ended a transaction, and all portals with it
		s.mu.Lock()
		s.stmts.portals[m.name] = m.def
		s.mu.Unlock()
	}
	if m.typ == 'B' && s.tellBind(m) || m.n == 0 { // a large Bind follows
		return end, nil
	}
	if m.typ != 'E' {
		s.appendMeta(*m)
		return end, nil
	}
	return s.executeStep(ctx, m, last, end)
}

// executeStep is step1 for an Execute.
func (s *session) executeStep(ctx context.Context, m *meta, last bool, end byte) (byte, error) {
	tx := s.ext.cur
	if s.ext.wrapped {
		tx = 'T'
	}
	if e := s.untold(m.def.stmt); e != nil {
		if m.def.stmt != nil && m.def.stmt.EndsBlock() {
			s.inPipeline(func() { s.inject(injRollback, roleOurs) })
		}
		s.refuseStep(e)
		return end, nil
	}
	if m.def.stmt != nil {
		if characteristics, ours := s.chainAfterFailure(m.def.stmt); ours && tx == 'E' {
			return end, s.chainStep(characteristics)
		}
	}
	if e := s.refusalOf(ctx, m, s.outside(m, tx)); e != nil {
		s.srv.count.refused.Add(1)
		s.refuseStep(e)
		return end, nil
	}
	if (m.kind() == statement.Begin || m.kind() == statement.Rollback) && (s.ext.wrapped || s.ext.ran || m.def.stmt.Has(statement.Chain) || s.earlier(m.def)) {
		// If what precedes it has failed it is skipped, and the block is ended at Sync if it is ours, else not at all.
		// AND CHAIN waits for its own Bind too: noteChain must not record a block that never begins.
		ran := s.ext.ran
		if err := s.drain(); err != nil || s.ext.failed {
			return end, err
		}
		s.ext.ran = ran
	}
	if m.sets() {
		s.noteSet(m.def.stmt)
	}
	if tx == 'T' {
		s.lockTables(ctx, m.def.stmt)
	}
	if m.kind() == statement.Rollback {
		s.noteChain(m.def.stmt, tx)
	}
	if tx == 'E' && (m.kind() == statement.Savepoint || m.def.stmt != nil && (m.def.stmt.EndsBlock() || m.kind() == statement.Rollback && m.def.stmt.Has(statement.Chain))) {
		return end, s.mendStep(m)
	}
	switch m.kind() {
	case statement.Begin:
		return end, s.beginStep(ctx, m, tx)
	case statement.Commit:
		if tx == 'T' {
			return end, s.commitStep(ctx, m, last && end == 'S')
		}
		s.ext.ended = true
	case statement.PrepareTx, statement.FinishPrepared:
		if tx == 'T' || tx == 'I' && m.kind() == statement.FinishPrepared {
			return end, s.userStep(ctx, m)
		}
	case statement.Rollback:
		if !m.def.stmt.Has(statement.Chain) {
			s.ext.cur, s.ext.wrapped = 'I', false
		}
		s.ext.ended = true
	case statement.DDL:
		if tx == 'T' {
			s.inPipeline(func() { s.beforeDDL(m.def.stmt, m.def.text) })
			s.appendMeta(*m)
			s.inPipeline(func() { s.afterDDL(m.def.stmt) })
			s.ext.ran = true
			return end, nil
		}
	case statement.Local:
		if s.reindexes(m.def.stmt, tx) {
			s.ext.reindex = m.def.text
		}
	case statement.CopyFrom:
		return s.copyStep(m, end)
	case statement.Read, statement.Session:
		if m.def.setsDefault() {
			defer s.noteDefault(m.def.stmt, m.def.text)
		} else if m.def.stmt.Has(statement.ShowsReadOnly) && tx == 'T' && !s.readOnly.current {
			s.inPipeline(func() { s.inject(injShowOff, roleOurs) })
		}
	}
	s.appendMeta(*m)
	s.ext.ran = true
	return end, nil
}

// beginStep is the Execute of a BEGIN. tx is the state before it.
func (s *session) beginStep(ctx context.Context, m *meta, tx byte) error {
	if tx == 'I' && !s.ext.ran && !m.def.stmt.SaysReadOnly() {
		if e := s.yield(ctx); e != nil {
			s.refuseStep(e)
			return nil
		}
	}
	if s.ext.cur == 'I' && !s.ext.wrapped {
		s.newBlock(!s.ext.ran && m.def.stmt.SaysReadOnly())
		s.markBeforeBegin()
	} else {
		s.setBlock(false)
	}
	if s.ext.cur == 'T' && !m.def.stmt.Has(statement.AccessMode) {
		return s.beginAgain(m)
	}
	s.appendMeta(*m)
	if tx == 'I' && !m.def.stmt.Has(statement.AccessMode) && m.def.writable == s.readOnly.current { // the client's mode was another when he prepared it
		which := injReadWrite
		if s.readOnly.current {
			which = injReadOnly
		}
		s.inPipeline(func() { s.inject(which, roleOurs) })
	}
	if s.ext.wrapped { // an isolation level may be refused
		ran := s.ext.ran
		if err := s.drain(); err != nil || s.ext.failed {
			return err
		}
		s.ext.ran = ran
	}
	if s.ext.cur == 'I' {
		s.ext.cur, s.ext.wrapped = 'T', false
	}
	return nil
}

// mendStep runs what may mend a failed block, or ends it, and finds out which.
func (s *session) mendStep(m *meta) error {
	s.appendMeta(*m)
	if err := s.syncAndWait(true); err != nil {
		return err
	}
	s.ext.failed, s.ext.cur = s.hasFailed(), s.status()
	s.ext.ended = s.ext.ended || s.ext.cur == 'I'
	return nil
}

// tellBind fails a Bind with what untold gives. Transaction control is told at its Execute, where it would take effect.
func (s *session) tellBind(m *meta) bool {
	switch m.kind() {
	case statement.Commit, statement.Rollback, statement.PrepareTx:
		return false
	}
	if s.status() == 'E' { // PostgreSQL says so itself
		return false
	}
	e := s.untold(m.def.stmt)
	if e == nil {
		return false
	}
	s.refuseStep(e)
	return true
}

// copyStep begins a COPY FROM. If data is to come from the client, his Sync is none: PostgreSQL ignores it during COPY,
// and he sends another.
func (s *session) copyStep(m *meta, end byte) (byte, error) {
	s.appendMeta(*m)
	s.ext.ran = true
	s.mu.Lock()
	s.tx.block.ran = true
	s.mu.Unlock()
	s.toBackend = wire.AppendFlush(s.toBackend)
	if err := s.send(); err != nil {
		return end, err
	}
	if err := s.wait(func() bool { return s.queue.copyIn() || s.queue.skipping() || s.queue.owed() == 0 }); err != nil {
		return end, err
	}
	if s.copying() && end == 'S' {
		return 0, nil
	}
	return end, nil
}

// drain waits until everything that was sent is answered; ext.failed says if something failed.
func (s *session) drain() error {
	s.mu.Lock()
	s.toBackend = wire.AppendClose(s.toBackend, 'P', ownPortal) // behind its answer no late error comes
	s.queue.push(expect{op: 'C', role: roleOurs, his: true})
	s.mu.Unlock()
	s.toBackend = wire.AppendFlush(s.toBackend)
	if err := s.send(); err != nil {
		return err
	}
	if err := s.waitDrained(); err != nil {
		return err
	}
	s.ext.ran, s.ext.sent = false, false
	s.ext.failed = s.ext.failed || s.isSkipping()
	return nil
}

func (s *session) isSkipping() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.skipping()
}

// outside is the state of the transaction as the client knows it: the block that he does not see is none, for the statement that began it.
func (s *session) outside(m *meta, tx byte) byte {
	if s.ext.wrapped && !s.ext.ran && m.def.stmt != nil && m.def.stmt.Has(statement.Concurrently) {
		return s.ext.cur
	}
	return tx
}

// beginAgain is the Execute of a BEGIN in a block: PostgreSQL warns, and sets the modes that it says. The text that it knows says READ WRITE.
func (s *session) beginAgain(m *meta) error {
	if s.ext.ran || s.knownE() {
		if err := s.drain(); err != nil || s.ext.failed {
			return err
		}
	}
	s.resetStep(false)
	s.injectText(m.def.text, roleOurs)
	if err := s.drain(); err != nil {
		return err
	}
	if s.ext.failed {
		if st := s.takeStep(); !st.shown {
			s.out.emit(st.raw)
		}
		return nil
	}
	s.out.emit(wire.AppendComplete(nil, strings.ToUpper(m.def.stmt.Verb)))
	return nil
}

// endBatch deals with the client's Sync.
func (s *session) endBatch(ctx context.Context) error {
	wrapped := s.ext.wrapped
	defer func() { s.ext = extended{metas: s.ext.metas[:0]} }()
	switch {
	case s.ext.synced:
		s.out.release(wire.AppendReady(nil, s.status()))
		return nil
	case s.ext.reindex != "":
		return s.reindexBatch(ctx, s.ext.reindex)
	case !wrapped:
		s.sync(false)
		return s.send()
	}
	if err := s.syncAndWait(true); err != nil {
		return err
	}
	if s.status() != 'T' {
		if err := s.rollback(); err != nil {
			return err
		}
		s.out.release(wire.AppendReady(nil, 'I'))
		return nil
	}
	failure := s.untold(nil)
	var err error
	if failure != nil {
		err = s.rollback()
	} else {
		failure, err = s.finish(ctx, now())
	}
	if err != nil {
		return err
	}
	if failure != nil {
		s.out.release(wire.AppendReady(wire.AppendError(nil, 'E', "ERROR", failure), 'I'))
		return nil
	}
	s.out.release(wire.AppendReady(nil, 'I'))
	return nil
}

// knownE is answerQueue.knownE, under mu.
func (s *session) knownE() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.knownE()
}

// earlier is answerQueue.earlier, under mu.
func (s *session) earlier(def *prepared) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.earlier(def)
}
