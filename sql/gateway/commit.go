package gateway

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// permit asks for the right to send PREPARE TRANSACTION; reportPrepared answers it.
func (s *session) permit(ctx context.Context, age uint64) *mtm.Error {
	s.awaitCancels() // not with the permit in hand
	s.mu.Lock()
	age = s.conflict.commitAge(age)
	s.mu.Unlock()
	ctx, done := s.abortable(ctx)
	gid, err := s.srv.conf.Commits.Permit(ctx, age)
	done()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.conflict.aborting() {
		return s.conflict.takeCause(age)
	}
	if err != nil {
		return asError(err)
	}
	s.commit.permit(gid)
	return nil
}

// appendPrepare appends the message that makes the transaction visible to logical decoding, and PREPARE TRANSACTION.
func (s *session) appendPrepare() {
	s.inject(s.srv.withCheck(injEmit), roleAsk)
	s.injectText(s.commit.gid.SQL("PREPARE TRANSACTION"), rolePrepare)
}

// reportPrepared tells how PREPARE TRANSACTION was answered. If it is prepared, outcome must follow.
func (s *session) reportPrepared(st step) {
	gid, called := s.commit.gid, s.commit.called
	s.commit.called = nil
	if st.prepare {
		s.warnSerializable(st.value)
		s.srv.count.prepared.Add(1)
		s.srv.conf.Commits.Prepared(gid, nil, false)
		return
	}
	e := st.err
	if e == nil {
		e = &mtm.Error{Code: "25P02", Msg: "transaction was rolled back"}
	}
	if e.Code == mtm.CodeNotSupported {
		if strings.Contains(e.Msg, "PREPARE") {
			s.srv.suspect(called)
		}
		s.noteTemporary(&statement.Statement{Flags: statement.Temporary})
		if strings.Contains(e.Msg, "NOTIFY") {
			s.srv.notifies.Store(true)
		}
	}
	s.mu.Lock()
	s.commit.end()
	s.mu.Unlock()
	s.srv.conf.Commits.Prepared(gid, e, false)
}

// serializableFor is for how long a node counts as one where SERIALIZABLE transactions run, after it committed one.
const serializableFor = time.Hour

// SerializableElsewhere notes that another node commits a SERIALIZABLE transaction.
func (s *Server) SerializableElsewhere() { s.serializable.Store(time.Now().UnixNano()) }

// serializableWarning is what SERIALIZABLE covers: PostgreSQL's predicate locks do not leave their node.
var serializableWarning = &mtm.Error{
	Code: "01000", Msg: "SERIALIZABLE is true among the transactions of one node, and covers changes of the same rows on all nodes",
	Detail: "Two transactions on different nodes that each read what the other changes can both commit (write skew).",
	Hint:   "Lock what is read, by SELECT ... FOR UPDATE or FOR SHARE, or run such transactions on one node.",
}

// warnSerializable warns a client, once, who commits a transaction of that isolation level while other nodes do so too: on
// one node alone it is true.
func (s *session) warnSerializable(level string) {
	if level != "serializable" || s.commit.warned || time.Now().UnixNano()-s.srv.serializable.Load() > int64(serializableFor) {
		return
	}
	s.commit.warned = true
	s.out.emit(wire.AppendError(nil, 'N', "WARNING", serializableWarning))
}

// outcome waits for the fate of a prepared transaction. If the client cancels or goes away meanwhile, it is aborted if
// that is still possible.
func (s *session) outcome(ctx context.Context) *mtm.Error {
	gid := s.commit.gid
	s.mu.Lock()
	s.commit.phase, s.conflict.cause = commitWaiting, nil // Doom came too late
	canceled := s.cancel.byClient
	s.mu.Unlock()
	if canceled {
		s.srv.conf.Commits.Cancel(gid)
	}
	began := time.Now()
	stop := s.watchClient(gid)
	failure := s.obey(ctx)
	e := s.srv.conf.Commits.Wait(ctx, gid)
	stop()
	s.out.leased.Store(false)
	if failure != nil {
		e = s.afterFailedCommit(failure, e)
	}
	s.mu.Lock()
	s.commit.end()
	s.conflict.noteOutcome(gid, e)
	if e == nil {
		s.commit.lastGID = gid
	}
	s.mu.Unlock()
	if e == nil {
		s.srv.pace.note(time.Since(began))
		s.srv.count.committed.Add(1)
	} else {
		s.srv.count.aborted.Add(1)
	}
	return e
}

// goneAfter is from when on a waiting commit looks whether its client is still there.
const goneAfter = 30 * time.Millisecond

// watchClient reads ahead while a commit waits, to notice a client that hangs up. stop ends it.
func (s *session) watchClient(gid mtm.GID) (stop func()) {
	done := make(chan struct{})
	timer := time.AfterFunc(goneAfter, func() {
		defer close(done)
		for s.cr.Buffered() < wire.ReadBuffer {
			err := s.cr.More()
			if errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, net.ErrClosed) {
				return
			}
			if err != nil {
				s.srv.conf.Commits.Cancel(gid)
				return
			}
		}
	})
	return func() {
		if timer.Stop() {
			return
		}
		s.client.SetReadDeadline(time.Unix(1, 0))
		<-done
		s.client.SetReadDeadline(time.Time{})
	}
}

// finish commits the open block: plainly if it wrote nothing that is replicated, else by PREPARE. The error that the
// client is to be told comes first; err: the connection has ended.
func (s *session) finish(ctx context.Context, age uint64) (failure *mtm.Error, err error) {
	f, failure, err := s.askFate()
	if err != nil || failure != nil {
		return failure, err
	}
	if f != fatePrepare {
		return s.commitPlain()
	}
	return s.prepareBlock(ctx, age)
}

// commitPlain commits the open block on this node alone.
func (s *session) commitPlain() (failure *mtm.Error, err error) {
	s.srv.count.plainCommits.Add(1)
	st, err := s.do(roleOurs, injCommit)
	if err != nil {
		return nil, err
	}
	return st.err, s.rollback()
}

// prepareBlock prepares the open block and waits for its fate.
func (s *session) prepareBlock(ctx context.Context, age uint64) (failure *mtm.Error, err error) {
	open, failure, err := s.commitsOpen()
	switch {
	case err != nil:
		return nil, err
	case failure != nil:
		return failure, s.rollback()
	case open:
		return s.commitOpen(ctx, age)
	}
	if e := s.mayPrepare(ctx, age); e != nil {
		return e, s.rollback()
	}
	s.out.setCalm(true)
	defer s.out.setCalm(false)
	s.resetStep(false)
	s.appendPrepare()
	st, err := s.carry()
	if err != nil {
		return nil, err
	}
	s.reportPrepared(st)
	if !st.prepare {
		if st.err == nil {
			st.err = &mtm.Error{Code: "25P02", Msg: "transaction was rolled back"}
		}
		return st.err, s.rollback()
	}
	return s.outcome(ctx), nil
}

// mayPrepare asks for the right to prepare the open block, if Doom has not ended it.
func (s *session) mayPrepare(ctx context.Context, age uint64) *mtm.Error {
	if e := s.permit(ctx, age); e != nil {
		return e
	}
	e := s.tooLate()
	if e != nil {
		s.reportPrepared(step{err: e})
	}
	return e
}

// tooLate is the error with which Doom ended the block before it could be prepared; from here on it cannot any more.
func (s *session) tooLate() *mtm.Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.conflict.takeCause(now()); e != nil {
		return e
	}
	s.commit.phase = commitPreparing
	return nil
}

// What injLocks says of the open transaction.
const (
	wroteNothing = "nothing"
	wroteTable   = "table"
	wroteHolds   = "holds"
	wroteElse    = "else"
)

// fate is how the open block may commit.
type fate uint8

const (
	fatePrepare fate = iota // on all nodes, or none
	fatePlain               // on this node alone
	fateHolds               // so too, but its cursors run at COMMIT, so it was made READ ONLY
)

// fate is that of a block of which injLocks said value; of wroteElse after its deferred triggers have run.
func (b block) fate(value string) fate {
	switch {
	case value == wroteNothing, value == wroteElse && !b.forgot:
		return fatePlain
	case value == wroteHolds && !b.forgot:
		return fateHolds
	}
	return fatePrepare
}

// askFate finds out how the open block may commit. It asks PostgreSQL only when the tags of what ran leave it open.
func (s *session) askFate() (f fate, failure *mtm.Error, err error) {
	s.mu.Lock()
	b, temporary := s.tx.block, s.tx.temporary
	s.mu.Unlock()
	switch {
	case b.ddl:
		return fatePrepare, nil, nil
	case b.readOnly && !b.wrote:
		return fatePlain, nil, nil
	case b.wrote && !temporary:
		return fatePrepare, nil, nil
	}
	st, err := s.do(roleAsk, injLocks)
	if err == nil && st.err == nil && (st.value == wroteElse || st.value == wroteHolds) {
		st, err = s.do(roleAsk, injImmediate, s.srv.withCheck(injLocks)) // what deferred triggers write comes before the end
	}
	if f = b.fate(st.value); err == nil && st.err == nil && f == fateHolds {
		st, err = s.do(roleOurs, injReadOnly)
	}
	if err != nil {
		return f, nil, err
	}
	if st.err != nil {
		return f, st.err, s.rollback()
	}
	return f, nil, nil
}

// commitQuery deals with a COMMIT that is a simple Query.
func (s *session) commitQuery(ctx context.Context, st *statement.Statement) error {
	chain := st.Has(statement.Chain)
	characteristics := ""
	var f fate
	var failure *mtm.Error
	var err error
	if chain { // before it is made READ ONLY
		characteristics, failure, err = s.characteristics()
	}
	if failure == nil && err == nil {
		f, failure, err = s.askFate()
	}
	if err != nil {
		return err
	}
	if failure == nil && (f == fatePlain || f == fateHolds && !chain) {
		s.srv.count.plainCommits.Add(1)
		s.noteChain(st, 'T')
		return s.forward(false)
	}
	if failure == nil && f == fateHolds {
		failure, err = s.commitPlain()
	} else if failure == nil {
		failure, err = s.prepareBlock(ctx, uint64(time.Now().UnixMicro()))
	}
	if err != nil {
		return err
	}
	if failure != nil {
		s.out.fail(failure, 'I')
		return nil
	}
	if chain {
		if err := s.chain(characteristics); err != nil {
			return err
		}
	}
	s.out.release(wire.AppendReady(wire.AppendComplete(nil, "COMMIT"), s.status()))
	return nil
}

// characteristics asks for those of the open transaction, to give them to the one that AND CHAIN begins.
func (s *session) characteristics() (text string, failure *mtm.Error, err error) {
	st, err := s.do(roleAsk, injCharacteristics)
	if err != nil {
		return "", nil, err
	}
	if st.err != nil {
		return "", st.err, s.rollback()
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
