package session

import (
	"cmp"
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/procedure"
	"mtm/sql/statement"
)

// A request with a CALL or DO that may commit runs as any other, but its transaction stays bare (backend.Line.Bare) for as long as it can. While
// it is, the session binds only statements that end no transaction, and those whose code has hooks (package procedure).

// hooked is the text with which a client's CALL or DO runs code with hooks.
type hooked struct {
	*procedure.Hooks
	text     string
	position func(int) int
}

// unguard tells next whether the transaction of messages is to begin bare, and if so has turned the read-only default off. receiver.receive turns
// it on again.
func (s *Session) unguard(messages []message, next func(bare bool, e *mtm.Error)) {
	if !slices.ContainsFunc(messages, s.mayCommit) {
		next(false, nil)
		return
	}
	s.ask(func() {
		e := plan.Bare(s.result.err)
		if s.cancel.byClient {
			e = cmp.Or(e, errCanceled)
		}
		next(s.result.value != "", e)
	}, plan.Unguard)
}

// beginBare begins the transaction in place of a BEGIN.
func (s *Session) beginBare() {
	s.pg.BeginBare()
	s.plan.Completed("BEGIN", false)
	s.history.beganAt = s.env.Now()
}

// statementOf returns the statement for which m makes a portal, if it is a Bind, or a Query with no other statement.
func (s *Session) statementOf(m *message) (plan.Statement, bool) {
	switch {
	case m.typ == 'Q' && len(s.request.stmts) == 1:
		return s.request.stmts[0], true
	case m.typ == 'B' && m.prepared != nil:
		return m.prepared.Statement, true
	}
	return plan.Unread, false
}

func (s *Session) mayCommit(m message) bool {
	st, ok := s.statementOf(&m)
	return ok && s.plan.MayCommit(st)
}

// hook sets m.hooked if m makes a portal in a bare transaction for a statement that may commit, or for a call that comes before one. Then it
// calls next.
func (s *Session) hook(m *message, next func()) {
	st, ok := s.statementOf(m)
	if !ok || !s.pg.Bare() || m.hooked != nil || s.willSkip() || !st.MayCall() {
		next()
		return
	}
	precedes := slices.ContainsFunc(s.request.messages, func(later message) bool { return later.at > m.at && s.mayCommit(later) })
	if !precedes && !s.plan.MayCommit(st) {
		next()
		return
	}
	text, position := patched(st.Source, 0, len(st.Source), s.plan.Patches(st))
	call, ok := procedure.Read(text, st.Kind != statement.Unknown)
	without := func(e *mtm.Error) {
		if s.pg.Enclose(); e != nil && mtm.SafeToRetry(e) {
			s.request.unhooked = e
		} else if e != nil {
			s.pg.AddError(e, backend.Client)
		}
		next()
	}
	if !ok {
		without(nil)
		return
	}
	s.add(backend.Exposed, call.Probe())
	s.pg.AddFlush()
	s.await(forAnswers, func() {
		settings, then := s.plan.Settings, s.plan.Settings.Lexing()
		if m.prepared != nil {
			then = m.prepared.Lexing
		}
		if s.willSkip() || call.Probed(s.result.value, &settings) != nil || !settings.Hookable(st, then) {
			without(nil)
			return
		}
		node := s.plan.Node
		call.Always, call.Redirects = precedes, func(function string) bool { return node.ClusterLocks && !node.Catalog.Has(function) }
		s.call(CopyProcedures{&call}, func(r Result) {
			if s.cancel.byClient {
				r.Err = errCanceled
			}
			if r.Err != nil || r.Hooks == nil {
				without(r.Err)
				return
			}
			s.add(backend.Exposed, procedure.SeeCopies)
			text, inner := patched(text, 0, len(text), r.Hooks.Patches)
			if m.hooked = (&hooked{r.Hooks, text, inner}); position != nil {
				m.hooked.position = func(n int) int { return position(inner(n)) }
			}
			next()
		})
	})
}

// hooksOf returns the hooks of the statement that m runs, or nil.
func (s *Session) hooksOf(m *message) *hooked {
	switch m.typ {
	case 'E':
		return s.request.hookedPortals[m.name]
	case 'Q':
		return m.hooked
	}
	return nil
}

// sendHooked sends m, and returns true, if it has hooks. It encloses a bare transaction before any other statement that might end it.
func (s sender) sendHooked(m *message, e backend.Expect) bool {
	r, h := &s.request, m.hooked
	if m.hooked = nil; m.typ == 'B' {
		delete(r.hookedPortals, m.name)
	}
	if h == nil {
		if st, ok := s.statementOf(m); m.typ == 'F' || m.typ == 'B' && (!ok || !st.RunsBare()) {
			s.pg.Enclose()
		}
		return false
	}
	if r.hooks = h.Hooks; m.typ == 'Q' {
		delete(s.names.statements, "")
		s.pg.AddSingle(h.text, e)
		return true
	}
	if r.hookedPortals == nil {
		r.hookedPortals = map[string]*hooked{}
	}
	r.hookedPortals[m.name], s.names.portals[m.name] = h, m.prepared
	bind := backend.Expect{Op: 'B', Owner: m.owner, Name: m.name, Prepared: m.was}
	s.pg.AddRebound(h.text, m.prepared.ParameterTypes, h.position, r.bytes[m.at:m.at+m.n], bind)
	if m.long {
		s.in.flow = passed
	}
	return true
}
