package statement

import (
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// setsRoute reports whether an ALTER DATABASE sets or resets mtm.route. Unlike other settings of a database, it is replicated:
// all gateways must agree on it.
func setsRoute(w words) bool {
	if w.at(3) != t.Token_SET && w.at(3) != t.Token_RESET {
		return false
	}
	named := func(i int, name string) bool {
		return i < len(w.tokens) && strings.EqualFold(strings.Trim(w.word(i), `"`), name)
	}
	return named(4, "mtm.route") || named(4, "mtm") && named(5, ".") && named(6, "route")
}
