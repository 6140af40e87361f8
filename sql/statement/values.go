package statement

import (
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
)

// isName reports whether token i is a name, or a keyword, which may be one.
func (w words) isName(i int) bool {
	return w.At(i) == t.Token_UIDENT || named(w.Word(i)) && !w.Among(i, t.Token_SCONST, t.Token_USCONST, t.Token_BCONST, t.Token_XCONST)
}

// value is what PostgreSQL makes of the name, number or string constant at token i. ok is false if that is not known.
func (w words) value(i int) (value string, ok bool) {
	word := w.Word(i)
	switch w.At(i) {
	case t.Token_SCONST, t.Token_USCONST, t.Token_UIDENT:
		if w.At(i) != t.Token_SCONST && w.At(i+1) == t.Token_UESCAPE {
			return "", false
		}
		return sqltoken.Unquote(word)
	}
	if word = pgname.Read(word); len(word) > pgname.MaxBytes {
		return word[:pgname.MaxBytes], CalledAs(word) != "" // where other characters are cut depends on the encoding
	}
	return word, true
}

// constant is value for a string constant only.
func (w words) constant(i int) (string, bool) {
	if !w.Among(i, t.Token_SCONST, t.Token_USCONST) {
		return "", false
	}
	return w.value(i)
}

// maxArguments bounds the tokens of a call whose arguments are looked at, so that nested calls take no quadratic time.
const maxArguments = 2000

// arguments are those in the parenthesis that token open is; nil if it does not end within maxArguments tokens.
func (w words) arguments(open int) (args []words) {
	end := w.Part(0, open+maxArguments).Closing(open)
	if end < 0 {
		return nil
	}
	for _, item := range w.Part(open+1, end).Items() {
		args = append(args, words{item})
	}
	return args
}

// These stand in the text of an EXECUTE for what is quoted at run time, and so cannot change the kind of the statement.
const computedName, computedValue = "mtm_computed_name", " $1 "

// executed is the text that the expression at token i gives to EXECUTE. ok is false unless it joins only constants, quoted names and
// quoted values, by || or format().
func (w words) executed(i int) (string, bool) {
	var text strings.Builder
	for ; ; i++ {
		if identifier(w.Word(i)) == "pg_catalog" && w.At(i+1) == '.' {
			i += 2
		}
		part, ok := w.constant(i)
		if !ok && w.At(i+1) == '(' {
			part, ok = quoted(identifier(w.Word(i)), w.arguments(i+1))
			i++
		} else if n := w.givesName(i); n > 0 {
			part, ok, i = computedName, true, i+n-1
		}
		if !ok {
			return "", false
		}
		text.WriteString(part)
		if i = w.after(i); w.Word(i) != "||" {
			return text.String(), w.Among(i, t.Token_NUL, ';', t.Token_INTO, t.Token_USING) || identifier(w.Word(i)) == "loop"
		}
	}
}

// givesName is the number of tokens from i on that give the name of a table or schema: a trigger's variable, or a cast to regclass.
func (w words) givesName(i int) int {
	switch name := w.nameAt(i); {
	case name != "" && w.At(i+1) == t.Token_TYPECAST && w.nameAt(i+2) == "regclass":
		if w.At(i+3) == t.Token_TYPECAST && w.nameAt(i+4) == "text" {
			return 5
		}
		return 3
	case name == "tg_table_name", name == "tg_table_schema", name == "tg_relname":
		return 1
	}
	return 0
}

// quoted is what a call gives to the text of an EXECUTE.
func quoted(function string, args []words) (string, bool) {
	switch {
	case len(args) == 0:
	case function == "quote_ident":
		return computedName, true
	case function == "quote_literal", function == "quote_nullable":
		return computedValue, true
	case function == "format" && len(args[0].Tokens) == 1:
		if format, ok := args[0].constant(0); ok {
			return formatted(format, args[1:])
		}
	}
	return "", false
}

var specifiers = map[byte]string{'%': "%", 'I': computedName, 'L': computedValue}

func formatted(format string, args []words) (string, bool) {
	var text strings.Builder
	for {
		before, rest, found := strings.Cut(format, "%")
		if text.WriteString(before); !found {
			return text.String(), true
		}
		place := len(rest)
		if rest = strings.TrimLeft(rest, "0123456789$"); rest == "" {
			return "", false
		} else if len(rest) < place { // it picks its argument, or has a width
			args = nil
		}
		part := specifiers[rest[0]]
		if rest[0] != '%' && len(args) > 0 {
			if rest[0] == 's' && args[0].givesName(0) == len(args[0].Tokens) {
				part = computedName
			}
			args = args[1:]
		}
		if part == "" {
			return "", false
		}
		text.WriteString(part)
		format = rest[1:]
	}
}

// allWords are the words in the names and constants of w, escapes resolved, and so in the constants of constants, up to that depth.
func (w words) allWords(depth int) (all []string) {
	for i := range w.Tokens {
		value, _ := w.value(i)
		if depth > 0 && w.Among(i, t.Token_SCONST, t.Token_USCONST) {
			if inner, ok := lex(value); ok {
				all = append(all, inner.allWords(depth-1)...)
				continue
			}
		}
		all = append(all, wordsOf(value)...)
	}
	return all
}

func wordsOf(text string) []string { return strings.FieldsFunc(pgname.Fold(text), notInName) }
