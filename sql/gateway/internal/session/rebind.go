package session

import (
	"slices"

	"mtm/sql/gateway/internal/backend"
)

// loneBind is a Bind of the client whose Execute did not come with it. It can be sent again while nothing has run or been closed since,
// and no statement has been prepared.
type loneBind struct {
	message
	bytes []byte
}

// noteBind keeps Session.loneBind up to date. m is about to be sent.
func (s *Session) noteBind(m *message) {
	r := &s.request
	switch {
	case m.owner != backend.Client, m.typ == 'D':
	case m.typ == 'B' && !m.long && !r.executesAfter(m):
		s.loneBind = &loneBind{*m, slices.Clone(r.bytes[m.at : m.at+m.n])}
	default:
		s.loneBind = nil
	}
}

func (r *request) executesAfter(bind *message) bool {
	for i := len(r.messages) - 1; i >= 0 && r.messages[i].at > bind.at; i-- {
		if r.messages[i].typ == 'E' {
			return true
		}
	}
	return false
}

// bindOf is the Bind that can be sent again for messages[at], if that is the first Execute of its portal; nil: there is none.
func (s *Session) bindOf(messages []message, at int) *message {
	r, run := &s.request, &messages[at]
	if run.typ != 'E' {
		return nil
	}
	if lone := s.loneBind; lone != nil && lone.name == run.name {
		bind := lone.message
		bind.at, r.bytes = len(r.bytes), append(r.bytes, lone.bytes...)
		return &bind
	}
	for i := at - 1; i >= 0; i-- {
		switch m := &messages[i]; {
		case m.name != run.name:
		case m.typ == 'B' && !m.long && !r.replaces():
			if slices.ContainsFunc(messages[i+1:at], func(o message) bool { name, sets, _ := o.about(); return sets && name == m.source }) {
				return nil // its statement is gone
			}
			return m
		case m.typ == 'B', m.typ == 'E':
			return nil
		}
	}
	return nil
}
