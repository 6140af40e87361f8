package session

import (
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/reply"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// direct runs a client's request without opening a transaction block around it, as for a read or a statement in the client's own block.
type direct struct {
	*Session
	way plan.Way
}

func (s direct) start() {
	if s.way != plan.Unguarded || !s.request.stmts[0].Has(statement.Fires) {
		s.send()
		return
	}
	// PostgreSQL refuses this statement in read-only mode, so it would run without the gateway's protection against unreplicated writes, and could
	// fire an event trigger that writes. If the user has one, run the statement in a block that the gateway replicates.
	s.ask(func() {
		if s.result.value == "f" {
			s.send()
			return
		}
		startWrapped(s.Session)
	}, plan.EventTriggers)
}

func (s direct) send() {
	s.result = result{catch: s.way == plan.Guarded}
	s.request.underGuard = s.way == plan.Guarded || s.way == plan.Forward && s.plan.Status == plan.Idle
	switch s.way {
	case plan.Guarded:
		s.out.Hold(reply.Answer)
	case plan.Unguarded:
		// PostgreSQL refuses this statement under default_transaction_read_only, which the gateway keeps on to prevent unreplicated writes. Turn the
		// setting off; receiver.receive turns it on again after the request.
		s.add(backend.Gateway, plan.GuardOff)
		s.pg.AddSync(backend.Gateway)
	}
	s.sendRequest(s.request.messages, nil, func() { s.sync(backend.Exposed, s.answered) })
}

// sendRequest sends a request's messages to PostgreSQL all together, with the gateway's own SQL that its plans put before and after them. The
// statements in first go ahead of everything.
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

// sendMessages sends the request's messages to PostgreSQL. A single statement that may have to be undone and repeated, such as SELECT FOR UPDATE, is
// sent through Session.try, which does that.
func (s *Session) sendMessages(messages []message, next func()) {
	plans := s.request.plans
	if len(plans) != 1 || plans[0].Trial == nil || !plans[0].Where.Open() {
		sender{s}.sendAll(messages, next)
		return
	}
	at := slices.IndexFunc(messages, func(m message) bool { return m.to > m.from })
	rest := func() {
		if s.result.err != nil {
			s.then(next)
			return
		}
		sender{s}.sendAll(messages[at+1:], next)
	}
	sender{s}.sendAll(messages[:at], func() {
		s.hook(&messages[at], func() {
			if s.hooksOf(&messages[at]) != nil {
				sender{s}.sendAll(messages[at:], next)
			} else {
				s.try(&plans[0], messages, at, rest)
			}
		})
	})
}

func (s direct) answered() {
	r := s.result
	s.request.underGuard = false
	if s.way == plan.Guarded && r.err != nil && r.err.Code == mtm.CodeReadOnly {
		for _, st := range s.request.stmts {
			if st.Kind == statement.Read {
				st.MarkWrote()
			}
		}
		if !r.shown {
			s.env.Count(Repeated)
			// What looked like a read has tried to write, and the client has seen nothing of that attempt. Repeat the request in a writable
			// transaction block.
			w := &wrapped{s: s.Session, sentBefore: true}
			w.start()
			return
		}
	}
	if s.way == plan.Guarded && !r.shown {
		s.out.Add(r.raw)
	}
	s.finish()
}

// replace runs Go code (Plan.Instead) in place of the request's only statement, one such as CREATE INDEX CONCURRENTLY that cannot be replicated as it
// is. The messages before that statement, such as its Parse and Bind, still go to PostgreSQL.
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
		// The Go code that was to replace a statement such as CLUSTER has declined, so run the client's statement in the ordinary way. It goes as a
		// simple Query, whose response looks like that to an Execute and a Sync.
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
