package postgres

import (
	"fmt"
	"strconv"
	"strings"

	"mtm/internal/mtm"
)

// recoveredPrefix begins the names under which a node that is catching up prepares changes, to commit them atomically across databases.
const recoveredPrefix = "mtm-recovered-"

// RecoveredName returns the name for PREPARE TRANSACTION that a node uses in database id while it catches up on a batch of missed transactions. at is
// the position of the batch's last transaction in the stream of those that the node missed.
func RecoveredName(at uint64, id mtm.DatabaseID) string {
	return fmt.Sprintf("%s%d-%d", recoveredPrefix, at, id)
}

// ParseRecoveredName parses the name of a transaction that this node prepared in database id while catching up. at is its batch's position in the
// stream of missed transactions. ok is false for any other name.
func ParseRecoveredName(name string) (at uint64, id mtm.DatabaseID, ok bool) {
	first, second, _ := strings.Cut(strings.TrimPrefix(name, recoveredPrefix), "-")
	at, _ = strconv.ParseUint(first, 10, 64)
	number, _ := strconv.ParseUint(second, 10, 64)
	id = mtm.DatabaseID(number)
	return at, id, name == RecoveredName(at, id)
}
