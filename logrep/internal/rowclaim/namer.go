package rowclaim

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"mtm"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

// quickLimit bounds a query that others may be waiting behind.
const quickLimit = 250 * time.Millisecond

// maxSlow bounds the tables that are known to be slow. Beyond it all are forgotten.
const maxSlow = 1000

// Namer finds the keys of locked rows. It is safe for concurrent use.
//
// The owner of a table can make its queries slow. So those that take long, and searches, have a session apart from the rest.
type Namer struct {
	quick, slow *lane

	mu        sync.Mutex
	slowFiles map[wal.File]bool // their last query has taken long
}

// NewNamer makes one that answers while Run runs.
func NewNamer(cfg postgres.Config) *Namer {
	return &Namer{quick: newLane(cfg, quickLimit), slow: newLane(cfg, queryLimit), slowFiles: map[wal.File]bool{}}
}

// Run answers until ctx ends.
func (n *Namer) Run(ctx context.Context) {
	var other sync.WaitGroup
	other.Go(func() { n.slow.run(ctx) })
	n.quick.run(ctx)
	other.Wait()
}

// Name gives the rows of locks in their order, but for a lock that adds nothing to an earlier one. It leaves out versions that only their
// transaction sees, tables that are not replicated, and those that it has locked exclusively. whole is false if a table could not be read.
func (n *Namer) Name(ctx context.Context, locks []wal.TakenLock, exclusive []uint32) (rows []mtm.TakenRow, whole bool, err error) {
	places := map[wal.File][]wal.TID{}
	for _, l := range locks {
		places[l.File] = append(places[l.File], l.TID)
	}
	answers := make(map[wal.File]answer, len(places))
	whole = true
	for file, list := range places {
		a, err := n.ask(ctx, question{file: file, places: list, exclusive: exclusive})
		if err != nil {
			return nil, false, err
		}
		answers[file], whole = a, whole && a.err == nil
	}
	strongest := map[mtm.LockKey]mtm.LockMode{}
	for _, l := range locks {
		a, place := answers[l.File], l.TID.String()
		row := mtm.LockedRow{Key: mtm.LockKey{Table: a.table, Row: a.ids[place]}, Mode: l.Strength.Mode().Mode(), Relation: a.relation, Place: place}
		if row.Key.Row != 0 && row.Mode > strongest[row.Key] {
			strongest[row.Key], rows = row.Mode, append(rows, mtm.TakenRow{LockedRow: row, XID: l.XID, Earlier: l.Earlier})
		}
	}
	return rows, whole, nil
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

// Search gives those rows with one of the ids that lie within so many pages of near, each in its mode.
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

// idText is as mtm.row_id_of gives it.
func idText(id mtm.RowID) string { return fmt.Sprintf("%016x", id) }
