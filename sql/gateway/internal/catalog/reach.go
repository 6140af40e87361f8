package catalog

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/sql/statement"
)

// A watched relation is one of Snapshot.whenUsed or whenWritten, or one whose code may write large objects. Only pg_locks tells whether a transaction has touched one, and to read that
// costs more than a small transaction does. So it is read only for a block whose statements have a name that leads to such a relation.
// Names err towards too many. One that is missed costs a refused PREPARE TRANSACTION, and nothing is committed.

// anyStatement stands among the names for what runs without being named: an operator, a cast, the check of a domain.
const anyStatement = "*"

// linksSQL lists what leads to what, beside edgesSQL and the sources. NULL is anyStatement on the left, and any relation on the right: a
// function may compute its SQL.
const linksSQL = `SELECT a.relname::text, b.relname::text FROM (
		SELECT inhparent, inhrelid FROM pg_inherits
		UNION SELECT confrelid, conrelid FROM pg_constraint WHERE contype = 'f' AND (confupdtype NOT IN ('a', 'r') OR confdeltype NOT IN ('a', 'r'))
	) l (a, b) JOIN pg_class a ON a.oid = l.a JOIN pg_class b ON b.oid = l.b WHERE a.relkind <> 'I'
	UNION SELECT proname::text, NULL FROM pg_proc p JOIN pg_language l ON l.oid = prolang
	WHERE CASE WHEN p.oid < 16384 THEN proname ~ '_to_xml|^ts_(stat|rewrite)$'
		WHEN pronamespace = to_regnamespace('mtm') THEN false
		WHEN lanname IN ('c', 'internal') THEN prorettype = 'trigger'::regtype
		ELSE lanname NOT IN ('sql', 'plpgsql') END
	UNION SELECT NULL, proname::text FROM pg_depend d JOIN pg_proc p ON d.refclassid = 'pg_proc'::regclass AND p.oid = d.refobjid
	WHERE p.oid >= 16384 AND (d.classid IN ('pg_operator'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass)
		OR d.classid = 'pg_constraint'::regclass AND EXISTS (SELECT FROM pg_constraint WHERE oid = d.objid AND contypid <> 0))`

// linkRow is a row of linksSQL.
type linkRow struct{ From, To *string }

func (r *Snapshot) watches() bool { return len(r.whenUsed)+len(r.whenWritten) > 0 || r.WritesLarge }

// readLeads fills r.leads. It follows link.
func (r *Snapshot) readLeads(ctx context.Context, conn *pgx.Conn, functions []functionRow, edges []edgeRow) error {
	if !r.watches() {
		return nil
	}
	rows, _ := conn.Query(ctx, linksSQL)
	links, err := pgx.CollectRows(rows, pgx.RowToStructByPos[linkRow])
	if err != nil {
		return err
	}
	todo := []string{"execute"}   // dynamic SQL, in a function or DO
	from := map[string][]string{} // by the name that they lead to
	link := func(a, b string) { from[b] = append(from[b], a) }
	for _, l := range links {
		switch {
		case l.To == nil:
			todo = append(todo, statement.CodeName(*l.From))
		case l.From == nil:
			link(anyStatement, statement.CodeName(*l.To))
		default:
			link(statement.CodeName(*l.From), statement.CodeName(*l.To))
		}
	}
	for _, e := range edges {
		if r.isWatched(e) || r.leadsTo(e, statement.WritesLarge) {
			todo = append(todo, statement.CodeName(e.Name))
		} else if e.Kind != byDDL {
			link(statement.CodeName(e.Name), statement.CodeName(e.UsedName))
		}
	}
	for _, f := range functions {
		code, function := r.sources[f.Key], statement.CodeName(f.Name)
		for _, name := range slices.Concat(code.Calls, code.Names) {
			link(function, name)
		}
	}
	for r.leads = map[string]bool{}; len(todo) > 0; todo = todo[1:] {
		if !r.leads[todo[0]] {
			r.leads[todo[0]] = true
			todo = append(todo, from[todo[0]]...)
		}
	}
	return nil
}

// ReachedBy reports whether st may touch a watched relation.
func (r *Snapshot) ReachedBy(st *statement.Statement) bool {
	switch st.Kind {
	case statement.Begin, statement.Commit, statement.Rollback, statement.Savepoint, statement.Session:
		return false
	case statement.Read, statement.Write, statement.CopyFrom:
		leads := func(name string) bool { return r.leads[name] }
		return st.Timing != statement.Direct || st.Has(statement.OwnSchema) || leads(anyStatement) ||
			slices.ContainsFunc(st.Body.Calls, leads) || slices.ContainsFunc(st.Body.Names, leads) || slices.ContainsFunc(st.Body.Targets, leads)
	}
	return true
}

// Reach says whether the statements of a block may have touched a watched relation.
type Reach struct {
	by  *Snapshot // what they were judged by
	may bool
}

// Note adds a statement that is about to run.
func (r *Reach) Note(known *Snapshot, st *statement.Statement) {
	if r.by == nil && st.ReadsOrWrites() {
		r.by = known
	}
	r.may = r.may || st.Kind == statement.Unknown || known.watches() && known.ReachedBy(st)
}

// MayHaveTouched reports whether the block may have touched a relation that known watches. If the catalog was read again meanwhile, a statement may
// have waited for the DDL that made a relation such a one. truncated: TRUNCATE … CASCADE follows every foreign key.
func (r Reach) MayHaveTouched(known *Snapshot, truncated bool) bool {
	return known.watches() && (r.may || r.by != known || truncated)
}

// Watched gives the OIDs of the watched relations, as arrays in PostgreSQL's syntax.
func (r *Snapshot) Watched() (whenUsed, whenWritten string) {
	return "{" + strings.Join(r.whenUsed, ",") + "}", "{" + strings.Join(r.whenWritten, ",") + "}"
}
