package rowkeys

import (
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/logrep/internal/wal"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// This file spares the query for a locked row's key where the payload tells enough. logrep/DESIGN.md, "Locks that need no query", has the proofs.
//
//   - A lock is *named* if the transaction has also updated the row. The payload then has its key.
//   - A lock is *implied* if it is a foreign key's, on the parent of a row that the payload inserts. The other nodes take it by themselves.

// Payload is what capture has decoded of a transaction.
type Payload struct {
	// DDL is true if the transaction has DDL that the other nodes replay.
	DDL bool
	// Frames is nil if the transaction was streamed.
	Frames iter.Seq[payload.Frame]
	// Updates has the position in the WAL of each update among Frames, in their order.
	Updates []mtm.LSN
	// OnlyChecks is true if the transaction's code has no FOR KEY SHARE, so that all locks of that strength come from foreign keys.
	OnlyChecks bool
}

// written is what a payload does to one table.
type written struct {
	pgoutput.Relation
	inserts [][]byte // the bodies of the messages
	changes bool     // it also updates or deletes rows
}

// update is the message of an UPDATE.
type update struct {
	of   *written
	body []byte
}

// rows is the index of a payload's changes.
type rows struct {
	parser  pgoutput.Parser
	tables  map[uint32]*written // by OID
	updates map[mtm.LSN]update
}

// index returns nil if the payload has anything that makes the proofs invalid: a TRUNCATE, or two definitions of one table.
func (p Payload) index() (*rows, error) {
	r, positions := &rows{tables: map[uint32]*written{}, updates: map[mtm.LSN]update{}}, p.Updates
	for f := range p.Frames {
		id, _ := pgoutput.RelationID(f.Body)
		switch of := r.tables[id]; {
		case f.Kind == 'M':
		case f.Kind == 'R' && of == nil:
			m, err := r.parser.Parse(f.Kind, f.Body)
			if err != nil {
				return nil, err
			}
			r.tables[id] = &written{Relation: m.(pgoutput.Relation)}
		case f.Kind == 'I' && of != nil:
			of.inserts = append(of.inserts, f.Body)
		case f.Kind == 'U' && of != nil && len(positions) > 0:
			of.changes, r.updates[positions[0]], positions = true, update{of, f.Body}, positions[1:]
		case f.Kind == 'D' && of != nil:
			of.changes = true
		default:
			return nil, nil
		}
	}
	return r, nil
}

// spared says which locks need no query.
type spared struct {
	named   map[wal.File]map[wal.TID]bool
	implied map[wal.File]bool // all its locks FOR KEY SHARE are
	locks   []mtm.RowLocks    // the named ones
}

// spare finds those of a transaction's locks that need no query. It asks PostgreSQL only for definitions that are not cached.
func (d *Definitions) spare(ctx context.Context, conn *pgconn.PgConn, txn *wal.Transaction, locks []wal.FileLocks, p Payload) (s spared, _ error) {
	r, err := p.index()
	if r == nil {
		return s, err
	}
	s.named = map[wal.File]map[wal.TID]bool{}
	for _, l := range locks {
		if err := s.name(r, l, txn); err != nil {
			return s, err
		}
	}
	if !p.OnlyChecks || !slices.ContainsFunc(locks, hasKeyShare) {
		return s, nil
	}
	tallies := txn.Tallies()
	if known, err := d.define(ctx, conn, slices.Collect(maps.Keys(tallies)), slices.Collect(maps.Keys(r.tables))); !known {
		return s, err
	}
	s.implied, err = d.implied(r, tallies)
	return s, err
}

// rest returns the locks whose keys must be read. It reuses the memory of locks.
func (s spared) rest(locks []wal.FileLocks) []wal.FileLocks {
	for i, l := range locks {
		locks[i].Rows = slices.DeleteFunc(l.Rows, func(lock wal.RowLock) bool {
			return s.named[l.File][lock.TID] || s.implied[l.File] && lock.Strength == wal.KeyShare
		})
	}
	return slices.DeleteFunc(locks, func(l wal.FileLocks) bool { return len(l.Rows) == 0 && !l.Partial })
}

// name takes the keys of rows that are locked FOR UPDATE from their last updates. An update covers any weaker lock. The other nodes take the lock
// after the payload's changes, so the new key is the one that finds the row.
func (s *spared) name(r *rows, locks wal.FileLocks, txn *wal.Transaction) error {
	if len(r.updates) == 0 || !slices.ContainsFunc(locks.Rows, func(l wal.RowLock) bool { return l.Strength == wal.Update }) {
		return nil
	}
	last, named := txn.LastUpdates(locks.File), map[wal.TID]bool{}
	s.named[locks.File] = named
	for _, lock := range locks.Rows {
		u, updated := r.updates[last[lock.TID]]
		if !updated || lock.Strength != wal.Update || u.of.Identity != 'd' && u.of.Identity != 'i' {
			continue
		}
		m, err := r.parser.Parse('U', u.body)
		if err != nil {
			return err
		}
		if columns, key := u.of.identity(m.(*pgoutput.Update).New); key != nil {
			named[lock.TID] = true
			s.locks = payload.AddRowLocks(s.locks, mtm.RowLocks{
				TableName: mtm.TableName{Schema: u.of.Schema, Name: u.of.Name}, Mode: lock.Strength.Mode(), Columns: columns, Keys: [][]string{key},
			})
		}
	}
	return nil
}

// identity returns the columns of the replica identity, and their values in row. Both are nil if the row lacks one, as it does a value in TOAST.
func (w *written) identity(row pgoutput.Tuple) (columns, key []string) {
	for i, c := range w.Columns {
		if !c.Key {
			continue
		}
		if i >= len(row) || row[i].Kind != pgoutput.Text {
			return nil, nil
		}
		columns, key = append(columns, c.Name), append(key, string(row[i].Data))
	}
	return columns, key
}

// parentKey is a unique key to which foreign keys refer.
type parentKey struct {
	Parent  uint32
	Columns string // the numbers of the parent's columns
}

// implied returns the files in which the transaction has locked no row but the parents of the rows that it has inserted.
func (d *Definitions) implied(r *rows, tallies map[wal.File]wal.Tally) (map[wal.File]bool, error) {
	parents, uncounted, err := d.references(r)
	implied := map[wal.File]bool{}
	for key, values := range parents {
		var files []wal.File
		left := len(values)
		for file, tally := range tallies {
			tables := d.tables[file]
			if !slices.Contains(tables, key.Parent) {
				continue
			}
			if files, left = append(files, file), left-tally.Locks; tally.Rekeyed || slices.ContainsFunc(tables, func(t uint32) bool { return uncounted[t] }) {
				left = -1
			}
		}
		for _, file := range files {
			implied[file] = implied[file] || left == 0
		}
	}
	return implied, err
}

// references returns the distinct values by which the inserted rows refer to each key. uncounted has the parents of all other foreign keys of the
// written tables: the payload does not show which rows their checks have locked.
func (d *Definitions) references(r *rows) (parents map[parentKey]map[string]bool, uncounted map[uint32]bool, _ error) {
	parents, uncounted = map[parentKey]map[string]bool{}, map[uint32]bool{}
	for oid, table := range r.tables {
		for _, fk := range d.keys[oid] {
			columns := table.positions(fk.Children)
			if !fk.Countable || table.changes || columns == nil {
				uncounted[fk.Parent] = true
				continue
			}
			if parents[fk.parentKey] == nil {
				parents[fk.parentKey] = map[string]bool{}
			}
			for _, body := range table.inserts {
				m, err := r.parser.Parse('I', body)
				if err != nil {
					return nil, nil, err
				}
				if value, refers := reference(m.(*pgoutput.Insert).New, columns); refers {
					parents[fk.parentKey][value] = true
				}
			}
		}
	}
	return parents, uncounted, nil
}

// positions returns where a row has the named columns, or nil if it lacks one.
func (w *written) positions(names []string) (at []int) {
	for _, name := range names {
		i := slices.IndexFunc(w.Columns, func(c pgoutput.Column) bool { return c.Name == name })
		if i < 0 {
			return nil
		}
		at = append(at, i)
	}
	return at
}

// reference joins the values of a foreign key. A key with a NULL refers to no row.
func reference(row pgoutput.Tuple, columns []int) (value string, refers bool) {
	for _, i := range columns {
		if i >= len(row) || row[i].Kind != pgoutput.Text {
			return "", false
		}
		value += string(row[i].Data) + "\x00"
	}
	return value, true
}
