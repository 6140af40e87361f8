package gateway

import (
	"slices"

	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// hidden is a text in which catalogs were replaced by what they hold without rows of mtm's own.
type hidden struct {
	text    string // as the client sent it
	patches []statement.Patch
}

func newHidden(text string, patches []statement.Patch) *hidden { return &hidden{text, patches} }

// hideOurs makes the Query in session.batch one that shows nothing of mtm in the catalog.
func (s *session) hideOurs(stmts []*statement.Statement, text string) {
	var h *hidden
	for _, st := range stmts {
		patches := s.patches(st, st.Hide)
		if len(patches) > 0 && h == nil {
			h = newHidden(text, nil)
		}
		if h != nil {
			h.patches = append(h.patches, patches...)
		}
	}
	if h != nil {
		s.batch = wire.AppendQuery(s.batch[:0], statement.Apply(text, h.patches))
	}
	s.mu.Lock()
	s.unit.hide = h
	s.mu.Unlock()
}

// hidePiece is the text of one statement of several, which is run by itself.
func (s *session) hidePiece(st *statement.Statement, text string) string {
	piece := st.Text(text)
	var hide []statement.Patch
	if st.Kind == statement.Write {
		hide = st.Hide
	}
	patches := slices.Clone(s.patches(st, hide))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unit.hide = nil
	if len(patches) == 0 {
		return piece
	}
	for i := range patches {
		patches[i].At -= st.Start
	}
	s.unit.hide = newHidden(piece, patches)
	return statement.Apply(piece, patches)
}

// ddlText is what the other nodes are told of a DDL statement.
func ddlText(st *statement.Statement, text string) string {
	return statement.Apply(text, st.Hide)[st.Start:st.End]
}

// position says where in the client's text that is what PostgreSQL calls position n, both in characters from 1.
func (h *hidden) position(n int) int {
	before, done := 0, 0 // characters of the text sent, bytes of the client's
	for _, p := range h.patches {
		before += wire.Characters(h.text[done:p.At])
		if n-1 < before {
			break
		}
		long, short := wire.Characters(p.Text), wire.Characters(h.text[p.At:p.At+p.Len])
		if n-1 < before+long {
			return n - (n - 1 - before) // the name itself
		}
		n -= long - short
		before += short
		done = p.At + p.Len
	}
	return n
}

// asSent gives the position in an error in terms of what the client sent; mu is held.
func (s *session) asSent(e expect, msg []byte) []byte {
	switch {
	case e.op == 'Q':
		if s.unit.hide != nil && e.role == roleClient {
			msg = wire.MapPosition(msg, s.unit.hide.position)
		}
		if e.shift != 0 {
			msg = wire.ShiftPosition(msg, e.shift)
		}
	case e.op == 'P' && e.parse != nil && e.parse.hide != nil:
		return wire.MapPosition(msg, e.parse.hide.position)
	}
	return msg
}
