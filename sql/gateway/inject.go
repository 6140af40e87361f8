package gateway

import (
	"slices"
	"strconv"
	"strings"

	"mtm/sql/gateway/internal/wire"

	"mtm"
)

// injected names the statements that the gateway runs of its own accord. Each is prepared once per session, under a
// name that clients have no business with, so that it costs a Bind and an Execute, and disturbs neither the client's
// unnamed statement nor the text that pg_stat_activity shows of his own.
type injected uint8

const (
	injBegin injected = iota
	injBeginDefault
	injCommit
	injRollback
	injEmit
	injLocks
	injDDL
	injDDLUnlessTemp
	injDDLLike
	injDDLSeveral
	injDDLExecute
	injDDLEnd
	injNoteRoles
	injTellRoles
	injGuardOn
	injGuardOff
	injShowOff
	injNoBodies
	injCharacteristics
	injAdmin
	injAdvisory
	injOpen
	injAccess
	injImmediate
	injFireDeferred
	injPatient
	injCursorLimit
	injHold
	injPing
	injChannels
	injRole
	injSessionUser
	injSearchPath
	injReadOnly
	injReadWrite
	injFires
	injEmitChecked
	injLocksChecked
	injDoubt
	injSwapGuard
	injHeldCursors
	injFireAgain
	injCount
)

var injectedText = [injCount]string{
	injBegin:        "BEGIN READ WRITE",
	injBeginDefault: "BEGIN",
	injCommit:       "COMMIT",
	injRollback:     "ROLLBACK",
	// Without it, a transaction that only locks would never be seen by logical decoding.
	// Its first column is for certify.
	injEmit: "SELECT pg_catalog.current_setting('transaction_isolation'), pg_catalog.pg_logical_emit_message(true, 'mtm', 'wait=' OPERATOR(pg_catalog.||) " +
		"COALESCE(pg_catalog.current_setting('mtm.wait_peer_commits', true), '') OPERATOR(pg_catalog.||) " +
		"CASE pg_catalog.current_setting('transaction_isolation') WHEN 'serializable' THEN ' isolation=serializable' ELSE '' END)",
	// What the transaction did, as session.fate takes it: nothing that has an id; or it ran DDL in a function, or has a lock, on a table that is replicated, that
	// only writing takes (a temporary child of such a table takes ShareUpdateExclusiveLock, and DML never does); or it holds cursors past its end;
	// or something else. Whether a table is replicated is asked of PostgreSQL's caches: the snapshot may be older than the table.
	injLocks: "SELECT CASE WHEN COALESCE(pg_catalog.current_setting('mtm.ddl_nested', true), '') OPERATOR(pg_catalog.=) 'on' AND pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL " +
		"OR pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL AND EXISTS (SELECT FROM pg_catalog.pg_locks l " +
		"WHERE l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND l.locktype OPERATOR(pg_catalog.=) 'relation' " +
		"AND l.mode OPERATOR(pg_catalog.<>) ALL ('{AccessShareLock,RowShareLock,ShareUpdateExclusiveLock}'::pg_catalog.text[]) " +
		"AND pg_catalog.pg_relation_is_publishable(l.relation) AND NOT EXISTS (SELECT FROM pg_catalog.pg_class c " +
		"JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) c.relnamespace WHERE c.oid OPERATOR(pg_catalog.=) l.relation AND n.nspname OPERATOR(pg_catalog.=) 'mtm')) THEN '" + wroteTable + "' " +
		"WHEN " + holdsCursor + " THEN '" + wroteHolds + "' " +
		"WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL THEN '" + wroteElse + "' ELSE '" + wroteNothing + "' END",
	injReadOnly: "SET TRANSACTION READ ONLY", injReadWrite: "SET TRANSACTION READ WRITE",
	injFires: "SELECT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname OPERATOR(pg_catalog.!~) '^[!~]mtm_' AND evtenabled OPERATOR(pg_catalog.<>) 'D')",
	injDDL:   ddlMessage, injDDLUnlessTemp: ddlUnlessTemp, injDDLLike: ddlLike, injDDLSeveral: ddlSeveral, injDDLExecute: ddlExecute,
	injDDLEnd:    ddlEnd,
	injNoteRoles: "SELECT mtm.note_roles()",
	injTellRoles: "SELECT mtm.tell_roles(true)",
	injGuardOn:   "SET default_transaction_read_only = on",
	injGuardOff:  "SET default_transaction_read_only = off",
	injShowOff:   "SET LOCAL default_transaction_read_only = off",
	injAdmin: "SELECT pg_catalog.pg_has_role(session_user, oid, 'MEMBER') FROM pg_catalog.pg_roles " +
		"WHERE rolname OPERATOR(pg_catalog.=) '" + adminName + "'",
	injDoubt:     doubtProbe,
	injSwapGuard: "SELECT mtm.swap_guard($1::pg_catalog.bool)",
	injAdvisory:  advisoryFootprint,
	injAccess:    accessText,
	injOpen:      openProbe,
	injImmediate: "SET CONSTRAINTS ALL IMMEDIATE", injFireDeferred: "SELECT mtm.fire_deferred()",
	// Only a trigger of the user's can defer one again, and mtm.fire_deferred() writes.
	injFireAgain: "SELECT mtm.fire_deferred() WHERE EXISTS (SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_trigger t ON t.tgrelid OPERATOR(pg_catalog.=) l.relation " +
		"WHERE l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND l.mode OPERATOR(pg_catalog.=) 'RowExclusiveLock' AND t.tgdeferrable AND NOT t.tgisinternal)",
	injHeldCursors: heldCursorsSQL,
	injPatient: "SELECT pg_catalog.count(pg_catalog.set_config(name, CASE name WHEN 'synchronous_commit' THEN 'local' ELSE '0' END, true)) " +
		"FROM pg_catalog.pg_settings WHERE name OPERATOR(pg_catalog.=) ANY ('{statement_timeout,lock_timeout," +
		"idle_in_transaction_session_timeout,transaction_timeout}'::pg_catalog.text[]) AND setting OPERATOR(pg_catalog.<>) '0' " +
		"OR name OPERATOR(pg_catalog.=) 'synchronous_commit' AND setting OPERATOR(pg_catalog.=) 'off'",
	// Its first column is the transaction id.
	injHold: "SELECT pg_catalog.pg_current_xact_id(), pg_catalog.pg_logical_emit_message(true, '" + mtm.OpenPrefix + "', pg_catalog.rpad($token::pg_catalog.text OPERATOR(pg_catalog.||) ' ' OPERATOR(pg_catalog.||) $1::pg_catalog.text " +
		"OPERATOR(pg_catalog.||) ' ' OPERATOR(pg_catalog.||) pg_catalog.pg_current_xact_id()::pg_catalog.text, " + strconv.Itoa(mtm.OpenPad) + "))",
	injCursorLimit: cursorLimit,
	injPing:        "SELECT 'here'",
	injRole:        "SELECT current_user", injSessionUser: "SELECT session_user", injSearchPath: "SELECT pg_catalog.current_setting('search_path')",
	injChannels: "SELECT pg_catalog.encode(pg_catalog.convert_to(c, 'UTF8'), 'hex') FROM pg_catalog.pg_listening_channels() AS c LIMIT " +
		strconv.Itoa(2*maxSessionChannels),
	injNoBodies: "SET LOCAL check_function_bodies = off",
	injCharacteristics: "SELECT ' ISOLATION LEVEL ' OPERATOR(pg_catalog.||) pg_catalog.current_setting('transaction_isolation') " +
		"OPERATOR(pg_catalog.||) CASE pg_catalog.current_setting('transaction_deferrable') WHEN 'on' THEN ' DEFERRABLE' ELSE '' END " +
		"OPERATOR(pg_catalog.||) CASE pg_catalog.current_setting('transaction_read_only') WHEN 'on' THEN ' READ ONLY' ELSE '' END",
}

// tokenAt is the parameter in which those have their token that the other nodes, or capture, are to believe.
var tokenAt = map[injected]int{
	injAdvisory: 2,
	injDDL:      2, injDDLUnlessTemp: 3, injDDLLike: 5, injDDLSeveral: 4, injDDLExecute: 3, injDDLEnd: 1, injHold: 2, injAccess: 1,
}

func init() {
	for plain, with := range checked {
		injectedText[with] = injectedText[plain] + ", mtm.check_commit()"
	}
	for which, at := range tokenAt {
		injectedText[which] = strings.Replace(injectedText[which], "$token", "$"+strconv.Itoa(at), 1)
	}
}

var injectedName = [injCount]string{
	"_mtm_begin", "_mtm_begin_default", "_mtm_commit", "_mtm_rollback", "_mtm_emit", "_mtm_locks", "_mtm_ddl", "_mtm_ddl_unless_temp", "_mtm_ddl_like", "_mtm_ddl_several", "_mtm_ddl_execute",
	"_mtm_ddl_end", "_mtm_note_roles", "_mtm_tell_roles", "_mtm_guard_on", "_mtm_guard_off", "_mtm_show_off", "_mtm_no_bodies", "_mtm_characteristics", "_mtm_admin",
	"_mtm_advisory",
	"_mtm_open", "_mtm_access", "_mtm_immediate", "_mtm_fire_deferred", "_mtm_patient", "_mtm_cursor_limit", "_mtm_hold", "_mtm_ping", "_mtm_channels",
	"_mtm_role", "_mtm_session_user", "_mtm_search_path", "_mtm_read_only", "_mtm_read_write", "_mtm_fires",
	"_mtm_emit_checked", "_mtm_locks_checked", "_mtm_doubt", "_mtm_swap_guard", "_mtm_held_cursors", "_mtm_fire_again",
}

// ownPortal is for what is injected: the client's unnamed portal may be alive. It is closed behind each statement, so that there is an answer
// to come for an error that comes behind CommandComplete: see session.late.
const ownPortal = "_mtm_portal"

// missing is a statement that does not exist: to bind it is how an error of ours is raised in PostgreSQL, so that the
// state of the transaction, and the skipping up to Sync, are PostgreSQL's own.
const missing = "_mtm_error"

// inject appends the run of an injected statement to what is to be sent.
func (s *session) inject(which injected, r role, params ...string) {
	if tokenAt[which] > 0 {
		params = append(slices.Clip(params), s.srv.conf.Token())
	}
	name := injectedName[which]
	s.mu.Lock()
	if !s.stmts.injected[which] {
		s.stmts.injected[which] = true
		s.toBackend = wire.AppendClose(s.toBackend, 'S', name) // what an error left in doubt may be there all the same
		s.toBackend = wire.AppendParse(s.toBackend, name, injectedText[which])
		s.queue.push(expect{op: 'C', role: roleOurs, his: s.asHis}, expect{op: 'P', role: roleOurs, inj: which, his: s.asHis})
	}
	portal := ownPortal
	if which == injRollback { // what failed may have left that one behind
		portal = ""
	}
	s.toBackend = wire.AppendBind(s.toBackend, portal, name, params...)
	s.toBackend = wire.AppendExecute(s.toBackend, portal)
	s.toBackend = wire.AppendClose(s.toBackend, 'P', ownPortal)
	s.queue.push(expect{op: 'B', role: roleOurs, his: s.asHis}, expect{op: 'E', role: r, his: s.asHis}, expect{op: 'C', role: roleOurs, his: s.asHis})
	s.mu.Unlock()
}

// injectBegin begins a block of the gateway's, in which the client's statement may do what it may outside of one.
func (s *session) injectBegin() {
	which := injBegin
	if s.readOnly.current {
		which = injBeginDefault
	}
	s.inject(which, roleOurs)
}

// ownText is the statement that injectText prepares. It is never the unnamed one: a client may bind that, and would run it for his.
const ownText = "_mtm_once"

// injectText runs a text of ours once.
func (s *session) injectText(text string, r role) {
	s.mu.Lock()
	s.toBackend = wire.AppendClose(s.toBackend, 'S', ownText)
	s.toBackend = wire.AppendParse(s.toBackend, ownText, text)
	s.toBackend = wire.AppendBind(s.toBackend, "", ownText)
	s.toBackend = wire.AppendExecute(s.toBackend, "")
	s.queue.push(expect{op: 'C', role: roleOurs, his: s.asHis}, expect{op: 'P', role: roleOurs, inj: injCount, his: s.asHis},
		expect{op: 'B', role: roleOurs, his: s.asHis}, expect{op: 'E', role: r, his: s.asHis})
	s.mu.Unlock()
}

// inPipeline injects what stands among messages of the client: should it fail, PostgreSQL skips his, so that error is the answer that he waits for.
func (s *session) inPipeline(inject func()) {
	s.asHis = true
	inject()
	s.asHis = false
}

// provoke makes PostgreSQL fail where it stands; the client is told cause. With quiet he is told nothing.
func (s *session) provoke(cause error, quiet bool) {
	s.mu.Lock()
	e := expect{op: 'B', role: roleClient, err: asError(cause)}
	if quiet {
		e.role = roleOurs
	}
	s.toBackend = wire.AppendBind(s.toBackend, ownPortal, missing)
	s.queue.push(e)
	s.mu.Unlock()
}

// sync appends a Sync; quiet: its ReadyForQuery is not for the client, nor is an error that comes instead, unless inPipeline says so.
func (s *session) sync(quiet bool) {
	e := expect{op: 'S', quiet: quiet, his: s.asHis}
	if quiet {
		e.role = roleOurs
	}
	s.mu.Lock()
	s.toBackend = wire.AppendSync(s.toBackend)
	s.queue.push(e)
	s.mu.Unlock()
}
