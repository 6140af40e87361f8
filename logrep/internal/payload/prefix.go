package payload

import "strings"

// PrefixLocal is the prefix of the message to the other nodes that a table becomes local; its content is the table's name, quoted.
const PrefixLocal = "mtm.local"

// The prefixes of the logical messages that mtm itself writes and interprets.
const (
	// PrefixNote is the prefix of the logical message with a transaction's metadata, as words like "wait=off".
	PrefixNote = "mtm"
	PrefixDDL  = "mtm.ddl" // a DDL statement (ddl.Message); the rows that the statement changed follow it
	// PrefixDDLEnd is the prefix of the logical message that follows the rows which a DDL statement has changed, and may come twice. Its content is
	// the statement's scope, which says for example that only temporary objects were changed.
	PrefixDDLEnd = "mtm.ddlend"
	// PrefixDDLBefore and PrefixDDLRun enclose the changes that event triggers make before the DDL statement itself has changed anything.
	PrefixDDLBefore, PrefixDDLRun = "mtm.ddlbefore", "mtm.ddlrun"

	// PrefixRows, PrefixMissing and PrefixBounds follow mtm.ddl with what the statement computed on its origin: whole tables, values of added
	// columns, and partition bounds. See rowsMessage and missingMessage.
	PrefixRows, PrefixMissing, PrefixBounds = "mtm.rows", "mtm.missing", "mtm.bounds"

	// PrefixReport precedes mtm.ddlend with a report of what the statement did on its origin. See ddl.Report.
	PrefixReport = "mtm.report"

	// PrefixSetval reports that a client called setval(). See setvalMessage.
	PrefixSetval = "mtm.setval"

	// PrefixBlock reports that a range of a sequence was allocated, or that the sequence was restarted. See blockMessage.
	PrefixBlock = "mtm.block"

	// ScopeTemporary and ScopeNothing are the scopes of a DDL statement that is not replicated: it changed only temporary objects, or nothing.
	ScopeTemporary, ScopeNothing = "temporary", "nothing"
)

// PrefixClient is the prefix of the frame that carries a client's logical message. The content is the client's prefix, a zero byte, and the
// client's content. So a prefix that a client chooses never becomes the prefix of a frame.
const PrefixClient = "mtm.message"

// ReservedPrefix reports whether a logical message's prefix is reserved for mtm. A client's message with such a prefix is not replicated.
func ReservedPrefix(prefix string) bool {
	return prefix == PrefixNote || strings.HasPrefix(prefix, PrefixNote+".")
}

// PrefixRecovered is the prefix of the row that each transaction of recovery writes first, with mtm.say. Capture recognizes the transaction by
// it.
const PrefixRecovered = "mtm.recovered"
