package session

import (
	"cmp"
	"slices"
	"unicode/utf8"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// names tracks the client's prepared statements and portals that exist in PostgreSQL, by name.
type names struct{ statements, portals map[string]*backend.Prepared }

func newNames() names { return names{map[string]*backend.Prepared{}, map[string]*backend.Prepared{}} }

// acknowledged records the success of a Parse, a Bind or a Close.
func (n names) acknowledged(e backend.Expect) {
	switch {
	case e.Owner != backend.Client:
	case e.Op == 'P':
		n.statements[e.Name] = e.Prepared
	case e.Op == 'C' && e.Traits&backend.OfStatement != 0:
		delete(n.statements, e.Name)
	}
}

// madeBy reports whether m is a Parse that has successfully created a named statement. A Parse that failed or was skipped leaves an earlier
// statement of that name unchanged.
func (n names) madeBy(m message) bool {
	return m.typ == 'P' && m.name != "" && n.statements[m.name] == m.prepared
}

// deallocated records that every named statement is gone.
func (n names) deallocated() {
	for name := range n.statements {
		if name != "" {
			delete(n.statements, name)
		}
	}
}

var (
	unknown = &backend.Prepared{Statement: plan.Unread}
	// noUnnamed refuses a Bind of the unnamed prepared statement when, from the client's point of view, there is none. PostgreSQL may still have one,
	// if the gateway handled the client's Query, which should have dropped it, in another way.
	noUnnamed = &backend.Prepared{Statement: plan.Refused(&mtm.Error{Code: codeNoStatement, Msg: "unnamed prepared statement does not exist"})}
)

// unparsed returns a placeholder for a statement name that no Parse has defined. SQL's PREPARE may have created the statement.
func unparsed(name string) *backend.Prepared {
	if name == "" {
		return noUnnamed
	}
	st := &statement.Statement{Kind: plan.Unread.Kind, Timing: statement.Prepared}
	st.Query = &statement.Query{Uses: []string{statement.QueryName(name)}}
	return &backend.Prepared{Statement: plan.Statement{Statement: st}}
}

// shadowed refuses a statement that may or may not have been replaced, unless it can run like any that SQL's PREPARE has made.
var shadowed = &backend.Prepared{Statement: plan.Refused(&mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "PREPARE has used the name of a statement that the driver prepared", Hint: "Give PREPARE another name.",
})}

// shadow marks those of earlier that are not nil as possibly replaced, if st is SQL's PREPARE. They are the statements known by its name.
func shadow(st plan.Statement, earlier ...*backend.Prepared) {
	for _, p := range earlier {
		if p != nil && st.Prepares != "" {
			p.Shadowed = true
		}
	}
}

// boundAs returns what a Bind of the statement name runs. p is the statement that a Parse has defined under that name, or nil.
func boundAs(name string, p *backend.Prepared, state *plan.State) *backend.Prepared {
	switch {
	case p == nil:
		return unparsed(name)
	case !p.Shadowed:
		return p
	case p.Kind != statement.Read && p.Kind != statement.Write:
		return shadowed
	}
	state.Prepares(p.Body) // the PREPARE may have failed
	return unparsed(name)
}

// Parsed returns the query that a Parse message has prepared under name, or nil if there is none.
func (s *Session) Parsed(name string) *statement.Query {
	if p := s.names.statements[name]; p != nil {
		return p.Query
	}
	return nil
}

// named returns the statement that a Parse has defined under name, as r's next message will find it, or nil.
func (n names) named(r *request, name string) *backend.Prepared {
	return cmp.Or(r.parsed[name], n.statements[name])
}

// resolve finds out which statement r's last message is about, from the messages before it and from what was prepared earlier.
func (n names) resolve(r *request, owed []backend.Expect, state *plan.State) {
	last := len(r.messages) - 1
	if r.parsed == nil {
		r.parsed = map[string]*backend.Prepared{}
	}
	for i := 0; last == 0 && i < len(owed); i++ {
		if e := owed[i]; e.Op == 'P' && e.Owner == backend.Client {
			r.parsed[e.Name] = e.Prepared
		}
	}
	switch m := &r.messages[last]; m.typ {
	case 'P':
		r.parsed[m.name], m.analyzes = m.prepared, m.prepared
	case 'B':
		m.prepared, m.was = boundAs(m.source, n.named(r, m.source), state), n.portals[m.name]
		n.portals[m.name], m.analyzes = m.prepared, m.prepared
	case 'D':
		if m.traits&backend.OfStatement != 0 && !slices.ContainsFunc(r.messages, func(p message) bool { return p.typ == 'P' && p.name == m.name }) {
			m.analyzes = boundAs(m.name, n.named(r, m.name), state)
		}
	case 'E':
		m.prepared, m.from, m.to = cmp.Or(n.portals[m.name], unknown), len(r.stmts), len(r.stmts)+1
		r.stmts = append(r.stmts, m.prepared.Statement)
		shadow(m.prepared.Statement, r.parsed[m.prepared.Prepares], n.statements[m.prepared.Prepares])
		for j := last - 1; j >= 0 && r.messages[j].typ != 'E'; j-- {
			r.messages[j].next = m.prepared
		}
	}
}

// keyOf returns the part of a name that PostgreSQL compares. It cuts only ASCII, whose length no encoding changes.
func keyOf(name []byte) string {
	if len(name) > pgname.MaxBytes && !slices.ContainsFunc(name[:pgname.MaxBytes], func(b byte) bool { return b >= utf8.RuneSelf }) {
		name = name[:pgname.MaxBytes]
	}
	return string(name)
}
