package statement

import (
	t "github.com/pganalyze/pg_query_go/v6"
)

// switchesTriggers reports whether the statement is ALTER TABLE [ONLY] [schema.]name ENABLE or DISABLE TRIGGER, and one word.
func (w words) switchesTriggers() bool {
	if !w.Is(0, t.Token_ALTER, t.Token_TABLE) {
		return false
	}
	i := w.Skip(2, t.Token_ONLY) + 1
	if w.At(i) == '.' {
		i += 2
	}
	return len(w.Tokens) == i+3 && (w.Is(i, t.Token_ENABLE_P, t.Token_TRIGGER) || w.Is(i, t.Token_DISABLE_P, t.Token_TRIGGER))
}
