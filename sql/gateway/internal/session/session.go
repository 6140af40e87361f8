package session

import (
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// Env is the session's access to its node: the clock, the node's state, the lexer and the counters. No method blocks.
type Env interface {
	Now() time.Time
	Node() plan.Node
	Split(text string) ([]*statement.Statement, bool)
	Token() string
	Pace() Pace
	// Dismissal returns the error with which the session must end before it runs anything more, for example because the node is stopping, or nil.
	// idle is true if the session has no transaction; a node that is being drained ends only those.
	Dismissal(idle bool) *mtm.Error
	// MayCancelSlow reports whether the session may now cancel a slow statement whose commit was admitted in advance, and for which changes of
	// cluster membership must wait. Cancelling is costly, so the node allows only a few such requests at a time, and a true result reserves one.
	MayCancelSlow() bool
	Count(Counter)
	// Lost logs that the session's transaction has lost a conflict.
	Lost(mtm.Loss)
	// StorageError passes on the fields of an error of PostgreSQL's storage layer. A client can provoke one on a healthy node.
	StorageError(fields []byte)
}

// Config is what a session starts with.
type Config struct {
	Env      Env
	Features []plan.Feature
	Settings plan.Settings
	ReadOnly bool // the client's default_transaction_read_only
	// Retries is how often an autocommit request is run again after it has lost a conflict, before the client gets the error.
	Retries int
	Turns   Turns
}

// Session is the state machine for one client and its connection to PostgreSQL. It is not safe for concurrent use.
type Session struct {
	env     Env
	retries int

	// next is the session's next state: the function that runs once the awaited event has occurred.
	next func()
	// waits is the event, such as a response from PostgreSQL, that must occur before the session's next state runs.
	waits wait
	calls calls
	bound bound

	plan     plan.Planner
	in       input
	out      reply.Buffer
	pg       backend.Line
	names    names
	request  request
	result   result
	conflict conflict
	turn     turn
	untold   untold
	cancel   cancellation
	// commit is the commit on all nodes that is in progress, from when the node permits it until its outcome is known. Otherwise it is nil.
	commit *distribution
	// trial is the running statement if it may have to be undone and repeated, such as SELECT FOR UPDATE, or else nil.
	trial    *trial
	calling  *calling  // the running statement if it may end transactions itself, or else nil
	loneBind *loneBind // the last Bind, if it came without its Execute, or else nil
	history  history
	end      ending

	noticesDue time.Time // when the held-back notices are sent to the client; zero if none are held
}

// bound caches the method values of the states through which every request passes, because creating a method value allocates.
type bound struct {
	receive, finished func()
	planAll           func(*mtm.Error)
}

// New returns a session whose client has just got its first ReadyForQuery.
func New(c Config) *Session {
	s := &Session{env: c.Env, retries: c.Retries, names: newNames(), turn: turn{Turns: c.Turns}}
	s.plan.State = plan.State{Status: plan.Idle, Settings: c.Settings, ReadOnly: plan.NewReadOnlyDefault(c.ReadOnly)}
	s.plan.Features = c.Features
	s.bound = bound{receive: receiver{s}.receive, finished: receiver{s}.finished, planAll: receiver{s}.planAll}
	s.then(s.bound.receive)
	s.advance()
	return s
}

// wait is the event that the session waits for before it enters its next state.
type wait uint8

const (
	forNothing wait = iota
	forClient       // wait for more bytes from the client, or for pending work such as an abort
	forTaken        // wait until the I/O code has fetched all output that is ready for the client
	forRelay        // wait until a long message of the client has been forwarded to PostgreSQL completely
	forReady        // wait until PostgreSQL has sent every outstanding ReadyForQuery
	forAnswers      // wait for all of PostgreSQL's responses, or for an error after which it skips the rest
	forCopy         // wait for all of PostgreSQL's responses, an error, or the start of COPY FROM STDIN
	forOrder        // wait for the order to commit or roll back a transaction that PostgreSQL cannot prepare, or to confirm that it is still open
	forCancels      // wait until all cancel requests have reached PostgreSQL
	forReturn       // wait for the I/O code to finish a blocking operation, such as a catalog lookup
	forEver         // the session is closed, and never runs again
)

// await makes next the session's next state, to be entered when the event w has occurred.
func (s *Session) await(w wait, next func()) { s.waits, s.next = w, next }

// then makes next the session's next state, to be entered without waiting.
func (s *Session) then(next func()) { s.await(forNothing, next) }

// advance runs states until one has to wait.
func (s *Session) advance() {
	for {
		closer{s}.evict()
		relaying := s.in.relay(&s.pg)
		usesBackend := s.waits == forClient || s.waits >= forRelay && s.waits <= forOrder
		switch {
		case !relaying && s.waitIsOver():
			next := s.next
			s.next = nil
			next()
		case usesBackend && s.end.cause != nil:
			s.in.abandon()
			s.then(closer{s}.lost)
		case relaying && s.in.gone && s.end.cause == nil:
			s.end.leave()
		case !relaying && usesBackend && s.pg.Mode == backend.CopyIn && receiver{s}.copyMessage():
		case s.inner() != nil:
			if !s.inner().relay() {
				return
			}
		default:
			if s.waits == forReady && s.pg.Mode == backend.Skipping && !relaying {
				// The gateway sent a statement of its own, by the extended protocol, ahead of the client's simple Query. It has failed, so PostgreSQL
				// skips that Query, and only a Sync makes it send a ReadyForQuery.
				s.pg.AddSync(backend.Gateway)
			}
			if usesBackend || relaying {
				s.pg.Release()
			}
			return
		}
	}
}

// inner returns nil unless the session's steps go to a procedure's hook.
func (s *Session) inner() *innerLine {
	if s.calling == nil {
		return nil
	}
	return s.calling.inner
}

// line returns the one to PostgreSQL.
func (s *Session) line() *backend.Line {
	if inner := s.inner(); inner != nil {
		return inner.outer
	}
	return &s.pg
}

// waitIsOver reports whether the event that the session waits for has occurred.
func (s *Session) waitIsOver() bool {
	switch s.waits {
	case forClient:
		due := s.in.workMayBeDue || s.conflict.rollbackDue && s.pg.Idle()
		return s.end.cause == nil && s.pg.Mode != backend.CopyIn && (due || s.in.ready() && receiver{s}.mayBegin())
	case forTaken:
		return s.out.Due() == 0 || s.end.cause != nil
	case forReady:
		return s.pg.Syncs() == 0
	case forAnswers:
		return s.pg.Idle() || s.pg.Mode == backend.Skipping
	case forCopy:
		return s.pg.Idle() || s.pg.Mode != backend.Normal
	case forOrder:
		return len(s.commit.orders) > 0 || s.end.stopping
	case forCancels:
		return s.cancel.inFlight == 0
	}
	return s.waits == forNothing || s.waits == forRelay
}

// result is what PostgreSQL has answered since the session last cleared it.
type result struct {
	err   *mtm.Error // the first error that PostgreSQL has returned, or nil
	raw   []byte     // the first error, encoded as an ErrorResponse message
	shown bool       // the first error was already forwarded to the client
	catch bool       // withhold the client's first error while it has seen none of the response, so that a retry can drop it

	done  bool   // a statement of the client is complete
	tag   string // the command tag of the last statement that the gateway ran for itself
	value string // the first column of the last row that a query of the gateway's own has returned
	ended bool   // the gateway's COMMIT or PREPARE TRANSACTION is complete, but its ReadyForQuery has not arrived yet
}

// failure returns the result that the session would have recorded if PostgreSQL had answered one of the gateway's statements with the error e.
func failure(e *mtm.Error) result { return result{err: e, raw: wire.AppendError(nil, 'E', "ERROR", e)} }

// run queues the gateway's own SQL statements for PostgreSQL, and then calls next. A step that is Go code (a Job) instead of SQL is executed at its
// position, unless an earlier message has failed.
func (s *Session) run(steps []plan.Step, owner backend.Owner, next func()) {
	for i, step := range steps {
		if step.Job == nil {
			s.add(owner, step)
		} else if !s.willSkip() {
			s.call(Run{step.Job}, func(r Result) {
				if r.Err != nil && !s.willSkip() {
					s.pg.AddError(r.Err, owner)
				}
				s.run(steps[i+1:], owner, next)
			})
			return
		}
	}
	s.then(next)
}

// willSkip reports whether PostgreSQL will skip messages that are queued now, because an earlier one has failed or is certain to fail.
func (s *Session) willSkip() bool {
	owed := s.pg.Owed()
	return s.pg.Mode == backend.Skipping || len(owed) > 0 && owed[len(owed)-1].Err != nil
}

// add queues the gateway's own SQL statements for PostgreSQL; owner says who receives their responses. None of the steps may be Go code (a Job).
func (s *Session) add(owner backend.Owner, steps ...plan.Step) {
	for _, step := range steps {
		if step.Flags&plan.Token != 0 {
			step.Params = append(step.Params[:len(step.Params):len(step.Params)], s.env.Token())
		}
		if inner := s.inner(); inner != nil { // the hook has planner settings of its own, and prepares nothing
			inner.steps = append(inner.steps, step)
			s.pg.AddStep(step, owner)
			continue
		}
		if step.Flags&plan.Pinned != 0 {
			s.pg.AddStep(plan.Pin, owner)
		}
		if step.Flags&plan.Token != 0 && s.pg.Keeps(step.Name) {
			s.pg.AddStep(plan.CheckOwn.With(step.Name), owner)
		}
		if s.pg.AddStep(step, owner); step.Flags&plan.Pinned != 0 {
			s.pg.AddStep(plan.Unpin, owner)
		}
	}
}

// sync queues a Sync if one is needed, and enters next when PostgreSQL has answered everything. owner receives an error that the Sync itself
// raises.
func (s *Session) sync(owner backend.Owner, next func()) {
	s.pg.AddSync(owner)
	s.await(forReady, next)
}

// ask runs steps followed by a Sync, hidden from the client, and then enters next with their result in s.result.
func (s *Session) ask(next func(), steps ...plan.Step) {
	s.result = result{}
	s.pg.Enclose()
	s.run(steps, backend.Gateway, func() { s.sync(backend.Gateway, next) })
}

// tries is how often the session attempts an essential statement, such as ROLLBACK. A cancel request or the client's statement_timeout can make an
// attempt fail.
const tries = 10

// askUntil repeats step until done returns true, and then enters next. It ends the session if the step keeps failing.
func (s *Session) askUntil(step plan.Step, done func() bool, next func()) {
	var try func(n int)
	try = func(n int) {
		switch {
		case done():
			s.then(next)
		case n > tries:
			closer{s}.fail(s.result.err)
		default:
			s.ask(func() { try(n + 1) }, step)
		}
	}
	try(0)
}

// rollback ends the block in PostgreSQL, if there still is one. The client is not told.
func (s *Session) rollback(next func()) {
	s.forgetOrigin(func() {
		s.askUntil(plan.Rollback, func() bool { return s.plan.Status == plan.Idle && !s.plan.Began }, func() {
			s.leaveHook()
			s.chores(0, next)
		})
	})
}

// forgetOrigin keeps the rollback of the open block from advancing the session's replication origin.
func (s *Session) forgetOrigin(next func()) {
	if !s.plan.TracksOrigin() || s.plan.Status != plan.InBlock {
		next()
		return
	}
	s.plan.Lingered = true // a retry would lack the position
	s.ask(next, plan.ForgetOrigin)
}

// chores runs the housekeeping that the session's plug-ins, from index first on, have to do after a transaction has ended, and then calls next.
func (s *Session) chores(first int, next func()) {
	for i := first; i < len(s.plan.Features); i++ {
		if job := s.plan.Features[i].Chore(&s.plan.State, plan.AfterTransaction); job != nil {
			s.call(Run{job}, func(Result) { s.chores(i+1, next) })
			return
		}
	}
	if s.tellDraws(true, func() { s.chores(len(s.plan.Features), next) }) {
		return
	}
	s.leaveTurn() // last, so that the next holder finds the transaction's locks free
	s.then(next)
}

func (s *Session) micros() uint64 { return uint64(s.env.Now().UnixMicro()) }
