package graph

import (
	"slices"
	"strings"

	"mtm/sql/statement"
)

// Function holds the attributes of one function from pg_proc.
type Function struct {
	OID  uint32
	Name string
	// Language is empty for a built-in function.
	Language   string
	Volatility byte // provolatile
	// Parallel is proparallel. PostgreSQL requires that a parallel-safe function neither writes nor changes session state.
	Parallel byte
	Trigger  bool
	// Unary is true if the function can be called with one argument, and therefore also in field notation (x.f).
	Unary bool
	// OfRow is true if the function's first argument can be a row, so that what looks like a column reference (t.name) may be a call of the function.
	OfRow bool
	// TakesText is true if the function has a parameter of a type such as text, name or regclass. A C function might run such an argument as SQL, or
	// read the table that it names.
	TakesText bool
}

// Compiled reports whether the function is built in or written in C, so that its prosrc is only a symbol name.
func (f Function) Compiled() bool {
	return f.Language == "" || f.Language == "c" || f.Language == "internal"
}

// repeatable lists name prefixes of the built-in volatile functions whose effects are known: they only read, are rolled back, or use the session's
// state in a way that Facts describe. Every other volatile built-in, including those of future versions, is assumed to do something that no
// rollback undoes (statement.Lingers), so its statement is never repeated.
var repeatable = strings.Fields(`amvalidate array_ brin_ clock_timestamp curr gen_random_uuid gin_ lastval nextval random setseed setval timeofday txid_ uuid
	lo_close lo_creat lo_from_bytea lo_get lo_import lo_lseek lo_open lo_put lo_tell lo_truncate lo_unlink loread lowrite plpgsql_
	pg_advisory_ pg_try_advisory_ pg_available_ pg_blocking_pids pg_clear_ pg_collation_ pg_control_ pg_current_ pg_database_ pg_export_snapshot
	pg_extension_ pg_get_ pg_hba_ pg_ident_ pg_import_ pg_indexes_size pg_is pg_jit_ pg_last_ pg_lock_status pg_logical_slot_peek_ pg_ls_ pg_notif
	pg_partition_ pg_prepared_xact pg_read_ pg_relation_size pg_restore_ pg_safe_snapshot_ pg_sequence_ pg_show_ pg_sleep pg_stat_clear_snapshot
	pg_stat_file pg_stat_force_ pg_stat_get_ pg_stat_have_ pg_table pg_total_relation_size pg_wal_summary_ pg_xact_ set_config`)

// TypedInputs lists the built-in functions that get the OID of a type as an argument, and run the checks of its domains.
var TypedInputs = []string{"array_in", "domain_in", "multirange_in", "range_in", "record_in"}

// knownSymbols lists the C symbols of the trigger functions in PostgreSQL's contrib extensions and pg_repack that run no user SQL.
var knownSymbols = []string{"autoinc", "insert_username", "moddatetime", "lo_manage", "triggered_change_notification", "check_primary_key", "repack_trigger"}

// Read returns the effects of the function's own body, without those of its callees. source is its prosrc.
func (f Function) Read(source string) (code statement.Code) {
	volatile := f.Volatility == 'v'
	switch {
	case f.Language == "":
		return builtin(f.Name, volatile)
	case f.Language == "internal": // an alias of a built-in function
		name := strings.NewReplacer("be_", "", "_with_oid", "", "_by_name", "", "_oid", "").Replace(source)
		code = builtin(name, false)
		code.Calls = []string{statement.CodeName(name)}
	case f.Language != "c":
		code = statement.ReadRoutine(f.Language, source)
		if volatile && !f.Trigger {
			code.Effects |= statement.Writes
		}
	case slices.Contains(knownSymbols, source):
		if code.Effects = statement.BuiltinEffects(source); source == "autoinc" || source == "check_primary_key" || source == "repack_trigger" {
			// These triggers use relations that their arguments name. The gateway does not read those, so a commit must find the relations in
			// pg_locks.
			code.Commands = statement.Unlisted
		}
	case source == "repack_drop": // pg_repack's cleanup locks and drops tables, and is not repeated by pg_repack if it loses a conflict
		code.Effects, code.Commands = statement.Writes|statement.LocksTable, statement.Unlisted
	case strings.HasPrefix(source, "dblink_"): // dblink runs SQL in another session, which a rollback does not undo
		code.Effects = statement.Lingers
	case f.Parallel != 's' && (volatile || f.Volatility == 's' && f.TakesText):
		code.Effects = statement.Obscure
	case f.Volatility != 'i' && f.TakesText: // the C function may read any table, so a commit must consult pg_locks
		code.Commands = statement.Unlisted
	}
	return code
}

// builtin returns the possible effects of the named built-in function, for any arguments.
func builtin(name string, volatile bool) statement.Code {
	code := statement.Code{Effects: statement.BuiltinEffects(statement.CodeName(name))}
	switch {
	case name == "setval":
		code.Commands = statement.SetsSequence
	case name == "nextval":
		code.Commands = statement.Unlisted
	case name == "currval", name == "lastval":
		code.Values = []statement.Value{{Name: statement.AnyName}}
	case name == "set_config":
		code.Effects, code.Settings = statement.Sets, []string{statement.AnyName}
	case strings.Contains(name, "_to_xml"), name == "ts_stat", name == "ts_rewrite", slices.Contains(TypedInputs, name):
		// These functions run a query or a domain's check that is chosen at run time, so assume that they may do anything.
		code.Effects = statement.Obscure
	case volatile && !slices.ContainsFunc(repeatable, func(start string) bool { return strings.HasPrefix(name, start) }):
		code.Effects |= statement.Lingers
	}
	return code
}

// Object builds the entry of function f in the graph from which the gateway predicts a statement's side effects and tables. code is the analysis of
// f's body. Any SQL that mentions f's name is assumed to run f.
func (f Function) Object(code statement.Code) *Object {
	o := &Object{Code: &code, Traits: TraitsOf(code.Effects), Refused: f.Compiled() && f.Volatility == 'v' && f.Parallel == 'u'}
	if !f.Trigger && (!f.Compiled() && code.Effects&(statement.Undoes|statement.Obscure) != 0 || code.Effects&statement.WritesLarge != 0) {
		o.Traits |= Traps
	}
	if f.changesLarge(&code) {
		o.Risk = Collides
	}
	if Mentions(&code, "commit", "rollback") {
		o.Traits |= Commits
	}
	if Mentions(&code, "fetch", "move", "close") {
		o.Traits, o.Session = o.Traits|MovesCursors, MovesCursor
	}
	n, name := Node{Kind: Call, OID: f.OID}, statement.CodeName(f.Name)
	if f.Language == "" {
		// Record a property such as taking advisory locks on the user's objects that call a built-in, not on the built-in. Otherwise every database
		// would seem to have such code, and commits would check for those locks needlessly.
		o.Traits, o.Session = 0, builtinUses(name)
		switch name {
		case "set_config", "pg_logical_emit_message":
			// Do not link these names to fixed side effects. The lexer reads from each call's arguments what it does, such as which setting it
			// changes.
			return o
		case "nextval":
			n = NamedDraw
		case "currval", "lastval":
			n = namedValue
		}
	}
	if o.Edges = []Edge{{Node{Kind: Call, Name: name}, n}}; f.Unary {
		o.Edges = append(o.Edges, Edge{Node{Kind: Field, Name: name}, n})
	}
	if f.Unary && f.OfRow {
		o.Edges = append(o.Edges, Edge{Node{Kind: Field, Name: statement.AnyName}, n})
	}
	return o
}

// TraitsOf converts the side effects of a function's code to flags: may run LOCK TABLE, take an advisory lock, or make PREPARE TRANSACTION fail. If
// no object in the database has a flag, commits can skip the check for it.
func TraitsOf(effects statement.Effects) (traits Traits) {
	for effect, trait := range map[statement.Effects]Traits{
		statement.LocksTable: LocksTables, statement.SessionLock | statement.TransactionLock: TakesAdvisory, statement.Unpreparable: Unprepares,
	} {
		if effects&effect != 0 {
			traits |= trait
		}
	}
	return traits
}

// Pseudo-functions, which let the search through a statement's function calls also find effects such as access to a foreign server. No real function
// has these OIDs.
var (
	// NamedDraw is the dependency graph's node for nextval() with a constant sequence name. Unlike nextval() of a computed name, it still lets the
	// gateway predict which sequences a transaction uses.
	NamedDraw = Node{Kind: Call, OID: 1}
	// ForeignServer is a pseudo-function that any use of a foreign table is taken to call. Such a statement is not retried, and its transaction
	// cannot be prepared.
	ForeignServer = Node{Kind: Call, OID: 2}
	// anySetting represents a write to pg_settings, which may change any setting.
	anySetting = Node{Kind: Call, OID: 3}
	// lockingClause represents a locking clause in a parse tree, such as that of a view or a policy.
	lockingClause = Node{Kind: Call, OID: 5}
	// namedValue represents currval() or lastval() in a text, where the lexer reads which value each call may return.
	namedValue = Node{Kind: Call, OID: 6}
)

// settingsView stands for pg_settings. The lexer says whether a computed name may mean it.
const settingsView = 4

// Given returns the pseudo-objects by which the gateway predicts side effects that no function body shows: nextval() on a known sequence,
// access to a foreign server, a stored locking clause, and an update of pg_settings, which may change any setting.
func Given() map[uint32]*Object {
	return map[uint32]*Object{
		NamedDraw.OID:     {Code: &statement.Code{Effects: statement.Draws}, Refused: true},
		namedValue.OID:    {Code: &statement.Code{}, Refused: true},
		ForeignServer.OID: {Code: &statement.Code{Effects: statement.Unpreparable | statement.Lingers}, Session: UsesForeign},
		lockingClause.OID: {Code: &statement.Code{Effects: statement.LocksRows}},
		anySetting.OID:    {Code: &statement.Code{Effects: statement.Sets, Commands: statement.Unlisted, Settings: []string{statement.AnyName}}},
		settingsView: {Edges: []Edge{
			{Node{Kind: Use, Name: "pg_settings"}, Node{Kind: Use, OID: settingsView}}, {Node{Kind: Write, OID: settingsView}, anySetting},
		}},
	}
}
