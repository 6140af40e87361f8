package statement

import (
	"regexp"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

var altersGuard = regexp.MustCompile(`(?is)\b(?:alter|all\s+in)\s+database\b[^;]*\b(?:default_transaction_read_only|reset\s+all)\b`)

// settings notes what a statement does to settings that the gateway must know of.
func settings(w words, s *Statement) {
	if w.is(0, t.Token_ALTER, t.Token_DATABASE) && w.setsGuard(3) {
		s.Flags |= SetsGuard
	}
	if w.at(0) == t.Token_ALTER && w.is(2, t.Token_ALL, t.Token_IN_P, t.Token_DATABASE) && w.setsGuard(6) {
		s.Kind, s.Flags, s.Code = Refused, 0, "0A000"
		s.Why, s.Hint = "ALTER ROLE ALL IN DATABASE cannot set or reset default_transaction_read_only", "Use ALTER DATABASE, which has the same effect."
		return
	}
	if w.at(0) == t.Token_DO && s.Has(Roles) && altersGuard.MatchString(w.text[w.tokens[0].Start:w.tokens[len(w.tokens)-1].End]) {
		s.Flags |= SetsGuard
	}
	if w.at(0) == t.Token_SET && (w.is(1, t.Token_TRANSACTION, t.Token_SNAPSHOT) || w.is(2, t.Token_TRANSACTION, t.Token_SNAPSHOT)) {
		s.Flags |= ImportsSnapshot
	}
	const name = "client_connection_check_interval"
	off := w.at(0) == t.Token_SET && strings.Trim(w.word(len(w.tokens)-1), "'") == "0"
	for i, tok := range w.tokens {
		if n := tok.End - tok.Start; !off && n >= len(name) && (n <= len(name)+2 || w.at(0) == t.Token_DO) && containsFold(w.word(i), name) {
			s.Flags |= ChecksClient
		}
	}
}

// setsGuard reports whether token i begins a SET or RESET of default_transaction_read_only.
func (w words) setsGuard(i int) bool {
	return (w.at(i) == t.Token_SET || w.at(i) == t.Token_RESET) && (w.at(i+1) == t.Token_ALL || containsFold(w.word(i+1), "default_transaction_read_only"))
}
