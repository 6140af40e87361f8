package audit

import (
	"slices"
	"strings"
)

// word is a keyword of a mark, which is a row that mtm's SQL code writes to mtm.said between catalog writes. A mark consists of words, a "|",
// and the state: a digest of the settings that mtm's event triggers use.
type word string

const (
	wordEnter word = "enter" // code of schema mtm starts; the state must be as such code last left it
	wordReset word = "reset" // code of schema mtm starts, and is about to set all of the state
	wordLeave word = "leave" // code of schema mtm ends, and leaves the state that this mark has

	wordCommand word = "command" // a span begins: a statement of the gateway, or a command with event triggers
	wordCode    word = "code"    // a span begins that may call functions, which can behave differently on other nodes
	wordQuery   word = "query"   // a span begins whose query the other nodes do not run, such as CREATE TABLE AS
	wordOwned   word = "owned"   // the span of a DROP OWNED begins
	wordLarge   word = "large"   // the innermost span is a command about large objects

	wordSent      word = "sent"      // the innermost span ends, and the other nodes replay it
	wordUnwatched word = "unwatched" // the innermost span ends, and ran with event_triggers = off
	wordLocal     word = "local"     // the innermost span ends, and changed only objects that are local to this node

	wordRoles      word = "roles"      // mtm has recorded the roles, in order to detect changes of them
	wordTold       word = "told"       // the changes of roles since wordRoles are sent to the other nodes
	wordReassigned word = "reassigned" // the changes of roles since wordRoles are sent, together with a REASSIGN OWNED

	wordSend word = "send" // the transaction has changes for the other nodes
	wordNext word = "next" // written as next:catalog; mtm itself writes the next row of that catalog
	wordRow  word = "row"  // written as row:catalog:tid; the new row at that TID is local to this node
)

// span is a statement or command whose opening mark has been read, and whose closing mark has not.
type span struct {
	kind word
	from int // the index in walk.loose at which the span's writes begin

	// restorable is true while all nested spans were local. The state may then return to its value at the span's start, as happens when
	// PostgreSQL restores the settings after the commands that it runs for REFRESH CONCURRENTLY. started is true once state is set.
	restorable, started bool
	state               string // the digest of mtm's settings at the span's start
}

// walk is the audit's state while it reads a transaction's catalog writes and marks in order.
type walk struct {
	spans   []span
	loose   []*write // the writes that no mark has accounted for so far
	trusted int      // the nesting depth of the code of schema mtm that is running
	state   string   // the digest of mtm's settings when code of schema mtm last ended
	changed string   // the first of mtm's settings that other code has changed, or empty

	rolesNoted bool
	rolesFrom  int      // the index in loose of the first write after wordRoles
	withRoles  []*write // the writes that were accounted for as changes of roles

	next       string // the catalog that a pending wordNext names
	rows       map[place]*row
	sends      bool
	statistics bool // the transaction has written pg_statistic
	broken     bool // a mark is unknown, or opening and closing marks do not pair up
	rewritten  bool // pg_largeobject has moved to another file

	replaysLarge bool // the other nodes replay a statement that has changed large objects, or would change them there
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
	case idle && (state == "" || w == wordReset): // RESET ALL between statements loses no state that matters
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

// firstDifference names a setting in which two states differ. A state is a list of name=digest.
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

// endSpan closes the innermost span, and removes the writes that it accounts for from k.loose. Enclosing spans may account for the rest.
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
		k.replaysLarge = true // the other nodes still have the old owners and privileges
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

// covers reports whether a span that closes with the word end accounts for w. A function that the span called may have made the write.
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

// account removes the writes for which covered returns true from k.loose[from:]. It adjusts the indexes into k.loose that k holds, so that they
// stay with their writes.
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
