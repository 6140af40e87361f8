// Package hidden names the databases that mtmd is making or removing, as the SQL function mtm.hidden_database does, and drops them.
package hidden

import (
	"fmt"
	"regexp"
	"strconv"

	"mtm/internal/mtm"
)

// Kind says why a database has a hidden name.
type Kind string

// The kinds.
const (
	New  Kind = "new"  // it does not count yet
	Gone Kind = "gone" // it was dropped
	Old  Kind = "old"  // it is empty, and a copy has replaced it; or the other nodes copy it in place of the new one
)

// Pattern matches the names that Database gives, in Go and in SQL.
const Pattern = `^mtm_(new|gone|old)_([0-9a-f]{16})$`

var pattern = regexp.MustCompile(Pattern)

// Database is the hidden name of the database with that ID.
func Database(kind Kind, id mtm.DatabaseID) string {
	return fmt.Sprintf("mtm_%s_%016x", kind, uint64(id))
}

// Parse reads what Database wrote.
func Parse(name string) (kind Kind, id mtm.DatabaseID, ok bool) {
	parts := pattern.FindStringSubmatch(name)
	if parts == nil {
		return "", 0, false
	}
	number, err := strconv.ParseUint(parts[2], 16, 64)
	return Kind(parts[1]), mtm.DatabaseID(number), err == nil
}
