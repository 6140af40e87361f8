package mtm

// MarkKind says what a transaction that is outside its node's turn has in a table. Each kind asks more of the other writers than the one
// before it (docs/contributing/design-turns.md).
type MarkKind uint8

// The kinds of marks.
const (
	MarkResumed MarkKind = iota + 1 // it has waited for a row while it had keys, and goes on; only on EveryTable
	MarkQueue                       // one of its statements waits for the key of a row, or keeps some for its next run
	MarkRows                        // it has keys of rows
	MarkInserts                     // it has added or removed values of a unique key
	MarkBlocked                     // its statement waits in PostgreSQL for a row whose holder has no key
	MarkAll                         // it runs a statement or its commit, or has changed a key
	MarkUnkeyed                     // it has rows without keys
)

// EveryTable stands for all tables of a database in a mark.
const EveryTable = ""

// MarkMode is the mode in which a mark is claimed. It does not conflict with itself.
const MarkMode = LockAccessShare

// MarkKey is the lock manager's key for a mark on the tables that have a name, in any schema.
func MarkKey(table string, kind MarkKind) LockKey {
	return LockKey{Table: TableName{Name: table}, Row: RowID(kind)}
}

// Mark returns the kind of the mark whose key is k, or 0 if k is another key. The key of a row has a schema.
func (k LockKey) Mark() MarkKind {
	if k.Table.Schema != "" || k.Row > RowID(MarkUnkeyed) {
		return 0
	}
	return MarkKind(k.Row)
}

// Mark sums up the claims of one MarkKey.
type Mark struct {
	Database DatabaseID
	Table    string
	Kind     MarkKind
	Nodes    NodeSet // whose sessions have it
	PID      uint32  // of the session, if only one has it; else 0
	Newest   uint64  // changes when another session takes it
}
