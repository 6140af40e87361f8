package statement

import (
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// WithoutSlot gives a CREATE SUBSCRIPTION with create_slot = false, which leaves nothing on the publisher and may run in a block.
// ok is false for any other statement.
func WithoutSlot(text string) (_ string, ok bool) {
	w, _ := lex(text)
	tokens := w.Tokens
	if !w.Is(0, t.Token_CREATE, t.Token_SUBSCRIPTION) {
		return "", false
	}
	open := w.Find('(')
	if open < 0 {
		last := len(tokens) - 1
		for w.At(last) == ';' {
			last--
		}
		return text[:tokens[last].End] + " WITH (create_slot = false)", true
	}
	kept, from := []string{text[:tokens[open].End]}, open
	for i := open + 1; i < len(tokens); i++ {
		if !w.Among(i, ',', ')') {
			continue
		}
		if w.nameAt(from+1) != "create_slot" {
			kept = append(kept, text[tokens[from].End:tokens[i].Start], ",")
		}
		from = i
	}
	return strings.Join(kept, "") + "create_slot = false)", true
}
