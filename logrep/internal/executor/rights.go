package executor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/nodestate"
)

// This file decides with whose rights a statement on a table runs. A worker is a superuser, so it never plans, reads or writes a table that an
// ordinary role controls, whatever code the table has. The worker only parses the statement, and a SECURITY DEFINER procedure of that role executes
// it (runners.go). sql/schema/rights.sql finds the role.

// actor is the role, and the settings, with which the statements on a table run.
type actor struct {
	nodestate.Rights
	// path is set if an index, trigger or similar function of the table has failed to resolve a name, because rows are applied with an empty
	// search_path. Statements on the table then use the default search_path of the role as which they run.
	path bool

	// enter is SQL that applies the settings of the client that wrote the rows, for index expressions and generated columns. It is empty if the table
	// does not depend on settings (see derive.go).
	enter  string
	config string // config is the remote client's default_text_search_config, on which index functions may depend.
	given  string // given has the generated column values, as JSON, that the row being applied had on its own node (see derive_values.go).
	// late is set if the remote client differed from the worker in settings that affect parsing, such as array_nulls. Index functions need the
	// client's values, but replicated text needs the worker's. So a row trigger switches to the client's once a row is parsed, and the worker must
	// switch back before the next statement.
	late bool
}

// contained reports whether statements on a table need another role, a search_path or other settings than the worker's own. They must then run inside
// the SQL function mtm.run_all, which switches to those. The worker's own search_path stays empty.
func (a actor) contained() bool { return a.Role != 0 || a.path || a.enter != "" }

// These are the privileges needed to insert, lock and change rows, in the ACL letters that nodestate.Rights.Granted uses.
const (
	toInsert = "a"
	toLock   = "rw"
	toChange = "arwd"
)

// may reports whether the role as which a table's statements run has all of privileges, given as ACL letters, on the table. If not, it must use a
// view that the worker creates and grants to it, and that accesses the table with a superuser's rights.
func (a actor) may(privileges string) bool {
	return a.Role == 0 || !strings.ContainsFunc(privileges, func(p rune) bool { return !strings.ContainsRune(a.Granted, p) })
}

// guarded reports whether statements on rel need another role's rights or other settings than the superuser session that applies the transaction has.
// They then run inside the SQL function mtm.run_all, which switches to those and back.
func (t *applyTxn) guarded(rel *applyRel) bool { return rel.as.contained() }

// actorFor returns the role and search_path with which statements on table must run. rights names the role that could attach code to the table,
// usually its owner. path means that the table's functions use unqualified names. Even a superuser's table then runs as an ordinary role, if that
// role could plant code in a schema of the search_path.
func (t *applyTxn) actorFor(table string, rights nodestate.Rights, path bool) (actor, error) {
	if path && rights.Role == 0 {
		key := table + " with path"
		facts := t.state.Get(key)
		if facts == nil {
			rows, err := t.rowsAgain("SELECT mtm.rights_on($1, mtm.usual_path(0, $2))", table, string(t.serverPath))
			if err != nil {
				return actor{}, err
			}
			facts = &nodestate.TableFacts{}
			if err := anybytes.Unmarshal([]byte(strings.Join(rows, "")), &facts.Rights); err != nil {
				return actor{}, fmt.Errorf("rights on %s: %w", table, err)
			}
			t.state.Put(key, facts)
		}
		rights = facts.Rights
	}
	return actor{Rights: rights, path: path}, nil
}

// learnActor chooses the role and settings with which the current remote client's rows are written to rel. If index functions can reach an ordinary
// role's code through the client's search_path, they run as that role, never as a superuser. rel.facts must be loaded.
func (t *applyTxn) learnActor(rel *applyRel) error { return t.learnActorFor(rel, t.writer) }

// learnActorFor sets rel.as to the role that controls rel, usually its owner, and the settings of the remote client w that its indexes need.
func (t *applyTxn) learnActorFor(rel *applyRel, w *writer) (err error) {
	if rel.derived.state != t.state {
		rel.derived = derivation{state: t.state}
	}
	rel.as, err = t.actorFor(rel.name, rel.facts.Rights, rel.quirk&quirkPath != 0)
	// A pg_node_tree column accepts only a constant NULL, so neither COPY (byCopy) nor a prepared statement can write its table. Plain permits
	// prepared statements, so clear it to have each one sent as full text with literals.
	rel.as.Plain = rel.as.Plain && rel.byCopy()
	if err == nil {
		err = t.learnSettings(rel, w)
	}
	if rel.derived.writer = w; err != nil {
		// The error left the role and settings for writing this table incomplete. Mark its definition as not loaded, to force a new lookup.
		rel.state = nil
	}
	return err
}

// through returns rel, or a view of rel if the role that runs its statements lacks privileges. The view belongs to a superuser, with whose rights it
// accesses the table, and is granted to that role. An owner may have revoked its own privileges, be subject to row security, or own only a type or
// function that the table uses. The replicated change must be applied all the same.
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
	name := t.view("ONLY "+rel.name, append(columns, "ctid"), rel.as, rel)
	v := t.viewRels[rel]
	// Describe anew the view through which a role without privileges writes rel, if its columns have changed. Rows copied from another node, for a
	// repair or as the result of DDL, include the generated columns, while ordinary changes do not.
	if v == nil || v.name != name || v.derives != rel.derives || len(v.Columns) != len(rel.Columns) {
		v = newApplyRel(rel.Relation, rel.quirk)
		v.name, v.equal, v.identity, v.derives = name, rel.equal, rel.identity, rel.derives
		t.viewRels[rel] = v
	}
	return v
}

// lentView identifies a view of query that the apply worker, a superuser, creates and grants to role, because that role must apply or lock rows of a
// table on which it lacks privileges. The view is dropped before the transaction ends.
type lentView struct{ query, role string }

// view returns the name of a view, created if needed, through which the role a can access columns of a table on which it lacks privileges. Both are
// quoted names. The view uses its superuser owner's rights for the table, but functions still run as a. Errors are attributed to rel.
func (t *applyTxn) view(table string, columns []string, a actor, rel *applyRel) string {
	query := "SELECT " + strings.Join(columns, ", ") + " FROM " + table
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

// dropViews undoes what the worker set up to apply rows, so that DDL or the commit does not see it. It drops the views through which roles without
// privileges accessed tables, and restores the triggers and constraints that it turned off.
func (t *applyTxn) dropViews() {
	t.resume()
	for _, name := range t.views {
		t.sendOnce("DROP VIEW "+name, sentStmt{})
	}
	t.views, t.viewRels = nil, nil
}

// sendRow queues a statement on the table note.rel, to run with the role (usually its owner) and settings chosen for that table. If the role lacks
// privileges, the statement must instead name a view of the table that a superuser owns and has granted to it (see through).
func (t *applyTxn) sendRow(st *applyStmt, params [][]byte, note sentStmt) error {
	return t.sendAs(note.rel.as, st, params, note)
}

// parentActor returns the role and settings with which to lock the parent rows of child's foreign key fk. As in PostgreSQL, that is the role that
// controls the parent. If that is a superuser, and the comparison casts from a user-defined type of the child, the child's role is used instead.
func (t *applyTxn) parentActor(child *applyRel, fk *nodestate.ForeignKey) (actor, error) {
	a, err := t.actorFor(fk.Table, fk.Rights, child.as.path)
	if a.Role == 0 && fk.Casts && child.as.Role != 0 {
		a = child.as
		a.Granted = ""
	}
	// The foreign key check may be a prepared statement (Plain) only if it runs no user's code, which could deallocate it and crash PostgreSQL. If
	// earlier transactions, which may insert the parent, have not committed here yet (PayloadEarly), the check must detect orphans. It then reads the
	// child table, which must be free of such code too.
	a.Plain = a.Plain && !fk.Casts && (child.as.Plain || !t.job.Payload.Has(mtm.PayloadEarly))
	return a, err
}

// reachesParent reports whether one statement can both change the child table and lock the rows that its foreign key fk refers to. For that, mtm must
// access both tables as the same role, usually their owner, and the role must have the privileges to write the child and to lock the parent.
func reachesParent(child actor, fk *nodestate.ForeignKey) bool {
	return child.Role == fk.Rights.Role && child.may(toChange) && actor{Rights: fk.Rights}.may(toLock)
}

// parentCheck returns the role that locks the rows to which fk refers, usually their table's owner, and fk with statements for that role. If the role
// lacks privileges, they read a view that a superuser owns and has granted to it.
func (t *applyTxn) parentCheck(child *applyRel, fk *nodestate.ForeignKey) (*nodestate.ForeignKey, actor, error) {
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
		own.Parent = t.view(fk.Parent, columns, a, child)
	}
	initForeignKey(&own, "")
	return &own, a, nil
}

// learnServerPath reads and caches the search_path of the server's configuration, which mtm.usual_path uses as a default. It must be
// called outside a transaction.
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
