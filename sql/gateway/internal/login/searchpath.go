package login

import (
	"strings"

	"mtm/internal/pg/pgname"
)

// For a role named mtm, "$user" in search_path is mtm's schema, whose tables (node, version, blocks) would hide the user's own. The gateway therefore
// moves "$user" to the end of that role's search_path.

const (
	ownSchema = "mtm"
	// BuiltinSearchPath is PostgreSQL's default value of search_path.
	BuiltinSearchPath = `"$user", public`
)

// userLast returns the search_path path with its element "$user", if any, moved to the end.
func userLast(path string) string {
	var others []string
	found := false
	for _, element := range pgname.Items(path) {
		if pgname.Read(element) == "$user" {
			found = true
		} else {
			others = append(others, element)
		}
	}
	if !found {
		return path
	}
	return strings.Join(append(others, `"$user"`), ", ")
}
