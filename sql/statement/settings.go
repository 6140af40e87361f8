package statement

import (
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// settings notes what a statement does to settings that the gateway must know of.
func settings(w words, s *Statement) {
	const name = "client_connection_check_interval"
	off := w.at(0) == t.Token_SET && strings.Trim(w.word(len(w.tokens)-1), "'") == "0"
	for i, tok := range w.tokens {
		if n := tok.end - tok.start; !off && n >= len(name) && (n <= len(name)+2 || w.at(0) == t.Token_DO) && containsFold(w.word(i), name) {
			s.Flags |= ChecksClient
		}
	}
}
