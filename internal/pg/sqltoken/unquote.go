package sqltoken

import (
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// Plain is the value of a string constant that has no escapes and does not go on in another line. A backslash in a plain string counts as none.
func Plain(token string) (value string, ok bool) {
	if len(token) > 1 && token[0]|' ' == 'e' && token[1] == '\'' && !strings.Contains(token, `\`) {
		token = token[1:]
	}
	if tag, _, dollar := strings.Cut(strings.TrimPrefix(token, "$"), "$"); dollar && strings.HasPrefix(token, "$") && len(token) >= 2*len(tag)+4 {
		return token[len(tag)+2 : len(token)-len(tag)-2], true
	}
	if len(token) < 2 || token[0] != '\'' {
		return "", false
	}
	inner := token[1 : len(token)-1]
	value = strings.ReplaceAll(inner, "''", "'")
	return value, 2*strings.Count(value, "'") == strings.Count(inner, "'")
}

// Unquote is the value of one token, a string constant or a name. It leaves the escapes to PostgreSQL's parser, which has nothing to
// recurse into in one token.
func Unquote(token string) (value string, ok bool) {
	if value, ok = Plain(token); ok {
		return value, true
	}
	tree, err := t.Parse("SELECT " + token)
	if err != nil {
		return "", false
	}
	for _, target := range tree.GetStmts()[0].GetStmt().GetSelectStmt().GetTargetList() {
		node := target.GetResTarget().GetVal()
		if fields := node.GetColumnRef().GetFields(); len(fields) == 1 {
			return fields[0].GetString_().GetSval(), true
		}
		if text := node.GetAConst().GetSval(); text != nil {
			return text.GetSval(), true
		}
	}
	return "", false
}
