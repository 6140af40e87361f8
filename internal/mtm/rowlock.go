package mtm

// RowID names a row of a table on every node: it is a hash of the row's key, or of all its values if it has none. It is never 0.
type RowID uint64

// LockedRow is a row version that a transaction has locked in this node's PostgreSQL.
type LockedRow struct {
	Key      LockKey
	Mode     LockMode // see RowLockMode.Mode
	Relation uint32   // the OID of its table
	Place    string   // its TID
}

// TakenRow is a LockedRow, and the subtransaction that has locked it.
type TakenRow struct {
	LockedRow
	XID     uint32
	Earlier bool // than LockSpan.Since
}

// LockSpan picks rows of the open transaction XID by their positions in the log: all that it has locked or changed from Since on, and from
// Earlier on the locks that are at least as strong as Weakest.
type LockSpan struct {
	XID            uint32
	Earlier, Since LSN
	Weakest        LockMode // see RowLockMode.Mode
	Undone         bool     // from Since on, also those that were rolled back
	Sums           bool     // TakenRows.Tables is wanted, and no rows are if the log has forgotten some
}

// TakenRows is what a LockSpan picks.
type TakenRows struct {
	Rows   []TakenRow   // in the order of locking
	Whole  bool         // none is missing
	Tables []TakenTable // all in which the transaction has rows, whatever the span
	End    LSN          // up to which the log was read
}

// TakenTable says what a transaction has done in a table. The name may be EveryTable.
type TakenTable struct {
	Name string
	Changes
}

// Changes is a set of the things that a transaction can do to the values of a table's unique keys.
type Changes uint8

// The changes.
const (
	Inserted Changes = 1 << iota
	Deleted          // also for an update that may have changed a key
	Rekeyed          // an update has changed a key
)

// RowPlace is a row version in this node's PostgreSQL, and a mode of locking it.
type RowPlace struct {
	Tablespace, File, Block uint32
	Offset                  uint16
	Mode                    LockMode // see RowLockMode.Mode
}

// MaxLockedRows is how many rows a transaction can hold in the cluster before its commit.
const MaxLockedRows = 10_000

// Mode is the mode of a table lock that conflicts as m does. PostgreSQL maps them so for the queue at a row.
func (m RowLockMode) Mode() LockMode {
	switch m {
	case ForKeyShare:
		return LockAccessShare
	case ForShare:
		return LockRowShare
	case ForNoKeyUpdate:
		return LockExclusive
	}
	return LockAccessExclusive
}
