package hba

import (
	"errors"
	"iter"
	"strings"
)

// token is one name in a field of a rule. A quoted token is never a keyword such as all.
type token struct {
	text   string
	quoted bool
}

// field is a list of tokens that commas separate. It is never empty.
type field []token

// records yields each logical line of a file with the number of its first line. A backslash at the end of a line continues it, in a comment too.
func records(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		var record strings.Builder
		number, first := 0, 1
		for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
			number++
			line, continued := strings.CutSuffix(strings.TrimRight(line, "\r\n"), `\`)
			record.WriteString(line)
			if continued {
				continue
			}
			if !yield(first, record.String()) {
				return
			}
			record.Reset()
			first = number + 1
		}
		if record.Len() > 0 {
			yield(first, record.String())
		}
	}
}

const blanks = " \t\r"

// split cuts a record into fields. A comma continues the list in a field, even if blanks follow the comma.
func split(record string) (fields []field, err error) {
	if strings.ContainsRune(record, 0) {
		return nil, errors.New("the line contains a zero byte: save the file as UTF-8")
	}
	for inList := false; ; {
		record = strings.TrimLeft(record, blanks)
		if record == "" || record[0] == '#' {
			if inList {
				return nil, errors.New("a name is missing after a comma")
			}
			return fields, nil
		}
		if record[0] == ',' {
			return nil, errors.New("a comma must follow a name directly")
		}
		var t token
		if t, record, err = cutToken(record); err != nil {
			return nil, err
		}
		if !inList {
			fields = append(fields, nil)
		}
		fields[len(fields)-1] = append(fields[len(fields)-1], t)
		record, inList = strings.CutPrefix(record, ",")
	}
}

// cutToken takes a token off the front of text. Within quotes, two quotes stand for one.
func cutToken(text string) (t token, rest string, err error) {
	var name []byte
	inQuotes, i := false, 0
	for ; i < len(text) && (inQuotes || !strings.ContainsRune(blanks+",#", rune(text[i]))); i++ {
		switch {
		case text[i] != '"':
			name = append(name, text[i])
		case inQuotes && strings.HasPrefix(text[i:], `""`):
			name = append(name, '"')
			i++
		default:
			inQuotes = !inQuotes
		}
	}
	if inQuotes {
		return t, "", errors.New("a quoted name is not closed")
	}
	if len(name) == 0 {
		return t, "", errors.New("a quoted name is empty")
	}
	return token{text: string(name), quoted: text[0] == '"'}, text[i:], nil
}
