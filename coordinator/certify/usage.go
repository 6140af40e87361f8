package certify

import "mtm/internal/mtm"

// maxTables bounds how many tables the check for serialization conflicts remembers by name, each with the last transaction that read it, or that
// wrote it. Beyond that number, the latest transaction is assumed to have used every table, which can only cause more serialization failures.
const maxTables = 4096

// anyTable, the zero table name, is a wildcard: a read or write of it counts as a read or write of every table.
var anyTable mtm.TableName

// everything reads and writes every table. It is assumed for a transaction whose tables are unknown.
var everything = mtm.Access{Reads: []mtm.TableName{anyTable}, Writes: []mtm.TableName{anyTable}}

// stamp names the last transaction that read or wrote a table, and the logical time at which its commit became visible here. A transaction with an
// older snapshot has missed that commit, and may conflict with it.
type stamp struct {
	gid mtm.GID
	at  Mark
}

// usage records the last transaction that accessed each table, for one kind of access: either reads or writes.
type usage struct {
	tables map[mtm.TableName]stamp
	last   stamp
}

func (u *usage) add(table mtm.TableName, s stamp) {
	if len(u.tables) >= maxTables {
		u.forgetNames()
	}
	if u.tables == nil {
		u.tables = map[mtm.TableName]stamp{}
	}
	u.tables[table], u.last = s, s
}

// forgetNames discards which transaction last used which table. Checks for serialization conflicts then assume that the latest of those
// transactions used every table, which misses no conflict.
func (u *usage) forgetNames() {
	if len(u.tables) > 0 {
		u.tables = map[mtm.TableName]stamp{anyTable: u.last}
	}
}

// after looks for a recorded transaction that used one of tables, and became visible after the logical time since. A transaction whose snapshot
// dates from since did not see that one, so the two have a serialization conflict, which is returned.
func (u *usage) after(since Mark, tables []mtm.TableName) (Conflict, bool) {
	for _, table := range tables {
		if s := u.tables[table]; s.at > since {
			return Conflict{With: s.gid, Table: table}, true
		}
		s := u.tables[anyTable]
		if table == anyTable {
			s = u.last
		}
		if s.at > since {
			return Conflict{With: s.gid}, true
		}
	}
	return Conflict{}, false
}

// summary records which tables a set of transactions read and wrote.
type summary struct{ reads, writes usage }

// summarize returns the summary of one transaction in flight, which no snapshot sees yet.
func summarize(gid mtm.GID, access mtm.Access) summary {
	var s summary
	for _, table := range access.Reads {
		s.reads.add(table, stamp{gid, never})
	}
	for _, table := range access.Writes {
		s.writes.add(table, stamp{gid, never})
	}
	return s
}

// merge adds the accesses in other to s, and marks them as having become visible at the time at.
func (s *summary) merge(other summary, at Mark) {
	for table, use := range other.reads.tables {
		s.reads.add(table, stamp{use.gid, at})
	}
	for table, use := range other.writes.tables {
		s.writes.add(table, stamp{use.gid, at})
	}
}

func (s *summary) forgetNames() {
	s.reads.forgetNames()
	s.writes.forgetNames()
}

// conflict finds a read-write dependency, in either direction, with a transaction that became visible after since.
func (s *summary) conflict(since Mark, access mtm.Access) (Conflict, bool) {
	if c, found := s.writes.after(since, access.Reads); found {
		return c, true
	}
	return s.reads.after(since, access.Writes)
}
