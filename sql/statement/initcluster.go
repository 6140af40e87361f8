package statement

import (
	"slices"

	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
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
			return initArguments(w.Part(len(head)-1, end))
		}
	}
	return "", "", false
}

// initArguments divides a parenthesis into the two arguments, given by position or by name.
func initArguments(call sqltoken.Text) (self, peers string, ok bool) {
	last := len(call.Tokens) - 1
	arguments, names := call.Part(1, last).Items(), []string{"my_conninfo", "peers_conninfo"}
	if call.Closing(0) != last || call.Has(';') || len(arguments) != len(names) {
		return "", "", false
	}
	var values [2]string
	for at, argument := range arguments {
		if len(argument.Tokens) > 2 && (argument.Word(1) == "=>" || argument.Word(1) == ":=") {
			at, argument = slices.Index(names, argument.Folded(0)), argument.From(2)
		}
		if at < 0 || len(argument.Tokens) == 0 || values[at] != "" {
			return "", "", false
		}
		values[at] = argument.Span(0, len(argument.Tokens)-1)
	}
	return values[0], values[1], true
}
