package catalog

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/sql/statement"
)

// objectKind says how an object comes to run code.
type objectKind string

const (
	byCall  objectKind = "call"  // a function
	byUse   objectKind = "use"   // a view, a table with a policy, a foreign table
	byWrite objectKind = "write" // a table with triggers, rules, defaults or checks
	byDDL   objectKind = "ddl"   // the event triggers
)

// object is something that runs code. Objects of one name count as one, whatever their schemas and arguments.
type object struct {
	kind objectKind
	name string // as statement.CodeName gives it
}

// Snapshot is what the user's functions may do, directly or through others, and which relations lead to them. It is never changed once it
// is shared.
type Snapshot struct {
	current     func() bool // the catalog has not changed since it was read
	effects     map[object]statement.Effects
	whenUsed    []string                  // OIDs of relations whose use may keep a transaction from being prepared
	whenWritten []string                  // … and whose change may
	sources     map[string]statement.Code // by OID and xmin, so that each is read once

	LocksTables   bool // a trigger, rule, default, policy or view may run LOCK TABLE
	TakesAdvisory bool // one of those, or an event trigger, may take an advisory lock
	WritesLarge   bool // a trigger, rule, default, policy or view may write a large object
	Defers        bool // a trigger of the user's can be deferred
	ViewsDraw     bool // a view or rule names a sequence

	lockingViews map[string]statement.Clauses // by name

	leads   map[string]bool // the names that lead to a relation of whenUsed or whenWritten: see reach.go
	version Version         // of the catalog, when it was read
	lessons Lessons
	traps   *traps
}

// Has reports whether the user has a function of that name.
func (r *Snapshot) Has(function string) bool {
	_, ok := r.effects[object{byCall, function}]
	return ok
}

// EffectsOf is what code may do.
func (r *Snapshot) EffectsOf(code statement.Code) statement.Effects {
	effects := code.Effects
	if len(r.effects) == 0 {
		return effects
	}
	for _, name := range code.Calls {
		effects |= r.effects[object{byCall, name}]
	}
	for _, name := range code.Names {
		effects |= r.effects[object{byUse, name}]
	}
	return effects
}

const (
	// functionsSQL lists the user's functions, and whether each may write.
	functionsSQL = `SELECT p.oid || '/' || p.xmin::text, proname::text,
			provolatile = 'v' AND lanname NOT IN ('c', 'internal') AND prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype)
		FROM pg_proc p JOIN pg_language l ON l.oid = prolang WHERE p.oid >= 16384 AND pronamespace IS DISTINCT FROM to_regnamespace('mtm')`

	// sourcesSQL gives the text of the functions $1. A function in C has its symbol, and a body that is stored parsed the calls of PostgreSQL's
	// own functions: to print it would lock the tables that it names.
	sourcesSQL = `SELECT key, concat(prosrc, CASE WHEN probin IS NULL THEN ' ' ELSE '()' END, (SELECT string_agg(f.proname || '(', ' ')
			FROM regexp_matches(p.prosqlbody::text, ':funcid (\d+)', 'g') m JOIN pg_proc f ON f.oid = m[1]::oid))
		FROM unnest($1::text[]) key JOIN pg_proc p ON p.oid = split_part(key, '/', 1)::oid`

	// largeWriters matches the OIDs of PostgreSQL's functions that write large objects.
	largeWriters = `(715|764|767|955|957|964|1004|3172|3457|3460)`

	// edgesSQL lists what runs what, beside the calls in sources: kind, OID and name of the one; kind and name of the other. An empty kind
	// stands for something that cannot be prepared: NOTIFY or pg_notify (3036) in a rule, a foreign server. pg_depend omits PostgreSQL's own
	// functions, so stored expressions are searched for those that write large objects.
	edgesSQL = `WITH edge (kind, id, used_kind, used) AS (
		SELECT 'write', tgrelid, 'call', tgfoid FROM pg_trigger WHERE NOT tgisinternal AND tgenabled <> 'D'
		UNION SELECT 'ddl', 0, 'call', evtfoid FROM pg_event_trigger WHERE evtenabled <> 'D' AND evtname !~ '^[!~]mtm_'
		UNION SELECT 'use', ftrelid, '', 0 FROM pg_foreign_table
		UNION SELECT 'write', ev_class, '', 0 FROM pg_rewrite WHERE oid >= 16384 AND ev_type <> '1' AND ev_action::text ~ '[{]NOTIFY|:funcid 3036 '
		UNION SELECT kind, id, 'call', m[1]::oid FROM (
			SELECT CASE ev_type WHEN '1' THEN 'use' ELSE 'write' END, ev_class, ev_action::text FROM pg_rewrite WHERE oid >= 16384
			UNION ALL SELECT 'use', polrelid, concat(polqual, polwithcheck) FROM pg_policy
			UNION ALL SELECT 'write', adrelid, adbin::text FROM pg_attrdef) e (kind, id, tree),
			regexp_matches(tree, ':funcid ` + largeWriters + ` ', 'g') m
		UNION SELECT o.kind, o.id, CASE d.refclassid WHEN 'pg_proc'::regclass THEN 'call' ELSE 'use' END, d.refobjid
		FROM pg_depend d, LATERAL (
			SELECT CASE ev_type WHEN '1' THEN 'use' ELSE 'write' END, ev_class FROM pg_rewrite WHERE d.classid = 'pg_rewrite'::regclass AND oid = d.objid
			UNION ALL SELECT 'use', polrelid FROM pg_policy WHERE d.classid = 'pg_policy'::regclass AND oid = d.objid
			UNION ALL SELECT 'write', adrelid FROM pg_attrdef WHERE d.classid = 'pg_attrdef'::regclass AND oid = d.objid
			UNION ALL SELECT 'write', conrelid FROM pg_constraint WHERE d.classid = 'pg_constraint'::regclass AND oid = d.objid
			UNION ALL SELECT 'call', d.objid WHERE d.classid = 'pg_proc'::regclass) o (kind, id)
		WHERE d.refobjid >= 16384 AND d.deptype = 'n' AND (d.refclassid = 'pg_proc'::regclass
			OR d.refclassid = 'pg_class'::regclass AND d.classid IN ('pg_rewrite'::regclass, 'pg_policy'::regclass, 'pg_proc'::regclass)))
	SELECT kind, id::text,
		coalesce(CASE kind WHEN 'call' THEN (SELECT proname FROM pg_proc WHERE oid = id AND pronamespace IS DISTINCT FROM to_regnamespace('mtm'))
			ELSE (SELECT relname FROM pg_class WHERE oid = id AND relkind <> 'm' AND relnamespace IS DISTINCT FROM to_regnamespace('mtm')) END, '')::text,
		used_kind,
		coalesce(CASE used_kind WHEN 'call' THEN (SELECT proname FROM pg_proc WHERE oid = used) ELSE (SELECT relname FROM pg_class WHERE oid = used) END, '')::text
	FROM edge`
)

// functionRow is a row of functionsSQL.
type functionRow struct {
	Key, Name string
	Writes    bool
}

// edgeRow is a row of edgesSQL.
type edgeRow struct {
	Kind      objectKind
	OID, Name string
	UsedKind  objectKind
	UsedName  string
}

const drawingSQL = `SELECT EXISTS (SELECT FROM pg_trigger WHERE tgdeferrable AND NOT tgisinternal),
	EXISTS (SELECT FROM pg_sequence s JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = s.seqrelid WHERE d.classid = 'pg_rewrite'::regclass)`

// readRoutines reads the catalog; sources are those that are known already. wary: see Lessons.
func readRoutines(ctx context.Context, conn *pgx.Conn, sources map[string]statement.Code, wary bool) (*Snapshot, error) {
	rows, _ := conn.Query(ctx, functionsSQL)
	functions, err := pgx.CollectRows(rows, pgx.RowToStructByPos[functionRow])
	if err != nil {
		return nil, err
	}
	r := &Snapshot{effects: map[object]statement.Effects{}, sources: make(map[string]statement.Code, len(functions))}
	var missing []string
	for _, f := range functions {
		if code, ok := sources[f.Key]; ok {
			r.sources[f.Key] = code
		} else {
			missing = append(missing, f.Key)
		}
	}
	if len(missing) > 0 {
		var key, source string
		rows, _ = conn.Query(ctx, sourcesSQL, missing)
		_, err := pgx.ForEachRow(rows, []any{&key, &source}, func() error {
			r.sources[key] = statement.ReadCode(source)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	query := edgesSQL
	if wary {
		query += waryEdgesSQL
	}
	rows, _ = conn.Query(ctx, query)
	edges, err := pgx.CollectRows(rows, pgx.RowToStructByPos[edgeRow])
	if err != nil {
		return nil, err
	}
	edges = slices.DeleteFunc(edges, func(e edgeRow) bool { return e.Name == "" && e.Kind != byDDL })
	r.link(functions, edges)
	for o, effects := range r.effects {
		r.TakesAdvisory = r.TakesAdvisory || o.kind != byCall && effects&(statement.SessionLock|statement.TransactionLock) != 0
	}
	if err := conn.QueryRow(ctx, drawingSQL).Scan(&r.Defers, &r.ViewsDraw); err != nil {
		return nil, err
	}
	if err := r.readLockingViews(ctx, conn); err != nil {
		return nil, err
	}
	if err := r.readLeads(ctx, conn, functions, edges); err != nil {
		return nil, err
	}
	if r.traps, err = readTraps(ctx, conn, r.sources); err != nil {
		return nil, err
	}
	delete(r.effects, object{}) // so that EffectsOf has nothing to look up in a database without functions
	return r, nil
}

// link gives each object the effects of all that it may run.
func (r *Snapshot) link(functions []functionRow, edges []edgeRow) {
	users := map[object][]object{}
	for _, e := range edges {
		user, used := object{e.Kind, statement.CodeName(e.Name)}, object{e.UsedKind, statement.CodeName(e.UsedName)}
		users[used] = append(users[used], user)
		r.effects[user] = 0
	}
	for used := range users {
		if own := statement.BuiltinEffects(used.name); used.kind == byCall && own != 0 {
			r.effects[used] = own
		}
	}
	r.effects[object{}] = statement.Unpreparable
	for _, f := range functions {
		function := object{byCall, statement.CodeName(f.Name)}
		r.effects[function] |= r.sources[f.Key].Effects
		if f.Writes {
			r.effects[function] |= statement.Writes
		}
	}
	for _, f := range functions {
		function, code := object{byCall, statement.CodeName(f.Name)}, r.sources[f.Key]
		for kind, names := range map[objectKind][]string{byCall: code.Calls, byUse: code.Names} {
			for _, name := range names {
				if _, known := r.effects[object{kind, name}]; known {
					users[object{kind, name}] = append(users[object{kind, name}], function)
				}
			}
		}
	}
	for todo := slices.Collect(maps.Keys(r.effects)); len(todo) > 0; todo = todo[1:] {
		for _, user := range users[todo[0]] {
			if more := r.effects[todo[0]] &^ r.effects[user]; more != 0 {
				r.effects[user] |= more
				todo = append(todo, user)
			}
		}
	}
	for _, e := range edges {
		r.LocksTables = r.LocksTables || e.Kind != byCall && r.effects[object{e.UsedKind, statement.CodeName(e.UsedName)}]&statement.LocksTable != 0
		r.WritesLarge = r.WritesLarge || r.leadsTo(e, statement.WritesLarge)
		switch watched := r.isWatched(e); {
		case watched && e.Kind == byUse:
			r.whenUsed = append(r.whenUsed, e.OID)
		case watched:
			r.whenWritten = append(r.whenWritten, e.OID)
		}
	}
}

// isWatched reports whether e leads from a relation to something that cannot be prepared.
func (r *Snapshot) isWatched(e edgeRow) bool { return r.leadsTo(e, statement.Unpreparable) }

// leadsTo reports whether e leads from a relation to something with one of those effects.
func (r *Snapshot) leadsTo(e edgeRow, effects statement.Effects) bool {
	return (e.Kind == byUse || e.Kind == byWrite) && r.effects[object{e.UsedKind, statement.CodeName(e.UsedName)}]&effects != 0
}
