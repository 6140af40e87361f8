package sqltoken

import (
	"slices"
	"sync"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
)

// Text is a run of tokens, with the source that they point into. A method that looks at token i accepts any index, so that a caller can look
// around a token.
type Text struct {
	Source string
	Tokens []Token
}

// Lex is Scan for a Text, which has no tokens unless ok.
func Lex(source string) (_ Text, ok bool) {
	tokens, ok := Scan(source)
	return Text{source, tokens}, ok
}

// MaxText is the longest source, in bytes, that LexBounded takes. The lexer's answer takes several times that.
const MaxText = 4 << 20

// largeText is from where lexing is done by one goroutine at a time, for the memory that it takes.
const largeText = 256 << 10

var largeGate sync.Mutex

// LexBounded is Lex for a client's text. It also fails if that would cost too much.
func LexBounded(source string) (_ Text, ok bool) {
	if len(source) > MaxText || Slow(source) {
		return Text{Source: source}, false
	}
	if len(source) > largeText {
		largeGate.Lock()
		defer largeGate.Unlock()
	}
	return Lex(source)
}

// Part has the tokens from first up to end, as far as there are any.
func (x Text) Part(first, end int) Text {
	end = min(end, len(x.Tokens))
	return Text{x.Source, x.Tokens[min(first, end):end]}
}

// From has the tokens from first on.
func (x Text) From(first int) Text { return x.Part(first, len(x.Tokens)) }

// At is the code of token i; NUL if there is none.
func (x Text) At(i int) t.Token {
	if i < 0 || i >= len(x.Tokens) {
		return t.Token_NUL
	}
	return x.Tokens[i].Code
}

// Word is token i as it is written; empty if there is none.
func (x Text) Word(i int) string {
	if i < 0 || i >= len(x.Tokens) {
		return ""
	}
	return x.Span(i, i)
}

// Folded is Word with its ASCII letters in lower case. Quotes stay, so a quoted name equals no keyword.
func (x Text) Folded(i int) string { return pgname.Fold(x.Word(i)) }

// Span is the source from token first to token last, which must exist.
func (x Text) Span(first, last int) string { return x.Source[x.Tokens[first].Start:x.Tokens[last].End] }

// Among reports whether token i has one of these codes.
func (x Text) Among(i int, codes ...t.Token) bool { return slices.Contains(codes, x.At(i)) }

// Is reports whether the tokens from i on have these codes.
func (x Text) Is(i int, codes ...t.Token) bool {
	for k, code := range codes {
		if x.At(i+k) != code {
			return false
		}
	}
	return true
}

// Says reports whether the tokens from i on are these words, in any case.
func (x Text) Says(i int, words ...string) bool {
	for k, word := range words {
		if !pgname.SameFolded(x.Word(i+k), word) {
			return false
		}
	}
	return true
}

// Skip is the index behind these codes if they stand at i, and else i.
func (x Text) Skip(i int, codes ...t.Token) int {
	if x.Is(i, codes...) {
		return i + len(codes)
	}
	return i
}

// Find is the index of the first token, at any depth, that has one of these codes; -1 if there is none.
func (x Text) Find(codes ...t.Token) int {
	return slices.IndexFunc(x.Tokens, func(token Token) bool { return slices.Contains(codes, token.Code) })
}

// Has reports whether any token has one of these codes.
func (x Text) Has(codes ...t.Token) bool { return x.Find(codes...) >= 0 }

// Contains reports whether tokens with these codes follow each other anywhere.
func (x Text) Contains(codes ...t.Token) bool {
	for i := range x.Tokens {
		if x.Is(i, codes...) {
			return true
		}
	}
	return false
}

// Past has the tokens behind these codes if it begins with them, and else all.
func (x Text) Past(codes ...t.Token) Text { return x.From(x.Skip(0, codes...)) }

// Items cuts it at each comma outside parentheses and brackets. Without tokens there are none.
func (x Text) Items() (items []Text) {
	depth, from := 0, 0
	for i, token := range x.Tokens {
		if depth += token.Nesting(); depth == 0 && token.Code == ',' {
			items, from = append(items, x.Part(from, i)), i+1
		}
	}
	if len(x.Tokens) == 0 {
		return nil
	}
	return append(items, x.From(from))
}

// Closing is the index of the parenthesis or bracket that closes the one at token i; -1 if none does. For any other token it is i.
func (x Text) Closing(i int) int {
	for depth := 0; i >= 0 && i < len(x.Tokens); i++ {
		if depth += x.Tokens[i].Nesting(); depth <= 0 {
			return i
		}
	}
	return -1
}

// BeginsCommand reports whether a statement of PL/pgSQL may begin at token i. The grammar has no other place for one that is not a block or a loop.
func (x Text) BeginsCommand(i int) bool {
	return x.Among(i-1, ';', t.Token_BEGIN_P, t.Token_THEN, t.Token_ELSE) || x.Says(i-1, "loop")
}
