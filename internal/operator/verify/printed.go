package verify

import (
	"regexp"
	"slices"
	"strings"
)

// PostgreSQL prints some expressions differently once it has read its own text of them, as it does in a fresh copy of a node.

// piece is a part of a printed definition: a text, or what stands between two brackets.
type piece struct {
	text   string
	open   byte // ( or [; 0: it is a text
	inside []piece
}

var printedToken = regexp.MustCompile(`'[^']*'|"[^"]*"|[(\[\])]|, | AND |[^'"(\[\]), ]+|(?s:.)`)

// asRestored spells a printed definition as a restore would leave it. It is only for comparing.
func asRestored(text string) string {
	if !strings.Contains(text, "ARRAY[") && !strings.Contains(text, " AND ") {
		return text
	}
	stack := []piece{{}}
	for _, token := range printedToken.FindAllString(text, -1) {
		next := piece{text: token}
		switch top := len(stack) - 1; {
		case token == "(" || token == "[":
			stack = append(stack, piece{open: token[0]})
			continue
		case top > 0 && token == stack[top].close():
			next, stack = stack[top], stack[:top]
		}
		top := &stack[len(stack)-1]
		top.inside = append(top.inside, next)
	}
	if len(stack) > 1 {
		return text
	}
	return spell(stack[0].inside)
}

func (p piece) close() string { return map[byte]string{'(': ")", '[': "]"}[p.open] }

func spell(pieces []piece) string {
	var out strings.Builder
	for i := 0; i < len(pieces); i++ {
		p := pieces[i]
		cast, length := arrayCast(pieces[i+1:])
		switch {
		case p.open == 0:
			out.WriteString(p.text)
		case p.open == '(' && length > 0 && len(p.inside) == 2 && p.inside[0].text == "ARRAY": // (ARRAY[a, b])::t[] becomes ARRAY[(a)::t, (b)::t]
			out.WriteString(castElements(p.inside[1].inside, cast))
			i += length
		case p.open == '(' && slices.ContainsFunc(p.inside, piece.isAnd) && (i > 0 && pieces[i-1].isAnd() || i+1 < len(pieces) && pieces[i+1].isAnd()):
			// (a AND b) AND c, as BETWEEN gives, becomes a AND b AND c
			out.WriteString(spell(p.inside))
		default:
			out.WriteString(string(p.open) + spell(p.inside) + p.close())
		}
	}
	return out.String()
}

func (p piece) isAnd() bool { return p.text == " AND " }

// arrayCast reads "::t[]" at the beginning of pieces. It gives "::t", and how many pieces the cast has; 0: there is none.
func arrayCast(pieces []piece) (cast string, length int) {
	for i, p := range pieces[:min(len(pieces), 8)] { // a type has up to four words
		if p.open != 0 {
			if p.open == '[' && len(p.inside) == 0 && strings.HasPrefix(cast, "::") {
				return cast, i + 1
			}
			break
		}
		cast += p.text
	}
	return "", 0
}

func castElements(list []piece, cast string) string {
	var elements []string
	for len(list) > 0 {
		end := slices.IndexFunc(list, func(p piece) bool { return p.text == ", " })
		if end < 0 {
			end = len(list)
		}
		elements, list = append(elements, "("+spell(list[:end])+")"+cast), list[min(end+1, len(list)):]
	}
	return "ARRAY[" + strings.Join(elements, ", ") + "]"
}
