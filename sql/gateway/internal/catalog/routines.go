package catalog

import (
	"context"
	"maps"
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
	builtins     []functionRow
	sources      map[string]statement.Code    // by OID and xmin, so that each is read once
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
	// functionsSQL gives functionRows, without the sources that are known ($1). A body that is stored parsed has none: see edgesSQL.
	functionsSQL = `SELECT p.oid, proname::text, CASE WHEN p.oid < 16384 THEN '' ELSE lanname::text END, provolatile, proparallel,
			prorettype IN ('trigger'::regtype, 'event_trigger'::regtype), pronargs > 0 AND pronargs - pronargdefaults <= 1,
			coalesce((SELECT typtype IN ('c', 'p') FROM pg_type WHERE oid = proargtypes[0] AND p.oid >= 16384), false),
			proargtypes::oid[] && '{text,varchar,name,cstring,regclass,refcursor}'::regtype[]::oid[],
			key, CASE WHEN key IN (SELECT unnest($1::text[])) THEN '' ELSE prosrc END
		FROM pg_proc p JOIN pg_language l ON l.oid = prolang, concat(p.oid, '/', p.xmin) key WHERE 'internal'::regtype <> ALL (proargtypes) AND `
	usersSQL    = functionsSQL + `p.oid >= 16384 AND pronamespace IS DISTINCT FROM to_regnamespace('mtm')`
	builtinsSQL = functionsSQL + `p.oid < 16384 AND (provolatile = 'v' OR proname ~ '_to_xml') AND prorettype <> 'trigger'::regtype`

	// edgesSQL gives edgeRows, with the letters of graph.Kind. A part, such as a rule, runs for its owner. It leads to what it depends on, and
	// to those of PostgreSQL's functions ($1) that its parse tree has, since pg_depend omits them. 3036 is pg_notify, 1574 nextval.
	edgesSQL = `WITH part (class, id, kind, owner, tree) AS (
			SELECT r.tableoid, r.oid, CASE WHEN ev_type = '1' AND relkind <> 'm' THEN 'u' ELSE 'w' END, ev_class,
				replace(concat(ev_action, ev_qual), '{NOTIFY', ':funcid 3036 ') FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class
				WHERE r.oid >= 16384 AND relnamespace IS DISTINCT FROM to_regnamespace('mtm')
			UNION ALL SELECT tableoid, oid, CASE WHEN polcmd IN ('a', 'd') THEN 'w' ELSE 'u' END, polrelid, concat(polqual, polwithcheck) FROM pg_policy
			UNION ALL SELECT tableoid, oid, 'w', adrelid, replace(adbin::text, ':funcid 1574 ', '') FROM pg_attrdef
			UNION ALL SELECT tableoid, oid, CASE contypid WHEN 0 THEN 'w' ELSE 't' END, greatest(conrelid, contypid), conbin::text FROM pg_constraint WHERE contype = 'c'
			UNION ALL SELECT tableoid, oid, 'w', tgrelid, tgqual::text FROM pg_trigger WHERE NOT tgisinternal AND tgenabled <> 'D'
			UNION ALL SELECT 'pg_class'::regclass, indexrelid, 'w', indrelid, NULL FROM pg_index WHERE indexprs IS NOT NULL OR indpred IS NOT NULL
			UNION ALL SELECT tableoid, oid, 'e', 0, NULL FROM pg_event_trigger WHERE evtenabled <> 'D' AND evtname !~ '^[!~]mtm_'
			UNION ALL SELECT tableoid, oid, 'f', oid, concat(prosqlbody, proargdefaults) FROM pg_proc
				WHERE oid >= 16384 AND pronamespace IS DISTINCT FROM to_regnamespace('mtm')
			UNION ALL SELECT tableoid, oid, 't', oid, typdefaultbin::text FROM pg_type
				WHERE oid >= 16384 AND typrelid = 0 AND typelem NOT IN (SELECT reltype FROM pg_class WHERE reltype <> 0)
		), implied (type, function, unnamed) AS (
			SELECT castsource, castfunc, true FROM pg_cast WHERE oid >= 16384
			UNION ALL SELECT greatest(oprleft, oprright), oprcode::oid, oprname = ANY ('{+,-,*,/,%,^,<,>,=,<=,>=,<>,~,!~,~~,!~~,~~*,!~~*}') FROM pg_operator WHERE oid >= 16384
		), edge (kind, id, used_kind, used) AS (
			SELECT kind, owner, 'f', m[1]::oid FROM part, regexp_matches(tree, ':funcid (\d+)', 'g') m WHERE m[1]::oid = ANY ($1::oid[])
			UNION SELECT e.kind, owner, e.used_kind, refobjid FROM part p JOIN pg_depend ON (classid, objid) = (class, id), LATERAL (VALUES
				(kind, CASE refclassid WHEN 'pg_proc'::regclass THEN 'f' WHEN 'pg_type'::regclass THEN 't' WHEN 'pg_operator'::regclass THEN 'o'
					WHEN 'pg_class'::regclass THEN CASE WHEN class <> 'pg_attrdef'::regclass THEN 'u' END END),
				(translate(kind, 'u', 'w'), CASE WHEN refclassid = 'pg_class'::regclass
					AND (class = 'pg_rewrite'::regclass OR kind = 'f' AND tree ~ ':resultRelation [1-9]') THEN 'w' END)) e (kind, used_kind)
				WHERE refobjid >= 16384 AND (refclassid, refobjid) <> ('pg_class'::regclass, owner) AND e.used_kind IS NOT NULL
			UNION SELECT kind, id, 't', refobjid FROM pg_depend JOIN pg_class c ON c.oid = objid JOIN pg_type t ON t.oid = reltype,
				LATERAL (VALUES ('u', objid), ('t', t.oid), ('t', typarray)) e (kind, id)
				WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_type'::regclass AND refobjid >= 16384
			UNION SELECT kind, id, 'f', function FROM implied JOIN pg_type t ON t.oid = type, LATERAL (VALUES ('t', type), ('u', typrelid), ('*', 0)) e (kind, id)
				WHERE id >= 16384 OR kind = '*' AND unnamed AND type < 16384
			UNION SELECT 'o', oid, 'f', oprcode::oid FROM pg_operator WHERE oid >= 16384
			UNION SELECT 'f', aggfnoid::oid, 'f', f::oid FROM pg_aggregate,
				unnest(ARRAY[aggtransfn, aggfinalfn, aggcombinefn, aggmtransfn, aggminvtransfn, aggmfinalfn]) f WHERE aggfnoid::oid >= 16384 AND f::oid <> 0
			UNION SELECT kind, inhparent, kind, inhrelid FROM pg_inherits JOIN pg_class ON oid = inhparent, unnest('{u,w}'::text[]) kind WHERE relkind <> 'I'
			UNION SELECT 'w', confrelid, 'w', conrelid FROM pg_constraint WHERE contype = 'f' AND (confupdtype NOT IN ('a', 'r') OR confdeltype NOT IN ('a', 'r'))
			UNION SELECT 'u', ftrelid, 'x', 0 FROM pg_foreign_table)
		SELECT kind::"char", id, used_kind::"char", used, CASE WHEN kind IN ('u', 'w') THEN (SELECT relname FROM pg_class WHERE oid = id)
			WHEN kind = 't' THEN (SELECT typname FROM pg_type WHERE oid = id) WHEN kind = 'o' THEN (SELECT oprname FROM pg_operator WHERE oid = id) END::text
		FROM edge`

	defersSQL = `SELECT EXISTS (SELECT FROM pg_trigger WHERE tgdeferrable AND NOT tgisinternal)`
)

// foreignServer is where foreign tables lead.
var foreignServer = graph.Node{Kind: 'x'}

type functionRow struct {
	graph.Function
	Key, Source string
}

// edgeRow says that one object, which may have a name, may run another.
type edgeRow struct {
	Kind     byte
	OID      uint32
	UsedKind byte
	Used     uint32
	Name     *string
}

func (e edgeRow) nodes() (from, to graph.Node) {
	return graph.Node{Kind: graph.Kind(e.Kind), OID: e.OID}, graph.Node{Kind: graph.Kind(e.UsedKind), OID: e.Used}
}

func collect[T any](ctx context.Context, conn *pgx.Conn, query string, args ...any) ([]T, error) {
	rows, _ := conn.Query(ctx, query, args...)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[T])
}

// readSnapshot reads the catalog, but for the sources that old has.
func readSnapshot(ctx context.Context, conn *pgx.Conn, old *Snapshot) (r *Snapshot, err error) {
	r = &Snapshot{Graph: *graph.New(), builtins: old.builtins, sources: map[string]statement.Code{}, functions: map[string]bool{}, watched: map[graph.Kind][]string{}}
	if r.builtins == nil {
		if r.builtins, err = collect[functionRow](ctx, conn, builtinsSQL, []string{}); err != nil {
			return nil, err
		}
	}
	functions, err := collect[functionRow](ctx, conn, usersSQL, slices.Collect(maps.Keys(old.sources)))
	if err != nil {
		return nil, err
	}
	var builtins []uint32
	for _, f := range slices.Concat(r.builtins, functions) {
		code, known := old.sources[f.Key]
		if !known {
			code = f.Read(f.Source)
		}
		r.AddFunction(f.Function, code)
		if r.sources[f.Key] = code; f.Language == "" {
			builtins = append(builtins, f.OID)
		} else {
			r.functions[statement.CodeName(f.Name)] = true
			r.Traps = r.Traps || !f.Compiled() && !f.Trigger && code.Effects&(statement.Undoes|statement.Obscure|statement.WritesLarge) != 0
		}
	}
	edges, err := collect[edgeRow](ctx, conn, edgesSQL, builtins)
	if err != nil {
		return nil, err
	}
	r.link(edges)
	if err := conn.QueryRow(ctx, defersSQL).Scan(&r.Defers); err != nil {
		return nil, err
	}
	return r, r.readLockingViews(ctx, conn)
}

// link completes the graph, and sums up what runs without being called.
func (r *Snapshot) link(edges []edgeRow) {
	r.Mark(foreignServer, graph.Facts{Direct: statement.Unpreparable | statement.Lingers})
	r.Define(graph.Node{Kind: graph.Write, Name: "pg_settings"}, statement.Code{Effects: statement.Sets, Settings: []string{statement.AnyName}})
	for _, e := range edges {
		from, to := e.nodes()
		if r.Link(from, to); e.Name != nil {
			r.AddName(from, *e.Name)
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
