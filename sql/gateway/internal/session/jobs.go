package session

import (
	"mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// Jobs is the inputs of a Session that come from the Job that it has called. They are the methods of plan.Conn. One that has no result of
// its own gives it by Answer.
type Jobs struct{ s *Session }

// Jobs gives them.
func (s *Session) Jobs() Jobs { return Jobs{s} }

// jobState says whether the Job that runs waits for the session.
type jobState uint8

const (
	jobWorks jobState = iota
	jobAsks
	jobAnswered
)

// errLost is the result of a request when the connection to PostgreSQL has ended.
var errLost = &mtm.Error{Code: mtm.CodeConnectionLost, Msg: "connection to PostgreSQL was lost"}

// serve enters the state that serves a request.
func (j Jobs) serve(state func()) {
	j.s.calls.job, j.s.history.opening = jobAsks, plan.Step{}
	if j.s.then(state); j.s.end.cause != nil {
		j.s.then(closer{j.s}.lost)
	}
	j.s.advance()
}

func (j Jobs) answer(r Result) {
	j.s.calls.job, j.s.calls.answer = jobAnswered, r
	j.s.await(forReturn, nil)
}

func (j Jobs) answerAsked() { j.answer(Result{Value: j.s.result.value, Err: j.s.result.err}) }

func (j Jobs) answerWith(e *mtm.Error) { j.answer(Result{Err: e}) }

// Answer gives the result of the last request, once.
func (j Jobs) Answer() (Result, bool) {
	if j.s.calls.job != jobAnswered {
		return Result{}, false
	}
	j.s.calls.job = jobWorks
	return j.s.calls.answer, true
}

// Ask is plan.Conn.Ask.
func (j Jobs) Ask(steps []plan.Step) { j.serve(func() { j.s.ask(j.answerAsked, steps...) }) }

// Probe is plan.Conn.Probe.
func (j Jobs) Probe(steps []plan.Step) {
	j.serve(func() {
		j.s.result.value = ""
		j.s.add(backend.Exposed, steps...)
		j.s.pg.AddFlush()
		j.s.await(forAnswers, j.answerAsked)
	})
}

// Commit is plan.Conn.Commit.
func (j Jobs) Commit(r plan.Request) {
	j.serve(func() { j.s.commitBlock(commit{Request: r, next: func(o outcome) { j.answerWith(o.err) }}) })
}

// Rollback is plan.Conn.Rollback.
func (j Jobs) Rollback() { j.serve(func() { j.s.rollback(func() { j.answerWith(nil) }) }) }

// Restart is plan.Conn.Restart.
func (j Jobs) Restart() {
	j.serve(func() {
		j.s.conflict.cause, j.s.plan.Block = nil, plan.Block{}
		j.s.yield(func(e *mtm.Error) {
			if e != nil {
				j.answerWith(e)
				return
			}
			j.s.admit(Admit{Lease: true}, j.answerWith)
		})
	})
}

// BeginWait precedes the wait of plan.Conn.Await.
func (j Jobs) BeginWait() { j.s.calls.interruptible = true }

// EndWait follows it, and gives the error with which the transaction was aborted or the session has ended, if so.
func (j Jobs) EndWait() *mtm.Error {
	s := j.s
	s.calls.interruptible = false
	switch {
	case s.end.cause != nil:
		s.calls.returns[0] = func(Result) { closer{s}.close() }
		return errLost
	case s.conflict.aborting():
		return s.conflict.takeCause(s.micros(), s.env.Now())
	}
	return nil
}

// Warn is plan.Conn.Warn.
func (j Jobs) Warn(e *mtm.Error) {
	severity := "WARNING"
	if e.Code == mtm.CodeSuccess {
		severity = "NOTICE"
	}
	j.s.out.Add(wire.AppendError(nil, 'N', severity, e))
}

// State is plan.Conn.State.
func (j Jobs) State() plan.State { return j.s.plan.State }
