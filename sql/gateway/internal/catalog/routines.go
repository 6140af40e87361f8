package catalog

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Snapshot is the graph of the user's code at one time. It is never changed once it is shared.
type Snapshot struct {
	graph.Graph

	LocksTables   bool // a trigger, rule, default, policy or view may run LOCK TABLE
	TakesAdvisory bool // one of those, or an event trigger, may take an advisory lock
	Traps         bool // a function may trap an error, or a view or the like write a large object
	Defers        bool // a trigger of the user's can be deferred

	current      func() bool // the catalog has not changed since it was read
	version      Version     // of the catalog, when it was read
	unread       bool        // it has changed, and could not be read: any statement may do anything
	builtins     []function
	ranges       ranges
	functions    map[string]bool              // the user's, by name
	suspects     []string                     // see Lessons
	watched      map[graph.Kind][]string      // OIDs of relations whose use, or change, may keep a transaction from being prepared
	lockingViews map[string]statement.Clauses // by name
}

// Has reports whether the user has a function of that name.
func (r *Snapshot) Has(function string) bool { return r.functions[function] }

// Of is what code may do.
func (r *Snapshot) Of(code statement.Code) graph.Facts {
	facts := r.Graph.Of(code)
	if r.unread {
		facts.Fired |= statement.Obscure
	}
	if slices.ContainsFunc(r.suspects, func(name string) bool { return slices.Contains(code.Calls, name) }) {
		facts.Direct |= statement.Unpreparable
	}
	return facts
}

// Watches reports whether any relation leads to what cannot be prepared.
func (r *Snapshot) Watches() bool { return len(r.watched) > 0 }

// Watched gives the OIDs of those relations, as arrays in PostgreSQL's syntax.
func (r *Snapshot) Watched() (whenUsed, whenWritten string) {
	return "{" + strings.Join(r.watched[graph.Use], ",") + "}", "{" + strings.Join(r.watched[graph.Write], ",") + "}"
}

const (
	// functionsSQL gives the functionRows from OID $1 to $2. A body that is stored parsed has no source: see edgesSQL.
	functionsSQL = `SELECT p.oid, proname::text, CASE WHEN p.oid < 16384 THEN '' ELSE lanname::text END, provolatile, proparallel,
			prorettype IN ('trigger'::regtype, 'event_trigger'::regtype), pronargs > 0 AND pronargs - pronargdefaults <= 1,
			coalesce((SELECT typtype IN ('c', 'p') FROM pg_type WHERE oid = proargtypes[0] AND p.oid >= 16384), false),
			proargtypes::oid[] && '{text,varchar,name,cstring,regclass,refcursor}'::regtype[]::oid[],
			p.xmin, prosrc
		FROM pg_proc p JOIN pg_language l ON l.oid = prolang WHERE p.oid BETWEEN $1 AND $2 AND 'internal'::regtype <> ALL (proargtypes) AND `
	usersSQL    = functionsSQL + `p.oid >= 16384 AND pronamespace IS DISTINCT FROM to_regnamespace('mtm')`
	builtinsSQL = functionsSQL + `(provolatile = 'v' OR proname ~ '_to_xml') AND prorettype <> 'trigger'::regtype`

	// partsSQL begins a query, with the letters of graph.Kind. A part, such as a rule, runs for its owner. A link is an edge that the
	// catalogs have as it is. 3036 is pg_notify, 1574 nextval.
	partsSQL = `WITH part (class, id, version, kind, owner, tree) AS (
			SELECT r.tableoid, r.oid, r.xmin, CASE WHEN ev_type = '1' AND (SELECT relkind FROM pg_class WHERE oid = ev_class) <> 'm' THEN 'u' ELSE 'w' END, ev_class,
				replace(concat(ev_action, ev_qual), '{NOTIFY', ':funcid 3036 ') FROM pg_rewrite r WHERE r.oid >= 16384
				AND ev_class NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_namespace'::regclass AND refobjid = to_regnamespace('mtm'))
			UNION ALL SELECT tableoid, oid, xmin, CASE WHEN polcmd IN ('a', 'd') THEN 'w' ELSE 'u' END, polrelid, concat(polqual, polwithcheck) FROM pg_policy
			UNION ALL SELECT tableoid, oid, xmin, 'w', adrelid, replace(adbin::text, ':funcid 1574 ', '') FROM pg_attrdef
			UNION ALL SELECT tableoid, oid, xmin, CASE contypid WHEN 0 THEN 'w' ELSE 't' END, greatest(conrelid, contypid), conbin::text FROM pg_constraint WHERE contype = 'c'
			UNION ALL SELECT tableoid, oid, xmin, 'w', tgrelid, tgqual::text FROM pg_trigger WHERE NOT tgisinternal AND tgenabled <> 'D'
			UNION ALL SELECT 'pg_class'::regclass::oid, indexrelid, xmin, 'w', indrelid, NULL FROM pg_index WHERE indexprs IS NOT NULL OR indpred IS NOT NULL
			UNION ALL SELECT tableoid, oid, xmin, 'e', 0::oid, NULL FROM pg_event_trigger WHERE evtenabled <> 'D' AND evtname !~ '^[!~]mtm_'
			UNION ALL SELECT tableoid, oid, xmin, 'f', oid, concat(prosqlbody, proargdefaults) FROM pg_proc
				WHERE oid >= 16384 AND pronamespace IS DISTINCT FROM (SELECT to_regnamespace('mtm'))
			UNION ALL SELECT tableoid, oid, xmin, 't', oid, typdefaultbin::text FROM pg_type
				WHERE oid = ANY (ARRAY(SELECT unnest(ARRAY[oid, typarray]) FROM pg_type WHERE typrelid = 0 AND typarray >= 16384))
		), implied (type, function, unnamed) AS (
			SELECT castsource, castfunc, true FROM pg_cast WHERE oid >= 16384
			UNION ALL SELECT greatest(oprleft, oprright), oprcode::oid, oprname = ANY ('{+,-,*,/,%,^,<,>,=,<=,>=,<>,~,!~,~~,!~~,~~*,!~~*}') FROM pg_operator WHERE oid >= 16384
		), link (kind, id, used_kind, used) AS (
			SELECT kind, id, 't', refobjid FROM pg_depend,
				LATERAL (SELECT oid, typarray FROM pg_type WHERE oid = (SELECT reltype FROM pg_class WHERE oid = objid) OFFSET 0) t,
				LATERAL (VALUES ('u', objid), ('t', t.oid), ('t', typarray)) e (kind, id)
				WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_type'::regclass AND refobjid >= 16384
			UNION ALL SELECT kind, id, 'f', function FROM implied JOIN pg_type t ON t.oid = type, LATERAL (VALUES ('t', type), ('u', typrelid), ('*', 0)) e (kind, id)
				WHERE id >= 16384 OR kind = '*' AND unnamed AND type < 16384
			UNION ALL SELECT 'o', oid, 'f', oprcode::oid FROM pg_operator WHERE oid >= 16384
			UNION ALL SELECT 'f', aggfnoid::oid, 'f', f::oid FROM pg_aggregate,
				unnest(ARRAY[aggtransfn, aggfinalfn, aggcombinefn, aggmtransfn, aggminvtransfn, aggmfinalfn]) f WHERE aggfnoid::oid >= 16384 AND f::oid <> 0
			UNION ALL SELECT kind, inhparent, kind, inhrelid FROM pg_inherits JOIN pg_class ON oid = inhparent, unnest('{u,w}'::text[]) kind WHERE relkind <> 'I'
			UNION ALL SELECT 'w', confrelid, 'w', conrelid FROM pg_constraint WHERE contype = 'f' AND (confupdtype NOT IN ('a', 'r') OR confdeltype NOT IN ('a', 'r'))
			UNION ALL SELECT 'u', ftrelid, 'x', 0::oid FROM pg_foreign_table) `

	// edgesSQL gives the edgeRows that begin at the OIDs from $2 to $3. A part leads to what it depends on, and to those of PostgreSQL's
	// functions ($1) that its parse tree has, since pg_depend omits them.
	edgesSQL = partsSQL + `, asked AS (SELECT * FROM part WHERE owner BETWEEN $2 AND $3
		), edge (kind, id, used_kind, used) AS (
			SELECT kind, owner, 'f', m[1]::oid FROM asked, regexp_matches(tree, ':funcid (\d+)', 'g') m WHERE m[1]::oid = ANY ($1::oid[])
			UNION SELECT e.kind, owner, e.used_kind, refobjid FROM asked p,
				LATERAL (SELECT * FROM pg_depend WHERE (classid, objid) = (class, id) OFFSET 0) d, LATERAL (VALUES
				(kind, CASE refclassid WHEN 'pg_proc'::regclass THEN 'f' WHEN 'pg_type'::regclass THEN 't' WHEN 'pg_operator'::regclass THEN 'o'
					WHEN 'pg_class'::regclass THEN CASE WHEN class <> 'pg_attrdef'::regclass THEN 'u' END END),
				(translate(kind, 'u', 'w'), CASE WHEN refclassid = 'pg_class'::regclass
					AND (class = 'pg_rewrite'::regclass OR kind = 'f' AND tree ~ ':resultRelation [1-9]') THEN 'w' END)) e (kind, used_kind)
				WHERE refobjid >= 16384 AND (refclassid, refobjid) <> ('pg_class'::regclass, owner) AND e.used_kind IS NOT NULL
			UNION SELECT kind, owner, 'l', 0 FROM asked WHERE class = 'pg_rewrite'::regclass AND strpos(tree, '{ROWMARKCLAUSE') > 0
			UNION SELECT * FROM link WHERE id BETWEEN $2 AND $3)
		SELECT kind::"char", id, used_kind::"char", used, concat(CASE WHEN kind IN ('u', 'w') THEN (SELECT relname FROM pg_class WHERE oid = id)
			WHEN kind = 't' THEN (SELECT typname FROM pg_type WHERE oid = id) WHEN kind = 'o' THEN (SELECT oprname FROM pg_operator WHERE oid = id) END)
		FROM edge ORDER BY 1, 2, 3, 4`

	defersSQL = `SELECT EXISTS (SELECT FROM pg_trigger WHERE tgdeferrable AND NOT tgisinternal)`
)

// foreignServer is where foreign tables lead.
var foreignServer = graph.Node{Kind: 'x'}

// locksRows is the kind of what a rule with a locking clause leads to.
const locksRows = 'l'

type functionRow struct {
	graph.Function
	Version uint32
	Source  string
}

// edgeRow says that one object, which may have a name, may run another.
type edgeRow struct {
	Kind     byte
	OID      uint32
	UsedKind byte
	Used     uint32
	Name     string
}

func (e edgeRow) nodes() (from, to graph.Node) {
	return graph.Node{Kind: graph.Kind(e.Kind), OID: e.OID}, graph.Node{Kind: graph.Kind(e.UsedKind), OID: e.Used}
}

func collect[T any](ctx context.Context, conn *pgx.Conn, query string, args ...any) ([]T, error) {
	rows, _ := conn.Query(ctx, query, args...)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[T])
}

// firstUserOID is the first that initdb does not use.
const firstUserOID = 16384

// readSnapshot reads what has changed since old.
func readSnapshot(ctx context.Context, conn *pgx.Conn, old *Snapshot) (*Snapshot, error) {
	r := *old
	r.unread, r.suspects = false, nil
	const begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL max_parallel_workers_per_gather = 0; " +
		"SET LOCAL plan_cache_mode = force_generic_plan"
	return &r, pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: begin}, func(pgx.Tx) (err error) {
		if r.builtins == nil {
			if r.builtins, err = readFunctions(ctx, conn, builtinsSQL, 0, firstUserOID-1); err != nil {
				return err
			}
		}
		if r.ranges, err = old.ranges.renewed(ctx, conn, r.builtins); err != nil {
			return err
		}
		functions, edges := r.ranges.content()
		oldFunctions, oldEdges := old.ranges.content()
		same := func(a, b function) bool { return a.functionRow == b.functionRow }
		if old.ranges == nil || !slices.Equal(edges, oldEdges) || !slices.EqualFunc(functions, oldFunctions, same) {
			r.build(functions, edges)
		}
		if err := conn.QueryRow(ctx, defersSQL).Scan(&r.Defers); err != nil {
			return err
		}
		return r.readLockingViews(ctx, conn, edges)
	})
}

// build makes the graph anew.
func (r *Snapshot) build(functions []function, edges []edgeRow) {
	*r = Snapshot{Graph: *graph.New(), builtins: r.builtins, ranges: r.ranges, functions: map[string]bool{}, watched: map[graph.Kind][]string{}}
	for _, f := range r.builtins {
		r.AddFunction(f.Function, f.code)
	}
	for _, f := range functions {
		r.AddFunction(f.Function, f.code)
		r.functions[statement.CodeName(f.Name)] = true
		r.Traps = r.Traps || !f.Compiled() && !f.Trigger && f.code.Effects&(statement.Undoes|statement.Obscure|statement.WritesLarge) != 0
	}
	r.link(edges)
}

// link completes the graph, and sums up what runs without being called.
func (r *Snapshot) link(edges []edgeRow) {
	r.Mark(foreignServer, graph.Facts{Direct: statement.Unpreparable | statement.Lingers})
	r.Define(graph.Node{Kind: graph.Write, Name: "pg_settings"}, statement.Code{Effects: statement.Sets, Settings: []string{statement.AnyName}})
	for _, e := range edges {
		from, to := e.nodes()
		if r.Link(from, to); e.Name != "" {
			r.AddName(from, e.Name)
		}
		if from.Kind == graph.Use { // a write reads too
			r.Link(graph.Node{Kind: graph.Write, OID: from.OID}, from)
		}
	}
	for _, e := range edges {
		from, to := e.nodes()
		effects, relation := r.At(to).Direct, from.Kind == graph.Use || from.Kind == graph.Write
		r.Traps = r.Traps || from.Kind != graph.Write && effects&statement.WritesLarge != 0
		if relation || from.Kind == graph.Events {
			r.LocksTables = r.LocksTables || effects&statement.LocksTable != 0
			r.TakesAdvisory = r.TakesAdvisory || effects&(statement.SessionLock|statement.TransactionLock) != 0
		}
		if relation && effects&statement.Unpreparable != 0 {
			r.watched[from.Kind] = append(r.watched[from.Kind], strconv.FormatUint(uint64(from.OID), 10))
		}
	}
}
