package session

import (
	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// Jobs is the interface through which a running plan.Job makes requests to its Session. The methods mirror those of plan.Conn. Those that return
// nothing deliver their result later, through Answer.
type Jobs struct {
	s *Session
	// depth tells the job from one that runs on its behalf, as part of a commit that it has asked for.
	depth int
}

// Jobs returns the interface through which a plug-in's blocking work (a plan.Job) runs SQL, commits or rolls back in the session s.
func (s *Session) Jobs() Jobs { return Jobs{s, len(s.calls.returns)} }

// jobState tracks Go code that runs its own SQL in the session (a plan.Job): the code is running, waits for its query or commit, or can fetch the
// result.
type jobState uint8

const (
	jobWorks jobState = iota
	jobAsks
	jobAnswered
)

// errLost is the result of a Job's request when the connection to PostgreSQL has ended.
var errLost = &mtm.Error{Code: mtm.CodeConnectionLost, Msg: "connection to PostgreSQL was lost"}

// serve has the session run state, a function that carries out a query, commit or rollback for the gateway's blocking Go code (a plan.Job). That code
// gets an error instead if the connection to PostgreSQL is gone.
func (j Jobs) serve(state func()) {
	j.s.calls.job, j.s.history.opening = jobAsks, plan.Step{}
	if j.s.then(state); j.s.end.cause != nil {
		j.s.then(closer{j.s}.lost)
	}
	j.s.advance()
}

func (j Jobs) answer(r Result) {
	j.s.calls.job, j.s.calls.answer, j.s.calls.answered = jobAnswered, r, j.depth
	j.s.await(forReturn, nil)
}

func (j Jobs) answerAsked() { j.answer(Result{Value: j.s.result.value, Err: j.s.result.err}) }

func (j Jobs) answerWith(e *mtm.Error) { j.answer(Result{Err: e}) }

// Answer returns the result of the last SQL query, commit or other request that blocking Go code (a plan.Job) has made to the session. It returns
// false while the result is not ready, and after it has been fetched.
func (j Jobs) Answer() (Result, bool) {
	if j.s.calls.job != jobAnswered || j.s.calls.answered != j.depth {
		return Result{}, false
	}
	j.s.calls.job = jobWorks
	return j.s.calls.answer, true
}

// Ask starts to run the gateway's own SQL statements, followed by a Sync. The caller fetches the result or error with Answer; the client sees
// neither.
func (j Jobs) Ask(steps []plan.Step) { j.serve(func() { j.s.ask(j.answerAsked, steps...) }) }

// Probe starts to run SQL statements for blocking Go code (a plan.Job) in the middle of the client's pipeline, without a Sync, which would end an
// implicit transaction. An error goes to the client, since PostgreSQL skips the client's messages after it (plan.Conn.Probe).
func (j Jobs) Probe(steps []plan.Step) {
	j.serve(func() {
		j.s.result.value = ""
		j.s.add(backend.Exposed, steps...)
		j.s.pg.AddFlush()
		j.s.await(forAnswers, j.answerAsked)
	})
}

// Commit starts plan.Conn.Commit: it commits the open block.
func (j Jobs) Commit(r plan.Request) {
	j.serve(func() { j.s.commitBlock(commit{Request: r, next: func(o outcome) { j.answerWith(o.err) }}) })
}

// Rollback starts plan.Conn.Rollback: it rolls back the open block, if there is one.
func (j Jobs) Rollback() { j.serve(func() { j.s.rollback(func() { j.answerWith(nil) }) }) }

// Restart precedes each attempt of a transaction that the gateway runs for itself (plan.Conn.Restart). It fails if the client has
// cancelled, or the node may not serve clients now.
func (j Jobs) Restart() {
	j.serve(func() {
		j.s.conflict.cause, j.s.plan.Block = nil, plan.Block{}
		if j.s.cancel.byClient {
			j.answerWith(errCanceled)
			return
		}
		j.s.admit(Admit{Lease: true}, j.answerWith)
	})
}

// BeginWait marks the start of a wait outside PostgreSQL, such as for another node's lock, which a cancel request or an abort may interrupt.
func (j Jobs) BeginWait() { j.s.calls.interruptible = true }

// EndWait marks the end of a Job's wait in plan.Conn.Await. It returns an error if the transaction was aborted or the session ended meanwhile.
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

// Warn sends e to the client as a WARNING, or as a NOTICE if its code means success.
func (j Jobs) Warn(e *mtm.Error) {
	severity := "WARNING"
	if e.Code == mtm.CodeSuccess {
		severity = "NOTICE"
	}
	j.s.out.Add(wire.AppendError(nil, 'N', severity, e))
}

// State returns a copy of the session's plan.State.
func (j Jobs) State() plan.State { return j.s.plan.State }
