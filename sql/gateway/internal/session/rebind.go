package session

import (
	"slices"

	"mtm/sql/gateway/internal/backend"
)

// loneBind is a copy of a client's Bind that arrived without its Execute. It can be sent again to repeat the statement, as long as nothing has been
// run, closed or prepared since.
type loneBind struct {
	message
	bytes []byte
}

// noteBind saves a copy of m if it is a client's Bind whose Execute comes in a later batch. Repeating a statement such as SELECT FOR UPDATE after a
// conflict needs that Bind again. Any other client message but a Describe discards the copy.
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

// bindOf returns the Bind that can be sent again to recreate the portal of messages[at]. It returns nil if there is no such Bind, or if
// messages[at] is not the portal's first Execute.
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
				return nil // the Bind's prepared statement has since been closed or replaced
			}
			return m
		case m.typ == 'B', m.typ == 'E':
			return nil
		}
	}
	return nil
}
