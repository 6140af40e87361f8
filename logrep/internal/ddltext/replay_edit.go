package ddltext

import (
	"cmp"
	"index/suffixarray"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	pg_query "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
)

// This file edits the text of a replayed DDL statement where the text would mean something else on this node than on the origin. The edits work on
// tokens, so they can be wrong. In that case the comparison with the origin's report refuses the transaction.

// Edit replaces the tokens from First to Last, inclusive, with Text.
type Edit struct {
	First, Last int
	Text        string
}

// Edited returns the text of s with edits applied. Of two edits that overlap, only the one that begins first is applied.
func (s Text) Edited(edits []Edit) string {
	slices.SortStableFunc(edits, func(a, b Edit) int { return cmp.Compare(a.First, b.First) })
	var b strings.Builder
	at := 0
	for _, e := range edits {
		if start := s.Tokens[e.First].Start; start >= at {
			b.WriteString(s.Source[at:start] + e.Text)
			at = s.Tokens[e.Last].End
		}
	}
	return b.String() + s.Source[at:]
}

// Edits returns the text changes that the DDL statement s needs in order to have the same effect here as on the node that first ran it. r is that
// node's report of the effect, and may be nil. now is the start time of its transaction. emptied means that s rewrites tables with computed values,
// and that this node has emptied them to take that node's resulting rows, so the computing expressions can be dropped.
func (r *Report) Edits(s Text, now string, emptied bool) []Edit {
	var edits []Edit
	if emptied {
		edits = s.withoutComputing()
	}
	if r != nil && len(r.Validated) > 0 {
		edits = append(edits, s.withoutValidating()...)
	}
	return append(edits, s.timeLiteralEdits(now, r)...)
}

// subcommands returns the indexes of the first and last token of each comma-separated part of an ALTER statement.
func (s Text) subcommands() (all [][2]int) {
	depth, first := 0, 0
	for i := range s.Tokens {
		if depth += s.Tokens[i].Nesting(); depth == 0 && (s.Folded(i) == "," || s.Folded(i) == ";") {
			all, first = append(all, [2]int{first, i - 1}), i+1
		}
	}
	return append(all, [2]int{first, len(s.Tokens) - 1})
}

// findIn returns the index of the first keyword word outside parentheses within the token range sub, or -1.
func (s Text) findIn(sub [2]int, word string) int {
	if i := (Text{s.Part(sub[0], sub[1]+1)}).find(word); i >= 0 {
		return sub[0] + i
	}
	return -1
}

// withoutComputing returns edits that replace with NULL the parts of an ALTER TABLE that only compute row values: the USING expression of a type
// change, and calls of temporary functions. Those may call functions that only the origin's session has.
func (s Text) withoutComputing() (edits []Edit) {
	for _, sub := range s.subcommands() {
		using, newType := s.findIn(sub, "using"), s.findIn(sub, "type")
		if newType >= 0 && using > newType && using < sub[1] && s.findIn(sub, "add") < 0 && s.Folded(using-1) != "identity" {
			edits = append(edits, Edit{using + 1, sub[1], " NULL"})
		}
	}
	for i := 0; i < len(s.Tokens); i++ {
		if s.nameAt(i) == "pg_temp" && s.Folded(i+1) == "." && s.Folded(i+3) == "(" {
			last := s.Closing(i + 3)
			if last < 0 {
				break
			}
			edits, i = append(edits, Edit{i, last, "NULL"}), last
		}
	}
	return edits
}

// withoutValidating returns edits that add NOT VALID to each ADD [CONSTRAINT name] CHECK, so that this node does not validate the constraint.
func (s Text) withoutValidating() (edits []Edit) {
	for _, sub := range s.subcommands() {
		check := s.findIn(sub, "check")
		added := s.Folded(check-1) == "add" || s.Folded(check-2) == "constraint" && s.Folded(check-3) == "add"
		if check < 0 || !added || s.findIn(sub, "valid") > check {
			continue
		}
		last := s.Tokens[sub[1]]
		edits = append(edits, Edit{sub[1], sub[1], s.Source[last.Start:last.End] + " NOT VALID"})
	}
	return edits
}

var (
	// momentWord matches the relative dates and times, such as 'now', that PostgreSQL resolves when it parses a constant.
	momentWord = regexp.MustCompile(`(?i)\b(now|today|tomorrow|yesterday)\b`)
	// momentType matches the names of the date and time types whose constants may contain a word such as 'now'.
	momentType = regexp.MustCompile(`^(date|time|timetz|timestamp|timestamptz|(date|ts|tstz)(multi)?range)$`)
)

// timeLiteralEdits returns edits that replace constants such as 'now' and 'today' in DDL with the values that they had on the origin. A string counts
// as such a constant if its context shows a date or time type. It also does if the resulting object definitions on the origin (r, which may be nil)
// contain dates but not the string, which shows that PostgreSQL resolved it.
func (s Text) timeLiteralEdits(now string, r *Report) (edits []Edit) {
	day, err := time.Parse(time.DateOnly, now[:min(len(now), len(time.DateOnly))])
	if err != nil || r != nil && !r.hasMoments(day) {
		return nil
	}
	values := map[string]string{"now": now, "today": day.Format(time.DateOnly),
		"tomorrow": day.AddDate(0, 0, 1).Format(time.DateOnly), "yesterday": day.AddDate(0, 0, -1).Format(time.DateOnly)}
	kept := sync.OnceValue(r.texts)
	for i := range s.Tokens {
		value := s.constant(i)
		if s.Folded(i-1) == "as" || strings.Contains(value, `\`) || !momentWord.MatchString(value) {
			continue
		}
		typed := momentType.MatchString(s.Folded(i-1)) || s.Folded(i+1) == "::" && momentType.MatchString(s.Folded(i+2))
		if typed || r == nil && s.Folded(i-1) == "until" || r != nil && !kept().has(value) {
			frozen := momentWord.ReplaceAllStringFunc(value, func(w string) string { return values[pgname.Fold(w)] })
			edits = append(edits, Edit{i, i, mtm.QuoteLiteral(frozen)})
		}
	}
	return edits
}

// hasMoments reports whether the object definitions that a DDL statement produced on its origin may contain a resolved 'now', 'today', 'tomorrow' or
// 'yesterday'. It looks for a time constant, or a date that those words could mean on day in any time zone.
func (r *Report) hasMoments(day time.Time) bool {
	signs := []string{"'::time ", "'::time("}
	for days := -2; days <= 2; days++ {
		signs = append(signs, day.AddDate(0, 0, days).Format(time.DateOnly))
	}
	return slices.ContainsFunc(r.Parts, func(p DefinitionPart) bool {
		return slices.ContainsFunc(signs, func(sign string) bool { return strings.Contains(p.Printed, sign) })
	})
}

// keptTexts indexes the texts in a statement's definitions. The statement may have as many constants to look up.
type keptTexts struct {
	constants map[string]bool // by wordsOf
	shapes    *suffixarray.Index
}

func (r *Report) texts() keptTexts {
	constants := map[string]bool{}
	var shapes []byte
	for _, p := range r.Parts {
		printed := ScanText(p.Printed, false)
		for i := range printed.Tokens {
			constants[wordsOf(printed.constant(i))] = true
		}
		shapes = append(append(shapes, p.Shape...), 0)
	}
	return keptTexts{constants, suffixarray.New(shapes)}
}

// has reports whether a DDL statement's string constant, such as 'now', survives in the definitions that it produced on its own node. If so, it is
// plain text, and the replay must not replace it with a timestamp. Only its words are compared, since arrays and JSON may quote, space and order them
// differently.
func (k keptTexts) has(value string) bool {
	// 'now' as the value of an option or a setting (name=value) is text too, and must not be replaced with a timestamp.
	return k.constants[wordsOf(value)] || k.shapes.Lookup([]byte("="+value), 1) != nil
}

// constant returns the value of token i if it is a string constant, and otherwise "".
func (s Text) constant(i int) string {
	tok := s.Tokens[i]
	if tok.Code != pg_query.Token_SCONST && tok.Code != pg_query.Token_USCONST || s.Folded(i+1) == "uescape" {
		return ""
	}
	literal := s.Word(i)
	// A string with a backslash may have been scanned with escapes, and could be several tokens without them.
	if strings.HasPrefix(literal, "'") && strings.Contains(literal, `\`) {
		return ""
	}
	value, _ := sqltoken.Unquote(literal)
	return value
}

// wordsOf returns the distinct words of text, in lower case and sorted.
func wordsOf(text string) string {
	words := strings.FieldsFunc(pgname.Fold(text), func(c rune) bool { return c < 'a' || c > 'z' })
	slices.Sort(words)
	return strings.Join(slices.Compact(words), " ")
}
