package plan

import (
	"slices"
	"strconv"
	"strings"

	"mtm/internal/contract/note"
	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// Request holds the options for committing the open transaction block.
type Request struct {
	// Age is the time of the transaction's first attempt, in Unix microseconds, or 0 for now. The older transaction wins a conflict.
	Age uint64
	// TwoPhase is true if the transaction is part of a client's own two-phase commit. It then goes to all nodes, whatever it has written.
	TwoPhase bool
	// Prelude, if not nil, supplies the SQL for a client's own PREPARE TRANSACTION. That SQL prepares the client's transaction locally, and begins a
	// second one, whose commit tells the other nodes of the first.
	Prelude Prelude
	// Order, if not nil, tells all nodes to commit or roll back a transaction that a client has prepared earlier (COMMIT PREPARED or ROLLBACK
	// PREPARED). The committing transaction then does nothing else.
	Order *mtm.Order
}

// Prelude supplies the SQL that carries out a client's own PREPARE TRANSACTION. The client's transaction is prepared locally, and the gateway then
// commits a second one on all nodes, whose logical message tells them about the first. In each method, gid names the second transaction.
type Prelude interface {
	// Prepare returns the steps that prepare the client's open block.
	Prepare(gid mtm.GID) []Step
	// Announce returns the statements that begin a second transaction after the client's own PREPARE TRANSACTION. The first must stay prepared, so
	// the second's commit on all nodes is what tells them of it and its name.
	Announce(gid mtm.GID) []Step
	// Undo returns the step that rolls back the transaction that Prepare has prepared.
	Undo(gid mtm.GID) Step
}

// Mode says whether a transaction block commits on all nodes or only locally.
type Mode uint8

// The ways in which a transaction block can commit.
const (
	// Unknown means that the command tags do not show whether the transaction wrote a replicated table, as after a SELECT that calls a function.
	// PostgreSQL must be asked (State.Writes) before a local or cluster-wide commit is chosen.
	Unknown Mode = iota
	// Everywhere commits atomically on all nodes.
	Everywhere
	// Here commits on this node alone.
	Here
	// Sealed is a local commit, after SET TRANSACTION READ ONLY, of a transaction that has written no replicated data. Otherwise a cursor WITH HOLD
	// or a still deferred trigger could write during COMMIT, and the other nodes would never get that write.
	Sealed
)

// OnlyReads reports whether the block was begun READ ONLY and has written nothing. No version of PostgreSQL keeps such a block from writing
// catalogs, as CLUSTER does. Only a volatile function, DO or CALL can run such a command unseen.
func (s *State) OnlyReads() bool {
	b := &s.Block
	sealed := s.Settings.StrictReadOnly && !b.saw(tagAlters) && (b.Effects|b.fired)&(statement.Writes|statement.Obscure) == 0 && !s.private.traps
	return b.ReadOnly && !b.saw(tagWrote) && !b.DDL && (sealed || !b.saw(tagRan|tagForgot))
}

// Mode returns whether the open block must commit on all nodes or only on this one, or Unknown if command tags such as "UPDATE 1" do not show whether
// it wrote a replicated table.
func (s *State) Mode() Mode {
	switch b := &s.Block; {
	case s.OnlyReads():
		return Here
	case b.DDL, b.saw(tagWrote) && !s.Temporary:
		return Everywhere
	}
	return Unknown
}

// Wrote is PostgreSQL's answer to what a transaction has written, such as a replicated table or nothing. It decides whether the commit goes to all
// nodes.
type Wrote string

// What a transaction may have written.
const (
	WroteNothing Wrote = "nothing" // the transaction has no transaction ID
	WroteTable   Wrote = "table"   // the transaction wrote a replicated table, or ran DDL in a function
	// WroteLarge means that the transaction must commit on all nodes, and must first be searched for changes to large objects. The statistics
	// counters suggest some, but may include earlier transactions.
	WroteLarge  Wrote = "large"
	WroteCursor Wrote = "holds" // nothing to replicate yet, but a cursor WITH HOLD could still write during COMMIT
	WroteElse   Wrote = "else"
)

// Mode returns whether the transaction block must commit on all nodes or only on this one, given PostgreSQL's report w of what it wrote. Its deferred
// triggers must have run.
func (b *Block) Mode(w Wrote) Mode {
	switch {
	case w == WroteNothing:
		return Here
	case (w == WroteCursor || w == WroteElse) && !b.saw(tagForgot):
		return Sealed
	}
	return Everywhere
}

const isSerializable = "pg_catalog.current_setting('transaction_isolation') = 'serializable'"

const holdsCursor = "EXISTS (SELECT FROM " + catalog.NewHeldCursors + ")"

// mayHaveWritten is the SQL condition that the open transaction has written or locked rows, or may yet do so during its COMMIT.
const mayHaveWritten = "pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL OR " + holdsCursor

// ownLocks is a FROM item with a WHERE clause that selects the session's own rows of pg_locks, under the alias l.
const ownLocks = "pg_catalog.pg_locks l WHERE l.pid = pg_catalog.pg_backend_pid()"

// wroteSQL is an SQL expression for what the open transaction has written, such as 'table' or 'nothing', which decides whether it commits on all
// nodes. It checks the statistics counters of the tables that the statements may use or, if those are unknown, searches pg_locks for a lock that only
// a write takes. It ignores ShareUpdateExclusiveLock, which creating a temporary child table takes, and DML never does. It asks PostgreSQL's caches
// whether a table is replicated, since the snapshot may be older than the table.
var wroteSQL = Qualify(`CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL AND (COALESCE(pg_catalog.current_setting('mtm.ddl_nested', true), '') = 'on' ` +
	`OR CASE WHEN ` + Listed + ` THEN (SELECT $3::pg_catalog.bool) OR EXISTS (SELECT FROM ` + Among(2) + ` WHERE CASE WHEN ` + Changed +
	` THEN pg_catalog.pg_relation_is_publishable(r) END) ELSE EXISTS (SELECT FROM ` + ownLocks + ` AND l.locktype = 'relation' ` +
	`AND l.mode <> ALL ('{AccessShareLock,RowShareLock,ShareUpdateExclusiveLock}'::pg_catalog.text[]) AND pg_catalog.pg_relation_is_publishable(l.relation) ` +
	`AND (SELECT c.relnamespace = pg_catalog.to_regnamespace('mtm')::pg_catalog.oid FROM pg_catalog.pg_class c WHERE c.oid = l.relation) IS NOT TRUE) END) ` +
	`THEN CASE WHEN ` + mayHaveWrittenLarge + ` THEN 'large' ELSE 'table' END WHEN ` + holdsCursor + ` THEN 'holds' WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL THEN 'else' ELSE 'nothing' END`)

// maxAsked is the most tables whose statistics counters a commit reads to decide whether it must go to all nodes. If a transaction may have written
// more tables, such as many partitions, having a transaction ID is enough: committing on all nodes is always correct.
const maxAsked = 64

// written returns the parameters of the query that asks whether a transaction has written a replicated table (wroteSQL), chiefly the tables to check.
// Those include tables that seem to be only read, in case the gateway's analysis of the SQL text and its functions missed a write.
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

// EmitSQL returns a query that writes a logical message, so that logical decoding sees the transaction even if it has only taken locks. The message
// ends with $n. The query's first column is the transaction's isolation level. The expressions first run before the message is written.
func EmitSQL(n int, first ...string) string {
	return "SELECT " + strings.Join(append([]string{"pg_catalog.current_setting('transaction_isolation')"}, first...), ", ") +
		Qualify(`, pg_catalog.pg_logical_emit_message(true, 'mtm', pg_catalog.concat('wait=', pg_catalog.current_setting('mtm.wait_peer_commits', true), `+
			`CASE WHEN `+isSerializable+` THEN ' isolation=serializable' END, $`+strconv.Itoa(n)+`::pg_catalog.text))`)
}

// The SQL statements that the gateway runs in a client's session in order to commit its transaction.
var (
	// Characteristics returns the open transaction's isolation level and modes as SQL text, with which AND CHAIN begins the next transaction.
	Characteristics = Declare("characteristics", Qualify(`SELECT ' ISOLATION LEVEL ' || pg_catalog.current_setting('transaction_isolation') `+
		`|| CASE WHEN pg_catalog.current_setting('transaction_deferrable') = 'on' THEN ' DEFERRABLE' ELSE '' END `+
		`|| CASE WHEN pg_catalog.current_setting('transaction_read_only') = 'on' THEN ' READ ONLY' ELSE '' END`))
	// HeldCursors returns the queries of the transaction's cursors WITH HOLD, and what its DDL has changed. From these,
	// catalog.Cache.CheckHeldCursors decides whether a query might try to write when it runs during COMMIT.
	HeldCursors = Declare("held_cursors", catalog.HeldCursorsSQL).Flagged(Pinned)
	// Seal makes the transaction read-only, so that code which runs during COMMIT cannot write.
	Seal = readOnly
	// End is a plain COMMIT, on this node only.
	End = Declare("commit", "COMMIT").Flagged(Commits)
	// Ping is a trivial query that fails if the transaction is aborted.
	Ping = Declare("ping", "SELECT 'here'")

	// unpreparable returns "open" if PREPARE TRANSACTION would fail because of a cursor WITH HOLD or a temporary relation, so that the transaction
	// must stay open until the cluster has decided. If the gateway could predict the relations used, $2 says whether one is temporary. Otherwise the
	// query searches pg_locks for a temporary or dropped relation, and for a trigger that notifies. A serializable transaction is left to fail at
	// PREPARE, because PostgreSQL might refuse its COMMIT after the cluster has decided to commit it.
	unpreparable = Declare("open", Qualify(`SELECT CASE WHEN `+isSerializable+` THEN 'serializable' `+
		`WHEN `+holdsCursor+` THEN 'open' WHEN `+Listed+` THEN CASE WHEN (SELECT $2::pg_catalog.bool) THEN 'open' ELSE '' END `+
		`WHEN EXISTS (SELECT FROM pg_catalog.pg_locks l LEFT JOIN pg_catalog.pg_class c ON c.oid = l.relation WHERE l.pid = pg_catalog.pg_backend_pid() `+
		`AND (l.locktype = 'relation' AND l.database <> 0 AND COALESCE(c.relpersistence, 't') = 't' OR l.locktype = 'object' AND l.objid = pg_catalog.pg_my_temp_schema())) `+
		`OR EXISTS (SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_trigger t ON t.tgrelid = l.relation AND NOT t.tgisinternal `+
		`JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid WHERE l.pid = pg_catalog.pg_backend_pid() AND p.prosrc OPERATOR(pg_catalog.~*) 'notify') THEN 'open' ELSE '' END`)).Flagged(Pinned)

	writes = Declare("locks", "SELECT "+wroteSQL)
	// wroteAny is writes for a transaction that probably has only read. It calls any write "else", for which the commit then asks LastWrites.
	wroteAny = Declare("wrote_any", "SELECT CASE WHEN "+mayHaveWritten+" THEN 'else' ELSE 'nothing' END")
	// writesDrawn asks what the transaction has written, to decide whether it must commit on all nodes. A change of a sequence that the other nodes
	// must follow, such as a setval(), counts as a write to a table.
	writesDrawn = Declare("locks_drawn", "SELECT pg_catalog.concat(CASE WHEN "+Drawn(4, "'asking'", "false")+" IS NULL THEN "+wroteSQL+
		" WHEN "+Qualify(mayHaveWrittenLarge)+" THEN 'large' ELSE 'table' END, ' ', mtm.check_commit())")
	emit        = Declare("emit", EmitSQL(1))
	emitChecked = Declare("emit_checked", EmitSQL(1)+", mtm.check_commit()")

	// fireAgain runs triggers that are still pending after SET CONSTRAINTS ALL IMMEDIATE, because a trigger deferred them again. At COMMIT, their
	// writes would be too late to replicate. The call gives even a reading transaction an ID, so it is skipped unless a deferrable user trigger may
	// have fired.
	fireAgain = Declare("fire_again", Qualify(`SELECT mtm.fire_deferred() WHERE CASE WHEN pg_catalog.pg_current_xact_id_if_assigned() IS NULL OR `+Listed+` THEN false ELSE EXISTS (SELECT FROM `+ownLocks+
		` AND l.mode = 'RowExclusiveLock' AND EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = l.relation AND t.tgdeferrable AND NOT t.tgisinternal OFFSET 0)) END`))

	// doubt checks whether the transaction ran code that makes PREPARE TRANSACTION fail, so that it must commit unprepared. $3 lists the tables with
	// such triggers. The result is "t" if that is known ($2), or one of them was changed. It is "f" if only foreign key actions, which scan a table,
	// could write them ($4), and none was scanned. Otherwise it lists the locked relations' OIDs, prefixed with u (read) or w (written), for a
	// catalog lookup.
	doubt = Declare("doubt", Qualify(`SELECT CASE WHEN `+isSerializable+` THEN 'f' `+
		`WHEN (SELECT $2::pg_catalog.bool) OR EXISTS (SELECT FROM `+Among(3)+` WHERE `+Changed+`) THEN 't' `+
		`WHEN `+Listed+` AND (SELECT $4::pg_catalog.bool) AND NOT EXISTS (SELECT FROM `+Among(3)+` WHERE `+Scanned+`) THEN 'f' `+
		`ELSE (SELECT pg_catalog.string_agg(pg_catalog.concat(CASE WHEN l.mode = ANY ('{AccessShareLock,RowShareLock}'::pg_catalog.text[]) THEN 'u' ELSE 'w' END, `+
		`l.relation), ' ') FROM `+ownLocks+` AND l.locktype = 'relation') END`)).Flagged(Pinned)
)

// Writes returns the query that asks PostgreSQL what the open transaction has written. The query's result is a Wrote.
func (s *State) Writes() Step {
	r := s.Reach()
	if r.Listed && !r.Defines && len(r.Relations(graph.Write)) == 0 {
		return wroteAny
	}
	return writes.With(r.written()...)
}

// LastWrites returns statements that run the deferred triggers, and then report what the transaction has written (a Wrote). If it may have written
// system catalogs, the result also has a blank and the transaction's ID, so that the caller can have those writes checked for changes that would not
// be replicated. Logical decoding never sees a transaction that commits on this node alone, and so cannot refuse them itself.
func (s *State) LastWrites() []Step {
	r := s.Reach()
	steps := s.NoteSequences(r.runDeferred())
	return append(steps, writesDrawn.With(append(r.written(), s.Draws(r)...)...))
}

// FireDeferred runs the triggers that are still pending after SET CONSTRAINTS ALL IMMEDIATE, because a trigger ran SET CONSTRAINTS DEFERRED. It
// writes, and so gives even a reading transaction an ID.
var FireDeferred = Declare("fire_deferred", "SELECT FROM mtm.fire_deferred() f WHERE f IS NULL")

// runDeferred returns the steps that run all deferred triggers, including those that a trigger defers again.
func (r *Reach) runDeferred() []Step {
	return []Step{Immediate, fireAgain.With(r.Condition(r.Traits&graph.Defers == 0))}
}

// Unpreparable returns a query for sessions with temporary objects. Its result is "open" if PostgreSQL would refuse to prepare the transaction, which
// must then stay open until the cluster has decided its commit.
func (s *State) Unpreparable() Step {
	r := s.Reach()
	return unpreparable.With(r.Condition(!r.Defines && !r.Runs(statement.OpensSequence)), strconv.FormatBool(r.Traits&graph.Temporary != 0))
}

// NoteEvents adds the possible side effects of the user's event triggers to those of the open transaction, whose DDL may have fired them. The commit
// then checks, for example, for the locks that they may have taken.
func (s *State) NoteEvents(events graph.Facts) {
	s.Lingered = s.Lingered || !s.leavesNoTrace(events, nil)
	s.noteUnnamed(events.All())
	s.Block.ran.unlisted = s.Block.ran.unlisted || events.Runs(statement.Unlisted)
}

// Doubt returns a query, to be evaluated by Holds, that decides whether the transaction must stay open instead of being prepared: PostgreSQL may
// refuse to prepare it, or PREPARE would keep SETs that the gateway could not undo after an abort. events is what its event triggers may have done,
// such as NOTIFY. The second result is false if the transaction can be prepared without asking.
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

// Holds reports whether the transaction cannot be prepared, and must stay open while the other nodes prepare its changes. answer, from the query of
// State.Doubt, is "t", "f", or the locked relations, whose triggers and views are then searched for code such as NOTIFY.
func (s *State) Holds(answer string) bool {
	for lock := range strings.FieldsSeq(answer) {
		if oid, err := strconv.ParseUint(lock[1:], 10, 32); err == nil && s.Node.Catalog.Unprepares(uint32(oid), graph.Kind(lock[0])) {
			return true
		}
	}
	return answer == "t"
}

// Prepare returns the PREPARE TRANSACTION statement for gid.
func Prepare(gid mtm.GID) Step {
	return Once(gid.SQL("PREPARE TRANSACTION")).Flagged(Ends | Commits | UsersCode)
}

// Chain returns the BEGIN that starts the next transaction of an AND CHAIN, with the given isolation level and modes.
func Chain(characteristics string) Step { return Once("BEGIN READ WRITE" + characteristics) }

// Closing collects the last statements that a transaction runs before PREPARE TRANSACTION, or before it waits unprepared for the cluster's decision.
// The session's plug-ins add theirs to Before and After. By then the node's commit coordinator has admitted the commit, and assigned its GID.
type Closing struct {
	State    *State
	GID      mtm.GID
	TwoPhase bool
	Reach    *Reach
	// Outdated is true if schema mtm is not current, so that no statement may call its functions. The transaction then only ends a client's
	// prepared one, for which the schema's upgrade may be waiting.
	Outdated bool

	// Before has the statements that run first when a transaction is about to be prepared. They precede the gateway's pg_logical_emit_message(),
	// which ensures that logical decoding sees the transaction even if it changed no row.
	Before []Step
	// Emit writes that message. If Checks is false, a feature may replace it with another query of EmitSQL, which saves a statement. The message's
	// parameter is added to those that Emit has.
	Emit   Step
	Checks bool // Emit calls mtm.check_commit() too
	// After has the last statements before PREPARE TRANSACTION. The last row returned feeds the check for serialization conflicts between nodes:
	// normally the isolation level, unless a statement here returns what a serializable transaction has read.
	After []Step
	// Prepared, if not nil, is called once the transaction is prepared, before the cluster is told. answer is the result of the last query before
	// PREPARE TRANSACTION: the isolation level, or what a serializable transaction has read. Prepared may return a warning for the client.
	Prepared func(answer string) *mtm.Error
}

// Closing appends to steps the statements that run just before PREPARE TRANSACTION, including those of each feature. The caller must have set c.GID,
// c.TwoPhase and c.Outdated. held is true if the transaction is held open instead of prepared.
func (pl *Planner) Closing(steps []Step, c *Closing, held bool) []Step {
	c.State, c.Reach, c.Before, c.After = &pl.State, pl.Reach(), steps, nil
	// Call mtm.check_commit() too if the transaction may have written catalog rows that are rightly local: for temporary objects, if it cannot be
	// prepared, or for a database's settings, after ALTER, DO or CALL. The function marks these rows in the WAL, so that they are not refused as
	// unreplicated changes. It also sends the mark of a CLUSTER in nested code.
	nested := graph.Facts{Direct: pl.Block.Effects, Fired: pl.Block.fired, Commands: pl.Block.Commands}
	suspect := held || pl.Block.saw(tagAlters) || nested.Runs(statement.Unlisted)
	if c.Emit, c.Checks = emit, suspect && !c.Outdated; c.Checks {
		c.Emit = emitChecked
	}
	for _, f := range pl.Features {
		f.Closing(c)
	}
	words := ""
	if c.Reach.onlyChecks() && pl.Node.Catalog.Settled() {
		words = note.OnlyChecks
	}
	return append(append(c.Before, c.Emit.With(append(c.Emit.Params, words)...)), c.After...)
}

// Suspects returns the user functions that the block has called. They are blamed if PostgreSQL unexpectedly refuses to prepare the block.
func (b *Block) Suspects() []string { return b.called }

// Refused records that PREPARE TRANSACTION failed with e (0A000), and returns the likely causes, so that similar transactions commit unprepared.
// suspects are the functions that the block called. level is the last query result before PREPARE, which shows whether it was serializable.
func (s *State) Refused(e *mtm.Error, suspects []string, level string) (l catalog.Lessons) {
	l.Wary = strings.Contains(e.Msg, "NOTIFY")
	if l.Wary && (level == "serializable" || strings.HasPrefix(level, AccessPrefix)) {
		// Do not look for the trigger whose NOTIFY made PREPARE TRANSACTION fail. Knowing it would let a retry commit unprepared, but a serializable
		// transaction cannot do that.
		return catalog.Lessons{}
	}
	if strings.Contains(e.Msg, "PREPARE") {
		l.Suspects = suspects
	}
	// Have this transaction's retry commit without PREPARE TRANSACTION. Unless the cause was a NOTIFY, it may be a temporary table, so every later
	// commit of the session first checks whether it can be prepared.
	s.Temporary, s.Block.Temporary = s.Temporary || !l.Wary, true
	return l
}

// AccessPrefix starts the list of what a serializable transaction has read, which the gateway queries just before PREPARE TRANSACTION to detect
// conflicts between nodes. The prefix tells the list from the usual result at that point, the name of the isolation level.
const AccessPrefix = "access "
