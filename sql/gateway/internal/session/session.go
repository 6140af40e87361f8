package session

import (
	"time"

	"mtm"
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
	// Dismissal returns the error with which the session must end before it runs anything more, or nil. idle is true if it has no transaction.
	Dismissal(idle bool) *mtm.Error
	// MayCancelSlow tries to take one of the node's few slots for cancelling a slow statement, and reports whether it got one (see Signals.Slow).
	MayCancelSlow() bool
	Count(Counter)
}

// Config is what a session starts with.
type Config struct {
	Env      Env
	Features []plan.Feature
	Settings plan.Settings
	ReadOnly bool // the client's default_transaction_read_only
	Retries  int  // how often a Wrapped request is run again after a conflict
}

// Session is the state machine for one client and its connection to PostgreSQL. It is not safe for concurrent use.
type Session struct {
	env     Env
	retries int

	next  func() // the state that runs next
	waits wait   // the event that next waits for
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
	cancel   cancellation
	commit   *distribution // the commit in progress; nil unless the session has a permit or awaits an outcome
	trial    *trial        // the statement that is running under a plan.Trial, or nil
	loneBind *loneBind     // the last Bind, if it came without its Execute, or else nil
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
	s := &Session{env: c.Env, retries: c.Retries, names: newNames()}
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
	forClient       // more bytes from the client, or pending work such as an abort
	forTaken        // the driver has taken all output that is due to the client
	forRelay        // a long message of the client has been forwarded completely
	forReady        // every outstanding ReadyForQuery
	forAnswers      // every outstanding response, or an error after which PostgreSQL skips the rest
	forCopy         // every outstanding response, an error, or the start of COPY FROM STDIN
	forOrder        // the coordinator's order for the held-open transaction
	forCancels      // all cancel requests have reached PostgreSQL
	forReturn       // the result of a Call
	forEver         // the session is closed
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
		default:
			if s.waits == forReady && s.pg.Mode == backend.Skipping && !relaying {
				s.pg.AddSync(backend.Gateway) // a step has failed, and PostgreSQL has skipped the Query behind it
			}
			if usesBackend || relaying {
				s.pg.Release()
			}
			return
		}
	}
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
	err   *mtm.Error // the first error
	raw   []byte     // err as an ErrorResponse message
	shown bool       // err was forwarded to the client
	catch bool       // withhold the client's first error while its whole response is held back, to allow a retry

	done  bool   // a statement of the client is complete
	tag   string // the command tag of the gateway's last step
	value string // the first column of the last row of a step
	ended bool   // a step has just ended the transaction, and its ReadyForQuery has not arrived yet
}

// failure is the result of a step that has failed with e.
func failure(e *mtm.Error) result { return result{err: e, raw: wire.AppendError(nil, 'E', "ERROR", e)} }

// run queues steps for PostgreSQL, and then enters next. A step that is a Job is executed at its position, unless an earlier message has failed.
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

// add queues steps for PostgreSQL. None of them may be a Job.
func (s *Session) add(owner backend.Owner, steps ...plan.Step) {
	for _, step := range steps {
		if step.Flags&plan.Token != 0 {
			step.Params = append(step.Params[:len(step.Params):len(step.Params)], s.env.Token())
		}
		if step.Flags&plan.Pinned != 0 {
			s.pg.AddStep(plan.Pin, owner)
			s.pg.AddStep(step, owner)
			step = plan.Unpin
		}
		s.pg.AddStep(step, owner)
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
	s.askUntil(plan.Rollback, func() bool { return s.plan.Status == plan.Idle && !s.plan.Began }, func() { s.chores(0, next) })
}

// chores runs the after-transaction jobs of the features from index first on, and then enters next.
func (s *Session) chores(first int, next func()) {
	for i := first; i < len(s.plan.Features); i++ {
		if job := s.plan.Features[i].Chore(&s.plan.State, plan.AfterTransaction); job != nil {
			s.call(Run{job}, func(Result) { s.chores(i+1, next) })
			return
		}
	}
	s.then(next)
}

func (s *Session) micros() uint64 { return uint64(s.env.Now().UnixMicro()) }
