package statement

import (
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
)

// A session carries cursors and the values of currval() from one statement to the next, and a rollback does not restore them. Code that
// uses one is independent of earlier runs only if it has certainly opened that cursor, or drawn that value, itself. PL/pgSQL has no jumps,
// so a statement has certainly run for the rest of its branch.

// deed is what a routine has done.
type deed struct {
	kind deedKind
	name string
}

type deedKind uint8

const (
	draws   deedKind = iota // from the named sequence or, without a name, from any
	opens                   // the named cursor
	inserts                 // a row, as the last of flow.inserted
)

// flow follows the branches of one routine.
type flow struct {
	words
	branches [][]deed // what each enclosing branch has done so far
	done     map[deed]int
	// lost is true if the branches could not be followed, or a variable may be assigned under another name.
	lost bool
	// changed has the variables of the opened cursors, and says whether each may have been assigned since.
	changed map[string]bool
	// skip is the last token of the current OPEN, or the cursor of the current FETCH, MOVE or CLOSE.
	skip int
	// inserted has the deeds that are inserts, in order. inserting is that of the current statement, if any.
	inserted  []Insert
	inserting *Insert
}

// These bound the tokens before the cursor of a FETCH or MOVE, the INSERTs that are noted with one value, and the columns of each.
const maxFetch, maxInserts, maxColumns = 50, 4, 100

// readCarried notes the cursors and sequence values that the code may take over from an earlier statement. depth is as for Code.read.
func (c *Code) readCarried(w words, depth int) {
	if c.Commands&OpensSequence == 0 && (depth == 0 || !w.Has(t.Token_FETCH, t.Token_MOVE, t.Token_CLOSE)) {
		return
	}
	f := flow{words: w, branches: [][]deed{nil}, done: map[deed]int{}, changed: map[string]bool{}, skip: -1}
	var cursors []string // these two lists also have what the code has certainly made itself
	var values []Value
	for i := range w.Tokens {
		f.follow(i)
		f.followInsert(i)
		switch name := w.nameAt(i); {
		case depth > 0 && w.usesCursor(i):
			at := w.cursorOf(i)
			if f.skip = max(f.skip, at); at < 0 || f.done[deed{opens, w.nameAt(at)}] == 0 {
				c.Effects |= Lingers
			}
			cursors = append(cursors, w.nameAt(at))
		case w.At(i+1) != '(':
		case name == "nextval" && depth > 0:
			f.noteDraw(i)
		case name == "lastval", name == "currval":
			sequence, constant := w.sequenceAt(i + 2)
			if values = append(values, w.valueRead(i)); name == "currval" && !constant || f.done[deed{name: sequence}] == 0 {
				value := values[len(values)-1]
				value.After = slices.Clone(f.inserted[max(len(f.inserted)-maxInserts, 0):])
				c.Values = append(c.Values, value)
			}
		}
	}
	if f.lost = f.lost || len(f.branches) > 1; f.lost {
		c.Values = append(c.Values, values...)
	}
	if slices.ContainsFunc(cursors, func(name string) bool { return f.lost || f.changed[name] }) {
		c.Effects |= Lingers
	}
}

// follow takes token i into account.
func (f *flow) follow(i int) {
	name := f.nameAt(i)
	_, opened := f.changed[name]
	switch starts := i == 0 || f.BeginsCommand(i); {
	case f.Among(i-1, '.', t.Token_AS): // a column
	case f.At(i) == t.Token_END_P:
		if f.endBranch(); len(f.branches) == 1 {
			f.lost = true
		} else {
			f.branches = f.branches[:len(f.branches)-1]
		}
	case f.At(i-1) == t.Token_END_P && (name == "loop" || f.Among(i, t.Token_IF_P, t.Token_CASE)) && (f.At(i+1) == ';' || f.At(i+2) == ';') && f.At(i-2) == ';':
	case f.Among(i, t.Token_BEGIN_P, t.Token_CASE), f.At(i) == t.Token_IF_P && starts, name == "loop":
		f.branches = append(f.branches, nil)
	case f.At(i-1) == ';' && slices.Contains([]string{"else", "elsif", "elseif", "when", "exception"}, name):
		f.endBranch()
	case name == "alias", f.At(i) == t.Token_PARAM && (starts || f.At(i-1) == t.Token_INTO):
		f.lost = true
	case name == "open" && starts && i > f.skip && f.isName(i+1) && f.At(i+2) != '.':
		cursor := f.nameAt(i + 1)
		if f.skip = i + len(f.upToSemicolon(i).Tokens) - 1; !f.changed[cursor] {
			f.changed[cursor] = false // it is watched from here on
		}
		f.note(deed{opens, cursor})
		return
	}
	if opened && i > f.skip && f.At(i+1) != '.' && !f.Among(i-1, t.Token_OF, t.Token_RETURN, t.Token_NEXT) {
		f.changed[name] = true
	}
}

// followInsert notes an INSERT of values once its statement has ended. It has then evaluated the defaults of the columns that it does not name.
func (f *flow) followInsert(i int) {
	switch {
	case f.At(i) == ';' && f.inserting != nil:
		f.note(deed{kind: inserts})
		f.inserted, f.inserting = append(f.inserted, *f.inserting), nil
	case f.Among(i, t.Token_LIMIT, t.Token_OFFSET, t.Token_FETCH, t.Token_EXCEPT, t.Token_INTERSECT): // there may be no row
		f.inserting = nil
	case f.Is(i, t.Token_INSERT, t.Token_INTO) && (i == 0 || f.BeginsCommand(i)):
		at := f.lastPart(i + 2)
		switch columns, next := f.columnList(at + 1); {
		case strings.Contains(f.nameAt(at), computedName):
		case f.Is(next, t.Token_DEFAULT, t.Token_VALUES):
			f.inserting = &Insert{Table: CodeName(f.nameAt(at))}
		case f.At(next) == t.Token_VALUES && next > at+1:
			f.inserting = &Insert{Table: CodeName(f.nameAt(at)), Columns: columns}
		}
	}
}

func (f *flow) note(d deed) {
	last := &f.branches[len(f.branches)-1]
	*last = append(*last, d)
	f.done[d]++
}

func (f *flow) endBranch() {
	last := &f.branches[len(f.branches)-1]
	for _, d := range *last {
		if f.done[d]--; d.kind == inserts {
			f.inserted = f.inserted[:len(f.inserted)-1]
		}
	}
	*last = nil
}

// noteDraw notes the call of nextval() at token i, if it is all that its statement evaluates.
func (f *flow) noteDraw(i int) {
	sequence, constant := f.sequenceAt(i + 2)
	before, after := i-1, i+4
	if f.At(before) == '.' {
		before -= 2
	}
	if f.At(i+3) == t.Token_TYPECAST {
		after += 2
	}
	if f.At(after) == t.Token_INTO {
		after = f.lastPart(after+1) + 1
	}
	first := before
	if f.At(before) == '=' {
		if first--; f.At(first-1) == '.' {
			first -= 2
		}
	}
	evaluates := f.Among(before, '=', t.Token_SELECT) || f.nameAt(before) == "perform"
	if constant && f.At(after) == ';' && (f.At(before) == t.Token_COLON_EQUALS || evaluates && (first == 0 || f.BeginsCommand(first))) {
		f.note(deed{name: sequence})
		f.note(deed{})
	}
}

// usesCursor reports whether token i begins a FETCH, MOVE or CLOSE.
func (w words) usesCursor(i int) bool {
	return w.Among(i, t.Token_FETCH, t.Token_MOVE, t.Token_CLOSE) && (i == 0 || w.BeginsCommand(i)) &&
		!w.Among(i+1, '=', t.Token_COLON_EQUALS, t.Token_END_P, t.Token_ELSE, t.Token_WHEN) // a variable or a column
}

// cursorOf returns the token that names the cursor of the FETCH, MOVE or CLOSE at token i, or -1.
func (w words) cursorOf(i int) int {
	for at := i + 1; at < i+maxFetch; at++ {
		if w.Among(at+1, t.Token_INTO, ';', t.Token_NUL) && w.isName(at) && w.At(at-1) != '.' {
			return at
		} else if w.Among(at, t.Token_INTO, ';') {
			break
		}
	}
	return -1
}

// sequenceAt returns the constant at token i, if it is the whole argument of a call.
func (w words) sequenceAt(i int) (name string, constant bool) {
	name, constant = w.constant(i)
	if w.At(i+1) == t.Token_TYPECAST && w.nameAt(i+2) == "regclass" {
		i += 2
	}
	if !constant || name == "" || w.At(i+1) != ')' || strings.Contains(name, computedName) {
		return "", false
	}
	return name, true
}

// valueRead describes the call of currval() or lastval() at token i.
func (w words) valueRead(i int) Value {
	if w.nameAt(i) == "lastval" {
		return Value{Of: OfLastDraw}
	}
	source := OfSequence
	name, constant := w.sequenceAt(i + 2)
	if call := w.lastPart(i + 2); w.nameAt(call) == "pg_get_serial_sequence" &&
		w.Is(call+1, '(', t.Token_SCONST, ',', t.Token_SCONST, ')', ')') {
		source = OfTable
		name, constant = w.constant(call + 2)
	}
	if !constant || len(name) > pgname.MaxBytes || strings.Trim(CodeName(name), "0123456789") == "" || strings.Contains(name, computedName) {
		return Value{Name: AnyName}
	}
	return Value{Of: source, Name: CodeName(name)}
}
