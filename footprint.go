package mtm

// FootprintPrefix is the prefix of a logical message whose content is a token, a blank, and a Footprint in JSON.
const FootprintPrefix = "mtm.footprint"

// Footprint is what a transaction locked or read without changing it. A transaction may emit several, which add up. Other nodes take
// the locks before they prepare it. Recovery and nodes of release 0.1.0 skip them.
type Footprint struct {
	Advisory []AdvisoryLock `json:"advisory,omitempty"`
	Tables   []TableLock    `json:"tables,omitempty"`
	Rows     []RowLocks     `json:"rows,omitempty"`
	Access   *Access        `json:"access,omitempty"` // of a SERIALIZABLE transaction
}

// AdvisoryLock is an advisory lock in LockShare or LockExclusive mode.
type AdvisoryLock struct {
	AdvisoryKey
	Mode LockMode `json:"mode"`
}

// TableLock is a lock on one table, without its children.
type TableLock struct {
	TableName
	Mode LockMode `json:"mode"`
}

// RowLockMode is the strength of a row lock, as it follows FOR in a SELECT.
type RowLockMode string

// The row lock modes, from the weakest to the strongest.
const (
	ForKeyShare    RowLockMode = "KEY SHARE"
	ForShare       RowLockMode = "SHARE"
	ForNoKeyUpdate RowLockMode = "NO KEY UPDATE"
	ForUpdate      RowLockMode = "UPDATE"
)

// RowLocks is rows of one table that are locked in one mode.
type RowLocks struct {
	TableName
	Mode    RowLockMode `json:"mode"`
	Columns []string    `json:"columns"` // of the key
	Keys    [][]string  `json:"keys"`    // of each row, the values of Columns as text
}

// Access is the tables that a transaction read and wrote. The zero TableName stands for all tables.
type Access struct {
	Reads  []TableName `json:"reads"`
	Writes []TableName `json:"writes"`
}
