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

// Env answers what a session asks of its node. No method blocks.
type Env interface {
	Now() time.Time
	Node() plan.Node
	Split(text string) ([]*statement.Statement, bool)
	Token() string
	Pace() Pace
	// Dismissal is why the session must end before it runs anything more; nil: it need not. idle: it has no transaction.
	Dismissal(idle bool) *mtm.Error
	// MayCancelSlow takes one of the node's few turns to cancel a slow statement. See Signals.Slow.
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

// Session is one client and its connection to PostgreSQL. It is not safe for concurrent use.
type Session struct {
	env     Env
	retries int

	next  func() // the state
	waits wait   // what it waits for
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
	commit   *distribution // nil: the session has no permit, and waits for no outcome
	trial    *trial        // nil: no statement is being tried
	loneBind *loneBind     // nil: there is none
	history  history
	end      ending

	noticesDue time.Time // when held notices go ahead; zero: none are held
}

// bound is the states through which every request passes. A method value costs an allocation, so these are made once.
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

// wait is what a state waits for.
type wait uint8

const (
	forNothing wait = iota
	forClient       // more of the client's bytes, or a reason to act unasked
	forTaken        // the driver has taken what the client is due
	forRelay        // a long message of the client has been passed on
	forReady        // every ReadyForQuery that is owed
	forAnswers      // every answer that is owed, or an error after which PostgreSQL skips the rest
	forCopy         // likewise, or the beginning of COPY FROM STDIN
	forOrder        // an order for the transaction that is held open
	forCancels      // no cancel request is on its way
	forReturn       // the result of a Call
	forEver         // the session is closed
)

// await enters the state next, once w has come.
func (s *Session) await(w wait, next func()) { s.waits, s.next = w, next }

// then enters the state next at once.
func (s *Session) then(next func()) { s.await(forNothing, next) }

// advance runs states until one has to wait.
func (s *Session) advance() {
	for {
		closer{s}.evict()
		relaying := s.in.relay(&s.pg)
		usesBackend := s.waits == forClient || s.waits >= forRelay && s.waits <= forOrder
		switch {
		case !relaying && s.hasCome():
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

// hasCome reports whether the wait is over.
func (s *Session) hasCome() bool {
	switch s.waits {
	case forClient:
		due := s.in.stirred || s.conflict.rollbackDue && s.pg.Idle()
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
	raw   []byte     // the same, as a message
	shown bool       // the client has it
	catch bool       // the client is not given an error of its own while its whole answer is held back

	done  bool   // a statement of the client is complete
	tag   string // of the last step
	value string // the first column of the last row of a step
	ended bool   // the last that completed was a step that ended the transaction, and its ReadyForQuery has not come
}

// failure is the result of a step that has failed with e.
func failure(e *mtm.Error) result { return result{err: e, raw: wire.AppendError(nil, 'E', "ERROR", e)} }

// run adds steps to what goes to PostgreSQL. It calls their jobs on the way, unless something has failed.
func (s *Session) run(steps []plan.Step, owner backend.Owner, next func()) {
	for i, step := range steps {
		if step.Job == nil {
			s.add(owner, step)
		} else if !s.doomed() {
			s.call(Run{step.Job}, func(r Result) {
				if r.Err != nil && !s.doomed() {
					s.pg.AddError(r.Err, owner)
				}
				s.run(steps[i+1:], owner, next)
			})
			return
		}
	}
	s.then(next)
}

// doomed reports whether PostgreSQL will skip what is added now.
func (s *Session) doomed() bool {
	owed := s.pg.Owed()
	return s.pg.Mode == backend.Skipping || len(owed) > 0 && owed[len(owed)-1].Err != nil
}

// add is run for steps that are no jobs.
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

// sync waits for all answers, behind a Sync if one is needed. owner gets an error that comes instead of its ReadyForQuery.
func (s *Session) sync(owner backend.Owner, next func()) {
	s.pg.AddSync(owner)
	s.await(forReady, next)
}

// ask runs steps by themselves. Their answer is in s.result.
func (s *Session) ask(next func(), steps ...plan.Step) {
	s.result = result{}
	s.run(steps, backend.Gateway, func() { s.sync(backend.Gateway, next) })
}

// tries is how often a step is sent that must not be missing. A cancel request, or the client's statement_timeout, can hit it.
const tries = 10

// insist asks step until done, and ends the session if it keeps failing.
func (s *Session) insist(step plan.Step, done func() bool, next func()) {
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
	s.insist(plan.Rollback, func() bool { return s.plan.Status == plan.Idle && !s.plan.Began }, func() { s.chores(0, next) })
}

// chores runs what the features, from the first-th on, have to do after a transaction.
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
