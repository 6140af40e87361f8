package mtm

import (
	"slices"
	"strconv"
)

// Payload is what one transaction changed, as its origin's PostgreSQL encoded it: a sequence of pgoutput messages,
// each after its length (logrep documents the framing), relation messages first, so that it can be understood
// alone. Small ones travel as Data; a large one lies in a spill file of the journal, named by Spill.
type Payload struct {
	Data  []byte // framed messages, when Spill is empty
	Spill string // name of the spill file; empty for a small payload
	Size  int64  // bytes of framed messages, wherever they lie
	Flags PayloadFlags
	Parts Parts // of a group: whose changes these are

	Database DatabaseID // in which they were made
}

// DatabaseID names a replicated database on every node, whatever it is renamed to. None is used twice.
type DatabaseID uint64

// HomeDatabase is the one that mtmd is configured with. It has the cluster's own state, and lists the others.
const HomeDatabase DatabaseID = 0

// EveryDatabase stands for all replicated databases, where it is not known which of them a fault concerns. No database has this ID.
const EveryDatabase = ^DatabaseID(0)

// PayloadFlags say what the deciding code must know of the content.
type PayloadFlags uint32

// The flags.
const (
	PayloadDDL          PayloadFlags = 1 << iota // contains a DDL statement
	PayloadEmpty                                 // nothing in it is replicated: the origin may commit alone
	PayloadWaitLocal                             // mtm.wait_peer_commits = off: answer when the origin has committed
	PayloadStreamed                              // PostgreSQL cannot prepare it: an open session of its origin holds it
	PayloadSerializable                          // its isolation level was SERIALIZABLE
	PayloadEarly                                 // for Apply only: what it may have seen is not finished here, so whatever misses something must fail
	PayloadOneTrip                               // the votes for it carry their acceptance: see Offer
	PayloadBound                                 // for Captured only: it depends on its GID or its generation, so it is proposed only once
	PayloadUsersRows                             // for Captured only: it has PayloadDDL only because it announces or ends a user's prepared transaction
)

// Order is what a transaction does that only ends a user's prepared transaction.
type Order struct {
	Of     string // that transaction's name in PostgreSQL
	Commit bool
}

// OpenPrefix is the prefix of the logical message with which a session says that it has done all that a transaction does
// and holds it open: its gid and its transaction id follow, in decimal, then any reason for which its COMMIT may fail, and blanks up to
// OpenPad bytes. So much makes PostgreSQL decode a transaction that is in progress.
const (
	OpenPrefix = "mtm.open"
	OpenPad    = 256 << 10
)

// TokenPrefix begins each token by which capture knows that a logical message is the gateway's. A token has no blanks; the message's
// content follows it after one. No client must ever see one that is new.
const TokenPrefix = "mtm-token-"

// Any slot can read a message. So a token may be given to the gateway with a blank and a secret behind it. The gateway then writes a proof:
// the token and a SHA-256 in hexadecimal, of all that it was given, one of these purposes, and the 32-bit transaction id in decimal.
const (
	ProofOfDDL     = " ddl "
	ProofOfMessage = " message "
)

// Has reports whether all of f is set.
func (p Payload) Has(f PayloadFlags) bool { return p.Flags&f == f }

// Deps is what a transaction may have seen: for each origin, everything up to Upto but for what Except lists. A node
// applies the transaction only after all of it that the node holds prepared has been finished here.
type Deps []OriginDeps

// OriginDeps is the part of Deps that concerns one origin.
type OriginDeps struct {
	Origin NodeID
	Upto   uint64   // highest sequence that was decided at the origin of the transaction
	Except []uint64 // those up to Upto that were not, ascending
}

// Covers reports whether the transaction that carries d may have seen what g did.
func (d Deps) Covers(g GID) bool {
	for _, o := range d {
		if o.Origin != g.Origin {
			continue
		}
		if g.Seq > o.Upto {
			return false
		}
		for _, s := range o.Except {
			if s == g.Seq {
				return false
			}
		}
		return true
	}
	return false
}

// Follower is told how the spill file of a transaction grows while the transaction still runs. The file is only appended to.
// One goroutine makes the calls, and none of them blocks.
type Follower interface {
	// Grew reports that the first size bytes of the file can be read.
	Grew(size int64)
	// RolledBack reports that the frames of a subtransaction do not count.
	RolledBack(subxid uint32)
	// Ended is the last call. If complete, the file is a whole payload and durable; otherwise it is removed.
	Ended(complete bool)
}

// FootprintPrefix is the prefix of a logical message whose content is a token, a blank, and a Footprint in JSON.
const FootprintPrefix = "mtm.footprint"

// Footprint is what a transaction locked or read without changing it. A transaction may emit several, which add up. Other nodes take
// the locks before they prepare it. Recovery skips them.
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

// In is a with names that differ from those of every other database. A table's own schema follows the last zero byte.
func (a Access) In(database DatabaseID) Access {
	if database == HomeDatabase {
		return a
	}
	qualified := func(tables []TableName) []TableName {
		tables = slices.Clone(tables)
		for i, t := range tables {
			if t != (TableName{}) {
				tables[i].Schema = strconv.FormatUint(uint64(database), 16) + "\x00" + t.Schema
			}
		}
		return tables
	}
	return Access{Reads: qualified(a.Reads), Writes: qualified(a.Writes)}
}

// DrawnPrefix is that of the logical message by which the gateway tells how far a transaction has drawn from sequences. Behind a token, its
// content is a JSON object of their positions by quoted name.
const DrawnPrefix = "mtm.drawn"
