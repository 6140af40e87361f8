package session

import (
	"slices"

	"mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// direct groups the states of a request that runs without a transaction block of the gateway's around it.
type direct struct {
	*Session
	way plan.Way
}

func (s direct) start() {
	if s.way != plan.Unguarded || !s.request.stmts[0].Has(statement.Fires) {
		s.send()
		return
	}
	s.ask(func() { // a user's event trigger may write
		if s.result.value == "f" {
			s.send()
			return
		}
		startWrapped(s.Session)
	}, plan.EventTriggers)
}

func (s direct) send() {
	s.result = result{catch: s.way == plan.Guarded}
	switch s.way {
	case plan.Guarded:
		s.out.Hold(reply.Answer)
	case plan.Unguarded: // receiver.receive turns the read-only default on again after the request
		s.add(backend.Gateway, plan.GuardOff)
		s.pg.AddSync(backend.Gateway)
	}
	s.sendRequest(s.request.messages, nil, func() { s.sync(backend.Exposed, s.answered) })
}

// sendRequest sends the messages of a request that is not Stepwise, preceded by the Before steps of its plans and followed by their After steps.
// The steps in first run before all of those.
func (s *Session) sendRequest(messages []message, first []plan.Step, next func()) {
	r := &s.request
	var after []plan.Step
	r.finally = nil
	for i := range r.plans {
		p := &r.plans[i]
		if first, after = append(first, p.Before...), append(after, p.After...); p.Finally != nil {
			r.finally = append(r.finally, p.Finally)
		}
	}
	if len(first)+len(after) == 0 {
		s.sendMessages(messages, next)
		return
	}
	s.run(first, backend.Exposed, func() {
		s.sendMessages(messages, func() { s.run(after, backend.Exposed, next) })
	})
}

// sendMessages sends the request's messages. If the request has a single statement with a plan.Trial, that statement runs as a trial, which can
// undo and repeat it.
func (s *Session) sendMessages(messages []message, next func()) {
	plans := s.request.plans
	if len(plans) != 1 || plans[0].Trial == nil || !plans[0].Where.Open() {
		sender{s}.sendAll(messages, next)
		return
	}
	at := slices.IndexFunc(messages, func(m message) bool { return m.to > m.from })
	sender{s}.sendAll(messages[:at], func() {
		s.try(&plans[0], messages, at, func() {
			if s.result.err != nil {
				s.then(next)
				return
			}
			sender{s}.sendAll(messages[at+1:], next)
		})
	})
}

func (s direct) answered() {
	r := s.result
	if s.way == plan.Guarded && r.err != nil && r.err.Code == mtm.CodeReadOnly {
		for _, st := range s.request.stmts {
			if st.Kind == statement.Read {
				st.MarkWrote()
			}
		}
		if !r.shown {
			s.env.Count(Repeated)
			w := &wrapped{s: s.Session, sentBefore: true} // the response to the read-only attempt is still held back
			w.start()
			return
		}
	}
	if s.way == plan.Guarded && !r.shown {
		s.out.Add(r.raw)
	}
	s.finish()
}

// replace runs the job that takes the place of the request's only statement, which is its last message.
func (s direct) replace() {
	r := &s.request
	sender{s.Session}.sendAll(r.messages[:len(r.messages)-1], func() {
		s.sync(backend.Exposed, func() {
			if s.result.err != nil {
				s.finish()
			} else {
				s.call(Run{r.plans[0].Instead}, s.replaced)
			}
		})
	})
}

func (s direct) replaced(job Result) {
	switch r := &s.request; job.Err {
	case plan.ErrDeclined:
		// Run the statement normally, as a simple Query, whose response looks like that to an Execute and a Sync.
		r.form, r.messages = plan.Query, append(r.messages[:0], message{typ: 'Q', to: 1})
		r.plans[0].Action = plan.Send
		if way := s.plan.Way(r.form, r.plans, false); way == plan.Unguarded || way == plan.Forward {
			direct{s.Session, way}.start()
		} else {
			startWrapped(s.Session)
		}
		return
	case nil:
		s.out.Add(wire.AppendComplete(nil, r.plans[0].Tag))
	default:
		s.tell(job.Err)
	}
	s.finish()
}
