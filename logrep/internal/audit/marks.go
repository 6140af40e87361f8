package audit

import (
	"slices"
	"strings"
)

// word is one of the words with which a mark begins. A bar and the state follow them.
type word string

const (
	wordEnter word = "enter" // code of schema mtm starts; the state must be as it was left
	wordReset word = "reset" // the same, but it is about to set all of the state
	wordLeave word = "leave" // it ends, and leaves this state

	wordCommand word = "command" // a span begins: a statement of the gateway, or a command with event triggers
	wordCode    word = "code"    // … one that may call functions, which can do something else on other nodes
	wordQuery   word = "query"   // … one whose query the other nodes do not run, such as CREATE TABLE AS
	wordOwned   word = "owned"   // … DROP OWNED
	wordLarge   word = "large"   // the innermost span has been a command about large objects

	wordSent      word = "sent"      // the innermost span ends, and the other nodes replay it
	wordUnwatched word = "unwatched" // … but it ran with event_triggers = off
	wordLocal     word = "local"     // … and was about this node's own objects

	wordRoles      word = "roles"      // the roles are noted
	wordTold       word = "told"       // what became of them since is sent
	wordReassigned word = "reassigned" // … and so is a REASSIGN OWNED

	wordSend word = "send" // the transaction has something for the other nodes
	wordNext word = "next" // next:catalog, mtm itself writes the next row
	wordRow  word = "row"  // row:catalog:tid, this new row is the node's own
)

// span is a statement or command that has begun.
type span struct {
	kind word
	from int // where its writes begin in walk.loose

	// PostgreSQL takes back the settings of commands that it runs for REFRESH CONCURRENTLY. That hides nothing while all were local.
	restorable, started bool
	state               string // at its start
}

// walk follows a transaction through its marks.
type walk struct {
	spans   []span
	loose   []*write // the writes that nothing accounts for so far
	trusted int      // how many parts of schema mtm are running, one inside the other
	state   string   // as the last of them left it
	changed string   // the first setting that somebody else changed

	rolesNoted bool
	rolesFrom  int      // where the writes since then begin in loose
	withRoles  []*write // what was accounted for as a change of roles

	next       string // the catalog of wordNext
	rows       map[place]*row
	sends      bool
	statistics bool // it has written pg_statistic
	broken     bool // marks do not pair
	rewritten  bool // pg_largeobject got another file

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
	case idle && (state == "" || w == wordReset): // between statements RESET ALL loses nothing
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

// endSpan accounts for the writes of the innermost span. What it leaves is for the spans around it.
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

// covers reports whether a span that ends so accounts for w, which a function that it called may have written.
func covers(end word, w *write) bool {
	switch end {
	case wordSent:
		return true
	case wordUnwatched:
		return w.catalog.eventless() || w.catalog.aboutAny()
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

// account removes the loose writes from index from on that are covered. The positions kept in k stay with their writes.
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
