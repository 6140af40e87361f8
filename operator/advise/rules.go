package advise

import (
	"slices"
	"strings"

	"mtm/sql/obstacle"
)

// rule finds one kind in the text of a statement.
type rule struct {
	kind   Kind
	places place
	at     func(w words, i int) bool // whether the cause shows at word i
	unless func(w words) bool        // whether the statement is harmless all the same; may be nil
}

func (r rule) matches(s statement) bool {
	return r.places&s.place != 0 && s.some(r.at) && (r.unless == nil || !r.unless(s.words))
}

var rules = []rule{
	{CommitInProcedure, stored, endsTransaction, nil},
	{NestedDDL, nested, unseenDDL, nil},
	{NestedDDL, noDDL, definesPermanent, nil},
	{NestedDDL, running, sets("event_triggers", "off"), nil},
	{CatalogWrite, nested, writesCatalog, nil},
	{CatalogWrite, sent, either(writesCatalog, locksCatalog), setsOnlyEstimates},
	{LoginWrite, atLogin, either(writes, definesPermanent), nil},
	{unpreparable, running | defines, either(createsTemporary, keyword("listen"), phrase("with", "hold", "for"), call("pg_export_snapshot")), nil},
	{LocalStatement, running, either(phrase("alter", "system"), call("pg_replication_origin_session_setup")), nil},
	{Kind(obstacle.RemoteWrite), running, call("dblink", "dblink_exec", "dblink_send_query"), nil},
	{notifies, running, either(keyword("notify"), call("pg_notify")), nil},
	{TransactionID, running, call(transactionIDFunctions...), nil},
	{RowVersion, running, column("xmin"), mention("pg_replication_slots")},
	{RowVersion, running, column("xmax"), tellsInsertFromUpdate},
	{AdvisoryLockInFunction, nested, call(advisoryLockFunctions...), nil},
	{RowLockInFunction, nested, lockingClause, mention("policy")},
	{AdvisoryLockLookup, running, name("pg_locks"), func(w words) bool { return !w.some(advisoryKey) || asksAboutItself(w) }},
	{CancelByPID, running, call("pg_cancel_backend", "pg_terminate_backend"), clearsDatabase},
	{ExportedSnapshot, running, either(call("pg_export_snapshot"), phrase("set", "transaction", "snapshot")), nil},
	{Serializable, running, either(phrase("level", "serializable"), setsSerializable), nil},
	{UnknownIsolation, sent, setsUnknownIsolation, nil},
	{RowAddress, running, column("ctid"), nil},
	{OtherSessions, running, name("pg_stat_activity"), asksAboutItself},
	{OtherSessions, running, name("pg_locks"), func(w words) bool { return w.some(advisoryKey) || asksAboutItself(w) }},
	{OtherSessions, running, call("pg_backend_pid", "pg_blocking_pids"), mention("pg_stat_activity", "pg_locks")},
	{DenseIDs, running, either(call("setval"), phrase("restart", "identity")), nil},
	{DenseIDs, running, phrase("restart"), func(w words) bool { return !w.some(keyword("alter")) }},
	{TableLock, running | defines, locksTable, nil},
}

var transactionIDFunctions = []string{
	"pg_current_xact_id", "pg_current_xact_id_if_assigned", "pg_xact_status", "pg_xact_commit_timestamp", "pg_last_committed_xact",
	"pg_current_snapshot", "pg_snapshot_xip", "pg_snapshot_xmax", "pg_snapshot_xmin", "pg_visible_in_snapshot",
	"txid_current", "txid_current_if_assigned", "txid_status", "pg_xact_commit_timestamp_origin",
	"txid_current_snapshot", "txid_snapshot_xip", "txid_snapshot_xmax", "txid_snapshot_xmin", "txid_visible_in_snapshot",
}

var advisoryLockFunctions = []string{
	"pg_advisory_lock", "pg_advisory_lock_shared", "pg_advisory_xact_lock", "pg_advisory_xact_lock_shared",
	"pg_try_advisory_lock", "pg_try_advisory_lock_shared", "pg_try_advisory_xact_lock", "pg_try_advisory_xact_lock_shared",
}

type matcher = func(w words, i int) bool

func call(functions ...string) matcher {
	return func(w words, i int) bool { return w.calls(i, functions...) }
}

func name(names ...string) matcher {
	return func(w words, i int) bool { return w.names(i, names...) }
}

func phrase(keywords ...string) matcher {
	return func(w words, i int) bool { return w.phrase(i, keywords...) }
}

// keyword matches the first word of a statement.
func keyword(first string) matcher {
	return func(w words, i int) bool { return w.begins(i, first) && !w.is(i+1, ":=", "=") }
}

// column matches a system column, but not a function, an alias or an assignment of that name.
func column(name string) matcher {
	return func(w words, i int) bool { return w.names(i, name) && !w.is(i-1, "as") && !w.is(i+1, "(", ":=") }
}

func either(matchers ...matcher) matcher {
	return func(w words, i int) bool {
		return slices.ContainsFunc(matchers, func(m matcher) bool { return m(w, i) })
	}
}

func mention(names ...string) func(words) bool {
	return func(w words) bool { return w.mentions(names...) }
}

func endsTransaction(w words, i int) bool {
	return w.begins(i, "commit", "rollback") && (i == len(w)-1 || w.is(i+1, "and"))
}

var lockingClause = either(phrase("for", "update"), phrase("for", "share"), phrase("for", "no", "key", "update"), phrase("for", "key", "share"))

// advisoryKey matches what picks advisory locks from pg_locks. pg_stat_statements drops the constant, but keeps the key's columns.
func advisoryKey(w words, i int) bool {
	return w.names(i, "classid", "objid", "objsubid") || w.at(i) == word{"advisory", literal}
}

// asksAboutItself reports whether a statement has pid = pg_backend_pid().
func asksAboutItself(w words) bool {
	return w.some(func(w words, i int) bool {
		return w.names(i, "pid") && w.is(i+1, "=") && w.calls(w.relation(i+2), "pg_backend_pid")
	})
}

// clearsDatabase knows the administrator's idiom that ends all sessions of a database before it is dropped or copied.
func clearsDatabase(w words) bool {
	return w.mentions("pg_stat_activity") && w.mentions("datname") && !w.mentions("application_name", "query", "state", "usename")
}

// tellsInsertFromUpdate knows the idiom ON CONFLICT … RETURNING xmax = 0, whose value does not leave the statement.
func tellsInsertFromUpdate(w words) bool {
	returning := slices.Index(w, word{"returning", bare})
	return returning >= 0 && w.some(phrase("on", "conflict")) && !w[:returning].mentions("xmax")
}

// setsIsolation matches the setting's name in SET and set_config. Its value is two words on.
func setsIsolation(w words, i int) bool {
	return (w.says(i, "default_transaction_isolation") || w.says(i, "transaction_isolation")) && w.is(i+1, "=", "to", ",")
}

func setsSerializable(w words, i int) bool { return setsIsolation(w, i) && w.says(i+2, "serializable") }

// setsUnknownIsolation matches a SET as PostgreSQL 18 records it, with a parameter for its value.
func setsUnknownIsolation(w words, i int) bool {
	return w.is(0, "set") && setsIsolation(w, i) && strings.HasPrefix(w.at(i+2).text, "$")
}

// locksTable matches the common statements whose table lock keeps writers out.
func locksTable(w words, i int) bool {
	switch {
	case w.begins(i, "alter", "drop"):
		return w.is(i+1, "table")
	case w.begins(i, "create"):
		return (w.is(i+1, "index") || w.phrase(i+1, "unique", "index")) && !w.ahead(i).mentions("concurrently")
	case keyword("lock")(w, i):
		return !w.ahead(i).some(either(phrase("access", "share"), phrase("in", "row"), phrase("share", "update")))
	}
	return keyword("truncate")(w, i)
}
