package mtm

import (
	"fmt"
	"slices"
)

// LockMode is one of PostgreSQL's table lock modes, numbered as there. Advisory locks use LockShare and LockExclusive.
type LockMode uint8

// The modes, from the weakest to the strongest.
const (
	LockAccessShare LockMode = iota + 1
	LockRowShare
	LockRowExclusive
	LockShareUpdateExclusive
	LockShare
	LockShareRowExclusive
	LockExclusive
	LockAccessExclusive
)

// lockModes is the table of the PostgreSQL manual, section 13.3. conflicts has an x for each mode, in order, that this one excludes.
var lockModes = [...]struct{ name, sql, conflicts string }{
	LockAccessShare:          {"AccessShareLock", "ACCESS SHARE", ".......x"},
	LockRowShare:             {"RowShareLock", "ROW SHARE", "......xx"},
	LockRowExclusive:         {"RowExclusiveLock", "ROW EXCLUSIVE", "....xxxx"},
	LockShareUpdateExclusive: {"ShareUpdateExclusiveLock", "SHARE UPDATE EXCLUSIVE", "...xxxxx"},
	LockShare:                {"ShareLock", "SHARE", "..xx.xxx"},
	LockShareRowExclusive:    {"ShareRowExclusiveLock", "SHARE ROW EXCLUSIVE", "..xxxxxx"},
	LockExclusive:            {"ExclusiveLock", "EXCLUSIVE", ".xxxxxxx"},
	LockAccessExclusive:      {"AccessExclusiveLock", "ACCESS EXCLUSIVE", "xxxxxxxx"},
}

// Valid reports whether m is one of the modes.
func (m LockMode) Valid() bool { return m >= LockAccessShare && m <= LockAccessExclusive }

// String is the mode's name in pg_locks.
func (m LockMode) String() string {
	if !m.Valid() {
		return fmt.Sprintf("LockMode(%d)", m)
	}
	return lockModes[m].name
}

// SQL is the mode as LOCK TABLE names it. m must be valid.
func (m LockMode) SQL() string { return lockModes[m].sql }

// Conflicts reports whether two owners cannot hold m and other at once. An invalid mode conflicts with all.
func (m LockMode) Conflicts(other LockMode) bool {
	return !m.Valid() || !other.Valid() || lockModes[m].conflicts[other-1] == 'x'
}

// ParseLockMode reads what String wrote.
func ParseLockMode(name string) (LockMode, bool) {
	i := slices.IndexFunc(lockModes[1:], func(m struct{ name, sql, conflicts string }) bool { return m.name == name })
	return LockMode(i + 1), i >= 0
}

// MarshalText implements encoding.TextMarshaler.
func (m LockMode) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (m *LockMode) UnmarshalText(text []byte) error {
	mode, ok := ParseLockMode(string(text))
	if !ok {
		return fmt.Errorf("%q is no lock mode", text)
	}
	*m = mode
	return nil
}

// TableName names a table on every node. Its parts are in UTF-8, and not quoted.
type TableName struct {
	Schema string `json:"schema"`
	Name   string `json:"name"`
}

// AdvisoryKey is the key of an advisory lock, as pg_locks shows it.
type AdvisoryKey struct {
	ClassID  uint32 `json:"classid"`  // the high half of a bigint key, or the first of two integers
	ObjID    uint32 `json:"objid"`    // the low half, or the second
	ObjSubID uint8  `json:"objsubid"` // 1 for a bigint key, 2 for two integers
}

// LockKey is what a cluster-wide lock protects. Either Advisory or Table is set.
type LockKey struct {
	Advisory AdvisoryKey
	Table    TableName
	Row      RowID // of Table; 0: the table itself
	Database DatabaseID
}

// IsAdvisory reports whether k is the key of an advisory lock.
func (k LockKey) IsAdvisory() bool { return k.Advisory.ObjSubID != 0 }

// String is "table public.orders", "advisory lock 42" or "advisory lock 1,2", with the numbers that the client gave.
func (k LockKey) String() string {
	switch a := k.Advisory; a.ObjSubID {
	case 0:
		if k == AllRows {
			return "the row locks of another node"
		} else if k.Row != 0 {
			return "a row of table " + k.Table.Schema + "." + k.Table.Name
		}
		return "table " + k.Table.Schema + "." + k.Table.Name
	case 1:
		return fmt.Sprintf("advisory lock %d", int64(a.ClassID)<<32|int64(a.ObjID))
	default:
		return fmt.Sprintf("advisory lock %d,%d", int32(a.ClassID), int32(a.ObjID))
	}
}

// LockOwner is a client's session, named by its PostgreSQL process.
type LockOwner struct {
	Node NodeID
	PID  uint32
}

// String is "process 4711 on node 2".
func (o LockOwner) String() string { return fmt.Sprintf("process %d on node %d", o.PID, o.Node) }

// LockTicket names one request for a lock. An incarnation of a node never uses a ticket twice.
type LockTicket uint64

// LockClaim is a lock that a session of the sender holds or waits for.
type LockClaim struct {
	Ticket LockTicket
	PID    uint32
	Key    LockKey
	Mode   LockMode
	Try    bool // it is denied instead of waiting for another owner
	Held   bool // a master has granted it
}

// LockEpoch says between whom a lock message is valid.
type LockEpoch struct {
	Gen    uint64
	Master uint64 // the master's incarnation; 0: the sender does not know it
	Member uint64 // the member's, likewise
}

// LockReport tells the lock master what a member's sessions hold and want: all of it, or what changed since report Seq-1.
type LockReport struct {
	Epoch   LockEpoch
	Seq     uint64
	Full    bool
	Dropped []LockTicket // released or withdrawn; they take effect before Claims
	Claims  []LockClaim
	Probe   uint64 // the highest LockReply.Probe that the member has seen
}

// LockReply is what the lock master tells a member.
type LockReply struct {
	Epoch   LockEpoch
	Seq     uint64 // the last report that the master has taken in
	Poll    bool   // asks for a full report
	Probe   uint64 // asks for a report that repeats this number; 0: does not
	Granted []LockTicket
	Denied  []LockTicket // tries that have failed, and granted turns that another node waits for
	// Marks lists those of the whole cluster. MarksSeq counts the changes of that list, and is 0 before the first.
	Marks    []Mark
	MarksSeq uint64
}

func (LockReport) body() {}
func (LockReply) body()  {}
