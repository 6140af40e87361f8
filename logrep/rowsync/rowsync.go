package rowsync

import (
	"context"
	"fmt"
	"slices"

	"mtm/logrep"
	"mtm/logrep/nodestate"
)

const (
	// maxRounds is how often a repair compares the table and fixes it in small batches, before it fixes the remaining rows in one transaction.
	maxRounds  = 6
	subBatches = 16 // subBatches is how many pieces a batch is split into after a unique or exclusion violation, so that most of it succeeds.
)

// Node reads and repairs tables in this node's PostgreSQL.
type Node struct {
	cfg     logrep.Config
	salvage bool
}

// New returns a Node for the PostgreSQL in cfg. It opens no connection yet.
func New(cfg logrep.Config) *Node {
	cfg.Catalog = nodestate.NewCatalog() // A repair needs its own Catalog, because it clears the cache for each transaction.
	return &Node{cfg: cfg.WithDefaults()}
}

// Source reads the table on the node that has the correct rows.
type Source interface {
	Reader
	// Align takes a snapshot on the source that contains exactly the commits to the table that this node has. It returns the table's description,
	// like Snapshot.Take. The caller keeps the local table locked against writes meanwhile.
	Align(ctx context.Context) (description string, err error)
	// Close ends the snapshot.
	Close()
}

// Job describes the repair of one table.
type Job struct {
	Table    string // Table is the table's name as written in SQL.
	DryRun   bool   // DryRun makes the repair only count the differences, without changing rows.
	Open     func(context.Context) (Source, error)
	Progress func(Counts) // Progress is called after each batch, with the totals so far.
}

// repair is the state of one running repair, which makes a local table equal to another node's copy.
type repair struct {
	Job
	node   *Node
	writer *writer
	done   Counts
}

// Repair makes a local table equal to the source's. It returns the counts of changed rows even with an error. The caller must not run
// two repairs at once.
func (n *Node) Repair(ctx context.Context, job Job) (Counts, error) {
	w, err := n.openWriter(ctx)
	if err != nil {
		return Counts{}, err
	}
	defer w.session.Close()
	r := &repair{Job: job, node: n, writer: w}
	for range maxRounds {
		before := r.done
		left, err := r.inBatches(ctx)
		if err != nil || left == 0 {
			return r.done, err
		}
		if r.done == before {
			break
		}
	}
	err = repeat(func() (bool, error) { return r.inOneTransaction(ctx) })
	return r.done, err
}

// repeat calls try again as long as try reports that a retry may succeed, up to maxRetries times, and returns the last error.
func repeat(try func() (retry bool, err error)) error {
	for n := 0; ; n++ {
		if retry, err := try(); !retry || n == maxRetries {
			return err
		}
	}
}

// round holds the local and the source reader of a table, for one pass of comparing and repairing.
type round struct {
	local  *Snapshot
	source Source
}

func (r *repair) open(ctx context.Context) (round, error) {
	source, err := r.Open(ctx)
	if err != nil {
		return round{}, err
	}
	local, err := r.node.Open(ctx, r.Table)
	if err != nil {
		source.Close()
	}
	return round{local, source}, err
}

func (o round) close() {
	o.source.Close()
	o.local.Close()
}

// align takes snapshots of the table that contain the same commits, here and on the node that has the correct rows (the source). It fails if the
// table's columns differ between the two nodes. The local table must be locked against writes.
func (o round) align(ctx context.Context) error {
	there, err := o.source.Align(ctx)
	if err != nil {
		return err
	}
	here, err := o.local.Take(ctx)
	if err == nil && here != there {
		err = fmt.Errorf("its columns are (%.500s) here and (%.500s) on the source: give the node a fresh copy with mtmctl reinit", here, there)
	}
	return err
}

// inBatches compares the table once, and repairs the differences in one transaction per batch. It returns how many differences it had to skip.
func (r *repair) inBatches(ctx context.Context) (left int, err error) {
	o, err := r.open(ctx)
	if err != nil {
		return 0, err
	}
	defer o.close()
	if _, err := r.writer.locked(ctx, o.local.name, o.align); err != nil {
		return 0, err
	}
	c, err := compare(ctx, o.local, o.source)
	if err != nil {
		return 0, err
	}
	err = c.eachBatch(ctx, func(batch []difference) error {
		defer func() { r.Progress(r.done) }()
		if r.DryRun {
			r.done.add(batch)
			return nil
		}
		if err := c.fetch(ctx, batch); err != nil {
			return err
		}
		mended, err := r.mendApart(ctx, o.local, batch)
		left += len(batch) - mended
		return err
	})
	return left, err
}

// mendApart repairs a batch, and returns how many differences it fixed. After a unique or exclusion violation, it splits the batch, and skips the
// pieces that fail in the same way.
func (r *repair) mendApart(ctx context.Context, local *Snapshot, batch []difference) (mended int, err error) {
	if mended, err = r.mend(ctx, local, batch); !collides(err) {
		return mended, err
	}
	for part := range slices.Chunk(batch, (len(batch)+subBatches-1)/subBatches) {
		n, err := r.mend(ctx, local, part)
		if mended += n; err != nil && !collides(err) {
			return mended, err
		}
	}
	return mended, nil
}

// mend repairs, in one transaction, the differences in batch whose local row no client has changed since the snapshot. It returns their number.
func (r *repair) mend(ctx context.Context, local *Snapshot, batch []difference) (int, error) {
	var kept []difference
	err := repeat(func() (bool, error) {
		return r.writer.locked(ctx, local.name, func(ctx context.Context) (err error) {
			if kept, err = r.writer.unchanged(ctx, local, batch); err != nil {
				return err
			}
			ctids, rows := split(kept)
			return r.writer.mend(ctx, local, ctids, rows)
		})
	})
	if err != nil {
		return 0, err
	}
	r.done.add(kept)
	return len(kept), nil
}

// inOneTransaction compares and repairs the whole table without releasing its lock. All deletes come first, so that no inserted row conflicts with
// one that is about to be deleted.
func (r *repair) inOneTransaction(ctx context.Context) (retry bool, err error) {
	o, err := r.open(ctx)
	if err != nil {
		return false, err
	}
	defer o.close()
	done := r.done
	retry, err = r.writer.locked(ctx, o.local.name, func(ctx context.Context) error {
		if err := o.align(ctx); err != nil {
			return err
		}
		c, err := compare(ctx, o.local, o.source)
		if err != nil {
			return err
		}
		err = c.eachBatch(ctx, func(batch []difference) error {
			done.add(batch)
			ctids, _ := split(batch)
			return r.writer.mend(ctx, o.local, ctids, nil)
		})
		if err != nil {
			return err
		}
		return c.eachBatch(ctx, func(batch []difference) error {
			if err := c.fetch(ctx, batch); err != nil {
				return err
			}
			_, rows := split(batch)
			return r.writer.mend(ctx, o.local, nil, rows)
		})
	})
	if err == nil {
		r.done = done
	}
	return retry, err
}
