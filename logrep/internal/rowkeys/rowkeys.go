// Package rowkeys turns a transaction's row locks, which the write-ahead log identifies by file and TID, into footprints: tables by name and
// rows by key, so that other nodes can lock them.
//
// Most locks need no query (implied.go). It reads the keys of the others in a session of its own while the transaction is prepared or held open, so it
// sees the rows and definitions as they were before the transaction. Where it cannot determine a key, the footprint locks the whole table: a
// lock may grow, but is never lost.
package rowkeys

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/logrep"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
	"mtm/logrep/payload"
)

const (
	// batchRows is how many locked rows one query reads the keys of, and how many one message (mtm.Footprint) tells the other nodes to lock.
	batchRows = 10_000
	// fewRows is how many locked rows a transaction may have whose keys are read together with those of others.
	fewRows = 150
	// queryLimit bounds a query for the keys of locked rows. Planning it may run a function of the table's owner, and commits wait meanwhile.
	queryLimit = 3 * time.Second
	// beginLimit bounds the steps around reading the keys of locked rows that run no user's code, such as connecting and taking the snapshot.
	beginLimit = 20 * time.Second
)

// Finder finds the keys of locked rows. It connects on first use, and is not safe for concurrent use.
type Finder struct {
	cfg  logrep.Config
	conn *pgconn.PgConn
	// runners has the OIDs of the tables in which keys of locked rows were read. Planning a read may call the table owner's functions, so it goes
	// through a SECURITY DEFINER procedure of that role. The value is true after an attempt to create that procedure once for all later reads.
	runners map[uint32]bool
}

// NewFinder returns a Finder that is not connected yet. Call Close to end its session.
func NewFinder(cfg logrep.Config) *Finder { return &Finder{cfg: cfg} }

// Close ends the session, if there is one. The Finder may be used again.
func (f *Finder) Close() {
	if f.conn != nil {
		postgres.CloseConn(f.conn)
		f.conn = nil
	}
}

// Locks are the row locks of one transaction.
type Locks struct {
	// Named are those whose keys the payload has.
	Named []mtm.RowLocks

	txn    *wal.Transaction
	spared spared
	unread []wal.FileLocks // those whose keys a Finder must read
	own    alterations
}

// alterations is what a transaction has done to definitions.
type alterations struct {
	ddl       bool
	exclusive []uint32
	catalogs  []uint32  // the filenodes of the catalog rows that it has updated
	places    []wal.TID // and their TIDs
}

// Locks returns the row locks of txn that the other nodes must be told, or nil if there are none. The WAL must have been read past the
// transaction's last record. conn is a superuser's session, for definitions that are not cached. An *mtm.Error refuses the transaction.
func (d *Definitions) Locks(ctx context.Context, conn *pgconn.PgConn, txn *wal.Transaction, p Payload) (_ *Locks, err error) {
	all := txn.RowLocks()
	if len(all) == 0 {
		return nil, nil
	}
	l := &Locks{txn: txn, own: alterations{ddl: p.DDL, exclusive: txn.Exclusive()}}
	entries, whole := txn.CatalogLog()
	if !whole {
		return nil, errTooManyWrites
	}
	for _, e := range entries {
		if e.Op == wal.Updated {
			l.own.catalogs, l.own.places = append(l.own.catalogs, e.File.Node), append(l.own.places, e.Old)
		}
	}
	if p.Frames != nil && l.plain() && !slices.ContainsFunc(all, func(l wal.FileLocks) bool { return l.Partial }) {
		l.spared, err = d.spare(ctx, conn, txn, all, p)
	}
	l.Named, l.unread = l.spared.locks, l.spared.rest(all)
	return l, err
}

func (l *Locks) plain() bool { return !l.own.ddl && len(l.own.exclusive) == 0 }

// Unread reports whether a Finder must read keys for l, which may be nil.
func (l *Locks) Unread() bool { return l != nil && len(l.unread) > 0 }

// Few reports whether ReadAll takes l.
func (l *Locks) Few() bool {
	rows := 0
	for _, file := range l.unread {
		rows += len(file.Rows)
	}
	return l.plain() && rows <= fewRows
}

// CatchUp reads the WAL up to flushed, which it may do over conn, and calls then while nobody else uses the reader.
type CatchUp func(ctx context.Context, conn *pgconn.PgConn, flushed mtm.LSN, then func()) error

// Read calls emit with the locks that the other nodes must take for the unread ones of l.
func (f *Finder) Read(ctx context.Context, catchUp CatchUp, l *Locks, emit func(mtm.Footprint) error) error {
	return f.eachTable(ctx, catchUp, []*Locks{l}, func(t table) error {
		return t.lock(ctx, l.unread, emit, func(batch []wal.RowLock) map[string]row {
			if !f.inSnapshot() {
				return nil
			}
			found, err := f.read(ctx, t, batch)
			if err != nil {
				f.cfg.Log.Debug("could not read the keys of locked rows; other nodes lock the table", "table", t.Schema+"."+t.Name, logkey.Err, err)
			}
			return found
		})
	})
}

// ReadAll is Read for several transactions with Few locks, which share one query for each table. It fails if any query does.
func (f *Finder) ReadAll(ctx context.Context, catchUp CatchUp, all []*Locks) ([][]mtm.Footprint, error) {
	footprints := make([][]mtm.Footprint, len(all))
	return footprints, f.eachTable(ctx, catchUp, all, func(t table) error {
		var rows []wal.RowLock
		for _, l := range all {
			rows = append(rows, t.locksIn(l.unread).Rows...)
		}
		found, err := f.read(ctx, t, rows)
		for i := 0; i < len(all) && err == nil; i++ {
			err = t.lock(ctx, all[i].unread, func(one mtm.Footprint) error {
				footprints[i] = append(footprints[i], one)
				return nil
			}, func([]wal.RowLock) map[string]row { return found })
		}
		return err
	})
}

// eachTable calls do, under one snapshot, for each replicated table in which any of all has unread locks. Only the first may have altered any.
func (f *Finder) eachTable(ctx context.Context, catchUp CatchUp, all []*Locks, do func(table) error) (err error) {
	defer func() {
		if err != nil {
			f.Close()
		}
	}()
	var files []wal.File
	shares := false
	for _, l := range all {
		for _, in := range l.unread {
			if shares = shares || hasKeyShare(in); !slices.Contains(files, in.File) {
				files = append(files, in.File)
			}
		}
	}
	tables, flushed, err := f.begin(ctx, files, all[0].own)
	// Other transactions may update a row that is locked FOR KEY SHARE, which changes its TID. Read the WAL up to flushed, to learn the TID at which
	// the query for the row's key will see it.
	if err == nil && shares {
		err = catchUp(ctx, f.conn, flushed, func() {
			for _, l := range all {
				l.unread = l.spared.rest(l.txn.RowLocks())
			}
		})
	}
	for i := 0; i < len(tables) && err == nil; i++ {
		err = do(tables[i])
	}
	if err != nil {
		return err
	}
	return f.end(ctx)
}

func hasKeyShare(locks wal.FileLocks) bool {
	return slices.ContainsFunc(locks.Rows, func(l wal.RowLock) bool { return l.Strength == wal.KeyShare })
}

// locksIn returns those of a transaction's locks that are in t.
func (t table) locksIn(all []wal.FileLocks) wal.FileLocks {
	if at := slices.IndexFunc(all, func(l wal.FileLocks) bool { return l.File.Node == t.Node && l.File.Tablespace == t.Tablespace }); at >= 0 {
		return all[at]
	}
	return wal.FileLocks{}
}

// lock emits the locks that the other nodes must take for a transaction's row locks in t: the rows by their keys, or the whole table in EXCLUSIVE
// mode if the rows cannot all be identified. read returns nil if it fails.
func (t table) lock(ctx context.Context, all []wal.FileLocks, emit func(mtm.Footprint) error, read func([]wal.RowLock) map[string]row) error {
	whole, locks := mtm.Footprint{Tables: []mtm.TableLock{{TableName: t.TableName, Mode: mtm.LockExclusive}}}, t.locksIn(all)
	if t.Altered && (t.Node == 0 || len(locks.Rows) > 0) || locks.Partial {
		return emit(whole)
	}
	for batch := range slices.Chunk(locks.Rows, batchRows) {
		found := read(batch)
		rows, complete := t.rowLocks(batch, found, locks.Untraced)
		if found == nil || !complete {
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
