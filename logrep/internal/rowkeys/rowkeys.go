// Package rowkeys turns a transaction's row locks, which the write-ahead log identifies by file and TID, into footprints: tables by name and
// rows by key, so that other nodes can lock them.
//
// Most locks need no query (implied.go). It reads the keys of the others in a session of its own while the transaction is prepared or held open, so it sees the rows and definitions as they were
// before the transaction. Where it cannot determine a key, the footprint locks the whole table: a lock may grow, but is never lost.
package rowkeys

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

const (
	// batchRows is how many locked rows one query reads the keys of, and how many one message (mtm.Footprint) tells the other nodes to lock.
	batchRows = 10_000
	// queryLimit bounds a query for the keys of locked rows. Planning it may run a function of the table's owner, and this node's commits wait
	// meanwhile.
	queryLimit = 3 * time.Second
	// beginLimit bounds the steps around reading the keys of locked rows that run no user's code, such as connecting and taking the snapshot.
	beginLimit = 20 * time.Second
)

// Finder finds the keys of locked rows. It connects on first use, and is not safe for concurrent use.
type Finder struct {
	cfg  postgres.Config
	conn *pgconn.PgConn
	// runners has the OIDs of the tables in which keys of locked rows were read. Planning a read may call the table owner's functions, so it goes
	// through a SECURITY DEFINER procedure of that role. The value is true after an attempt to create that procedure once for all later reads.
	runners map[uint32]bool
	known   definitions
}

// NewFinder returns a Finder that is not connected yet. Call Close to end its session.
func NewFinder(cfg postgres.Config) *Finder { return &Finder{cfg: cfg, known: newDefinitions()} }

// Close ends the session, if there is one. The Finder may be used again.
func (f *Finder) Close() {
	if f.conn != nil {
		postgres.CloseConn(f.conn)
		f.conn = nil
	}
}

// Footprints calls emit with the locks that other nodes must take for the row locks of transaction xid. log must have read past the
// transaction's last record. An *mtm.Error means that the transaction is refused.
func (f *Finder) Footprints(ctx context.Context, log *wal.Reader, xid uint32, p Payload, emit func(mtm.Footprint) error) (err error) {
	txn := log.Transaction(xid)
	if txn == nil {
		return nil
	}
	locks := txn.RowLocks()
	if len(locks) == 0 {
		return nil
	}
	defer func() {
		if err != nil {
			f.Close()
		}
	}()
	s, err := f.spare(ctx, txn, locks, p)
	if err == nil && len(s.locks) > 0 {
		err = emit(mtm.Footprint{Rows: s.locks})
	}
	if locks = s.rest(locks); err != nil || len(locks) == 0 {
		return err
	}
	tables, flushed, err := f.begin(ctx, txn, locks, p.DDL)
	if err != nil {
		return err
	}
	// Other transactions may update a row that is locked FOR KEY SHARE, which changes its TID. Read the WAL up to flushed, to learn the TID at which
	// the query for the row's key will see it.
	if slices.ContainsFunc(locks, hasKeyShare) {
		if err := log.CatchUp(ctx, flushed); err != nil {
			return err
		}
		locks = s.rest(txn.RowLocks())
	}
	for _, t := range tables {
		if err := f.lockTable(ctx, t, locks, emit); err != nil {
			return err
		}
	}
	return f.end(ctx)
}

func hasKeyShare(locks wal.FileLocks) bool {
	return slices.ContainsFunc(locks.Rows, func(l wal.RowLock) bool { return l.Strength == wal.KeyShare })
}

// lockTable emits the locks that the other nodes must take for the transaction's row locks in table t: the rows by their keys, or the whole table in
// EXCLUSIVE mode if the rows cannot all be identified.
func (f *Finder) lockTable(ctx context.Context, t table, all []wal.FileLocks, emit func(mtm.Footprint) error) error {
	whole := mtm.Footprint{Tables: []mtm.TableLock{{TableName: t.TableName, Mode: mtm.LockExclusive}}}
	at := slices.IndexFunc(all, func(l wal.FileLocks) bool { return l.File.Node == t.Node && l.File.Tablespace == t.Tablespace })
	if t.Altered || at >= 0 && (all[at].Partial || !f.inSnapshot()) {
		return emit(whole)
	}
	if at < 0 {
		return nil
	}
	for batch := range slices.Chunk(all[at].Rows, batchRows) {
		found, err := f.read(ctx, t, batch)
		if err != nil {
			f.cfg.Log.Debug("could not read the keys of locked rows; other nodes lock the table", "table", t.Schema+"."+t.Name, logkey.Error, err)
			return emit(whole)
		}
		rows, complete := t.rowLocks(batch, found, all[at].Untraced)
		if !complete {
			return emit(whole)
		}
		if len(rows) > 0 {
			if err := emit(mtm.Footprint{Rows: rows}); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// rowLocks converts row locks from TIDs to values of a unique key, by which other nodes can lock the same rows, grouped by key columns and strength.
// found has the key values of the rows that existed before the transaction; only those need locks. complete is false if such a row may be locked but
// cannot be identified, for example because it has no unique key without a NULL.
func (t table) rowLocks(locks []wal.RowLock, found map[string]row, untraced bool) (rows []mtm.RowLocks, complete bool) {
	for _, lock := range locks {
		values, existed := found[lock.TID.String()]
		if !existed {
			if untraced && lock.Strength == wal.Update {
				return nil, false
			}
			continue
		}
		columns, key := t.keyOf(values)
		if key == nil {
			return nil, false
		}
		rows = payload.AddRowLocks(rows, mtm.RowLocks{TableName: t.TableName, Mode: lock.Strength.Mode(), Columns: columns, Keys: [][]string{key}})
	}
	return rows, true
}

// keyOf returns the columns and values of the first of the table's keys in which the row has no NULL, or nil if there is no such key.
func (t table) keyOf(values row) (columns, key []string) {
	for _, columns := range t.Keys {
		own := values[:len(columns)]
		if values = values[len(columns):]; slices.Contains(own, nil) {
			continue
		}
		for _, value := range own {
			key = append(key, *value)
		}
		return columns, key
	}
	return nil, nil
}
