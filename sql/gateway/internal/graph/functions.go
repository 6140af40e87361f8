package graph

import (
	"slices"
	"strings"

	"mtm/sql/statement"
)

// Function is what pg_proc says of one.
type Function struct {
	OID        uint32
	Name       string
	Language   string // empty: it comes with PostgreSQL
	Volatility byte   // provolatile
	Parallel   byte   // proparallel. PostgreSQL demands that a safe one neither writes nor changes its session
	Trigger    bool
	Unary      bool // it can be called with one argument, and so as a field
	OfRow      bool // … which is a row
	TakesText  bool // or a name or a relation, so that in C it may run what it is given
}

// Compiled reports whether its source is only a symbol.
func (f Function) Compiled() bool {
	return f.Language == "" || f.Language == "c" || f.Language == "internal"
}

// repeatable has the beginnings of the names of PostgreSQL's volatile functions whose second call after a rollback does no harm: they only
// read, or are undone, or leave a gap in a sequence. Any other, also one of a later version, Lingers. Advisory locks have effects of their own.
var repeatable = strings.Fields(`amvalidate array_ brin_ clock_timestamp curr gen_random_uuid gin_ lastval nextval random setseed setval timeofday txid_ uuid
	lo_close lo_creat lo_from_bytea lo_get lo_import lo_lseek lo_open lo_put lo_tell lo_truncate lo_unlink loread lowrite plpgsql_
	pg_advisory_ pg_try_advisory_ pg_available_ pg_blocking_pids pg_clear_ pg_collation_ pg_control_ pg_current_ pg_database_ pg_export_snapshot
	pg_extension_ pg_get_ pg_hba_ pg_ident_ pg_import_ pg_indexes_size pg_is pg_jit_ pg_last_ pg_lock_status pg_logical_slot_peek_ pg_ls_ pg_notif
	pg_partition_ pg_prepared_xact pg_read_ pg_relation_size pg_restore_ pg_safe_snapshot_ pg_sequence_ pg_show_ pg_sleep pg_stat_clear_snapshot
	pg_stat_file pg_stat_force_ pg_stat_get_ pg_stat_have_ pg_table pg_total_relation_size pg_wal_summary_ pg_xact_ set_config`)

// knownSymbols are those of the triggers in PostgreSQL's own extensions that run no SQL of the user's.
var knownSymbols = []string{"autoinc", "insert_username", "moddatetime", "lo_manage", "triggered_change_notification", "check_primary_key"}

// Read tells what the function does itself. source is its prosrc.
func (f Function) Read(source string) (code statement.Code) {
	volatile := f.Volatility == 'v'
	switch {
	case f.Language == "":
		return builtin(f.Name, volatile)
	case f.Language == "internal": // another name for one of PostgreSQL's
		name := strings.NewReplacer("be_", "", "_with_oid", "", "_by_name", "", "_oid", "").Replace(source)
		code = builtin(name, false)
		code.Calls = []string{statement.CodeName(name)}
	case f.Language != "c":
		code = statement.ReadRoutine(f.Language, source)
		if volatile && !f.Trigger {
			code.Effects |= statement.Writes
		}
	case slices.Contains(knownSymbols, source):
		if code.Effects = statement.BuiltinEffects(source); source == "autoinc" || source == "check_primary_key" { // their arguments name relations
			code.Commands = statement.Unlisted
		}
	case strings.HasPrefix(source, "dblink_"): // it runs SQL in another session
		code.Effects = statement.Lingers
	case f.Parallel != 's' && (volatile || f.Volatility == 's' && f.TakesText):
		code.Effects = statement.Obscure
	case f.Volatility != 'i' && f.TakesText: // it may read a table by name
		code.Commands = statement.Unlisted
	}
	return code
}

// builtin is what one of PostgreSQL's functions does, whatever its arguments are.
func builtin(name string, volatile bool) statement.Code {
	code := statement.Code{Effects: statement.BuiltinEffects(statement.CodeName(name))}
	switch {
	case name == "setval":
		code.Commands = statement.SetsSequence
	case name == "nextval":
		code.Commands = statement.Unlisted
	case name == "set_config":
		code.Effects, code.Settings = statement.Sets, []string{statement.AnyName}
	case strings.Contains(name, "_to_xml"), name == "ts_stat", name == "ts_rewrite": // they run a query
		code.Effects = statement.Obscure
	case volatile && !slices.ContainsFunc(repeatable, func(start string) bool { return strings.HasPrefix(name, start) }):
		code.Effects |= statement.Lingers
	}
	return code
}

// Object is f, which does code, with the edges from its names.
func (f Function) Object(code statement.Code) *Object {
	o := &Object{Code: &code, Traits: TraitsOf(code.Effects), Refused: f.Compiled() && f.Volatility == 'v' && f.Parallel == 'u'}
	if !f.Trigger && (!f.Compiled() && code.Effects&(statement.Undoes|statement.Obscure) != 0 || code.Effects&statement.WritesLarge != 0) {
		o.Traits |= Traps
	}
	n, name := Node{Kind: Call, OID: f.OID}, statement.CodeName(f.Name)
	if f.Language == "" {
		o.Traits = 0 // it counts where it is used
		switch name {
		case "set_config", "pg_logical_emit_message": // where a text calls these, the lexer has read their arguments
			return o
		case "nextval":
			n = NamedDraw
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

// TraitsOf are those of an object that has such effects itself.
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

// These stand for code that is no function. Their OIDs are not those of any.
var (
	NamedDraw     = Node{Kind: Call, OID: 1} // a call of nextval() whose sequence is known
	ForeignServer = Node{Kind: Call, OID: 2} // where foreign tables lead
	anySetting    = Node{Kind: Call, OID: 3} // a write to pg_settings
)

// Given are the objects behind those nodes, which every graph has.
func Given() map[uint32]*Object {
	const settingsView = 4
	return map[uint32]*Object{
		NamedDraw.OID:     {Code: &statement.Code{Effects: statement.Draws}, Refused: true},
		ForeignServer.OID: {Code: &statement.Code{Effects: statement.Unpreparable | statement.Lingers}},
		anySetting.OID:    {Code: &statement.Code{Effects: statement.Sets, Commands: statement.Unlisted, Settings: []string{statement.AnyName}}},
		settingsView: {Edges: []Edge{
			{Node{Kind: Use, Name: "pg_settings"}, Node{Kind: Use, OID: settingsView}}, {Node{Kind: Write, OID: settingsView}, anySetting},
		}},
	}
}
