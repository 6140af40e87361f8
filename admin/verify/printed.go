package verify

import (
	"iter"
	"strings"

	"mtm/internal/pg/sqltoken"
)

// PostgreSQL prints some expressions differently once it has read its own text of them, as it does in a fresh copy of a node.
// Users choose these texts, so time and memory here are linear in their length.

// printsExpressions has the kinds of catalog.sql whose definitions may contain expressions.
var printsExpressions = map[string]bool{
	"table": true, "foreign table": true, "view": true, "materialized view": true, "column": true, "constraint": true, "index": true,
	"function": true, "procedure": true, "type": true, "trigger": true, "rule": true, "policy": true, "statistics": true,
}

const (
	castTokens = 8   // a type has up to four words
	castBytes  = 300 // two quoted names; each element of an array repeats its cast
)

// token is a part of a printed definition.
type token struct {
	text string
	kind byte  // a bracket, ',' for ", ", '&' for " AND ", or 0; it stays when the text is rewritten
	last int32 // the index of the bracket that closes it, or else its own
}

type tokens []token

// asRestored yields the parts of a printed definition as a restore would leave it. It is only for comparing.
func asRestored(text string) iter.Seq[string] {
	all := tokens{{text: text}}
	if strings.Contains(text, "ARRAY[") || strings.Contains(text, " AND ") {
		if balanced, ok := tokenize(text); ok {
			all = balanced
		}
	}
	for i, t := range all {
		if t.kind == '(' && !all.castElements(i) {
			all.flattenAnd(i)
		}
	}
	return func(yield func(string) bool) {
		for _, t := range all {
			if !yield(t.text) {
				return
			}
		}
	}
}

// tokenize returns false if a bracket stays open.
func tokenize(text string) (all tokens, ok bool) {
	var open []int32
	for text != "" {
		t := firstToken(text)
		t.last, text = int32(len(all)), text[len(t.text):]
		switch top := len(open) - 1; {
		case t.kind == '(' || t.kind == '[':
			open = append(open, t.last)
		case top >= 0 && (t.kind == ')' && all[open[top]].kind == '(' || t.kind == ']' && all[open[top]].kind == '['):
			all[open[top]].last, open = t.last, open[:top]
		}
		all = append(all, t)
	}
	return all, len(open) == 0
}

func firstToken(text string) token {
	switch first := text[0]; {
	case first == '\'' || first == '"':
		return token{text: text[:sqltoken.Quoted(text)]}
	case strings.IndexByte("([])", first) >= 0:
		return token{text: text[:1], kind: first}
	case strings.HasPrefix(text, ", "):
		return token{text: ", ", kind: ','}
	case strings.HasPrefix(text, " AND "):
		return token{text: " AND ", kind: '&'}
	}
	if end := strings.IndexAny(text, `'"([]), `); end >= 0 {
		return token{text: text[:max(end, 1)]}
	}
	return token{text: text}
}

func (all tokens) at(i int) token {
	if i < 0 || i >= len(all) {
		return token{kind: ')'}
	}
	return all[i]
}

// inside yields the tokens of one kind that stand directly in the bracket at open.
func (all tokens) inside(open int, kind byte) iter.Seq[*token] {
	return func(yield func(*token) bool) {
		for i := int32(open) + 1; i < all[open].last; i = all[i].last + 1 {
			if all[i].kind == kind && !yield(&all[i]) {
				return
			}
		}
	}
}

// flattenAnd makes (a AND b) AND c, as BETWEEN gives, into a AND b AND c.
func (all tokens) flattenAnd(open int) {
	if end := int(all[open].last); all.at(open-1).kind == '&' || all.at(end+1).kind == '&' {
		for range all.inside(open, '&') {
			all[open].text, all[end].text = "", ""
		}
	}
}

// castElements makes (ARRAY[a, b])::t[] into ARRAY[(a)::t, (b)::t], and reports whether the parenthesis at open is such a one.
func (all tokens) castElements(open int) bool {
	list, end := open+2, int(all[open].last)
	if all[open+1].text != "ARRAY" || all[list].kind != '[' || int(all[list].last) != end-1 {
		return false
	}
	cast, last := all.arrayCast(end + 1)
	if cast == "" {
		return false
	}
	all[open].text = ""
	for i := end; i <= last; i++ {
		all[i].text = ""
	}
	if list+1 < end-1 {
		all[list].text, all[end-1].text = "[(", ")"+cast+"]"
	}
	between := ")" + cast + ", ("
	for comma := range all.inside(list, ',') {
		comma.text = between
	}
	return true
}

// arrayCast reads "::t[]" from token first on. It returns "::t" and the index of the last token, or "" if there is no such cast.
func (all tokens) arrayCast(first int) (cast string, last int) {
	i := first
	for ; i < first+castTokens && all.at(i).kind == 0 && len(cast)+len(all[i].text) <= castBytes; i++ {
		cast += all[i].text
	}
	if strings.HasPrefix(cast, "::") && all.at(i).kind == '[' && all.at(i+1).kind == ']' {
		return cast, i + 1
	}
	return "", 0
}
