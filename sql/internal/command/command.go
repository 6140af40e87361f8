// Package command has what a statement.Code tells the gateway beyond the public API.
package command

// SetsPath marks code that may change search_path or the role, if only for the transaction.
const SetsPath uint8 = 1 << 7

// These pseudo-names stand among the Fields of a statement.Code. No name or operator is spelled like them.
const (
	// Currval precedes the name of a sequence whose value the code may read from an earlier statement. The name is statement.AnyName if it is
	// computed.
	Currval = "(currval)"
	// Lastval is the same for lastval().
	Lastval = Currval + "(last)"
	// SerialOf is Currval for the sequences of a table, whose name follows.
	SerialOf = "(serial)"
	// After follows such a name once for each INSERT of values that has certainly run before. The INSERT's table and columns come next,
	// separated by blanks.
	After = ";"
	// Inserts precedes the table of an INSERT or COPY FROM and the columns to which it gives values, separated by blanks. statement.AnyName stands
	// for all columns.
	Inserts = "(insert)"
	// Waits marks code with a locking clause that has neither NOWAIT nor SKIP LOCKED.
	Waits = "(waits)"
	// Seed marks code that may set the seed of random() as a setting.
	Seed = "(seed)"
	// LockTimeout marks code that may change lock_timeout, if only for the transaction.
	LockTimeout = "(lock_timeout)"
)
