package rowclaim

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"mtm/internal/mtm"
	"mtm/logrep"
	"mtm/logrep/internal/wal"
)

// quickLimit bounds a query for the keys of locked rows in the shared session, where other requests may be queued behind it. A query that takes
// longer is repeated in a separate session, and so are later ones for the same table, until it is fast again.
const quickLimit = 250 * time.Millisecond

// maxSlow bounds how many tables are remembered as slow to query for the keys of locked rows, and so are queried in a separate session. At the limit,
// all of them are forgotten.
const maxSlow = 1000

// Namer finds the keys of locked rows. It is safe for concurrent use.
//
// The owner of a table can make queries on it slow. So slow tables and searches use a separate session, where they do not delay the rest.
type Namer struct {
	quick, slow *lane

	mu sync.Mutex
	// slowFiles has the data files of the tables whose last query for row keys was slow. They are queried in a separate session, so as not to delay
	// others.
	slowFiles map[wal.File]bool
}

// NewNamer returns a Namer, which translates the TIDs of locked rows to key hashes that are valid on all nodes. It works only while Run is running.
func NewNamer(cfg logrep.Config) *Namer {
	return &Namer{quick: newLane(cfg, quickLimit), slow: newLane(cfg, queryLimit), slowFiles: map[wal.File]bool{}}
}

// Run runs the two database sessions that look up the keys of locked rows, for Name and Search, until ctx ends.
func (n *Namer) Run(ctx context.Context) {
	var other sync.WaitGroup
	other.Go(func() { n.slow.run(ctx) })
	n.quick.run(ctx)
	other.Wait()
}

// Name translates row locks from the TIDs that the WAL has to hashes of the rows' primary or unique keys, which are valid on all nodes. It keeps
// their order, and omits a lock that is no stronger than an earlier one on the same row. It also omits row versions that only the locking transaction
// sees, unreplicated tables, and the exclusively locked tables in exclusive. The result also names the tables of files. It is not whole if a table
// could not be read.
func (n *Namer) Name(ctx context.Context, locks []wal.TakenLock, files []wal.FileChanges, exclusive []uint32) (mtm.TakenRows, error) {
	places := map[wal.File][]wal.TID{}
	for _, f := range files {
		places[f.File] = nil
	}
	for _, l := range locks {
		places[l.File] = append(places[l.File], l.TID)
	}
	answers, taken := make(map[wal.File]answer, len(places)), mtm.TakenRows{Whole: true}
	for file, list := range places {
		a, err := n.ask(ctx, question{file: file, places: list, exclusive: exclusive})
		if err != nil {
			return mtm.TakenRows{}, err
		}
		answers[file], taken.Whole = a, taken.Whole && a.err == nil
	}
	for _, f := range files {
		if a := answers[f.File]; a.relation != 0 || a.err != nil { // then its name is EveryTable
			taken.Tables = append(taken.Tables, mtm.TakenTable{Name: a.table.Name, Changes: f.Changes})
		}
	}
	strongest := map[mtm.LockKey]mtm.LockMode{}
	for _, l := range locks {
		a, place := answers[l.File], l.TID.String()
		row := mtm.LockedRow{Key: mtm.LockKey{Table: a.table, Row: a.ids[place]}, Mode: l.Strength.Mode().Mode(), Relation: a.relation, Place: place}
		if row.Key.Row != 0 && row.Mode > strongest[row.Key] {
			strongest[row.Key], taken.Rows = row.Mode, append(taken.Rows, mtm.TakenRow{LockedRow: row, XID: l.XID, Earlier: l.Earlier})
		}
	}
	return taken, nil
}

func (n *Namer) ask(ctx context.Context, q question) (answer, error) {
	if !n.isSlow(q.file) {
		if a, err := n.quick.ask(ctx, q); err != nil || a.err == nil || a.took < quickLimit {
			return a, err
		}
		n.noteSlow(q.file, true)
	}
	a, err := n.slow.ask(ctx, q)
	if err == nil && a.took < quickLimit/2 {
		n.noteSlow(q.file, false)
	}
	return a, err
}

func (n *Namer) isSlow(file wal.File) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.slowFiles[file]
}

func (n *Namer) noteSlow(file wal.File, slow bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.slowFiles) >= maxSlow {
		clear(n.slowFiles)
	}
	if delete(n.slowFiles, file); slow {
		n.slowFiles[file] = true
	}
}

// Search finds the local TIDs of rows that other nodes have locked, from ids, the hashes of their keys. A hash has no index, so Search scans only the
// given number of pages around near, a row that a SKIP LOCKED statement has just been denied. Each result has the lock mode of near, which is the
// mode that the statement wants.
func (n *Namer) Search(ctx context.Context, near mtm.LockedRow, pages uint32, ids []mtm.RowID) (rows []mtm.LockedRow, err error) {
	texts := make([]string, len(ids))
	for i, id := range ids {
		texts[i] = idText(id)
	}
	a, err := n.slow.ask(ctx, question{search: [][]byte{fmt.Append(nil, near.Relation), []byte(near.Place), fmt.Append(nil, pages), array(texts)}})
	for place, id := range a.ids {
		near.Place, near.Key.Row = place, id
		rows = append(rows, near)
	}
	return rows, cmp.Or(err, a.err)
}

// idText formats id as the SQL function mtm.row_id_of does.
func idText(id mtm.RowID) string { return fmt.Sprintf("%016x", id) }
