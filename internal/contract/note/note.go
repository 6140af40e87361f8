// Package note has the words by which the gateway tells capture about a transaction, in the logical message that it writes before the commit.
package note

// OnlyChecks ends the message if the transaction's code has no FOR KEY SHARE, so that all row locks of that strength come from foreign keys.
const OnlyChecks = " locks=checks"
