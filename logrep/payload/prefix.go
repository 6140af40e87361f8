package payload

import "strings"

// PrefixLocal is the prefix of the logical message which tells the other nodes that a table's rows are no longer replicated (mtm.make_table_local).
// Its content is the table's name, quoted.
const PrefixLocal = "mtm.local"

// The prefixes of the logical messages that mtm itself writes and interprets.
const (
	// PrefixNote is the prefix of the logical message with a transaction's metadata, as words like "wait=off".
	PrefixNote = "mtm"
	PrefixDDL  = "mtm.ddl" // a DDL statement (ddl.Message); the rows that the statement changed follow it
	// PrefixDDLEnd is the prefix of the logical message that ends a DDL statement, after the rows that it has changed. One statement may have two,
	// from mtm's event trigger and from the gateway. The content says what kind of objects were changed, for example only temporary ones.
	PrefixDDLEnd = "mtm.ddlend"
	// PrefixDDLBefore and PrefixDDLRun are the prefixes of the logical messages that enclose the row changes which event triggers make before a DDL
	// statement has changed anything. The other nodes apply those changes before they replay the statement.
	PrefixDDLBefore, PrefixDDLRun = "mtm.ddlbefore", "mtm.ddlrun"

	// PrefixRows, PrefixMissing and PrefixBounds are the prefixes of logical messages with values that a DDL statement computed on the client's node,
	// for the other nodes to use: whole tables, values of added columns, and partition bounds. They follow the message with the statement's text. See
	// rowsMessage and missingMessage.
	PrefixRows, PrefixMissing, PrefixBounds = "mtm.rows", "mtm.missing", "mtm.bounds"

	// PrefixReport is the prefix of the logical message that describes a DDL statement's effects on the client's node (ddl.Report). It comes before
	// the message that ends the statement, and the other nodes compare it with the effects of their replay.
	PrefixReport = "mtm.report"

	// PrefixSetval is the prefix of the logical message that makes the other nodes move their copy of a sequence after a client's setval().
	PrefixSetval = "mtm.setval"

	// PrefixHead is the prefix of the logical message that prepares a sequence for the DDL statement that is running. See headMessage.
	PrefixHead = "mtm.head"

	// PrefixDeal is the prefix of the logical message that says anew which values of a sequence each node may return. It is an mtm.deal, as JSON.
	PrefixDeal = "mtm.deal"

	// PrefixBlock is the prefix of the logical message by which a node tells the others that it has reserved a range of a sequence's values for its
	// own use, or has restarted the sequence. See blockMessage.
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

// PrefixRecovered labels the row that a node inserts into the table mtm.said, in its column prefix, at the start of each transaction that applies
// commits which the node has missed. Capture recognizes the transaction by that row, and does not take it for a client's write.
const PrefixRecovered = "mtm.recovered"
