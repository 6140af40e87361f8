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
	if len(text) > MaxText || sqltoken.Slow(text) {
		return nil, false
	}
	if len(text) > largeText {
		largeGate.Lock()
		defer largeGate.Unlock()
	}
	return sqltoken.Scan(text)
}
