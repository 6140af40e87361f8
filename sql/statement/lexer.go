package statement

import (
	"sync"

	"mtm/internal/base/sqltoken"
)

// MaxText is the longest text, in bytes, that is given to the lexer. Its answer takes several times that.
const MaxText = 4 << 20

// largeText is from where lexing is done by one goroutine at a time, for the memory that it takes.
const largeText = 256 << 10

var largeGate sync.Mutex

// scan lexes a client's text, comments left out. ok is false when the lexer refuses it, or it would cost too much.
func scan(text string) (tokens []sqltoken.Token, ok bool) {
	if len(text) > MaxText || longOperator(text) {
		return nil, false
	}
	if len(text) > largeText {
		largeGate.Lock()
		defer largeGate.Unlock()
	}
	return sqltoken.Scan(text)
}

// maxOperator is the longest run of operator characters that is lexed. PostgreSQL's lexer gives the pluses and minuses
// at the end of such a run back one by one and reads the rest again: 100,000 of them take it half a minute.
const maxOperator = 256

// longOperator reports whether text has a run that is longer. A run ends where a comment begins or ends in it.
func longOperator(text string) bool {
	run := 0
	for i := 0; i < len(text); i++ {
		switch b := text[i]; b {
		case '+', '-', '*', '/', '<', '>', '=', '~', '!', '@', '#', '%', '^', '&', '|', '`', '?':
			run++
			if i > 0 && (b == '-' && text[i-1] == '-' || b == '*' && text[i-1] == '/' || b == '/' && text[i-1] == '*') {
				run = 0
			}
			if run > maxOperator {
				return true
			}
		default:
			run = 0
		}
	}
	return false
}
