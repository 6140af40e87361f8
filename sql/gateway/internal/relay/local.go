package relay

import (
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/feature"
	"mtm/sql/gateway/internal/wire"
)

// localWatch warns a session of an unreplicated database, once, that its writes stay on this node. It goes by command tags, so it misses a
// SELECT that writes.
type localWatch struct {
	node     mtm.NodeID
	database string
	// excluded reports whether an operator has excluded the database from replication on purpose, so that a write to it needs no warning. It is nil
	// if warnings are off, and after the session's first write.
	excluded func(database string) bool
}

var (
	writingVerbs = []string{"INSERT", "UPDATE", "DELETE", "MERGE", "TRUNCATE", "CREATE", "ALTER", "DROP", "REFRESH", "DO", "CALL"}
	// serverObjects are the kinds of objects in command tags that belong to the whole server, and not to a database.
	serverObjects = []string{"DATABASE", "ROLE", "SYSTEM", "TABLESPACE"}
)

// writes reports whether the message of PostgreSQL that begins with head belongs to a command that may write the database.
func writes(head []byte) bool {
	if head[0] != 'C' {
		return head[0] == 'G' // CopyInResponse
	}
	tag, _, _ := wire.Cut(head[5:])
	verb, object, _ := strings.Cut(string(tag), " ")
	return slices.Contains(writingVerbs, verb) && !slices.Contains(serverObjects, object)
}

// fromBackend inspects the message of PostgreSQL that begins with head, and returns a notice or a warning to send before it, or nil.
func (w *localWatch) fromBackend(head []byte) (before []byte) {
	if head[0] == 'C' && string(head[5:]) == "ALTER SYSTEM\x00" {
		return wire.AppendError(nil, 'N', "NOTICE", feature.SystemNotice(w.node))
	}
	if w.excluded == nil || !writes(head) {
		return nil
	}
	excluded := w.excluded(w.database)
	if w.excluded = nil; excluded {
		return nil
	}
	return wire.AppendError(nil, 'N', "WARNING", &mtm.Error{
		Code: "01000", Msg: "database \"" + w.database + "\" is not replicated", Detail: "What this session writes stays on this node.",
		Hint: "If that is intended, an operator can end this warning with mtmctl databases exclude.",
	})
}
