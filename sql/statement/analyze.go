package statement

import (
	"slices"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
)

// Analysis is what ANALYZE, or VACUUM with that option, collects statistics of.
type Analysis struct {
	Tables     []string // as written, each with its list of columns; none: all of the database
	SkipLocked bool
}

// analysis reads a statement that begins with VACUUM, REPACK or ANALYZE. It returns nil for one that collects no statistics.
func (w words) analysis() *Analysis {
	var a Analysis
	analyzes, i := w.Among(0, t.Token_ANALYZE, t.Token_ANALYSE), 1
	if w.At(i) == '(' {
		for _, option := range w.inside(i).list() {
			on := option.isOn()
			switch identifier(option.Word(0)) {
			case "analyze", "analyse":
				analyzes = on
			case "skip_locked":
				a.SkipLocked = on
			}
		}
		i = w.after(i)
	}
	for ; slices.Contains([]t.Token{t.Token_FULL, t.Token_FREEZE, t.Token_VERBOSE, t.Token_ANALYZE, t.Token_ANALYSE}, w.At(i)); i++ {
		analyzes = analyzes || w.At(i) == t.Token_ANALYZE || w.At(i) == t.Token_ANALYSE
	}
	if !analyzes {
		return nil
	}
	for _, table := range (words{w.From(i)}).list() {
		a.Tables = append(a.Tables, table.Span(0, len(table.Tokens)-1))
	}
	return &a
}

// isOn reports whether a Boolean option of a utility command, which w is, is true.
func (w words) isOn() bool {
	return !slices.Contains([]string{"false", "off", "0"}, pgname.Fold(strings.Trim(w.Word(1), `'"`)))
}

// list splits w at the commas outside of parentheses, and leaves out empty items.
func (w words) list() (items []words) {
	for start := 0; start < len(w.Tokens); {
		end := start
		for end < len(w.Tokens) && w.At(end) != ',' {
			end = w.after(end)
		}
		if end > start {
			items = append(items, words{w.Part(start, end)})
		}
		start = end + 1
	}
	return items
}
