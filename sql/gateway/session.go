package gateway

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// step is what has happened since the last resetStep.
type step struct {
	raw     []byte     // the first error, as a message
	err     *mtm.Error // … and its parts
	shown   bool       // … and whether the client has it
	done    bool       // the client's statement is complete
	prepare bool       // PREPARE TRANSACTION succeeded
	over    bool       // the last that completed was our end of the transaction: COMMIT, or that
	value   string     // first column of the last row of roleAsk; of all rows of roleRows
}

// session is one client and its connection to PostgreSQL. Two goroutines serve it; doc.go says which does what. The type of each part
// says who uses it.
type session struct {
	// These are fixed once the session is open.
	srv     *Server
	pid     int32
	client  net.Conn
	back    net.Conn
	profile profile
	over    chan struct{} // closed when the connection to PostgreSQL has ended

	turn sync.Once // Config.Ending

	br *wire.Reader // belongs to PostgreSQL's goroutine

	// These belong to the client's goroutine.
	cr        *wire.Reader
	batch     []byte                 // the messages of the unit being run: a Query, or extended ones
	queried   []*statement.Statement // the statements of the Query in batch
	ext       extended
	toBackend []byte // not sent yet
	asHis     bool   // errors of what is injected now are the client's, who would wait for an answer in vain
	readOnly  readOnlyDefault
	private   privateCode

	out output // has its own lock, which is taken before mu

	advisory advisoryLocks // likewise

	// One lock guards the parts below, because an answer of PostgreSQL, or an abort, changes several of them at once.
	// Their methods never take it.
	mu       sync.Mutex
	cond     sync.Cond
	queue    answerQueue
	tx       transaction
	commit   commitState
	conflict conflictState
	cancel   cancellation
	unit     unitState
	stmts    preparedStatements
	params   parameters
	listens  subscriptions
	wakeup   wakeup
}

// sessionMode says how the gateway serves a session.
type sessionMode uint8

const (
	modeOtherDatabase sessionMode = iota // relayed message by message
	modePhysical                         // physical replication: relayed as bytes
	modeReplicated                       // of the replicated database
)

// adminStatus says whether the client is an operator, who gets in while the node is not online.
type adminStatus uint8

const (
	adminNone     adminStatus = iota
	adminClaimed              // its application_name is mtm_admin
	adminVerified             // and it is a member of that role
)

// profile is what startup has found out about the client. Only admin changes later, in the client's goroutine, before the first statement.
type profile struct {
	mode         sessionMode
	admin        adminStatus
	checksClient bool              // it starts with client_connection_check_interval
	unasked      func() *mtm.Error // see unaskedRefusal
	arrival      *arrival
}

func (p *profile) replicated() bool { return p.mode == modeReplicated }

// unitState is the progress of the unit that runs. session.mu guards it: the client's goroutine sets it up, and PostgreSQL's fills it in.
type unitState struct {
	step    step
	catch   bool    // errors of the client's statements go to step, not to the client, as long as all is held back
	guarded *unit   // a read that runs unwrapped; 25006 means to repeat it
	repeat  bool    // guarded is to be repeated
	hide    *hidden // of the Query that runs

	analyses analyses // kept until the transaction ends
}

// parameters is the settings that PostgreSQL reports and the gateway depends on. PostgreSQL's goroutine writes them under session.mu.
type parameters struct {
	guardOff bool   // the client turned the guard off
	lexSafe  bool   // the lexer reads texts as PostgreSQL does
	encoding string // client_encoding

	strictReadOnly bool // a READ ONLY transaction cannot write large objects, nor make itself writable by RESET: from PostgreSQL 16 on
}

// readState says whether the client's goroutine waits for the client.
type readState uint8

const (
	readNone readState = iota
	readBlocked
	readInterrupted // by a read deadline, which next must clear
)

// wakeup lets other goroutines interrupt the client's. session.mu guards it.
type wakeup struct {
	state   readState
	onDone  bool // interrupt it when no ReadyForQuery is owed any more
	closing bool // the server stops
}

// awaitsAnswer reports whether PostgreSQL is connected and owes an answer.
func (s *session) awaitsAnswer() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.owed() > 0 && s.queue.dead == nil
}

var errWoken = errors.New("woken")

// send writes what is to be sent, in one piece, after every cancel request that could hit it by mistake has arrived.
func (s *session) send() error {
	s.awaitCancels()
	if len(s.toBackend) == 0 {
		return nil
	}
	_, err := s.back.Write(s.toBackend)
	if cap(s.toBackend) > 2*batchLimit {
		s.toBackend = nil
	}
	s.toBackend = s.toBackend[:0]
	if err != nil {
		return s.wait(func() bool { return false }) // the other goroutine knows why
	}
	return nil
}

// wait blocks until done, called under mu, is true. An error means that the connection to PostgreSQL has ended.
func (s *session) wait(done func() bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for !done() {
		if s.queue.dead != nil {
			return s.queue.dead
		}
		if s.queue.skipping() && !s.queue.syncOwed() {
			// One of ours failed, and nobody has sent the Sync that PostgreSQL waits for.
			s.queue.push(expect{op: 'S', quiet: true})
			s.mu.Unlock()
			_, err := s.back.Write(wire.AppendSync(nil))
			s.mu.Lock()
			if err != nil && s.queue.dead == nil {
				s.cond.Wait()
			}
			continue
		}
		s.cond.Wait()
	}
	return nil
}

// waitReady waits for every ReadyForQuery that is owed.
func (s *session) waitReady() error { return s.wait(func() bool { return s.queue.syncs == 0 }) }

// waitDrained waits for every answer, or for an error after which PostgreSQL skips the rest.
func (s *session) waitDrained() error {
	return s.wait(func() bool { return s.queue.owed() == 0 || s.queue.skipping() })
}

func (s *session) status() byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tx.status
}

// resetStep begins a new step; catch: errors of the client's statements are kept from him.
func (s *session) resetStep(catch bool) {
	s.mu.Lock()
	s.unit.step = step{}
	s.unit.catch = catch
	s.mu.Unlock()
}

// clearStep is resetStep that leaves catch as it is.
func (s *session) clearStep() {
	s.mu.Lock()
	s.unit.step = step{}
	s.mu.Unlock()
}

func (s *session) takeStep() step {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unit.catch = false
	st := s.unit.step
	s.unit.step.over = false
	return st
}

// wake interrupts the client's goroutine if it waits for the client; mu is held.
func (s *session) wake() {
	if s.wakeup.state == readBlocked {
		s.wakeup.state = readInterrupted
		s.client.SetReadDeadline(time.Unix(1, 0))
	}
}

// next waits for the client's next message. errWoken: something is to be done first.
func (s *session) next() (typ byte, size int, err error) {
	s.mu.Lock()
	if s.pendingEvent() {
		s.mu.Unlock()
		return 0, 0, errWoken
	}
	s.wakeup.state = readBlocked
	s.mu.Unlock()
	typ, size, err = s.cr.Header()
	s.mu.Lock()
	woken := s.wakeup.state == readInterrupted
	s.wakeup.state = readNone
	s.mu.Unlock()
	if woken {
		s.client.SetReadDeadline(time.Time{})
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return 0, 0, errWoken
		}
	}
	return typ, size, err
}

// pendingEvent: something waits for the client's goroutine; mu is held. What is for settle waits for the end of copyFrom.
func (s *session) pendingEvent() bool {
	if s.wakeup.onDone {
		return s.queue.syncs == 0 || s.queue.dead != nil || s.wakeup.closing
	}
	if s.analysesDue() {
		return true
	}
	return s.unit.repeat || s.conflict.rollbackDue && s.queue.syncs == 0 && !s.queue.copyIn() || s.queue.dead != nil || s.wakeup.closing || s.relistens() || s.tablesDue() || s.drained()
}

// settle ends what came before: every answer is in, reads that turned out to write are repeated, and the guard is up.
func (s *session) settle(ctx context.Context) error {
	if err := s.waitReady(); err != nil {
		return err
	}
	s.reviewTables()
	s.markBetweenUnits()
	s.mu.Lock()
	relisten := s.relistens()
	repeat, doomed, guardOff := s.unit.repeat, s.conflict.rollbackDue, s.params.guardOff && s.tx.status != 'E'
	u := s.unit.guarded
	s.unit.repeat, s.conflict.rollbackDue, s.unit.guarded = false, false, nil
	s.cancel.newUnit()
	cause := s.conflict.cause
	s.conflict.cause = nil
	if s.tx.status == 'I' && !repeat {
		s.readOnly.endTransaction(s.tx.undone, guardOff)
		s.tx.undone = false
	}
	s.mu.Unlock()
	if repeat {
		s.srv.count.repeated.Add(1)
		u.again = true
		if err := s.runWrapped(ctx, u); err != nil {
			return err
		}
		return s.settle(ctx)
	}
	if doomed {
		return s.endDoomed(cause)
	}
	if guardOff {
		if err := s.guardAgain(); err != nil {
			return err
		}
	}
	if err := s.analyzeElsewhere(ctx); err != nil {
		return err
	}
	if relisten {
		return s.relistened(ctx)
	}
	return nil
}

// serve is the client's goroutine, from the first message after the session is open to the last.
func (s *session) serve(ctx context.Context) error {
	for {
		typ, size, err := s.next()
		switch {
		case err == errWoken:
			s.mu.Lock()
			dead := s.queue.dead
			s.mu.Unlock()
			if dead != nil {
				return dead
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if err = s.settle(ctx); err == nil {
				err = s.dismissIfDrained(ctx)
			}
		case err == wire.ErrLength:
			return wire.ProtocolError("invalid message length")
		case err != nil:
			return s.leave(ctx)
		case typ == 'X':
			return s.leave(ctx)
		default:
			if e := s.srv.stops(); e != nil {
				return s.dismiss(e)
			}
			if beginsWork(typ) {
				if err := s.dismissIfDrained(ctx); err != nil {
					return err
				}
			}
			s.srv.count.fromClient.Add(int64(size))
			err = s.message(ctx, typ, size)
		}
		if err != nil {
			return err
		}
	}
}

// leave lets what runs end, as PostgreSQL would: it notices that a client has gone only when it writes to him. Who said Terminate
// may still read. A COPY FROM STDIN that waits for his data would wait for ever.
func (s *session) leave(ctx context.Context) error {
	if !s.ext.open && s.wait(func() bool { return s.queue.syncs == 0 || s.queue.copyIn() }) == nil && !s.copying() {
		_ = s.settle(ctx)
	}
	s.out.writeNow()
	return errGone
}

// errGone: the client has left.
var errGone = errors.New("client has left")

// message deals with one message of the client.
func (s *session) message(ctx context.Context, typ byte, size int) error {
	switch typ {
	case 'Q':
		return s.query(ctx, size)
	case 'P', 'B', 'D', 'E', 'C', 'H', 'S':
		return s.extendedMessage(ctx, typ, size)
	case 'F':
		return s.functionCall(ctx, size)
	case 'd', 'c', 'f':
		if len(s.ext.metas) > 0 { // the COPY that these are for, perhaps
			if err := s.steps(ctx, 'H'); err != nil {
				return err
			}
		}
		return s.copyMessage(typ, size)
	}
	return wire.ProtocolError("invalid frontend message type " + quoteByte(typ))
}

func asError(err error) *mtm.Error {
	var e *mtm.Error
	if errors.As(err, &e) {
		return e
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling statement due to user request", Err: err}
	}
	return &mtm.Error{Code: "XX000", Msg: err.Error(), Err: err}
}
