package executor

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mtm"
	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/postgres"
)

// This file decides with whose rights a statement on a table runs. A worker is a superuser, so it never plans, reads or writes a table that an
// ordinary role controls: it only parses the statement, and that role's runner executes it (runners.go). What code the table has does not
// matter. sql/schema/rights.sql finds the role.

// actor is who runs the statements on a table.
type actor struct {
	catalog.Rights
	path bool // under the search_path with which its sessions begin

	enter  string // the statement that takes on a writer's settings, or empty: see derive.go
	config string // its searchConfig
	given  string // the generated values of the row that is being sent: see derive_values.go
	late   bool   // fixedLate must follow each statement
}

// contained reports whether statements go through mtm.run_all. The worker's own search_path stays empty.
func (a actor) contained() bool { return a.Role != 0 || a.path || a.enter != "" }

// Privileges that statements need, as catalog.Rights.Granted spells them.
const (
	toInsert = "a"
	toLock   = "rw"
	toChange = "arwd"
)

// may reports whether a can use the table itself, without a view.
func (a actor) may(privileges string) bool {
	return a.Role == 0 || !strings.ContainsFunc(privileges, func(p rune) bool { return !strings.ContainsRune(a.Granted, p) })
}

// guarded reports whether the statements on rel go through mtm.run_all.
func (t *applyTxn) guarded(rel *applyRel) bool { return rel.as.contained() }

// actorFor is who acts on a table with these rights. path: its functions name things without a schema, which gives more roles control.
func (t *applyTxn) actorFor(table string, rights catalog.Rights, path bool) (actor, error) {
	if path && rights.Role == 0 {
		key := table + " with path"
		facts := t.state.Get(key)
		if facts == nil {
			rows, err := t.rowsAgain("SELECT mtm.rights_on($1, mtm.usual_path(0, $2))", table, string(t.serverPath))
			if err != nil {
				return actor{}, err
			}
			facts = &catalog.TableFacts{}
			if err := json.Unmarshal([]byte(strings.Join(rows, "")), &facts.Rights); err != nil {
				return actor{}, fmt.Errorf("rights on %s: %w", table, err)
			}
			t.state.Put(key, facts)
		}
		rights = facts.Rights
	}
	return actor{Rights: rights, path: path}, nil
}

// learnActor sets who acts on rel, whose facts are known.
func (t *applyTxn) learnActor(rel *applyRel) error { return t.learnActorFor(rel, t.writer) }

// learnActorFor is learnActor for rows that w wrote.
func (t *applyTxn) learnActorFor(rel *applyRel, w *writer) (err error) {
	if rel.derived.state != t.state {
		rel.derived = derivation{state: t.state}
	}
	rel.as, err = t.actorFor(rel.name, rel.facts.Rights, rel.quirk&quirkPath != 0)
	rel.as.Plain = rel.as.Plain && rel.byCopy() // only a NULL can be given to a pg_node_tree, and only as a constant
	if err == nil {
		err = t.learnSettings(rel, w)
	}
	if rel.derived.writer = w; err != nil {
		rel.state = nil // the actor is incomplete
	}
	return err
}

// through is rel, or a view of it if its actor lacks privileges: an owner may have revoked its own, row security may bind it, or it owns only
// a type or a function of the table. Still it changes what somebody changed elsewhere.
func (t *applyTxn) through(rel *applyRel, privileges string) *applyRel {
	if rel.as.may(privileges) {
		return rel
	}
	columns := make([]string, 0, len(rel.Columns)+1)
	for _, c := range rel.Columns {
		columns = append(columns, postgres.QuoteIdent(c.Name))
	}
	for _, name := range slices.Sorted(maps.Keys(rel.facts.Stored)) {
		if name = postgres.QuoteIdent(name); !slices.Contains(columns, name) {
			columns = append(columns, name)
		}
	}
	name := t.view("SELECT "+strings.Join(append(columns, "ctid"), ", ")+" FROM ONLY "+rel.name, rel.as, rel)
	v := t.viewRels[rel]
	if v == nil || v.name != name || v.derives != rel.derives || len(v.Columns) != len(rel.Columns) { // sent rows add the generated columns
		v = newApplyRel(rel.Relation, rel.quirk)
		v.name, v.equal, v.identity, v.derives = name, rel.equal, rel.identity, rel.derives
		t.viewRels[rel] = v
	}
	return v
}

// lentView is a view that exists for a part of one transaction.
type lentView struct{ query, role string }

// view is the name of a view of query that a may use, made if it is not there. It allows what its owner may do, a superuser; but the
// functions that a statement calls have the rights of who runs it. Errors are about rel.
func (t *applyTxn) view(query string, a actor, rel *applyRel) string {
	key := lentView{query, a.Name}
	if name, made := t.views[key]; made {
		return name
	}
	if t.views == nil {
		t.views, t.viewRels = map[lentView]string{}, map[*applyRel]*applyRel{}
	}
	name := postgres.QuoteIdent("mtm", fmt.Sprintf("rows %s %d", t.job.GID, t.nview))
	t.nview++
	t.views[key] = name
	t.sendOnce("CREATE VIEW "+name+" AS "+query, sentStmt{rel: rel})
	t.sendOnce("GRANT SELECT, INSERT, UPDATE, DELETE ON "+name+" TO "+postgres.QuoteIdent(a.Name), sentStmt{})
	return name
}

// dropViews takes back what view and suspend have done: DDL is not to meet it.
func (t *applyTxn) dropViews() {
	t.resume()
	for _, name := range t.views {
		t.sendOnce("DROP VIEW "+name, sentStmt{})
	}
	t.views, t.viewRels = nil, nil
}

// sendRow sends a statement on note.rel, which it names as through does.
func (t *applyTxn) sendRow(st *applyStmt, params [][]byte, note sentStmt) error {
	return t.sendAs(note.rel.as, st, params, note)
}

// parentActor is who locks the parents of a foreign key of child: who controls the parent, as in PostgreSQL. If that is a superuser and the
// comparison needs a cast from a type of the child's, it is the child's actor.
func (t *applyTxn) parentActor(child *applyRel, fk *catalog.ForeignKey) (actor, error) {
	a, err := t.actorFor(fk.Table, fk.Rights, child.as.path)
	if a.Role == 0 && fk.Casts && child.as.Role != 0 {
		a = child.as
		a.Granted = ""
	}
	a.Plain = a.Plain && !fk.Casts && (child.as.Plain || !t.job.Payload.Has(mtm.PayloadEarly)) // then it may read the child too
	return a, err
}

// reachesParent reports whether one statement can use both child and the parent of fk.
func reachesParent(child actor, fk *catalog.ForeignKey) bool {
	return child.Role == fk.Rights.Role && child.may(toChange) && actor{Rights: fk.Rights}.may(toLock)
}

// parentCheck is fk with the statements by which the returned actor locks its parents.
func (t *applyTxn) parentCheck(child *applyRel, fk *catalog.ForeignKey) (*catalog.ForeignKey, actor, error) {
	a, err := t.parentActor(child, fk)
	if err != nil || a.Role == fk.Rights.Role && a.may(toLock) {
		return fk, a, err
	}
	own := *fk
	if !a.may(toLock) {
		columns := make([]string, len(fk.Columns))
		for i, c := range fk.Columns {
			columns[i] = c.Parent
		}
		own.Parent = t.view("SELECT "+strings.Join(columns, ", ")+" FROM "+fk.Parent, a, child)
	}
	initForeignKey(&own, "")
	return &own, a, nil
}

// checkDeferred runs the deferred checks of what roles control, if a role's code may have left any: the end of the transaction would run
// them with the worker's rights.
func (s *Session) checkDeferred() {
	if s.runners.called || s.tainted {
		s.queue(s.statement("SELECT mtm.check_deferred($1, false)"), [][]byte{s.serverPath}, sentStmt{})
	}
}

// learnServerPath reads what mtm.usual_path falls back on, outside a transaction.
func (s *Session) learnServerPath() error {
	if s.serverPath != nil {
		return nil
	}
	rows, err := s.rows("SELECT mtm.server_path()")
	if err == nil {
		s.serverPath = append([]byte{}, strings.Join(rows, "")...)
	}
	s.sync()
	if err := s.Flush(); err != nil {
		return err
	}
	if err := s.ready(); err != nil {
		return err
	}
	return err
}
