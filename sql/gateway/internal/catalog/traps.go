package catalog

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/sql/statement"
)

// The guard relies on PostgreSQL's 25006 reaching the gateway. A function that traps errors keeps it, and loses its writes. So a read runs
// under the guard only if it cannot reach both a trap and a write.
//
// What a read can reach is taken from pg_depend, and not from the ways to spell a call. Each object has the hazards of all that it depends
// on. Functions, relations and types count for the reads that have their name, in any place. The hazards of any other object, such as an
// operator, count for every read.
//
// PostgreSQL 15 lets a read-only transaction write large objects. There, that counts as both hazards.

// Hazards is what code may do that the guard cannot bear together.
type Hazards uint8

const (
	trapsErrors Hazards = 1 << iota
	triesWrite
	LosesWrites = trapsErrors | triesWrite
)

// traps has the hazards of a database's objects. It is nil if no function can trap an error, and never changed once it is shared.
type traps struct {
	byName    map[string]Hazards // by statement.CodeName
	byAddress map[address]Hazards
	anywhere  Hazards
}

// unknownTraps stands for a catalog that could not be read.
var unknownTraps = &traps{anywhere: LosesWrites}

// of returns the hazards of code that has no handler of its own.
func (t *traps) of(code statement.Code) Hazards {
	if t == nil {
		return 0
	}
	if code.Effects&statement.Obscure != 0 {
		return LosesWrites
	}
	found := t.anywhere
	for _, name := range code.Calls {
		found |= t.byName[name]
	}
	for _, name := range code.Names {
		found |= t.byName[name]
	}
	return found
}

const (
	// runnersSQL selects the functions that may run any SQL that they are given: those in C that take a text, a name or a relation, and
	// that are not declared parallel safe. PostgreSQL demands that of each function that may write. Each comes with the ID of
	// anySQL, but for some of PostgreSQL's own that are known to run none, and have that of plainWrite.
	runnersSQL = `SELECT p.oid, (p.oid < 16384 AND proname IN ('nextval', 'currval', 'setval', 'set_config', 'pg_notify', 'pg_logical_emit_message'))::int::oid AS stands_for
		FROM pg_proc p JOIN pg_language l ON l.oid = prolang
		WHERE lanname IN ('c', 'internal') AND proparallel <> 's' AND provolatile <> 'i'
			AND proargtypes::oid[] && '{text,varchar,name,cstring,regclass,refcursor}'::regtype[]::oid[]
			OR ` + before16 + ` AND p.oid::text ~ '^` + largeWriters + `$'`

	before16 = `current_setting('server_version_num')::int < 160000`

	// storedSQL selects the expressions that a read can run, and in the same form the functions of operators, casts and aggregates.
	storedSQL = `SELECT tableoid, oid, ev_action::text FROM pg_rewrite WHERE oid >= 16384 AND ev_type = '1'
		UNION ALL SELECT tableoid, oid, polqual::text FROM pg_policy
		UNION ALL SELECT tableoid, oid, conbin::text FROM pg_constraint WHERE oid >= 16384 AND contypid <> 0
		UNION ALL SELECT tableoid, oid, concat(prosqlbody, proargdefaults) FROM pg_proc WHERE oid >= 16384
		UNION ALL SELECT tableoid, oid, ':funcid ' || oprcode::oid FROM pg_operator WHERE oid >= 16384
		UNION ALL SELECT tableoid, oid, ':funcid ' || castfunc FROM pg_cast WHERE oid >= 16384
		UNION ALL SELECT 'pg_proc'::regclass, aggfnoid, ':funcid ' || f::oid FROM pg_aggregate,
			unnest(ARRAY[aggtransfn, aggfinalfn, aggcombinefn, aggmtransfn, aggminvtransfn, aggmfinalfn]) f WHERE aggfnoid::oid >= 16384`

	// writesUnguardedSQL tells whether one of them writes a large object where the guard does not stop that.
	writesUnguardedSQL = `SELECT ` + before16 + ` AND EXISTS (SELECT FROM (` + storedSQL + `) e (class, id, tree) WHERE tree ~ ':funcid ` + largeWriters + `\M')`

	// callableSQL selects the user's functions that a read can call.
	callableSQL = `SELECT p.oid, p.xmin, lanname, provolatile, proparallel FROM pg_proc p JOIN pg_language l ON l.oid = prolang
		WHERE p.oid >= 16384 AND pronamespace IS DISTINCT FROM to_regnamespace('mtm') AND prokind <> 'a'
			AND prorettype <> ALL ('{trigger,event_trigger,language_handler,fdw_handler}'::regtype[]) AND 'internal'::regtype <> ALL (proargtypes)`

	// trapFunctionsSQL gives trapFunctions.
	trapFunctionsSQL = `SELECT oid, oid || '/' || xmin::text, lanname::text, provolatile = 'v' AND (lanname NOT IN ('c', 'internal') OR proparallel <> 's'), ` + before16 + `
		FROM (` + callableSQL + `) f`

	// dependentsSQL gives a dependency for each object that leads to a user's function or to a runner. A part, such as a rule or a policy,
	// passes its hazards on to its whole, and a cast to the user's type that it takes. Triggers, defaults, foreign keys and the rules of
	// writes never run for a read. pg_depend omits PostgreSQL's own functions, so stored expressions are searched for them.
	dependentsSQL = `WITH RECURSIVE runner AS (` + runnersSQL + `),
		direct (class, id, stands_for) AS (
			SELECT 'pg_proc'::regclass::oid, oid, stands_for FROM runner
			UNION SELECT class, id, stands_for FROM (` + storedSQL + `) e (class, id, tree),
				regexp_matches(tree, ':funcid (\d+)', 'g') m JOIN runner ON runner.oid = m[1]::oid),
		edge (class, id, used_class, used, whole) AS (
			SELECT class, id, 0::oid, stands_for, false FROM direct
			UNION SELECT 'pg_proc'::regclass::oid, oid, 'pg_proc'::regclass::oid, oid, false FROM (` + callableSQL + `) f
			UNION SELECT n.class, n.id, e.class, e.id, n.whole FROM edge e, LATERAL (
				SELECT classid, objid, false FROM pg_depend WHERE refclassid = e.class AND refobjid = e.id
					AND classid <> ALL ('{pg_trigger,pg_attrdef,pg_language}'::regclass[])
					AND NOT EXISTS (SELECT FROM pg_constraint WHERE classid = tableoid AND oid = objid AND contype = 'f')
					AND NOT EXISTS (SELECT FROM pg_rewrite WHERE classid = tableoid AND oid = objid AND ev_type <> '1')
				UNION ALL SELECT refclassid, refobjid, true FROM pg_depend WHERE classid = e.class AND objid = e.id AND deptype IN ('a', 'i')
				UNION ALL SELECT 'pg_type'::regclass::oid, castsource, true FROM pg_cast WHERE tableoid = e.class AND oid = e.id AND castsource >= 16384
			) n (class, id, whole))
	SELECT class, id, used_class, used, whole, CASE class
			WHEN 'pg_proc'::regclass THEN (SELECT proname FROM pg_proc WHERE oid = id)
			WHEN 'pg_class'::regclass THEN (SELECT relname FROM pg_class WHERE oid = id)
			WHEN 'pg_type'::regclass THEN (SELECT typname FROM pg_type WHERE oid = id) END::text
	FROM edge`
)

// The OIDs of catalogs, which are the same in all versions.
const (
	pgType = 1247
	pgProc = 1255
)

// trapFunction is a function that a read can call.
type trapFunction struct {
	OID      uint32
	Key      string // in Snapshot.sources
	Language string
	Writes   bool // by its declaration
	Before16 bool
}

// hazards are those of the function itself, whose source is code.
func (f trapFunction) hazards(code statement.Code) (own Hazards) {
	if f.Before16 && code.Effects&statement.WritesLarge != 0 {
		return LosesWrites
	}
	if f.Writes {
		own = triesWrite
	}
	switch f.Language {
	case "c", "internal", "sql":
		return own
	case "plpgsql":
		if slices.Contains(code.Names, "execute") || slices.Contains(code.Calls, "execute") {
			return LosesWrites
		}
		if code.Effects&statement.Undoes != 0 {
			own |= trapsErrors
		}
		return own
	}
	return LosesWrites
}

// address names an object as pg_depend does.
type address struct{ Class, ID uint32 }

// Addresses of no object.
var (
	anySQL     = address{0, 0} // that is built at run time
	plainWrite = address{0, 1}
)

// dependency is a row of dependentsSQL.
type dependency struct {
	Class, ID       uint32
	UsedClass, Used uint32
	Whole           bool    // the used object is a part of this one
	Name            *string // nil: a statement reaches it without naming it
}

// readTraps reads the catalog. sources has the user's functions.
func readTraps(ctx context.Context, conn *pgx.Conn, sources map[string]statement.Code) (*traps, error) {
	rows, _ := conn.Query(ctx, trapFunctionsSQL)
	functions, err := pgx.CollectRows(rows, pgx.RowToStructByPos[trapFunction])
	if err != nil {
		return nil, err
	}
	own, bodies, trapping := map[address]Hazards{anySQL: LosesWrites, plainWrite: triesWrite}, map[address]statement.Code{}, false
	for _, f := range functions {
		at := address{pgProc, f.OID}
		code, known := sources[f.Key]
		if own[at], bodies[at] = f.hazards(code), code; !known { // it was made a moment ago
			own[at] = LosesWrites
		}
		trapping = trapping || own[at]&trapsErrors != 0
	}
	if !trapping {
		if err := conn.QueryRow(ctx, writesUnguardedSQL).Scan(&trapping); err != nil || !trapping {
			return nil, err
		}
	}
	rows, _ = conn.Query(ctx, dependentsSQL)
	dependencies, err := pgx.CollectRows(rows, pgx.RowToStructByPos[dependency])
	if err != nil {
		return nil, err
	}
	return spreadHazards(own, bodies, dependencies), nil
}

// spreadhazards adds to each object of found the hazards of those that it depends on, and of those that its source names.
func spreadHazards(found map[address]Hazards, bodies map[address]statement.Code, dependencies []dependency) *traps {
	t := &traps{byName: map[string]Hazards{}, byAddress: found}
	parts := map[address]bool{}
	for _, d := range dependencies {
		if d.Whole {
			parts[address{d.UsedClass, d.Used}] = true
		}
	}
	for changed := true; changed; {
		changed = false
		add := func(old, more Hazards) Hazards {
			changed = changed || more&^old != 0
			return old | more
		}
		for _, d := range dependencies {
			at := address{d.Class, d.ID}
			found[at] = add(found[at], found[address{d.UsedClass, d.Used}])
			switch {
			case found[at] == 0:
			case d.Name != nil:
				name := statement.CodeName(*d.Name)
				t.byName[name] = add(t.byName[name], found[at])
			case !parts[at]:
				t.anywhere = add(t.anywhere, found[at])
			}
		}
		for at, code := range bodies {
			found[at] = add(found[at], t.of(code))
		}
	}
	return t
}

// HazardsOf returns the hazards of code that has no handler of its own.
func (r *Snapshot) HazardsOf(code statement.Code) Hazards { return r.traps.of(code) }

// HazardsOfType returns those of reading a value of that type.
func (r *Snapshot) HazardsOfType(oid uint32) Hazards {
	if r.traps == nil {
		return 0
	}
	return r.traps.byAddress[address{pgType, oid}]
}

// Traps reports whether any function may trap an error.
func (r *Snapshot) Traps() bool { return r.traps != nil }
