package plan

import (
	"slices"
	"strings"

	"mtm"
	"mtm/sql/statement"
)

// A transaction's large objects must be put into the stream of changes before it is prepared. To ask PostgreSQL whether it has written any
// costs a round trip, so that is done where its code may have. Capture refuses a transaction that was missed.

// Sending says which transactions are checked for large objects.
type Sending uint8

// The values of Sending.
const (
	SendsNone    Sending = iota // nobody could send them
	ChecksLikely                // those whose code may have written one
	ChecksAll                   // one was missed on this node
)

// mayHaveWrittenLarge is the condition that the session has lately written pg_largeobject, its metadata, a comment or a security label.
var mayHaveWrittenLarge = func() string {
	terms := []string{"pg_catalog.current_setting('track_counts') <> 'on'"}
	for _, catalog := range []string{"2613", "2995", "2609", "3596"} {
		for _, change := range []string{"inserted", "updated", "deleted"} {
			terms = append(terms, "pg_catalog.pg_stat_get_xact_tuples_"+change+"("+catalog+") <> 0")
		}
	}
	return strings.Join(terms, " OR ")
}()

var (
	largeWriter = Declare("large_writer", "SELECT mtm.large_object_writer()")
	// SendLarge emits one part of them.
	SendLarge = Declare("send_large", "SELECT mtm.send_large_objects($1::pg_catalog.jsonb, $token::pg_catalog.text)")
)

// LargeWriter runs the deferred triggers, and answers with the transaction's ID if it may have written a large object.
func (s *State) LargeWriter() []Step { return append(s.Reach().runDeferred(), largeWriter) }

// ChecksLarge reports whether the open block is checked for large objects. shown: PostgreSQL has shown signs of them.
func (s *State) ChecksLarge(shown bool) bool {
	likely := shown || s.Block.Effects&statement.WritesLarge != 0
	return s.Node.LargeObjects == ChecksAll || s.Node.LargeObjects == ChecksLikely && likely
}

// largeFunctions are the OIDs of PostgreSQL's functions that drivers call for large objects.
var largeFunctions = []uint32{715, 952, 953, 954, 955, 956, 957, 958, 964, 1004, 3170, 3171, 3172}

// FastPath stands for a call of that function by the fast-path interface.
func FastPath(oid uint32) Statement {
	if slices.Contains(largeFunctions, oid) {
		return LargeCall
	}
	return Unread
}

// errHeldLarge refuses a cursor whose query would run during COMMIT. PostgreSQL 15 lets it write large objects even then.
var errHeldLarge = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "the query of a cursor WITH HOLD may change large objects",
	Detail: "The query runs at COMMIT, when its changes cannot be replicated any more.", Hint: "Declare the cursor without HOLD.",
}
