package catalog

import (
	"context"
	_ "embed"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// firstUserOID is the lowest OID of objects that are created after initdb (PostgreSQL's FirstNormalObjectId).
const firstUserOID = 16384

const (
	// allSQL selects the OIDs of all user-defined relations, functions, types and operators, for a full reload of the cached catalog.
	allSQL = `SELECT oid FROM pg_class WHERE oid >= 16384 AND relkind IN ` + usedKinds + ` UNION SELECT oid FROM pg_proc WHERE oid >= 16384
		UNION SELECT oid FROM pg_type WHERE oid >= 16384 AND typrelid = 0 UNION SELECT oid FROM pg_operator WHERE oid >= 16384`
	usedKinds = "('r', 'p', 'v', 'm', 'f', 'c', 'S')"

	// temporarySQL selects the OIDs of the objects in the temporary schema $1, and of the array types of its types.
	temporarySQL = `SELECT unnest(ARRAY[objid, (SELECT typarray FROM pg_type WHERE (tableoid, oid) = (classid, objid))]) FROM pg_depend
		WHERE refclassid = 'pg_namespace'::regclass AND refobjid = $1`

	// namesSQL selects the kind, name and properties of each OID in $1 that is a user's object, either permanent or in the temporary schema $2. It
	// adds the inheritance children of those tables: changed objects are learned from the cache invalidations in the WAL, which may not name a child
	// whose parent has no columns. It adds the sequences that they own too, which are no longer followed once their table is local.
	namesSQL = `SELECT id, kind::"char", name::text, is_sequence, cached, pg_is_other_temp_schema(schema), schema, ` + serialsSQL + ` FROM (
			SELECT oid, 'u', relname, relnamespace, relkind = 'S', relkind = 'S' AND EXISTS (SELECT FROM pg_sequence WHERE seqrelid = oid AND seqcache > 1 OFFSET 0)
			FROM pg_class WHERE relkind IN ` + usedKinds + ` AND oid = ANY ($1::oid[] || ARRAY(SELECT inhrelid FROM pg_inherits WHERE inhparent = ANY (ARRAY(
				SELECT oid FROM pg_class WHERE oid = ANY ($1) AND relkind IN ('r', 'f') AND relhassubclass))) || ARRAY(
				SELECT objid FROM unnest($1::oid[]) t, LATERAL (SELECT classid, objid, deptype FROM pg_depend
					WHERE (refclassid, refobjid) = ('pg_class'::regclass, t) AND refobjsubid > 0 OFFSET 0) d
				WHERE classid = 'pg_class'::regclass AND deptype IN ('a', 'i') AND (SELECT relkind = 'S' FROM pg_class WHERE oid = objid)))
			UNION ALL SELECT oid, 'f', proname, pronamespace, false, false FROM pg_proc WHERE oid = ANY ($1)
			UNION ALL SELECT oid, 't', typname, typnamespace, false, false FROM pg_type WHERE oid = ANY ($1) AND typrelid = 0
			UNION ALL SELECT oid, 'o', oprname, oprnamespace, false, false FROM pg_operator WHERE oid = ANY ($1)
		) o (id, kind, name, schema, is_sequence, cached)
		WHERE id >= 16384 AND schema IS DISTINCT FROM to_regnamespace('mtm') AND (schema = $2 OR NOT pg_is_other_temp_schema(schema)) ORDER BY 1, 2`

	// serialsSQL is an expression for graph.Object.Serials of the object id, with NULL for any other default that names a relation. It scans the
	// table's columns and defaults, by index. 2205 is regclass.
	serialsSQL = `(SELECT ARRAY(SELECT CASE WHEN ` + onlyDrawsSQL + ` THEN attname::text END FROM ` + defaultsSQL + `
			WHERE attrelid = id AND attnum > 0 AND NOT attisdropped AND (attidentity <> '' OR strpos(tree, ':consttype 2205 ') > 0) ORDER BY attnum)
		FROM pg_class WHERE oid = id AND relkind IN ('r', 'p') AND NOT relhasrules)`

	// regularSQL selects those of the sequences $1 that are not graph.Irregular. mtm.drawn_among tells the dense ones by their increment.
	regularSQL = `SELECT seqid FROM mtm.sequences s WHERE seqid = ANY ($1) AND (stepped OR mode = 'dense' AND set_increment IN (1, -1)) AND mtm.is_told(s)
		AND NOT (SELECT seqcycle OR seqcache > 1 FROM pg_sequence WHERE seqrelid = seqid)`

	// headsSQL selects headRows. It leaves out the heads of release 0.7.0, which no node hands over.
	headsSQL = `SELECT seqid, set_increment <> grain, coalesce(pg_relation_filenode(seqid), 0), nspname::text
		FROM mtm.sequences JOIN pg_class c ON c.oid = seqid JOIN pg_namespace n ON n.oid = relnamespace WHERE seqid = ANY ($1) AND stepped AND mode IN ('ascending', 'dense')
			AND (set_increment = grain OR div(set_start::numeric - user_start, set_increment) NOT IN (0, 128))`

	// functionsSQL selects functionRows. A function whose body is stored as a parse tree has no source text; edgesSQL covers that body.
	functionsSQL = `SELECT p.oid, proname::text, CASE WHEN p.oid < 16384 THEN '' ELSE lanname::text END, provolatile, proparallel,
			prorettype IN ('trigger'::regtype, 'event_trigger'::regtype), pronargs > 0 AND pronargs - pronargdefaults <= 1,
			coalesce((SELECT typtype IN ('c', 'p') FROM pg_type WHERE oid = proargtypes[0] AND p.oid >= 16384), false),
			proargtypes::oid[] && '{text,varchar,name,cstring,regclass,refcursor}'::regtype[]::oid[],
			prosrc, strpos(concat(proconfig), 'track_counts=') > 0, strpos(concat(proconfig), 'lock_timeout=') > 0
		FROM pg_proc p JOIN pg_language l ON l.oid = prolang WHERE 'internal'::regtype <> ALL (proargtypes) AND `
	usersSQL    = functionsSQL + `p.oid = ANY ($1)`
	builtinsSQL = functionsSQL + `p.oid < 16384 AND (provolatile = 'v' OR proname ~ '_to_xml' OR proname = ANY ($1))
		AND prorettype <> 'trigger'::regtype`
)

//go:embed objects.sql
var edgesSQL string

// The kinds of rows of objects.sql that state a property of a relation, instead of a dependency: it has a rule with a locking clause such as FOR
// UPDATE, a deferrable trigger, or a virtual generated column under REPLICA IDENTITY FULL.
const (
	locksRows graph.Kind = 'l'
	defers    graph.Kind = 'D'
	virtual   graph.Kind = 'V'
)

// traitKinds maps the catalog query's codes for two properties of a table to flags: a deferrable trigger, which a commit must fire first, and a
// virtual generated column, which needs a workaround before UPDATE or DELETE.
var traitKinds = map[graph.Kind]graph.Traits{defers: graph.Defers, virtual: graph.Virtual}

type nameRow struct {
	OID                         uint32
	Kind                        byte
	Name                        string
	Sequence, Cached, Temporary bool
	Schema                      uint32
	Serials                     []*string
}

type headRow struct {
	OID    uint32
	Parked bool
	File   uint32
	Schema string
}

type functionRow struct {
	graph.Function
	Source        string
	SwitchesStats bool // the function has a SET clause for track_counts
	SetsTimeout   bool // it has a SET clause for lock_timeout
}

type edgeRow struct {
	Owner    uint32
	Kind     byte
	OID      uint32
	UsedKind byte
	Used     uint32
}

func collect[T any](ctx context.Context, conn *pgx.Conn, query string, args ...any) ([]T, error) {
	rows, _ := conn.Query(ctx, query, args...)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[T])
}

func collectOIDs(ctx context.Context, conn *pgx.Conn, query string, args ...any) (oids []uint32, _ error) {
	rows, _ := conn.Query(ctx, query, args...)
	var oid *uint32
	_, err := pgx.ForEachRow(rows, []any{&oid}, func() error {
		if oid != nil {
			oids = append(oids, *oid)
		}
		return nil
	})
	return oids, err
}

// reader loads graph objects from the system catalogs. All its queries must run in one snapshot.
type reader struct {
	conn      *pgx.Conn
	builtins  map[uint32]statement.Effects
	temporary uint32 // the OID of the only temporary schema to read, or 0 for none
	modes     bool   // schema mtm is installed and current, so the modes of sequences can be read
	objects   map[uint32]*graph.Object
}

// readBuiltins loads the built-in functions that may have side effects.
func (r *reader) readBuiltins(ctx context.Context) error {
	rows, err := collect[functionRow](ctx, r.conn, builtinsSQL, graph.TypedInputs)
	maps.Copy(r.objects, graph.Given())
	for _, f := range rows {
		r.objects[f.OID] = f.Object(f.Read(f.Source))
	}
	r.builtins = map[uint32]statement.Effects{}
	for oid, o := range r.objects {
		if o.Code != nil {
			r.builtins[oid] = o.Code.Effects
		}
	}
	return err
}

// batch is the most objects that one query reads. It bounds the memory that their parse trees take.
const batch = 2000

// read loads the objects with the given OIDs into r.objects, with nil for an OID that no object has. It always loads the pseudo-object of OID 0,
// which holds the casts and event triggers.
func (r *reader) read(ctx context.Context, oids []uint32) error {
	for _, oid := range oids {
		if oid >= firstUserOID {
			r.objects[oid] = nil
		}
	}
	r.objects[0] = &graph.Object{}
	for first := true; first || len(oids) > 0; first = false {
		n := min(len(oids), batch)
		if err := r.readBatch(ctx, oids[:n], first); err != nil {
			return err
		}
		oids = oids[n:]
	}
	return nil
}

func (r *reader) readBatch(ctx context.Context, oids []uint32, withZero bool) error {
	names, err := collect[nameRow](ctx, r.conn, namesSQL, oids, r.temporary)
	if err != nil {
		return err
	}
	var found, functions, sequences, relations []uint32
	for _, n := range names {
		if found, r.objects[n.OID] = append(found, n.OID), (&graph.Object{}); graph.Kind(n.Kind) == graph.Call {
			functions = append(functions, n.OID)
		} else if n.Sequence {
			sequences = append(sequences, n.OID)
		} else if graph.Kind(n.Kind) == graph.Use {
			relations = append(relations, n.OID)
		}
	}
	if err := r.addFunctions(ctx, functions); err != nil {
		return err
	}
	for _, n := range names {
		n.addTo(r.objects[n.OID])
	}
	if err := r.addModes(ctx, sequences); err != nil {
		return err
	}
	if err := r.addUnstepped(ctx, sequences); err != nil {
		return err
	}
	if err := r.addTables(ctx, relations); err != nil {
		return err
	}
	edges, err := collect[edgeRow](ctx, r.conn, edgesSQL, found, slices.Collect(maps.Keys(r.builtins)), withZero)
	for _, e := range edges {
		e.addTo(r.objects[e.Owner], r.builtins)
	}
	return err
}

func (r *reader) addFunctions(ctx context.Context, oids []uint32) error {
	if len(oids) == 0 {
		return nil
	}
	rows, err := collect[functionRow](ctx, r.conn, usersSQL, oids)
	for _, f := range rows {
		code := f.Read(f.Source)
		if f.SwitchesStats {
			code.Commands |= statement.Unlisted
		}
		if f.SetsTimeout {
			code.Flags |= statement.SetsLockTimeout
		}
		r.objects[f.OID] = f.Object(code)
	}
	return err
}

func (r *reader) addModes(ctx context.Context, sequences []uint32) error {
	if !r.modes || len(sequences) == 0 {
		return nil
	}
	regular, err := collectOIDs(ctx, r.conn, regularSQL, sequences)
	for _, oid := range regular {
		r.objects[oid].Traits &^= graph.Irregular
	}
	if err != nil {
		return err
	}
	heads, err := collect[headRow](ctx, r.conn, headsSQL, sequences)
	for _, h := range heads {
		o := r.objects[h.OID]
		o.File, o.Home = h.File, statement.CodeName(h.Schema)
		if o.Traits |= graph.Head; h.Parked {
			o.Traits |= graph.Parked
		}
	}
	return err
}

func (n nameRow) addTo(o *graph.Object) {
	self := graph.Node{Kind: graph.Kind(n.Kind), OID: n.OID}
	switch self.Kind {
	case graph.Call: // graph.Function.Object has already added the edges from the function's name
		return
	case graph.Field:
		o.Edges = append(o.Edges, graph.Edge{From: graph.Node{Kind: graph.Field, Name: n.Name}, To: self})
	default:
		o.Edges = append(o.Edges, graph.Edge{From: graph.Node{Kind: graph.Use, Name: statement.CodeName(n.Name)}, To: self})
	}
	if !slices.Contains(n.Serials, nil) {
		for _, column := range n.Serials {
			o.Serials = append(o.Serials, statement.CodeName(*column))
		}
	}
	if o.Schema = n.Schema; n.Sequence {
		o.Name = n.Name
	}
	for trait, has := range map[graph.Traits]bool{graph.Sequence | graph.Irregular: n.Sequence, graph.Cached: n.Cached, graph.Temporary: n.Temporary} {
		if has {
			o.Traits |= trait
		}
	}
}

func (e edgeRow) addTo(o *graph.Object, builtins map[uint32]statement.Effects) {
	from, to := graph.Node{Kind: graph.Kind(e.Kind), OID: e.OID}, graph.Node{Kind: graph.Kind(e.UsedKind), OID: e.Used}
	if trait, is := traitKinds[from.Kind]; is {
		o.Traits |= trait
		return
	}
	if o.Edges = append(o.Edges, graph.Edge{From: from, To: to}); to.Kind != graph.Call {
		return
	}
	if o.Traits |= graph.TraitsOf(builtins[to.OID]); from.Kind != graph.Write && builtins[to.OID]&statement.WritesLarge != 0 {
		o.Traits |= graph.Traps
	}
}
