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

// LockSpan picks row locks of the open transaction XID by their positions in the log: all from Since on, and from Earlier on those that
// are at least as strong as Weakest.
type LockSpan struct {
	XID            uint32
	Earlier, Since LSN
	Weakest        LockMode // see RowLockMode.Mode
	Undone         bool     // from Since on, also those that were rolled back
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

// AllRows is the key that stands for all rows, of all databases. No table has its empty name.
var AllRows = LockKey{}
