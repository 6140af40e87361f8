package statement

import (
	"regexp"
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
)

// RowStrength is the strength of a locking clause.
type RowStrength uint8

// The strengths, from the weakest to the strongest.
const (
	ForKeyShare RowStrength = iota + 1
	ForShare
	ForNoKeyUpdate
	ForUpdate
)

// Clauses sums up locking clauses. The zero value stands for none.
type Clauses struct {
	Weakest RowStrength
	Hurried bool // one has SKIP LOCKED or NOWAIT
}

// And sums up those of both.
func (c Clauses) And(o Clauses) Clauses {
	if c.Weakest == 0 || o.Weakest != 0 && o.Weakest < c.Weakest {
		c.Weakest = o.Weakest
	}
	c.Hurried = c.Hurried || o.Hurried
	return c
}

// LockingSelect is a SELECT with a locking clause.
type LockingSelect struct {
	Tables    []LockedTable
	ListEnd   int  // byte where its select list ends
	EmptyList bool // SELECT FROM
	Partial   bool // it also locks rows of a subquery, or of a join with an alias
}

// LockedTable is a name in FROM to which a locking clause applies. It may be that of a view.
type LockedTable struct {
	Schema, Name string // as in the catalog; Schema is empty if it was not given
	Reference    string // how the select list refers to it
	Strength     RowStrength
}

const (
	maxClaims    = 8  // subqueries of one statement that are examined by claimsOnly
	maxJoinDepth = 32 // of parentheses around joins
)

// rowLocks fills s.Select, and adds LocksRows to s.Body for locking clauses that are not the top level's.
func rowLocks(w words, s *Statement) {
	noteQuery(w, s)
	if !s.ReadsOrWrites() && w.At(0) != t.Token_PREPARE || !w.Has(t.Token_FOR) {
		return
	}
	top, nested := w.lockingLevels()
	if top && s.Kind == Write && !s.Has(PlainDML) {
		s.Select = w.lockingSelect()
	}
	if s.Select != nil && s.Locking == nil {
		s.Locking = []Patch{}
	}
	if top && s.Select == nil || len(nested) > 0 && !w.claimsOnly(nested) {
		s.Body.Effects |= LocksRows
		s.Body.Locked = lockedNames(pgname.Fold(w.Span(0, len(w.Tokens)-1)))
	}
}

// AnyTable in Code.Locked stands for tables whose names are not known.
const AnyTable = "*"

// MaxLockedNames bounds Code.Locked. AnyTable stands for more.
const MaxLockedNames = 500

var (
	lockingPhrase = regexp.MustCompile(`\bfor\s+(?:(?:no\s+key\s+)?update|(?:key\s+)?share)\b`)
	plainWord     = regexp.MustCompile(`[a-z_][a-z_0-9]*`)
	digitRun      = regexp.MustCompile(`[0-9]+`)
)

// lockedNames is the words, without digits, of those statements in a source that have a locking clause. The source is in lower case.
func lockedNames(source string) (names []string) {
	for stmt := range strings.SplitSeq(source, ";") {
		if !lockingPhrase.MatchString(stmt) {
			continue
		}
		if !strings.Contains(stmt, "from") || strings.Contains(stmt, "execute") || strings.Contains(stmt, "||") || strings.Contains(stmt, "format") {
			return []string{AnyTable} // it may be put together at run time
		}
		names = append(names, plainWord.FindAllString(digitRun.ReplaceAllString(stmt, ""), -1)...)
	}
	if names == nil { // a comment interrupts the clause
		return []string{AnyTable}
	}
	return MergeLocked(nil, names)
}

// MergeLocked returns the union of two Code.Locked.
func MergeLocked(a, b []string) []string {
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
	if len(all) > MaxLockedNames {
		return []string{AnyTable}
	}
	return slices.Clone(all)
}

// keyword is the code of token i, but IDENT where a keyword would be a name.
func (w words) keyword(i int) t.Token {
	if prev := w.At(i - 1); (prev == '.' || prev == t.Token_AS && w.At(i-2) != t.Token_AS && w.At(i-2) != '.') && named(w.Word(i)) {
		return t.Token_IDENT
	}
	return w.At(i)
}

// lockingClause reads a locking clause up to its OF. strength is 0 if none begins at token i.
func (w words) lockingClause(i int) (strength RowStrength, next int) {
	switch {
	case w.keyword(i) != t.Token_FOR:
	case w.Is(i+1, t.Token_UPDATE):
		return ForUpdate, i + 2
	case w.Is(i+1, t.Token_NO, t.Token_KEY, t.Token_UPDATE):
		return ForNoKeyUpdate, i + 4
	case w.Is(i+1, t.Token_SHARE):
		return ForShare, i + 2
	case w.Is(i+1, t.Token_KEY, t.Token_SHARE):
		return ForKeyShare, i + 3
	}
	return 0, i
}

// lockingLevels reports whether a locking clause stands outside of all parentheses, and lists the opening parenthesis of each other one.
func (w words) lockingLevels() (top bool, nested []int) {
	var open []int
	for i, tok := range w.Tokens {
		switch strength, _ := w.lockingClause(i); {
		case tok.Code == '(':
			open = append(open, i)
		case tok.Code == ')' && len(open) > 0:
			open = open[:len(open)-1]
		case strength != 0 && len(open) == 0:
			top = true
		case strength != 0:
			nested = append(nested, open[len(open)-1])
		}
	}
	return top, nested
}

// after is the token behind token i, or behind the parentheses or brackets that it opens.
func (w words) after(i int) int {
	if end := w.Closing(i); end >= 0 {
		return end + 1
	}
	return max(i, len(w.Tokens))
}

// inside is what stands in the parentheses that token i opens.
func (w words) inside(i int) words { return words{w.Part(i+1, max(i+1, w.after(i)-1))} }

// nextOuter is the first of these keywords from token i on that is not in parentheses; len(w.Tokens) if there is none.
func (w words) nextOuter(i int, codes ...t.Token) int {
	for i < len(w.Tokens) && (!slices.Contains(codes, w.keyword(i)) || w.Is(i-1, t.Token_DISTINCT, t.Token_FROM)) {
		i = w.after(i)
	}
	return min(i, len(w.Tokens))
}

// lockingSelect reads a plain SELECT, with or without WITH. It returns nil for anything else.
func (w words) lockingSelect() *LockingSelect {
	start := w.nextOuter(0, t.Token_SELECT)
	from := w.nextOuter(start, t.Token_FROM)
	if start > 0 && w.At(0) != t.Token_WITH || from == len(w.Tokens) || w.At(from-1) == ',' ||
		w.nextOuter(0, t.Token_UNION, t.Token_INTERSECT, t.Token_EXCEPT) < len(w.Tokens) {
		return nil
	}
	end := w.nextOuter(from, t.Token_WHERE, t.Token_GROUP_P, t.Token_HAVING, t.Token_WINDOW, t.Token_ORDER, t.Token_LIMIT,
		t.Token_OFFSET, t.Token_FETCH, t.Token_FOR)
	all, byName := w.strengths(end)
	queries := w.withNames(start)
	sel := &LockingSelect{ListEnd: w.Tokens[from].Start, EmptyList: from == start+1 || from == start+2 && w.At(start+1) == t.Token_ALL}
	for _, item := range (words{w.Part(from+1, end)}).fromItems(0) {
		item.Strength = max(all, byName[item.alias])
		switch {
		case item.Name == "":
			sel.Partial = sel.Partial || item.Strength != 0
		case item.Strength != 0 && (item.Schema != "" || !queries[item.Name]): // rows of a WITH query are not locked
			sel.Tables = append(sel.Tables, item.LockedTable)
		}
	}
	return sel
}

// withNames is the names of the WITH queries before token end.
func (w words) withNames(end int) map[string]bool {
	names := map[string]bool{}
	for i := 1; i < end; i = w.after(i) {
		if prev := w.At(i - 1); prev == t.Token_WITH || prev == t.Token_RECURSIVE || prev == ',' {
			names[catalogName(w.Word(i))] = true
		}
	}
	return names
}

// strengths reads the locking clauses from token i on: the strongest without OF, and the strongest for each name after OF.
func (w words) strengths(i int) (all RowStrength, byName map[string]RowStrength) {
	byName = map[string]RowStrength{}
	for ; i < len(w.Tokens); i = w.after(i) {
		strength, next := w.lockingClause(i)
		if strength == 0 || w.At(next) != t.Token_OF {
			all = max(all, strength)
			continue
		}
		for more := true; more; more = w.At(next) == ',' {
			name := catalogName(w.Word(next + 1))
			byName[name] = max(byName[name], strength)
			next += 2
		}
	}
	return all, byName
}

// fromItem is something in FROM that has rows to lock. Its Name is empty if it is no table or view.
type fromItem struct {
	LockedTable
	alias string // what OF calls it
}

// fromItems reads a FROM list. Functions and VALUES are left out.
func (w words) fromItems(depth int) (items []fromItem) {
	for i := 0; i < len(w.Tokens); i = w.nextOuter(i, ',', t.Token_JOIN) + 1 {
		for w.At(i) == t.Token_LATERAL_P || w.At(i) == t.Token_ONLY {
			i++
		}
		if w.At(i) != '(' {
			if item, ok := w.tableAt(i); ok {
				items = append(items, item)
			}
			continue
		}
		switch first, alias := w.At(i+1), w.aliasAt(w.after(i)); {
		case first == t.Token_VALUES:
		case alias != "", first == t.Token_SELECT, first == t.Token_WITH, first == t.Token_TABLE, depth == maxJoinDepth:
			items = append(items, fromItem{alias: catalogName(alias)})
		default:
			items = append(items, w.inside(i).fromItems(depth+1)...)
		}
	}
	return items
}

// tableAt reads a table's name and alias.
func (w words) tableAt(i int) (item fromItem, ok bool) {
	if !named(w.Word(i)) {
		return item, false
	}
	item.Name = catalogName(w.Word(i))
	parts := []string{w.Word(i)}
	for i++; w.At(i) == '.'; i += 2 {
		item.Schema, item.Name = item.Name, catalogName(w.Word(i+1))
		parts = append(parts, w.Word(i+1))
	}
	item.Reference = strings.Join(parts, ".")
	if w.At(i) == '(' || w.Is(i-1, t.Token_ROWS, t.Token_FROM) {
		return item, false
	}
	if w.At(i) == '*' {
		i++
	}
	item.alias = item.Name
	if alias := w.aliasAt(i); alias != "" {
		item.Reference, item.alias = alias, catalogName(alias)
	}
	return item, true
}

// aliasAt is the alias that begins at token i, as written; empty if none does.
func (w words) aliasAt(i int) string {
	switch {
	case w.At(i) == t.Token_AS:
		return w.Word(i + 1)
	case i < len(w.Tokens) && w.Tokens[i].Alias:
		return w.Word(i)
	}
	return ""
}

// claimsOnly reports whether each of these subqueries picks rows with SKIP LOCKED, from a table that the statement updates or deletes from.
// That is how a queue claims a job. The change protects the row, and a search for other locks would slow the queue down.
func (w words) claimsOnly(subqueries []int) bool {
	if len(subqueries) > maxClaims {
		return false
	}
	changed := w.changedTables()
	for _, open := range subqueries {
		sub := w.inside(open)
		sel := sub.lockingSelect()
		if sel == nil || sel.Partial || !sub.Is(sub.nextOuter(sub.nextOuter(0, t.Token_FOR), t.Token_SKIP), t.Token_SKIP, t.Token_LOCKED) ||
			slices.ContainsFunc(sel.Tables, func(table LockedTable) bool { return !changed[table.Name] }) {
			return false
		}
	}
	return true
}

// changedTables is the names that follow UPDATE and DELETE FROM.
func (w words) changedTables() map[string]bool {
	names := map[string]bool{}
	for i := range w.Tokens {
		at := i + 1
		if w.Is(i, t.Token_DELETE_P, t.Token_FROM) {
			at++
		} else if prev := w.At(i - 1); w.keyword(i) != t.Token_UPDATE || prev == t.Token_FOR || prev == t.Token_KEY {
			continue
		}
		if w.At(at) == t.Token_ONLY {
			at++
		}
		if item, ok := w.tableAt(at); ok {
			names[item.Name] = true
		}
	}
	return names
}
