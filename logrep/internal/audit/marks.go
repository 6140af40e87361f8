package audit

import (
	"slices"
	"strings"
)

// word is a keyword in a mark. A mark is a row that mtm's SQL code inserts into the table mtm.said, so that the WAL shows which statement made which
// catalog writes. It consists of keywords, a "|", and a digest of the session settings in which mtm's event triggers keep their state.
type word string

const (
	// wordEnter marks in the WAL that one of mtm's SQL functions starts. The session settings in which mtm keeps its state must be as its functions
	// last left them, or a client has tampered with them.
	wordEnter word = "enter"
	// wordReset marks in the WAL that one of mtm's SQL functions starts, and is about to overwrite all session settings in which mtm keeps its state.
	wordReset word = "reset"
	// wordLeave marks in the WAL that one of mtm's SQL functions ends. The mark has a digest of mtm's session settings, to detect later tampering.
	wordLeave word = "leave"

	// wordCommand marks in the WAL the start of a statement whose catalog writes follow: one that the gateway runs, or one that fires event triggers.
	wordCommand word = "command"
	// wordCode marks in the WAL the start of a statement that may call functions, which can behave differently when other nodes replay it.
	wordCode word = "code"
	// wordQuery marks in the WAL the start of a statement whose query the other nodes do not run, such as CREATE TABLE AS.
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
	// wordTold marks in the WAL that mtm has compared the roles with its earlier record of them, and sends the differences to the other nodes.
	wordTold word = "told"
	// wordReassigned marks in the WAL that mtm sends the changes of roles since its earlier record of them to the other nodes, with a REASSIGN OWNED.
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

	// restorable is true while all statements nested in this one have changed only node-local objects. mtm's session settings may then return to
	// their values at this statement's start without counting as tampering, as happens after the commands that PostgreSQL runs for REFRESH
	// CONCURRENTLY. started is true once those values are recorded in state.
	restorable, started bool
	// state is a digest of the session settings that mtm's event triggers use, as they were at the statement's start.
	state string
}

// walk is the state of the pass over a transaction's catalog writes, in WAL order, that attributes each write to a statement. It relies on the marker
// rows (marks) that mtm's SQL code logs before and after each statement.
type walk struct {
	spans []span
	// loose has the catalog writes that are not yet explained by a replicated or node-local statement. Any that stay unexplained refuse the
	// transaction.
	loose []*write
	// trusted is the nesting depth of mtm's own SQL functions at this point of the WAL. Only they may change mtm's session settings.
	trusted int
	// state is a digest of mtm's session settings as mtm's own SQL functions last left them. A later difference shows that a client has changed one.
	state string
	// changed names the first of mtm's internal session settings that a client's code has changed, or is empty. Such a change refuses the
	// transaction.
	changed string

	rolesNoted bool
	// rolesFrom is the index, in the list of unexplained catalog writes, of the first write since mtm recorded the roles in order to detect changes.
	rolesFrom int
	// withRoles has the writes to pg_authid and related catalogs that mtm replicates by comparing the roles before and after a statement.
	withRoles []*write

	// next names the catalog whose next write mtm's own SQL code has announced as its own, or is empty.
	next       string
	rows       map[place]*row
	sends      bool
	statistics bool // the transaction has written pg_statistic
	// broken is true if the marker rows that show where statements begin and end are unknown or do not pair up. The transaction is then refused.
	broken bool
	// rewritten is true if pg_largeobject has moved to another data file, as by VACUUM FULL, since the transaction wrote it. It must then be retried.
	rewritten bool

	// replaysLarge is true if the other nodes replay a statement that affects large objects, such as DROP OWNED. The transaction is refused if it
	// also has changes of large objects that are sent as rows.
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

// endSpan handles the marker for the end of the innermost running statement. It removes the catalog writes that the statement explains from the list
// of unexplained ones (k.loose). An enclosing statement may explain the rest.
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
		// DROP OWNED follows a change of a large object, so the other nodes would replay it while their objects have the old owners and privileges.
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

// covers reports whether the catalog write w is explained by the statement during which it was made. end says whether that statement is replayed on
// the other nodes, ran without event triggers, or was node-local. A function that the statement called may have made a write that is not explained.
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

// account removes the catalog writes for which covered returns true from the list of unexplained writes (k.loose), from index from on. It adjusts the
// indexes into that list that k holds, so that they stay with their writes.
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
