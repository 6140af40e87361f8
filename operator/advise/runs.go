package advise

import (
	"strconv"
	"strings"
)

// pg_stat_statements keeps the constants of some commands, and the length of each list. This file counts such entries as one statement.

// shape is the same for statements that differ only in their constants.
func shape(statements []statement) string {
	var b strings.Builder
	for _, s := range statements {
		for i, w := range s.words {
			switch {
			case s.isConstant(i), s.is(i, ",") && s.isConstant(i-1) && s.isConstant(i+1):
			default:
				b.WriteString(strconv.Quote(w.text))
			}
		}
		b.WriteByte(';')
	}
	return b.String()
}

func (w words) isConstant(i int) bool {
	text, form := w.at(i).text, w.at(i).form
	return form == literal || form == bare && text != "" && strings.ContainsRune("$0123456789", rune(text[0]))
}

// runs sums up the runs of one role's statements of one shape. Times are in milliseconds.
type runs struct {
	object                       string // the most frequent of them
	count, sum, squares, longest float64
}

func (r *runs) add(count, mean, deviation, longest float64) {
	r.count += count
	r.sum += count * mean
	r.squares += count * (mean*mean + deviation*deviation)
	r.longest = max(r.longest, longest)
}

// withoutLongest returns the mean time of all runs but the longest, and a time that one of them has reached. Any statement waits long once.
func (r *runs) withoutLongest() (mean, reached float64) {
	rest := r.sum - r.longest
	if r.count < 2 || rest < 1 {
		return 0, 0
	}
	return rest / (r.count - 1), min((r.squares-r.longest*r.longest)/rest, rest, r.longest)
}
