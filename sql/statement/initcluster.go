package statement

import (
	"slices"

	"mtm/internal/base/pgname"
	"mtm/internal/base/sqltoken"
)

// InitCluster finds out whether text is nothing but a call of mtm.init_cluster with two arguments, and gives their expressions.
func InitCluster(text string) (self, peers string, ok bool) {
	w, ok := lex(text)
	if !ok {
		return "", "", false
	}
	words := make([]string, len(w.Tokens))
	for i := range words {
		words[i] = pgname.Read(w.Word(i))
	}
	end := len(words)
	for end > 0 && words[end-1] == ";" {
		end--
	}
	for _, head := range [][]string{{"select", "mtm", ".", "init_cluster", "("}, {"select", "*", "from", "mtm", ".", "init_cluster", "("}} {
		if end > len(head) && slices.Equal(words[:len(head)], head) && words[end-1] == ")" {
			return initArguments(text, w.Tokens[len(head):end-1])
		}
	}
	return "", "", false
}

// initArguments divides what stands between the parentheses into the two arguments, given by position or by name.
func initArguments(text string, tokens []sqltoken.Token) (self, peers string, ok bool) {
	word := func(t sqltoken.Token) string { return pgname.Fold(text[t.Start:t.End]) }
	depth, comma := 0, -1
	for i, t := range tokens {
		switch w := word(t); {
		case w == "(" || w == "[":
			depth++
		case w == ")" || w == "]":
			depth--
		case w == "," && depth == 0 && comma < 0:
			comma = i
		case w == "," && depth == 0, w == ";":
			return "", "", false
		}
		if depth < 0 {
			return "", "", false
		}
	}
	if depth != 0 || comma < 0 {
		return "", "", false
	}
	names := []string{"my_conninfo", "peers_conninfo"}
	var values [2]string
	for at, argument := range [][]sqltoken.Token{tokens[:comma], tokens[comma+1:]} {
		if len(argument) > 2 && (word(argument[1]) == "=>" || word(argument[1]) == ":=") {
			at, argument = slices.Index(names, word(argument[0])), argument[2:]
		}
		if at < 0 || len(argument) == 0 || values[at] != "" {
			return "", "", false
		}
		values[at] = text[argument[0].Start:argument[len(argument)-1].End]
	}
	return values[0], values[1], true
}
