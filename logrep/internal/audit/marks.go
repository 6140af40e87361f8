package audit

import (
	"slices"
	"strings"
)

// word is a keyword in a mark: a row that mtm's SQL code inserts into the table mtm.said, so that the WAL shows which statement made which catalog
// writes. A mark consists of keywords, a "|", and a digest of the session settings in which mtm's event triggers track the running DDL. A client
// could hide DDL from replication by changing those, so an unexpected digest aborts the transaction.
type word string

const (
	// wordEnter is logged in the WAL when one of mtm's SQL functions starts, with a digest of the session settings in which they track the running
	// DDL. If that differs from the digest logged when the last one ended, a client has changed the settings, and its DDL is refused.
	wordEnter word = "enter"
	// wordReset is logged in the WAL when one of mtm's SQL functions starts that clears the session settings in which mtm tracks the running DDL. If
	// no statement is running, a client's earlier change of those settings then has no effect, and does not abort the transaction.
	wordReset word = "reset"
	// wordLeave is logged in the WAL when one of mtm's SQL functions ends, with a digest of the session settings in which mtm tracks the running DDL.
	// If the digest differs at the next function's start, a client has changed the settings, and its DDL is refused.
	wordLeave word = "leave"

	// wordCommand marks in the WAL the start of a DDL statement, so that the catalog writes up to its end are not refused as direct DML on a catalog.
	wordCommand word = "command"
	// wordCode marks in the WAL the start of a statement that may call functions. Those may behave differently when other nodes replay it, so a
	// change that fires no event trigger, as of a role, does not count as replicated by that replay.
	wordCode word = "code"
	// wordQuery marks in the WAL the start of a statement such as CREATE TABLE AS, for which the other nodes receive the resulting rows instead of
	// running the query. So only the writes that store its result count as replicated with it, and not those of functions that the query calls.
	wordQuery word = "query"
	// wordOwned marks in the WAL the start of a DROP OWNED statement, whose changes of large objects need not be sent, since the other nodes replay
	// it.
	wordOwned word = "owned"
	// wordLarge marks in the WAL that the running statement is one like ALTER LARGE OBJECT. The other nodes do not replay it, so the catalog rows
	// that it has changed are collected and sent to them.
	wordLarge word = "large"

	// wordSent marks in the WAL the end of the innermost running statement, and that the other nodes replay it, so its catalog writes are replicated.
	wordSent word = "sent"
	// wordUnwatched marks in the WAL the end of the innermost running statement, which ran with event_triggers = off. Only its writes for objects
	// that fire no event triggers anyway, such as roles, count as replicated.
	wordUnwatched word = "unwatched"
	// wordLocal marks in the WAL the end of the innermost running statement, which changed only objects local to this node, such as temporary tables.
	wordLocal word = "local"

	// wordRoles marks in the WAL that mtm has saved a copy of the role catalogs. The following writes to them are replicated by comparing with that
	// copy, and so do not abort the transaction.
	wordRoles word = "roles"
	// These three describe the copy, in the fields of a comparison. They are written as horizon:xid, seen:xid,… and quiet:catalog,….
	wordHorizon, wordSeen, wordQuiet word = "horizon", "seen", "quiet"
	// wordTold is logged in the WAL when mtm has compared the role catalogs with the copy that it saved before a statement, and sends the differences
	// to the other nodes. The writes to those catalogs in between are thus replicated, and do not abort the transaction.
	wordTold word = "told"
	// wordReassigned is logged in the WAL when mtm sends the other nodes a DO block's changes of roles, together with a REASSIGN OWNED that it has
	// run. Without this word, the block's changes of owners would abort the transaction as unreplicated.
	wordReassigned word = "reassigned"

	// wordSend marks in the WAL that the transaction has changes for the other nodes, so it must not commit on this node alone.
	wordSend word = "send"
	// wordNext, written as next:catalog, marks in the WAL that mtm's own code makes the next update of that catalog, which is therefore not refused
	// as a client's direct UPDATE.
	wordNext word = "next"
	// wordRow, written as row:catalog:tid, marks in the WAL that the new catalog row at that TID concerns this node alone, and need not be
	// replicated.
	wordRow word = "row"
	// wordClustered, written as clustered:tid, marks in the WAL that the other nodes are told by which index the table of that row of pg_index is
	// clustered.
	wordClustered word = "clustered"
)

// span is a DDL statement whose start marker has been read from the transaction's WAL, and whose end marker has not. The catalog writes between the
// two belong to the statement, and count as replicated if the other nodes replay it.
type span struct {
	kind word
	// from is the index at which this statement's writes begin in walk.loose, the catalog writes not yet known to be replicated or harmless.
	from int

	// restorable is true while all statements nested in this one have changed only unreplicated objects, such as temporary tables. mtm's session
	// settings may then return to their values at this statement's start without aborting the transaction: PostgreSQL itself reverts settings after
	// the nested DDL of REFRESH CONCURRENTLY. started is true once those values are recorded in state.
	restorable, started bool
	// state is a digest of mtm's session settings at the statement's start, to tell PostgreSQL's reverting them from a client's tampering.
	state string
}

// walk is the state of the pass over a transaction's catalog writes, in WAL order, that finds those which the other nodes would not repeat. It
// attributes each write to a statement, by the marker rows that mtm's SQL code logs before and after each one.
type walk struct {
	spans []span
	// loose has the catalog writes that are not yet known to lie within a statement which the other nodes replay, or which changes only temporary
	// objects. Any left after the transaction's last WAL record abort it, unless they are harmless, as those of ANALYZE are.
	loose []*write
	// trusted counts the calls of mtm's own SQL functions that have logged their start in the WAL, but not yet their end. While it is 0, a change of
	// the session settings in which mtm tracks the running DDL must be a client's, and gets the DDL refused.
	trusted int
	// state is a digest of the session settings in which mtm's SQL functions track the running DDL, as those functions last left them. A later
	// difference shows that a client has changed one, which could hide DDL from replication.
	state string
	// changed names the first of mtm's internal session settings that a client's code has changed, or is empty. Such a change refuses the
	// transaction.
	changed string

	// compared is not nil while the roles are noted.
	compared *comparison
	// rolesFrom is the index in loose, the catalog writes not yet known to be replicated, at which mtm saved a copy of the role catalogs. Later
	// writes to those catalogs are replicated by comparing them with that copy.
	rolesFrom int
	// withRoles has the writes to pg_authid and related catalogs that mtm replicates by comparing the roles before and after a statement. A direct
	// UPDATE among them aborts the transaction, since it may change columns that are not compared.
	withRoles []*write

	// next names a catalog that mtm's own SQL code is about to update (mtm.allow_writes), or is empty. That one update does not abort the
	// transaction, as a client's direct UPDATE of the catalog would.
	next       string
	rows       map[place]*row
	sends      bool
	statistics bool // the transaction has written pg_statistic, which is evidence that ANALYZE, and not a direct UPDATE, changed pg_class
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
			k.compared, k.rolesFrom = &comparison{}, len(k.loose)
		case wordHorizon, wordSeen, wordQuiet:
			k.broken = k.broken || k.compared == nil || !k.compared.read(w, argument)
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
		case wordClustered:
			if r := k.rows[place{string(pgIndex), argument}]; r != nil {
				r.markSent = true
			}
		default:
			k.broken = true
		}
	}
}

func (k *walk) enter(w word, state string) {
	idle := len(k.spans) == 0 && k.compared == nil
	switch {
	case k.trusted > 0, state == k.state, k.changed != "":
	case idle && (state == "" || w == wordReset): // between statements, a client's RESET ALL cannot hide DDL from replication, so allow it
	case len(k.spans) > 0 && k.innermost().restorable && k.innermost().started && k.innermost().state == state:
	default:
		k.changed = firstDifference(k.state, state)
	}
	k.trusted++
}

func (k *walk) leave(state string) {
	k.trusted--
	k.state = state
	if k.trusted == 0 && len(k.spans) > 0 && !k.innermost().started {
		k.innermost().started, k.innermost().state = true, state
	}
}

func (k *walk) innermost() *span { return &k.spans[len(k.spans)-1] }

// firstDifference names one of mtm's internal session settings that a client has changed, for the error message. a and b are blank-separated lists of
// name=digest, from before and after the change.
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

// endSpan handles the marker for the end of the innermost running DDL statement. It removes the statement's catalog writes that the other nodes
// repeat or do not need from k.loose. The rest may abort the transaction, unless an enclosing statement replicates them.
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
		// The transaction has changed a large object before this DROP OWNED. The other nodes get that change last, and so would replay DROP OWNED
		// while the object has its old owner and privileges. The flag makes Auditor.Check abort the transaction.
		k.replaysLarge = true
	}
	k.account(s.from, func(w *write) bool {
		if w.ofLargeObject() {
			return k.endLarge(s, end, w)
		}
		if s.kind == wordCode && w.catalog.eventless() || s.kind == wordQuery && !w.storesResult() {
			w.hidden = true
		}
		covered := !w.hidden && covers(end, w)
		if covered && end == wordLocal && w.inserts() {
			w.row.local = true
		}
		return covered
	})
}

// covers reports whether the catalog write w is replicated with the statement that made it, or needs no replication. end says whether the statement
// is replayed on the other nodes, ran without event triggers, or changed only temporary objects. In the last two cases, only writes typical of such a
// statement pass; others come from a function that it called.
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
	compared := k.compared
	if k.compared = nil; compared == nil {
		k.broken = true
		return
	}
	k.account(k.rolesFrom, func(w *write) bool {
		if w.catalog.in(compared.quiet...) {
			return false
		}
		if w.catalog.ofRoles() {
			k.withRoles, w.compared = append(k.withRoles, w), compared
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

// account removes the catalog writes for which covered returns true from k.loose, from index from on. They are replicated or harmless, whereas those
// that remain may abort the transaction. It adjusts the indexes into that list that k holds, so that they stay with their writes.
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
