package ddl

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	pg_query "github.com/pganalyze/pg_query_go/v6"

	"mtm"
	"mtm/internal/base/sqltoken"
)

// This file changes the text of a replayed statement where it would mean something else here than at the origin. It goes by tokens, so
// it can be wrong: the comparison with the report then refuses the transaction.

// Edit puts text in the place of the tokens from first to last.
type Edit struct {
	First, Last int
	Text        string
}

// Edited is the text with the edits made; of two that overlap, the one that begins first.
func (s Text) Edited(edits []Edit) string {
	slices.SortStableFunc(edits, func(a, b Edit) int { return cmp.Compare(a.First, b.First) })
	var b strings.Builder
	at := 0
	for _, e := range edits {
		if start := s.tokens[e.First].Start; start >= at {
			b.WriteString(s.text[at:start] + e.Text)
			at = s.tokens[e.Last].End
		}
	}
	return b.String() + s.text[at:]
}

// Edits are those that the report calls for. r may be nil. emptied: the tables have no rows to compute values for.
func (r *Report) Edits(s Text, now string, emptied bool) []Edit {
	var edits []Edit
	if emptied {
		edits = s.withoutComputing()
	}
	if r != nil && len(r.Validated) > 0 {
		edits = append(edits, s.withoutValidating()...)
	}
	return append(edits, s.frozenMoments(now, r)...)
}

// subcommands are the first and last tokens of the parts of an ALTER, between its commas.
func (s Text) subcommands() (all [][2]int) {
	depth, first := 0, 0
	for i := range s.tokens {
		if depth += s.tokens[i].Nesting(); depth == 0 && (s.word(i) == "," || s.word(i) == ";") {
			all, first = append(all, [2]int{first, i - 1}), i+1
		}
	}
	return append(all, [2]int{first, len(s.tokens) - 1})
}

// findIn is find, within a subcommand.
func (s Text) findIn(sub [2]int, word string) int {
	if i := (Text{s.text, s.tokens[sub[0] : sub[1]+1]}).find(word); i >= 0 {
		return sub[0] + i
	}
	return -1
}

// closing is the parenthesis that closes the one at token i, or -1.
func (s Text) closing(i int) int {
	for depth := 0; i < len(s.tokens); i++ {
		if depth += s.tokens[i].Nesting(); depth == 0 {
			return i
		}
	}
	return -1
}

// withoutComputing takes out of an ALTER TABLE what only computes values of rows, and may call what only the origin's session has: the
// USING of a new type, and calls of temporary functions.
func (s Text) withoutComputing() (edits []Edit) {
	for _, sub := range s.subcommands() {
		using, newType := s.findIn(sub, "using"), s.findIn(sub, "type")
		if newType >= 0 && using > newType && using < sub[1] && s.findIn(sub, "add") < 0 && s.word(using-1) != "identity" {
			edits = append(edits, Edit{using + 1, sub[1], " NULL"})
		}
	}
	for i := range s.tokens {
		if s.nameAt(i) == "pg_temp" && s.word(i+1) == "." && s.word(i+3) == "(" && s.closing(i+3) > 0 {
			edits = append(edits, Edit{i, s.closing(i + 3), "NULL"})
		}
	}
	return edits
}

// withoutValidating adds NOT VALID to each ADD [CONSTRAINT name] CHECK.
func (s Text) withoutValidating() (edits []Edit) {
	for _, sub := range s.subcommands() {
		check := s.findIn(sub, "check")
		added := s.word(check-1) == "add" || s.word(check-2) == "constraint" && s.word(check-3) == "add"
		if check < 0 || !added || s.findIn(sub, "valid") > check {
			continue
		}
		last := s.tokens[sub[1]]
		edits = append(edits, Edit{sub[1], sub[1], s.text[last.Start:last.End] + " NOT VALID"})
	}
	return edits
}

var (
	// momentWord is a word of a date or time that PostgreSQL resolves when it parses the constant.
	momentWord = regexp.MustCompile(`(?i)\b(now|today|tomorrow|yesterday)\b`)
	// momentType is the name of a type whose constants may have one.
	momentType = regexp.MustCompile(`^(date|time|timetz|timestamp|timestamptz|(date|ts|tstz)(multi)?range)$`)
)

// frozenMoments writes out constants such as 'now' and 'today' as the origin resolved them. A string is such a constant if its place says
// so, or if the origin's definitions have dates and do not have the string. r may be nil.
func (s Text) frozenMoments(now string, r *Report) (edits []Edit) {
	day, err := time.Parse(time.DateOnly, now[:min(len(now), len(time.DateOnly))])
	if err != nil || r != nil && !r.hasMoments(day) {
		return nil
	}
	values := map[string]string{"now": now, "today": day.Format(time.DateOnly),
		"tomorrow": day.AddDate(0, 0, 1).Format(time.DateOnly), "yesterday": day.AddDate(0, 0, -1).Format(time.DateOnly)}
	for i := range s.tokens {
		value := s.constant(i)
		if s.word(i-1) == "as" || strings.Contains(value, `\`) || !momentWord.MatchString(value) {
			continue
		}
		typed := momentType.MatchString(s.word(i-1)) || s.word(i+1) == "::" && momentType.MatchString(s.word(i+2))
		if typed || r == nil && s.word(i-1) == "until" || r != nil && !r.keeps(value) {
			frozen := momentWord.ReplaceAllStringFunc(value, func(w string) string { return values[strings.ToLower(w)] })
			edits = append(edits, Edit{i, i, mtm.QuoteLiteral(frozen)})
		}
	}
	return edits
}

// hasMoments reports whether the origin's definitions have a constant time, or a date that such a word can give on that day, in any zone.
func (r *Report) hasMoments(day time.Time) bool {
	signs := []string{"'::time ", "'::time("}
	for days := -2; days <= 2; days++ {
		signs = append(signs, day.AddDate(0, 0, days).Format(time.DateOnly))
	}
	return slices.ContainsFunc(r.Parts, func(p DefinitionPart) bool {
		return slices.ContainsFunc(signs, func(sign string) bool { return strings.Contains(p.Printed, sign) })
	})
}

// keeps reports whether the origin's definitions still have the words of a string constant. They may be quoted, spaced and ordered in
// another way, as arrays and JSON are.
func (r *Report) keeps(value string) bool {
	want := wordsOf(value)
	return slices.ContainsFunc(r.Parts, func(p DefinitionPart) bool {
		printed := ScanText(p.Printed, false)
		for i := range printed.tokens {
			if slices.Equal(wordsOf(printed.constant(i)), want) {
				return true
			}
		}
		return strings.Contains(p.Shape, "="+value) // an option or a setting
	})
}

// constant is the value of token i if that is a string constant, and else empty.
func (s Text) constant(i int) string {
	tok := s.tokens[i]
	if tok.Code != pg_query.Token_SCONST && tok.Code != pg_query.Token_USCONST || s.word(i+1) == "uescape" {
		return ""
	}
	literal := s.text[tok.Start:tok.End]
	if strings.HasPrefix(literal, "'") && strings.Contains(literal, `\`) { // it may have been lexed with escapes, and be several tokens without
		return ""
	}
	value, _ := sqltoken.Unquote(literal)
	return value
}

// wordsOf is the sorted set of the words in a text.
func wordsOf(text string) []string {
	words := strings.FieldsFunc(strings.ToLower(text), func(c rune) bool { return c < 'a' || c > 'z' })
	slices.Sort(words)
	return slices.Compact(words)
}
