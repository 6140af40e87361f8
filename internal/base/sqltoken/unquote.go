package sqltoken

import t "github.com/pganalyze/pg_query_go/v6"

// Unquote is the value of one token, a string constant or a name. It leaves the escapes to PostgreSQL's parser, which has nothing to
// recurse into in one token.
func Unquote(token string) (value string, ok bool) {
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
