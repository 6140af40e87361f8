package session

import (
	"cmp"
	"slices"
	"unicode/utf8"

	"mtm"
	"mtm/internal/base/pgname"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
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

// parsesApart reports whether the buffered messages only prepare statements, one of them another than bind's, which must be the first to run in its
// transaction. The gateway then ends theirs first, since what it runs to check them would count as the first.
func (s receiver) parsesApart(bind []byte) bool {
	r := &s.request
	if len(r.messages) == 0 || r.script != nil || s.plan.Status != plan.Idle {
		return false
	}
	_, rest, _ := wire.Cut(bind[5:])
	name, _, _ := wire.Cut(rest)
	source := keyOf(name)
	bound, others, analyzed := s.names.statements[source], false, false
	for _, m := range r.messages {
		switch {
		case m.typ == 'B', m.typ == 'E':
			return false
		case m.typ == 'C':
			continue
		case m.name != source:
			others = true
		case m.typ == 'P':
			bound, others = m.prepared, analyzed
		}
		analyzed = true
	}
	return others && bound != nil && (bound.Kind == statement.Local || bound.MindsBlock() && !bound.Has(statement.BlockOnly))
}

// runsApart reports whether the buffered messages end with the first Execute of a pipeline, and its statement depends on being outside a transaction
// block: PostgreSQL accepts VACUUM there, and refuses LOCK. The gateway then runs the statement by itself, as if a Sync followed.
func (n names) runsApart(r *request) bool {
	last := len(r.messages) - 1
	if last < 0 || r.script != nil || r.messages[last].typ != 'E' || slices.IndexFunc(r.messages, func(m message) bool { return m.typ == 'E' }) < last {
		return false
	}
	bound, source := false, ""
	for _, m := range slices.Backward(r.messages[:last]) {
		if !bound && m.typ == 'B' && m.name == r.messages[last].name {
			bound, source = true, m.source
		} else if bound && m.typ == 'P' && m.name == source {
			return r.mindsBlock(m.prepared)
		}
	}
	return bound && n.statements[source] != nil && r.mindsBlock(n.statements[source])
}

// mindsBlock reports whether p, the first statement that r executes, must run by itself. One such as ANALYZE may commit, which makes the rest of the
// pipeline writable if a domain's check has turned the read-only default off. Such a check runs for p's parameters, or for what follows the first Bind.
func (r *request) mindsBlock(p *backend.Prepared) bool {
	if p.Kind != statement.Local || p.MindsBlock() {
		return p.MindsBlock()
	}
	first := slices.IndexFunc(r.messages, func(m message) bool { return m.typ == 'B' })
	analyzes := func(m message) bool {
		return m.typ == 'B' || m.typ == 'P' || m.typ == 'D' && m.traits&backend.OfStatement != 0
	}
	return len(p.Types) > 0 || slices.ContainsFunc(r.messages[first+1:], analyzes)
}

// resolve finds out what each Execute of r runs, from the messages before it and from what was prepared earlier.
func (n names) resolve(r *request, owed []backend.Expect, state *plan.State) {
	var parsed map[string]*backend.Prepared
	note := func(name string, p *backend.Prepared) {
		if parsed == nil {
			parsed = make(map[string]*backend.Prepared, 1)
		}
		parsed[name] = p
	}
	for _, e := range owed {
		if e.Op == 'P' && e.Owner == backend.Client {
			note(e.Name, e.Prepared)
		}
	}
	for i := range r.messages {
		switch m := &r.messages[i]; m.typ {
		case 'P':
			note(m.name, m.prepared)
		case 'B':
			m.prepared, m.was = boundAs(m.source, cmp.Or(parsed[m.source], n.statements[m.source]), state), n.portals[m.name]
			n.portals[m.name] = m.prepared
		case 'E':
			m.prepared, m.from, m.to = cmp.Or(n.portals[m.name], unknown), len(r.stmts), len(r.stmts)+1
			r.stmts = append(r.stmts, m.prepared.Statement)
			shadow(m.prepared.Statement, parsed[m.prepared.Prepares], n.statements[m.prepared.Prepares])
			for j := i - 1; j >= 0 && r.messages[j].typ != 'E'; j-- {
				r.messages[j].executed = r.messages[j].prepared == m.prepared
			}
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
