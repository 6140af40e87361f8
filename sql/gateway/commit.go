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
)

// permit asks for the right to send PREPARE TRANSACTION; reportPrepared answers it.
func (s *session) permit(ctx context.Context, age uint64) *mtm.Error {
	if e := s.locksLost(); e != nil {
		return e
	}
	s.awaitCancels() // not with the permit in hand
	s.mu.Lock()
	age = s.conflict.commitAge(s.workAge(age))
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

// beforePrepare appends the last that a transaction runs before PREPARE TRANSACTION, or before it is held open instead:
// the message that makes it visible to logical decoding. Every distributed commit passes here, with its permit. The statement before
// may be unsent (attempt), so nothing may be waited for; mayPrepare is the place for that.
func (s *session) beforePrepare() {
	s.carryAdvisoryLocks()
	s.emitTableLocks()
	s.injectAccess(s.emitStatement())
}

// appendPrepare appends the end of a transaction that has its permit.
func (s *session) appendPrepare() {
	s.beforePrepare()
	s.injectText(s.commit.gid.SQL("PREPARE TRANSACTION"), rolePrepare)
}

// reportPrepared tells how PREPARE TRANSACTION was answered. If it is prepared, outcome must follow.
func (s *session) reportPrepared(st step) {
	gid, called := s.commit.gid, s.commit.called
	s.commit.called = nil
	if st.prepare {
		s.certify(gid, st.value)
		s.srv.count.prepared.Add(1)
		s.srv.conf.Commits.Prepared(gid, nil, false)
		return
	}
	e := st.err
	if e == nil {
		e = &mtm.Error{Code: "25P02", Msg: "transaction was rolled back"}
	}
	if e.Code == mtm.CodeNotSupported {
		s.learnFromRefusal(e, called, st.value)
	}
	s.mu.Lock()
	s.commit.end()
	s.mu.Unlock()
	s.srv.conf.Commits.Prepared(gid, e, false)
	s.releaseEnded(0)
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
	s.keepTables(0)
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
	if e == nil || !mtm.SafeToRetry(e) {
		s.commit.owner.lastLive = gid
	}
	s.mu.Unlock()
	s.releaseEnded(s.status())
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

// commitRequest says how the open block is to be committed.
type commitRequest struct {
	age        uint64 // of the transaction, in microseconds since 1970
	chain      bool   // AND CHAIN: begin the next block with the same characteristics
	canForward bool   // the caller can pass the client's own COMMIT on to PostgreSQL
}

// commitVerdict says what commitBlock has done, and what is left for its caller.
type commitVerdict uint8

const (
	verdictCommitted commitVerdict = iota // tell the client
	verdictFailed                         // the block has ended; tell the client the failure
	verdictForward                        // nothing was done: the block needs no other node, so pass the client's COMMIT on
	verdictSkipped                        // the client's Parse or Bind of the COMMIT failed, and it has that error; the block remains
)

type commitResult struct {
	verdict commitVerdict
	failure *mtm.Error // of verdictFailed and verdictSkipped
}

// commitBlock commits the open block: on this node alone if it wrote nothing that is replicated, else on all nodes. It serves every
// COMMIT of both protocols, and the blocks that the gateway began itself. All statements before it must have been answered.
// An error means that the session must end.
func (s *session) commitBlock(ctx context.Context, req commitRequest) (commitResult, error) {
	var characteristics string
	var failure *mtm.Error
	var err error
	if req.chain && (!req.canForward || !s.onlyReads()) { // before the block is made READ ONLY
		if characteristics, failure, err = s.characteristics(); failure != nil || err != nil {
			return s.failedCommit(failure), err
		}
	}
	f, failure, err := s.askFate(ctx)
	switch {
	case failure != nil || err != nil:
	case req.canForward && (f == fatePlain || f == fateHolds && !req.chain):
		s.srv.count.plainCommits.Add(1)
		return commitResult{verdict: verdictForward}, nil
	case f == fatePrepare:
		failure, err = s.prepareBlock(ctx, req.age)
	default:
		failure, err = s.commitPlain()
	}
	if failure != nil || err != nil {
		return s.failedCommit(failure), err
	}
	if req.chain {
		err = s.chain(characteristics)
	}
	return commitResult{verdict: verdictCommitted}, err
}

// finish commits a block that the gateway began. The error that the client is to be told comes first; err: the connection has ended.
func (s *session) finish(ctx context.Context, age uint64) (failure *mtm.Error, err error) {
	res, err := s.commitBlock(ctx, commitRequest{age: age})
	return res.failure, err
}

func (s *session) failedCommit(failure *mtm.Error) commitResult {
	if s.clientHas(failure) {
		return commitResult{verdictSkipped, failure}
	}
	return commitResult{verdictFailed, failure}
}

// clientHas reports whether e is the answer to a message of the client, and was passed on.
func (s *session) clientHas(e *mtm.Error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unit.step.shown && s.unit.step.err == e
}

// abortCommit rolls back the block whose commit failed before it was prepared, and returns what the client is to be told.
// In the extended protocol the client's Parse and Bind of the COMMIT are answered first. If one of them fails, PostgreSQL
// would skip the COMMIT, so the block remains.
func (s *session) abortCommit(failure *mtm.Error) (*mtm.Error, error) {
	s.mu.Lock()
	unsynced := s.queue.owed() > 0 || s.tx.began && s.tx.status == 'I'
	s.mu.Unlock()
	if unsynced {
		st, err := s.do(roleOurs)
		if err != nil {
			return nil, err
		}
		if st.shown {
			failure = st.err
		}
	}
	if s.clientHas(failure) {
		return failure, nil
	}
	return failure, s.rollback()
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
		return s.abortCommit(failure)
	case open:
		return s.commitOpen(ctx, age)
	}
	if e := s.mayPrepare(ctx, age); e != nil {
		return s.abortCommit(e)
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
		return s.abortCommit(st.err)
	}
	return s.outcome(ctx), nil
}

// mayPrepare asks for the right to prepare the open block, if Doom has not ended it. Every distributed commit passes here, but for a statement
// that mayPrepareAtOnce.
func (s *session) mayPrepare(ctx context.Context, age uint64) *mtm.Error {
	if e := s.permit(ctx, age); e != nil {
		return e
	}
	s.bindTables()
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
	fateHolds               // so too, but cursors or triggers that were deferred again may run at COMMIT, so it was made READ ONLY
)

// fate is that of a block of which injLocks said value; of wroteElse after its deferred triggers have run.
func (b block) fate(value string) fate {
	switch {
	case value == wroteNothing:
		return fatePlain
	case (value == wroteHolds || value == wroteElse) && !b.forgot:
		return fateHolds
	}
	return fatePrepare
}

// askFate finds out how the open block may commit. It asks PostgreSQL only when the tags of what ran leave it open.
func (s *session) askFate(ctx context.Context) (f fate, failure *mtm.Error, err error) {
	s.mu.Lock()
	b, temporary := s.tx.block, s.tx.temporary
	s.mu.Unlock()
	switch {
	case b.ddl:
		return fatePrepare, nil, nil
	case s.onlyReads():
		return fatePlain, nil, nil
	case b.wrote && !temporary:
		return fatePrepare, nil, nil
	}
	st, err := s.do(roleAsk, injLocks)
	if err == nil && st.err == nil && (st.value == wroteElse || st.value == wroteHolds) {
		st, err = s.do(roleAsk, injImmediate, injFireAgain, s.srv.withCheck(injLocks, injLocksChecked, true)) // what deferred triggers write comes before the end
	}
	wrote, xid, _ := strings.Cut(st.value, " ")
	if f = b.fate(wrote); err == nil && st.err == nil {
		f, st.err = s.auditPlain(ctx, f, xid)
	}
	if err == nil && st.err == nil && f == fateHolds && wrote == wroteHolds {
		st.err, err = s.checkHeldCursors()
	}
	if err == nil && st.err == nil && f == fateHolds {
		st, err = s.do(roleOurs, injReadOnly)
	}
	if err != nil {
		return f, nil, err
	}
	if st.err != nil {
		failure, err = s.abortCommit(st.err)
	}
	return f, failure, err
}
