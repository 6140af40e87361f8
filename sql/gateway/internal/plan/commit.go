package plan

import (
	"slices"
	"strconv"
	"strings"

	"mtm"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Request says how the open block is to be committed.
type Request struct {
	Age uint64 // of its first try, in microseconds since 1970; 0: now
	// TwoPhase: it is part of a client's own two-phase commit. It goes to all nodes, whatever it has written.
	TwoPhase bool
	// Prelude, if not nil, has the block prepared under another name. The transaction that is committed is one that announces it.
	Prelude Prelude
	// Order, if not nil, is all that the transaction does.
	Order *mtm.Order
}

// Prelude is the client's own PREPARE TRANSACTION. gid is that of the announcement.
type Prelude interface {
	// Prepare prepares the open block.
	Prepare(gid mtm.GID) []Step
	// Announce begins the announcement, and writes it.
	Announce(gid mtm.GID) []Step
	// Undo rolls back what Prepare has prepared.
	Undo(gid mtm.GID) Step
}

// Mode is how a block commits.
type Mode uint8

// The modes.
const (
	Unknown    Mode = iota // only PostgreSQL can tell: see State.Writes
	Everywhere             // on all nodes, or on none
	Here                   // on this node alone
	Sealed                 // so too, but cursors or triggers that were deferred again may run at COMMIT: it is made READ ONLY first
)

// OnlyReads reports whether the block was begun READ ONLY and has written nothing.
func (s *State) OnlyReads() bool {
	b := &s.Block
	return b.ReadOnly && !b.saw(tagWrote) && !b.DDL && (s.Settings.StrictReadOnly || !b.saw(tagRan|tagForgot))
}

// Mode is that of the open block, as far as the tags of its statements tell.
func (s *State) Mode() Mode {
	switch b := &s.Block; {
	case s.OnlyReads():
		return Here
	case b.DDL, b.saw(tagWrote) && !s.Temporary:
		return Everywhere
	}
	return Unknown
}

// Wrote is an answer to Writes.
type Wrote string

// What a transaction may have written.
const (
	WroteNothing Wrote = "nothing" // it has no transaction ID
	WroteTable   Wrote = "table"   // a table that is replicated; or it ran DDL in a function
	WroteLarge   Wrote = "large"   // that, and perhaps a large object
	WroteCursor  Wrote = "holds"   // it holds cursors past its end
	WroteElse    Wrote = "else"
)

// Mode is that of a block that wrote w, once its deferred triggers have run.
func (b *Block) Mode(w Wrote) Mode {
	switch {
	case w == WroteNothing:
		return Here
	case (w == WroteCursor || w == WroteElse) && !b.saw(tagForgot):
		return Sealed
	}
	return Everywhere
}

const holdsCursor = "EXISTS (SELECT FROM " + catalog.NewHeldCursors + ")"

// ownLocks is a FROM item with a condition: the locks of the session, as l.
const ownLocks = "pg_catalog.pg_locks l WHERE l.pid = pg_catalog.pg_backend_pid()"

// wroteSQL takes the parameters of Reach.written. Without a list, it looks for a lock that only writing takes: a temporary child of a table takes
// ShareUpdateExclusiveLock, and DML never does. Whether a table is replicated is asked of PostgreSQL's caches, since the snapshot may be older than the table.
var wroteSQL = Qualify(`CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL AND (COALESCE(pg_catalog.current_setting('mtm.ddl_nested', true), '') = 'on' ` +
	`OR CASE WHEN ` + Listed + ` THEN (SELECT $3::pg_catalog.bool) OR EXISTS (SELECT FROM ` + Among(2) + ` WHERE CASE WHEN ` + Changed +
	` THEN pg_catalog.pg_relation_is_publishable(r) END) ELSE EXISTS (SELECT FROM ` + ownLocks + ` AND l.locktype = 'relation' ` +
	`AND l.mode <> ALL ('{AccessShareLock,RowShareLock,ShareUpdateExclusiveLock}'::pg_catalog.text[]) AND pg_catalog.pg_relation_is_publishable(l.relation) ` +
	`AND (SELECT c.relnamespace = pg_catalog.to_regnamespace('mtm')::pg_catalog.oid FROM pg_catalog.pg_class c WHERE c.oid = l.relation) IS NOT TRUE) END) ` +
	`THEN CASE WHEN ` + mayHaveWrittenLarge + ` THEN 'large' ELSE 'table' END WHEN ` + holdsCursor + ` THEN 'holds' WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL THEN 'else' ELSE 'nothing' END`)

// maxAsked is the most tables about which a commit asks. A transaction with an ID that may have written more, such as the partitions of a
// table, is taken to have: to commit on all nodes is right in any case.
const maxAsked = 64

// written gives the parameters of wroteSQL. A table that is only read is among them, lest a write to it was not recognized.
func (r *Reach) written() []string {
	tables := r.Relations(graph.Use)
	if len(tables) > maxAsked {
		tables = r.Relations(graph.Write)
	}
	if len(tables) > maxAsked || !r.Counted() && len(r.Relations(graph.Write)) > 0 {
		return []string{r.Condition(!r.Defines), "{}", "true"}
	}
	return []string{r.Condition(!r.Defines), OIDs(tables), "false"}
}

// emitSQL makes a transaction that only locks visible to logical decoding. Its first column is the isolation level.
var emitSQL = Qualify(`SELECT pg_catalog.current_setting('transaction_isolation'), pg_catalog.pg_logical_emit_message(true, 'mtm', 'wait=' || ` +
	`COALESCE(pg_catalog.current_setting('mtm.wait_peer_commits', true), '') || ` +
	`CASE pg_catalog.current_setting('transaction_isolation') WHEN 'serializable' THEN ' isolation=serializable' ELSE '' END)`)

// The steps of a commit.
var (
	// Characteristics answers with those of the open transaction, for the one that AND CHAIN begins.
	Characteristics = Declare("characteristics", Qualify(`SELECT ' ISOLATION LEVEL ' || pg_catalog.current_setting('transaction_isolation') `+
		`|| CASE pg_catalog.current_setting('transaction_deferrable') WHEN 'on' THEN ' DEFERRABLE' ELSE '' END `+
		`|| CASE pg_catalog.current_setting('transaction_read_only') WHEN 'on' THEN ' READ ONLY' ELSE '' END`))
	// HeldCursors answers with what catalog.Cache.CheckHeldCursors reads.
	HeldCursors = Declare("held_cursors", catalog.HeldCursorsSQL).Flagged(Pinned)
	// Seal keeps what runs at COMMIT from writing.
	Seal = readOnly
	// End commits on this node.
	End = Declare("commit", "COMMIT")
	// Ping fails if the transaction has.
	Ping = Declare("ping", "SELECT 'here'")

	// unpreparable answers "open" if PREPARE TRANSACTION would fail: for a cursor, or a temporary relation. $2 says whether the list has such a
	// relation. Without a list, it looks for one that is locked, or is gone, and for a trigger that notifies. A serializable transaction is
	// left to fail: its COMMIT may be refused, too late.
	unpreparable = Declare("open", Qualify(`SELECT CASE WHEN pg_catalog.current_setting('transaction_isolation') = 'serializable' THEN 'serializable' `+
		`WHEN `+holdsCursor+` THEN 'open' WHEN `+Listed+` THEN CASE WHEN (SELECT $2::pg_catalog.bool) THEN 'open' ELSE '' END `+
		`WHEN EXISTS (SELECT FROM pg_catalog.pg_locks l LEFT JOIN pg_catalog.pg_class c ON c.oid = l.relation WHERE l.pid = pg_catalog.pg_backend_pid() `+
		`AND (l.locktype = 'relation' AND l.database <> 0 AND COALESCE(c.relpersistence, 't') = 't' OR l.locktype = 'object' AND l.objid = pg_catalog.pg_my_temp_schema())) `+
		`OR EXISTS (SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_trigger t ON t.tgrelid = l.relation AND NOT t.tgisinternal `+
		`JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid WHERE l.pid = pg_catalog.pg_backend_pid() AND p.prosrc OPERATOR(pg_catalog.~*) 'notify') THEN 'open' ELSE '' END`)).Flagged(Pinned)

	// BeforeHolding does all that a transaction has left to do before it is held open, and frees it of its timeouts. It answers with a
	// value if there are cursors WITH HOLD. Their queries get a lock_timeout: the node's other commits wait for that COMMIT with their locks
	// held, which is a deadlock that PostgreSQL cannot see.
	BeforeHolding = []Step{
		Immediate, Declare("fire_deferred", "SELECT mtm.fire_deferred()"),
		Declare("patient", Qualify(`SELECT pg_catalog.count(pg_catalog.set_config(name, CASE name WHEN 'synchronous_commit' THEN 'local' ELSE '0' END, true)) `+
			`FROM pg_catalog.pg_settings WHERE name = ANY ('{statement_timeout,lock_timeout,idle_in_transaction_session_timeout,transaction_timeout}'::pg_catalog.text[]) `+
			`AND setting <> '0' OR name = 'synchronous_commit' AND setting = 'off'`)),
		Declare("cursor_limit", "SELECT CASE WHEN "+holdsCursor+
			" THEN pg_catalog.set_config('lock_timeout', pg_catalog.current_setting('deadlock_timeout'), true) ELSE '' END"),
	}

	writes        = Declare("locks", "SELECT "+wroteSQL)
	writesChecked = Declare("locks_checked", "SELECT pg_catalog.concat("+wroteSQL+", ' ', mtm.check_commit())")
	// The other nodes must follow a sequence from which it has drawn, as they follow a table.
	writesDrawn = Declare("locks_drawn", "SELECT pg_catalog.concat(CASE WHEN (SELECT d FROM "+Drawn(4, "'asking'", "false")+") IS NULL THEN "+wroteSQL+
		" WHEN "+Qualify(mayHaveWrittenLarge)+" THEN 'large' ELSE 'table' END, ' ', mtm.check_commit())")
	emit        = Declare("emit", emitSQL)
	emitChecked = Declare("emit_checked", emitSQL+", mtm.check_commit()")

	// Only a trigger of the user's can defer one again, and mtm.fire_deferred() writes.
	fireAgain = Declare("fire_again", Qualify(`SELECT mtm.fire_deferred() WHERE CASE WHEN `+Listed+` THEN false ELSE EXISTS (SELECT FROM `+ownLocks+
		` AND l.mode = 'RowExclusiveLock' AND EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = l.relation AND t.tgdeferrable AND NOT t.tgisinternal OFFSET 0)) END`))

	// doubt answers "t" if $2 says so, or if one of the tables $3 was changed. It answers "f" if $4 says that only foreign keys reach those, and
	// none was scanned. Otherwise it lists the locked relations, each behind the letter of its graph.Kind.
	doubt = Declare("doubt", Qualify(`SELECT CASE WHEN pg_catalog.current_setting('transaction_isolation') = 'serializable' THEN 'f' `+
		`WHEN (SELECT $2::pg_catalog.bool) OR EXISTS (SELECT FROM `+Among(3)+` WHERE `+Changed+`) THEN 't' `+
		`WHEN `+Listed+` AND (SELECT $4::pg_catalog.bool) AND NOT EXISTS (SELECT FROM `+Among(3)+` WHERE `+Scanned+`) THEN 'f' `+
		`ELSE (SELECT pg_catalog.string_agg(pg_catalog.concat(CASE WHEN l.mode = ANY ('{AccessShareLock,RowShareLock}'::pg_catalog.text[]) THEN 'u' ELSE 'w' END, `+
		`l.relation), ' ') FROM `+ownLocks+` AND l.locktype = 'relation') END`)).Flagged(Pinned)

	hold = Declare("hold", Qualify(`SELECT pg_catalog.pg_current_xact_id(), pg_catalog.pg_logical_emit_message(true, '`+mtm.OpenPrefix+`', pg_catalog.rpad(`+
		`$token::pg_catalog.text || ' ' || $1::pg_catalog.text || ' ' || pg_catalog.pg_current_xact_id()::pg_catalog.text, `+strconv.Itoa(mtm.OpenPad)+`))`))
)

// Writes answers with a Wrote.
func (s *State) Writes() Step { return writes.With(s.Reach().written()...) }

// LastWrites runs the deferred triggers, and answers as Writes does. A blank and the transaction's ID follow if it must be audited: capture
// never sees a transaction that commits on this node alone, and so cannot refuse its catalog writes.
func (s *State) LastWrites(check catalog.Check) []Step {
	r := s.Reach()
	steps := s.NoteSequences(r.runDeferred())
	switch check {
	case catalog.CheckNone:
		return append(steps, writes.With(r.written()...))
	case catalog.CheckAll:
		return append(steps, writesChecked.With(r.written()...))
	}
	return append(steps, writesDrawn.With(append(r.written(), s.Draws(r)...)...))
}

// FireDeferred runs the triggers that those of Immediate have deferred again. It gives the transaction an ID.
var FireDeferred = Declare("fire_deferred", "SELECT FROM mtm.fire_deferred() f WHERE f IS NULL")

// runDeferred runs the deferred triggers, also those that they defer again.
func (r *Reach) runDeferred() []Step {
	return []Step{Immediate, fireAgain.With(r.Condition(r.Traits&graph.Defers == 0))}
}

// Unpreparable answers "open" if PostgreSQL would not prepare the block of a session with temporary objects.
func (s *State) Unpreparable() Step {
	r := s.Reach()
	return unpreparable.With(r.Condition(!r.Defines && !r.Runs(statement.OpensSequence)), strconv.FormatBool(r.Traits&graph.Temporary != 0))
}

// NoteEvents records what the event triggers of the open block may have done.
func (s *State) NoteEvents(events graph.Facts) {
	s.noteUnnamed(events.All())
	s.Block.ran.unlisted = s.Block.ran.unlisted || events.Runs(statement.Unlisted)
}

// Doubt gives a step whose answer tells Holds whether the block is to be held open, because its code may have done what cannot be prepared, or
// set what cannot be restored. events is what event triggers may do. false: there is no need to ask.
func (s *State) Doubt(events graph.Facts) (Step, bool) {
	r := s.Reach()
	certain := s.unpreparable(s.Block.Effects|events.All()) || !s.restorable()
	if !certain && !r.MayHave(statement.Unpreparable, graph.Unprepares) {
		return Step{}, false
	}
	watched := slices.DeleteFunc(r.Relations(graph.Write), func(oid uint32) bool { return !r.latest.Unprepares(oid, graph.Write) })
	named := r.Relations(graph.Fill)
	onlyByKeys := !slices.ContainsFunc(watched, func(oid uint32) bool { _, is := slices.BinarySearch(named, oid); return is }) &&
		!slices.ContainsFunc(r.Relations(graph.Use), func(oid uint32) bool { return r.latest.Unprepares(oid, graph.Use) })
	return doubt.With(r.Condition(true), strconv.FormatBool(certain), OIDs(watched), strconv.FormatBool(onlyByKeys)), true
}

// Holds reads the answer of Doubt.
func (s *State) Holds(answer string) bool {
	for lock := range strings.FieldsSeq(answer) {
		if oid, err := strconv.ParseUint(lock[1:], 10, 32); err == nil && s.Node.Catalog.Unprepares(uint32(oid), graph.Kind(lock[0])) {
			return true
		}
	}
	return answer == "t"
}

// Prepare is PREPARE TRANSACTION.
func Prepare(gid mtm.GID) Step { return Once(gid.SQL("PREPARE TRANSACTION")).Flagged(Ends | UsersCode) }

// Hold takes the place of Prepare for a transaction that is held open. It emits the message that has PostgreSQL decode the transaction at
// once, and answers with the transaction's ID. After a failed upsert, that takes mtm.allow_streaming().
func Hold(gid mtm.GID) []Step {
	return []Step{Once("SELECT mtm.allow_streaming()"), hold.With(gid.String()), Seal}
}

// Chain begins the next block of AND CHAIN.
func Chain(characteristics string) Step { return Once("BEGIN READ WRITE" + characteristics) }

// Closing is the last that a transaction runs before it is prepared or held open. It has its permit.
type Closing struct {
	State    *State
	GID      mtm.GID
	TwoPhase bool
	Check    catalog.Check
	Reach    *Reach

	Before []Step // the step that answers with the isolation level
	After  []Step // it; one that gives a row replaces that answer
	// Prepared, if not nil, learns that answer when the transaction is prepared, before the cluster does. It may give a warning.
	Prepared func(answer string) *mtm.Error
}

// Closing appends those steps to steps. c has its GID and TwoPhase. held: the transaction is held open.
func (pl *Planner) Closing(steps []Step, c *Closing, check catalog.Check, held bool) []Step {
	c.State, c.Check, c.Reach, c.Before, c.After = &pl.State, check, pl.Reach(), steps, nil
	for _, f := range pl.Features {
		f.Closing(c)
	}
	// mtm.check_commit() tells the audit of new rows that are this node's own: of a temporary schema, or of a database's settings.
	if check == catalog.CheckAll || check == catalog.CheckSuspect && (held || pl.Block.saw(tagAlters)) {
		return append(append(c.Before, emitChecked), c.After...)
	}
	return append(append(c.Before, emit), c.After...)
}

// Suspects are the user's functions that the block has called.
func (b *Block) Suspects() []string { return b.called }

// Refused learns from a PREPARE TRANSACTION that failed with e, of class 0A000. suspects are those of its block, and level is the answer
// of its Closing. catalogs: the gateway reads the catalog, and so can find the triggers that notify.
func (s *State) Refused(e *mtm.Error, suspects []string, level string, catalogs bool) (l catalog.Lessons) {
	l.Wary = catalogs && strings.Contains(e.Msg, "NOTIFY")
	if l.Wary && (level == "serializable" || strings.HasPrefix(level, AccessPrefix)) { // it is never held open, whatever is known of it
		return catalog.Lessons{}
	}
	if strings.Contains(e.Msg, "PREPARE") {
		l.Suspects = suspects
	}
	s.Temporary, s.Block.Temporary = s.Temporary || !l.Wary, true // a notification marks the retry only
	return l
}

// AccessPrefix begins the answer of the Closing of a serializable transaction, when that tells what it has read.
const AccessPrefix = "access "
