package payload

import "strings"

// PrefixLocal is the prefix of the message to the other nodes that a table becomes local; its content is the table's name, quoted.
const PrefixLocal = "mtm.local"

// The prefixes of logical messages that mean something here.
const (
	PrefixNote   = "mtm"        // metadata of the transaction: words like "wait=off"
	PrefixDDL    = "mtm.ddl"    // a DDL statement, see ddl.Message; what PostgreSQL changed for it follows
	PrefixDDLEnd = "mtm.ddlend" // up to here; the content is the scope of the statement. It may come twice
	// From the one to the other, event triggers change what the statement has not changed yet.
	PrefixDDLBefore, PrefixDDLRun = "mtm.ddlbefore", "mtm.ddlrun"

	// What the statement computed where it ran, after mtm.ddl: see rowsMessage, missingMessage.
	PrefixRows, PrefixMissing, PrefixBounds = "mtm.rows", "mtm.missing", "mtm.bounds"

	// What the statement did where it ran, before mtm.ddlend: see ddl.Report.
	PrefixReport = "mtm.report"

	// A client called setval(): see setvalMessage.
	PrefixSetval = "mtm.setval"

	// Numbers of a sequence were drawn, or it began anew: see blockMessage.
	PrefixBlock = "mtm.block"

	// Nothing of it concerns other nodes.
	ScopeTemporary, ScopeNothing = "temporary", "nothing"
)

// PrefixClient is the prefix of the frame that carries one. Its content is the client's prefix, a zero byte, and the client's content:
// no prefix of a client's is ever that of a frame.
const PrefixClient = "mtm.message"

// ReservedPrefix reports whether a prefix is mtm's. What a client emits under such a one stays on its node.
func ReservedPrefix(prefix string) bool {
	return prefix == PrefixNote || strings.HasPrefix(prefix, PrefixNote+".")
}

// PrefixRecovered is what each local transaction of recovery says first (mtm.say). Capture knows such a transaction by it.
const PrefixRecovered = "mtm.recovered"
