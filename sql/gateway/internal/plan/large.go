package plan

import (
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/sql/statement"
)

// Changes to large objects must be written to the logical decoding stream before their transaction is prepared. Asking PostgreSQL for such changes
// costs a round trip, so the gateway asks only if the transaction's code may have made any. Capture refuses a transaction that this prediction
// missed.

// Sending says which commits ask PostgreSQL whether their transaction has changed large objects, in order to send those changes to the other nodes.
type Sending uint8

// The policies for checking transactions for changes to large objects, which logical decoding does not replicate by itself.
const (
	// ChecksLikely looks for changes to large objects, in order to replicate them, only in transactions whose statements or functions may have made
	// any.
	ChecksLikely Sending = iota
	// ChecksAll looks for changes to large objects at every commit. It applies once this node has had to refuse a transaction whose changes to them
	// went unnoticed until it was too late to replicate them.
	ChecksAll
)

// mayHaveWrittenLarge is the SQL condition for searching a transaction for changes to large objects: the session's unflushed statistics show a write
// to a catalog that holds their data, metadata, comments or security labels.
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
	// SendLarge emits one part of a transaction's large-object changes into the logical decoding stream.
	SendLarge = Declare("send_large", "SELECT mtm.send_large_objects($1::pg_catalog.jsonb, $token::pg_catalog.text)")
)

// LargeWriter returns SQL statements whose result is the transaction's ID if it may have written a large object. They run the deferred triggers
// first, because those may write one too.
func (s *State) LargeWriter() []Step { return append(s.Reach().runDeferred(), largeWriter) }

// ChecksLarge reports whether the commit must ask PostgreSQL for changes to large objects, in order to replicate them: by the node's policy never,
// always, or only if likely. shown is true if an earlier query saw signs of writes to catalogs such as pg_largeobject.
func (s *State) ChecksLarge(shown bool) bool {
	likely := shown || s.Block.Effects&statement.WritesLarge != 0
	return s.Node.LargeObjects == ChecksAll || likely
}

// largeFunctions are the OIDs of PostgreSQL's functions that drivers call for large objects.
var largeFunctions = []uint32{715, 952, 953, 954, 955, 956, 957, 958, 964, 1004, 3170, 3171, 3172}

// largeChangers are those of them that may change an object that exists: lowrite, lo_unlink, lo_truncate and lo_truncate64.
var largeChangers = []uint32{955, 964, 1004, 3172}

// FastPath returns the Statement that represents a fast-path FunctionCall of the function with the given OID.
func FastPath(oid uint32) Statement {
	if slices.Contains(largeFunctions, oid) {
		return Statement{Statement: LargeCall.Statement, changesLarge: slices.Contains(largeChangers, oid)}
	}
	return Unread
}

// errHeldLarge refuses a cursor whose query would run during COMMIT. PostgreSQL 15 lets it write large objects even then.
var errHeldLarge = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "the query of a cursor WITH HOLD may change large objects",
	Detail: "The query runs at COMMIT, when its changes cannot be replicated any more.", Hint: "Declare the cursor without HOLD.",
}
