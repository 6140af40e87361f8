package audit

import (
	"slices"
	"strings"
)

// word is a keyword in a mark: a row that mtm's SQL code inserts into the table mtm.said, so that the WAL shows which statement made which catalog
// writes. A mark consists of keywords, a "|", and a digest of the session settings in which mtm's event triggers track the running DDL. Any client
// can SET those, and the digest reveals if one has.
type word string

const (
	// wordEnter is logged in the WAL when one of mtm's SQL functions starts, with a digest of the session settings in which they track the running
	// DDL. If that differs from the digest logged when the last one ended, a client has changed the settings, and its DDL is refused.
	wordEnter word = "enter"
	// wordReset is logged in the WAL when one of mtm's SQL functions starts that clears the session settings in which mtm tracks the running DDL. It
	// tells the audit that a client's earlier change of those settings is harmless, if no statement is running.
	wordReset word = "reset"
	// wordLeave is logged in the WAL when one of mtm's SQL functions ends, with a digest of the session settings in which they track the running DDL.
	// The audit compares it with the digest at the next function's start, to detect that a client has changed the settings.
	wordLeave word = "leave"

	// wordCommand marks in the WAL the start of a statement whose catalog writes follow: one that the gateway runs, or one that fires event triggers.
	wordCommand word = "command"
	// wordCode marks in the WAL the start of a statement that may call functions, which can behave differently when other nodes replay it.
	wordCode word = "code"
	// wordQuery is logged in the WAL at the start of a statement such as CREATE TABLE AS, for which the other nodes receive the resulting rows
	// instead of running the query. It tells the audit that they will not repeat the side effects of functions that the query calls.
	wordQuery word = "query"
	// wordOwned marks in the WAL the start of a DROP OWNED statement.
	wordOwned word = "owned"
	// wordLarge marks in the WAL that the running statement is a command about large objects, which is replicated as rows and not replayed.
	wordLarge word = "large"

	// wordSent marks in the WAL the end of the innermost running statement, and that the other nodes replay it, so its catalog writes are replicated.
	wordSent word = "sent"
	// wordUnwatched marks in the WAL the end of the innermost running statement, which ran with event_triggers = off, unseen by mtm's event triggers.
	wordUnwatched word = "unwatched"
	// wordLocal marks in the WAL the end of the innermost running statement, which changed only objects local to this node, such as temporary tables.
	wordLocal word = "local"

	// wordRoles marks in the WAL that mtm has recorded the present roles, in order to detect by comparison how the following statement changes them.
	wordRoles word = "roles"
	// wordTold is logged in the WAL when mtm has compared the role catalogs with the copy that it saved before a statement, and sends the differences
	// to the other nodes. The audit then accepts the writes to those catalogs in between as replicated.
	wordTold word = "told"
	// wordReassigned is logged in the WAL when mtm sends the other nodes the changes of roles that a DO block has made, and the block has also run
	// REASSIGN OWNED, which is sent too. The audit then accepts the block's changes of roles and of owners as replicated.
	wordReassigned word = "reassigned"

	// wordSend marks in the WAL that the transaction has changes for the other nodes, so it must not commit on this node alone.
	wordSend word = "send"
	// wordNext, written as next:catalog, marks in the WAL that mtm's own code makes the next write to that catalog, so the audit accepts the write.
	wordNext word = "next"
	// wordRow, written as row:catalog:tid, marks in the WAL that the new catalog row at that TID concerns this node alone, and need not be
	// replicated.
	wordRow word = "row"
)

// span is a statement whose start the audit has seen in the transaction's WAL, and whose end it has not. mtm's SQL code logs both as marker rows, so
// that the catalog writes between them can be attributed to the statement.
type span struct {
	kind word
	// from is the index at which this statement's writes begin in the list of catalog writes that are not explained yet (walk.loose).
	from int

	// restorable is true while all statements nested in this one have changed only unreplicated objects, such as temporary tables. PostgreSQL may
	// then revert the session settings in which mtm tracks DDL to their values at this statement's start, as in REFRESH CONCURRENTLY, and that is not
	// taken for a client's tampering. started is true once those values are recorded in state.
	restorable, started bool
	// state is a digest of the session settings that mtm's event triggers use, as they were at the statement's start.
	state string
}

// walk is the state of the pass over a transaction's catalog writes, in WAL order, that attributes each write to a statement. It relies on the marker
// rows (marks) that mtm's SQL code logs before and after each statement.
type walk struct {
	spans []span
	// loose has the catalog writes that are not yet attributed to a statement which the other nodes replay, or which changes only temporary objects.
	// Those left at the end could make the nodes differ, and abort the transaction unless they are harmless, as those of ANALYZE are.
	loose []*write
	// trusted counts the calls of mtm's own SQL functions that have logged their start in the WAL, but not yet their end. While it is 0, a change of
	// the session settings in which those functions track the running DDL must be a client's.
	trusted int
	// state is a digest of the session settings in which mtm's SQL functions track the running DDL, as those functions last left them. A later
	// difference shows that a client has changed one, which could hide DDL from replication.
	state string
	// changed names the first of mtm's internal session settings that a client's code has changed, or is empty. Such a change refuses the
	// transaction.
	changed string

	rolesNoted bool
	// rolesFrom is the length that loose had when mtm saved a copy of the role catalogs before a statement. Writes to those catalogs from this index
	// on are replicated by comparing the catalogs with that copy afterwards.
	rolesFrom int
	// withRoles has the transaction's writes to pg_authid and related catalogs that mtm replicates by comparing the roles before and after a
	// statement. They are kept to check that none was a direct UPDATE, whose effect the comparison may miss.
	withRoles []*write

	// next names a catalog that mtm's own SQL code is about to update, as it has logged in the WAL (mtm.allow_writes), or is empty. If the next
	// catalog write is such an update, it is accepted although it is outside any DDL statement.
	next       string
	rows       map[place]*row
	sends      bool
	statistics bool // the transaction has written pg_statistic
	// broken is true if the rows that mtm's SQL code logs at the start and end of each DDL statement have an unknown keyword, or do not pair up.
	// Catalog writes then cannot be attributed to statements, so the transaction is aborted.
	broken bool
	// rewritten is true if pg_largeobject has moved to another data file, as by VACUUM FULL, since the transaction wrote it. The block numbers in the
	// WAL then no longer locate the rows to replicate, so the transaction fails with a retryable error.
	rewritten bool

	// replaysLarge is true if the other nodes replay a statement that affects large objects, such as DROP OWNED. Other changes of large objects reach
	// them only at the end of the transaction, and so possibly in the wrong order. A transaction that has both is aborted.
	replaysLarge bool
}

func (k *walk) mark(text string) {
	words, state, _ := strings.Cut(text, "|")
	for field := range strings.FieldsSeq(words) {
		name, argument, _ := strings.Cut(field, ":")
		switch w := word(name); w {
		case wordEnter, wordReset:
			k.enter(w, state)
		case wordLeave:
			k.leave(state)
		case wordCommand, wordCode, wordQuery, wordOwned:
			k.spans = append(k.spans, span{kind: w, from: len(k.loose), restorable: true})
		case wordSent, wordUnwatched, wordLocal:
			k.endSpan(w)
		case wordLarge:
			k.commandOnLarge()
		case wordRoles:
			k.rolesNoted, k.rolesFrom = true, len(k.loose)
		case wordTold, wordReassigned:
			k.endRoles(w == wordReassigned)
		case wordSend:
			k.sends = true
		case wordNext:
			k.next = argument
		case wordRow:
			name, tid, _ := strings.Cut(argument, ":")
			if r := k.rows[place{name, tid}]; r != nil {
				r.local = true
			}
		default:
			k.broken = true
		}
	}
}

func (k *walk) enter(w word, state string) {
	idle := len(k.spans) == 0 && !k.rolesNoted
	switch {
	case k.trusted > 0, state == k.state, k.changed != "":
	case idle && (state == "" || w == wordReset): // RESET ALL between statements is harmless: mtm needs none of its settings there
	case len(k.spans) > 0 && k.innermost().restorable && k.innermost().started && k.innermost().state == state:
	default:
		k.changed = firstDifference(k.state, state)
	}
	k.trusted++
}

func (k *walk) leave(state string) {
	k.trusted--
	k.state = state
	if len(k.spans) > 0 && !k.innermost().started {
		k.innermost().started, k.innermost().state = true, state
	}
}

func (k *walk) innermost() *span { return &k.spans[len(k.spans)-1] }

// firstDifference names a session setting whose value differs between a and b. Each is a blank-separated list of name=digest for mtm's settings.
func firstDifference(a, b string) string {
	before, after := strings.Fields(a), strings.Fields(b)
	for _, entry := range slices.Concat(after, before) {
		if !slices.Contains(before, entry) || !slices.Contains(after, entry) {
			name, _, _ := strings.Cut(entry, "=")
			return name
		}
	}
	return "a setting of mtm"
}

// endSpan handles the row that mtm logs at the end of the innermost running DDL statement. It accepts the statement's catalog writes that the other
// nodes repeat or do not need, by removing them from k.loose. The rest stay there, and may be accepted with an enclosing statement.
func (k *walk) endSpan(end word) {
	if len(k.spans) == 0 {
		k.broken = true
		return
	}
	s := *k.innermost()
	k.spans = k.spans[:len(k.spans)-1]
	for i := range k.spans {
		k.spans[i].restorable = k.spans[i].restorable && end == wordLocal
	}
	if s.kind == wordOwned && slices.ContainsFunc(k.loose[:min(s.from, len(k.loose))], (*write).ofObjectItself) {
		// DROP OWNED follows a change of a large object, which reaches the other nodes only at the end of the transaction. They would replay DROP
		// OWNED while the object has its old owner and privileges, so flag the transaction to be aborted.
		k.replaysLarge = true
	}
	k.account(s.from, func(w *write) bool {
		if w.ofLargeObject() {
			return k.endLarge(s, end, w)
		}
		if (s.kind == wordCode || s.kind == wordQuery) && w.catalog.eventless() || s.kind == wordQuery && w.changesOwner() {
			w.hidden = true
		}
		covered := !w.hidden && covers(end, w)
		if covered && end == wordLocal && w.inserts() {
			w.row.local = true
		}
		return covered
	})
}

// covers reports whether the catalog write w is safe, because it is an expected part of the statement during which it was made. end says whether that
// statement is replayed on the other nodes, ran without event triggers, or changed only temporary objects. In the last two cases, a write of another
// kind comes from a function that the statement called, and would not be replicated.
func covers(end word, w *write) bool {
	switch end {
	case wordSent:
		return true
	case wordUnwatched:
		return w.catalog.eventless() || w.catalog.describesAnyObject()
	}
	return !w.catalog.eventless() && !w.makesTable() && !w.changesOwner()
}

func (k *walk) endRoles(reassigned bool) {
	if !k.rolesNoted {
		k.broken = true
		return
	}
	k.rolesNoted = false
	k.account(k.rolesFrom, func(w *write) bool {
		if w.catalog.ofRoles() {
			k.withRoles = append(k.withRoles, w)
			return true
		}
		if w.ofLargeObject() {
			replayed := reassigned && !w.sent && !w.hidden && w.reassigns()
			k.replaysLarge = k.replaysLarge || replayed && w.ofObjectItself()
			return replayed
		}
		return w.catalog == pgShdepend || reassigned && w.updates()
	})
}

// account accepts catalog writes as replicated or harmless: it removes those for which covered returns true from k.loose, the writes still in
// question, from index from on. It adjusts the indexes into that list that k holds, so that they stay with their writes.
func (k *walk) account(from int, covered func(*write) bool) {
	move := func(position *int, was, is int) {
		if *position == was {
			*position = is
		}
	}
	kept := k.loose[:min(from, len(k.loose))]
	for i := len(kept); ; i++ {
		move(&k.rolesFrom, i, len(kept))
		for j := range k.spans {
			move(&k.spans[j].from, i, len(kept))
		}
		if i == len(k.loose) {
			break
		}
		if w := k.loose[i]; covered(w) {
			w.row.shared = true
		} else {
			kept = append(kept, w)
		}
	}
	k.loose = kept
}
