package plan

import (
	"slices"
	"strconv"
	"strings"

	"mtm/internal/contract/note"
	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
)

// The COMMIT of a held-open transaction runs after the cluster has decided, so it must not fail. Whatever could make it fail either runs
// before the decision (deferred triggers, the queries of cursors WITH HOLD, a round trip to each foreign server), or is a note.Hazard.

const patientSQL = `SELECT pg_catalog.count(pg_catalog.set_config(name, CASE WHEN name = 'synchronous_commit' THEN 'local' ELSE '0' END, true)) ` +
	`FROM pg_catalog.unnest('{statement_timeout,lock_timeout,idle_in_transaction_session_timeout,transaction_timeout,synchronous_commit}'::pg_catalog.text[]) name ` +
	`WHERE CASE WHEN name = 'synchronous_commit' THEN pg_catalog.current_setting(name) = 'off' ELSE pg_catalog.current_setting(name, true) <> '0' END`

// BeforeHolding runs the deferred triggers, and turns the timeouts off unless there are cursors WITH HOLD. Its result is for ReadSurvey.
func (s *State) BeforeHolding() []Step {
	if r := s.Reach(); r.Listed && s.Node.Catalog.Settled() && !s.Overtaken() {
		return append(r.runDeferred(), survey)
	}
	return []Step{Immediate, FireDeferred, survey}
}

// The statements that ready a transaction to be held open.
var (
	survey = Declare("survey", Qualify(`SELECT pg_catalog.concat(CASE WHEN `+isSerializable+` THEN 'serializable ' WHEN `+holdsCursor+` THEN 'cursors ' `+
		`WHEN (`+patientSQL+`) IS NULL THEN '' END, CASE WHEN pg_catalog.current_setting('transaction_read_only') = 'off' THEN 'writable ' END)`))
	// PingForeign fails if a foreign server that the transaction has read from is gone.
	PingForeign = Declare("ping_foreign", "SELECT mtm.ping_foreign_servers()")

	// Began returns the start of the transaction, for CloseCursors.
	Began = Declare("began", "SELECT EXTRACT(epoch FROM pg_catalog.transaction_timestamp())")
	// RunCursors starts a COMMIT that runs the queries of the cursors WITH HOLD, and then waits in the hook of procedures (mtm.at_commit).
	// PostgreSQL fires the triggers that such queries queue only after the last of them.
	RunCursors = []Step{
		Once("DECLARE " + hookCursor + " NO SCROLL CURSOR WITH HOLD FOR SELECT mtm.arm_commit(mtm.call_slot())"), End.Flagged(UsersCode),
	}
	// AfterCursors runs first in that hook.
	AfterCursors = []Step{Once("CLOSE " + hookCursor), patient}
	// CloseCursors closes the cursors that were declared since $1. Once its query has run, a cursor outlasts a rollback.
	CloseCursors = Declare("close_cursors", "SELECT mtm.close_cursors($1::pg_catalog.numeric)")
	// BeforeLateCursors precedes a COMMIT whose cursors run after the decision. Their queries get a lock_timeout: the node's other commits may
	// wait for this COMMIT while they hold locks, a deadlock that PostgreSQL cannot detect.
	BeforeLateCursors = []Step{
		patient, Declare("cursor_limit", "SELECT pg_catalog.set_config('lock_timeout', pg_catalog.current_setting('deadlock_timeout'), true)"),
	}

	patient = Declare("patient_now", Qualify(patientSQL))
)

const hookCursor = "_mtm_hook"

// Survey is what BeforeHolding has found out.
type Survey struct {
	Cursors  bool // the transaction has declared a cursor WITH HOLD
	Writable bool
	// Serializable is true if the transaction cannot be held open, because PostgreSQL might refuse its COMMIT.
	Serializable bool
}

// ReadSurvey reads the result of BeforeHolding.
func ReadSurvey(answer string) Survey {
	words := strings.Fields(answer)
	return Survey{Cursors: slices.Contains(words, "cursors"), Writable: slices.Contains(words, "writable"), Serializable: slices.Contains(words, "serializable")}
}

// EntersHook records that the rest of the commit runs in a hook, which has a search_path of its own.
func (b *Block) EntersHook() { b.ran.unlisted = true }

// MayUseForeign reports whether the block's code may have used a foreign table.
func (b *Block) MayUseForeign() bool { return b.may(graph.UsesForeign) }

func (b *Block) may(use graph.Session) bool {
	return b.uses&use != 0 || graph.Facts{Direct: b.Effects, Fired: b.fired}.May(0)
}

// The conditions of the hazards. Each has a parameter that says whether the transaction's code makes it worth asking.
const (
	lateCursor = `(SELECT $2::pg_catalog.bool)`
	fullQueue  = `(SELECT $3::pg_catalog.bool) AND pg_catalog.pg_notification_queue_usage() OPERATOR(pg_catalog.>) 0.9`
	// A write takes RowExclusiveLock, also on a partition. TRUNCATE ($4) takes the lock that DDL takes, so after unreadable code ($6) that
	// lock counts only if no DDL has run. pg_identify_object ignores the snapshot, and mtm.on_drop lists the tables that are gone.
	foreignWrite = `EXISTS (SELECT FROM ` + ownLocks + ` AND CASE WHEN l.locktype = 'relation' AND l.relation OPERATOR(pg_catalog.>=) 16384::pg_catalog.oid ` +
		`AND (l.mode = 'RowExclusiveLock' OR l.mode = 'AccessExclusiveLock' AND (SELECT $4::pg_catalog.bool ` +
		`OR $6::pg_catalog.bool AND COALESCE(pg_catalog.current_setting('mtm.ddl_nested', true), '') <> 'on')) ` +
		`THEN (pg_catalog.pg_identify_object('pg_catalog.pg_class'::pg_catalog.regclass, l.relation, 0)).type = 'foreign table' ` +
		`OR l.relation::pg_catalog.text = ANY (pg_catalog.string_to_array(pg_catalog.current_setting('mtm.dropped_foreign', true), ',')) END)`
	// No catalog shows a table's ON COMMIT action.
	temporaryKey = `(SELECT $5::pg_catalog.bool) AND EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE CASE WHEN contype = 'f' ` +
		`AND connamespace = pg_catalog.pg_my_temp_schema() AND conrelid <> confrelid THEN mtm.is_own(xmin) END)`
)

func when(condition string, hazard note.Hazard) string {
	return "WHEN " + condition + " THEN '" + string(hazard) + "' "
}

// padding is mtm.OpenPad blanks. To repeat a kilobyte is much faster than to repeat a character.
var padding = "pg_catalog.repeat(pg_catalog.repeat(' ', 1024), " + strconv.Itoa(mtm.OpenPad>>10) + ")"

// holdSQL emits the message that holds a transaction open. Both that and the result have the transaction's ID, a blank and its hazard.
func holdSQL(hazards string) string {
	return Qualify(`SELECT held, pg_catalog.pg_logical_emit_message(true, '` + mtm.OpenPrefix + `', pg_catalog.concat(` +
		`$token::pg_catalog.text, ' ', $1::pg_catalog.text, ' ', held, ` + padding + `)) ` +
		`FROM (SELECT pg_catalog.concat(pg_catalog.pg_current_xact_id(), ' ', CASE ` + hazards + `END)) t (held)`)
}

var (
	plainHazards   = when(lateCursor, note.Cursor) + when(fullQueue, note.FullQueue)
	allowStreaming = Declare("allow_streaming", "SELECT mtm.allow_streaming()")
	hold           = Declare("hold", holdSQL(plainHazards))
	holdChecked    = Declare("hold_checked", holdSQL(when(foreignWrite, note.ForeignWrite)+when(temporaryKey, note.OnCommit)+plainHazards)).Flagged(Pinned)
)

// Hold returns the steps that replace PREPARE TRANSACTION where PostgreSQL would refuse it. They emit a logical message that has the still open
// transaction decoded at once, and their result is for ReadHeld. cursors is true if COMMIT has yet to run the query of a cursor.
//
// mtm.allow_streaming() first inserts a row: if a client's upsert failed halfway under a savepoint, PostgreSQL streams nothing of the
// transaction until its next insert.
func (s *State) Hold(gid mtm.GID, cursors bool) []Step {
	b := &s.Block
	params := []string{gid.String(), strconv.FormatBool(cursors), strconv.FormatBool(b.may(graph.Notifies))}
	step := hold.With(params...)
	if r := s.Reach(); !r.Listed || r.Defines || r.Session&graph.UsesForeign != 0 || b.MayUseForeign() || !s.Node.Catalog.Settled() {
		truncates, empties := b.uses&graph.Truncates != 0, s.uses&graph.EmptiesAtCommit != 0
		step = holdChecked.With(append(params, strconv.FormatBool(truncates), strconv.FormatBool(empties), strconv.FormatBool(b.may(graph.Truncates)))...)
	}
	return []Step{allowStreaming, step, Seal}
}

// ReadHeld reads the result of Hold. xid is 0 if it has none.
func ReadHeld(answer string) (xid uint64, hazard note.Hazard) {
	id, word, _ := strings.Cut(answer, " ")
	xid, _ = strconv.ParseUint(id, 10, 64)
	return xid, note.Hazard(word)
}

// PREPARE TRANSACTION advances the progress of the session's replication origin, although the cluster may still abort the transaction. From
// PostgreSQL 16 on, so does ROLLBACK.

// TracksOrigin reports whether the session may have set a position for its replication origin. Its transactions are then held open.
func (s *State) TracksOrigin() bool { return s.uses&graph.SetsOrigin != 0 }

// ForgetOrigin precedes a ROLLBACK that the client has not asked for.
var ForgetOrigin = Declare("forget_origin", "SELECT mtm.forget_origin_position()")

// ErrOriginPrepared refuses a transaction that cannot be held open, in a session that TracksOrigin.
var ErrOriginPrepared = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "a session that calls pg_replication_origin_xact_setup cannot commit a serializable or prepared transaction",
	Detail: "The progress of the replication origin would advance even if the cluster aborted the transaction.",
	Hint:   "Use REPEATABLE READ and COMMIT, or keep the position in a table.",
}
