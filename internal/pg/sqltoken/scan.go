// Package sqltoken reads SQL text with PostgreSQL's own lexer, and finds where its statements end.
//
// It never runs PostgreSQL's parser on more than one token: that recurses, and a deep expression would end the process. It sets no limit on a text;
// a caller that reads a text which PostgreSQL has not lexed yet must, and must ask Slow.
package sqltoken

import (
	"strings"

	pgquery "github.com/pganalyze/pg_query_go/v6"
	"github.com/pganalyze/pg_query_go/v6/parser"
	"google.golang.org/protobuf/encoding/protowire"
)

// Token is one lexical element.
type Token struct {
	Start, End int // bytes of the text
	Code       pgquery.Token
	Alias      bool // behind a table's name it is an alias: an identifier, or a keyword that is not reserved
}

// Nesting is what t adds to the depth of parentheses and brackets.
func (t Token) Nesting() int {
	switch t.Code {
	case '(', '[':
		return 1
	case ')', ']':
		return -1
	}
	return 0
}

// maxRestarts bounds how often the lexer reads one run of operator characters.
const maxRestarts = 256

// Slow reports whether Scan could take quadratic time. The lexer reads the rest of a run of operator characters again after each plus, minus
// or start of a comment in it: 100,000 of them take it half a minute. Two dashes begin a comment that is read once.
func Slow(text string) bool {
	restarts := 0
	for i := range len(text) {
		switch b := text[i]; b {
		case '+', '-', '*', '/', '<', '>', '=', '~', '!', '@', '#', '%', '^', '&', '|', '`', '?':
			if b == '+' || i > 0 && (b == '-' && text[i-1] != '-' || b == '*' && text[i-1] == '/') {
				restarts++
			}
			if restarts > maxRestarts {
				return true
			}
		default:
			restarts = 0
		}
	}
	return false
}

// Scan lexes text, comments left out, as with standard_conforming_strings = on. ok is false when the lexer refuses it, or may misread it.
func Scan(text string) (tokens []Token, ok bool) {
	wire, err := parser.ScanToProtobuf(text)
	if err != nil {
		return nil, false
	}
	tokens = make([]Token, 0, len(wire)/12+1)
	for len(wire) > 0 {
		num, typ, n := protowire.ConsumeTag(wire)
		if n < 0 {
			return nil, false
		}
		wire = wire[n:]
		if num != 2 || typ != protowire.BytesType { // ScanResult.version
			n = protowire.ConsumeFieldValue(num, typ, wire)
			if n < 0 {
				return nil, false
			}
			wire = wire[n:]
			continue
		}
		body, n := protowire.ConsumeBytes(wire)
		if n < 0 {
			return nil, false
		}
		wire = wire[n:]
		tok, good := scanToken(body)
		if !good || tok.End > len(text) || tok.Start > tok.End {
			return nil, false
		}
		if tok.Code != pgquery.Token_SQL_COMMENT && tok.Code != pgquery.Token_C_COMMENT {
			tokens = append(tokens, tok)
		}
	}
	if continuesEscapes(text, tokens) {
		return nil, false
	}
	return tokens, true
}

// continuesEscapes reports whether an E string goes on behind a comment, with a backslash. PostgreSQL reads that as an escape. This lexer
// begins a plain string there, and so may end it elsewhere.
func continuesEscapes(text string, tokens []Token) bool {
	escapes := false
	for _, tok := range tokens {
		switch word := text[tok.Start:tok.End]; {
		case tok.Code != pgquery.Token_SCONST || word == "":
			escapes = false
		case word[0] != '\'':
			escapes = word[0]|' ' == 'e'
		case escapes && strings.Contains(word, `\`):
			return true
		}
	}
	return false
}

// scanToken reads one ScanToken: start = 1, end = 2, token = 4, keyword_kind = 5, all varints.
func scanToken(body []byte) (tok Token, ok bool) {
	for len(body) > 0 {
		num, typ, n := protowire.ConsumeTag(body)
		if n < 0 || typ != protowire.VarintType {
			return tok, false
		}
		body = body[n:]
		v, n := protowire.ConsumeVarint(body)
		if n < 0 {
			return tok, false
		}
		body = body[n:]
		switch num {
		case 1:
			tok.Start = int(int32(v))
		case 2:
			tok.End = int(int32(v))
		case 4:
			tok.Code = pgquery.Token(v)
		case 5:
			kind := pgquery.KeywordKind(v)
			tok.Alias = kind == pgquery.KeywordKind_UNRESERVED_KEYWORD || kind == pgquery.KeywordKind_COL_NAME_KEYWORD
		}
	}
	tok.Alias = tok.Alias || tok.Code == pgquery.Token_IDENT
	return tok, tok.Start >= 0
}
