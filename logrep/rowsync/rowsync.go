package rowsync

import (
	"context"
	"fmt"
	"slices"

	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/postgres"
)

const (
	maxRounds  = 6  // of batches, before one transaction mends the rest
	subBatches = 16 // that a batch is cut into after a collision, so that most of it goes through
)

// Node is the local PostgreSQL.
type Node struct{ cfg postgres.Config }

// New prepares to read and repair tables. It connects to nothing yet.
func New(cfg postgres.Config) *Node {
	cfg.Catalog = catalog.NewCatalog() // its own, because it is emptied for each transaction
	return &Node{cfg: cfg.WithDefaults()}
}

// Source is the table on the node whose rows are right.
type Source interface {
	Reader
	// Align takes a snapshot that has exactly the commits to the table that this node has, and returns what Snapshot.Take does.
	// The table is locked against writes on this node meanwhile.
	Align(ctx context.Context) (description string, err error)
	// Close ends the snapshot.
	Close()
}

// Job is the repair of one table.
type Job struct {
	Table    string // named as in SQL
	DryRun   bool   // only count
	Open     func(context.Context) (Source, error)
	Progress func(Counts) // after each batch
}

// repair is a Job that runs.
type repair struct {
	Job
	node   *Node
	writer *writer
	done   Counts
}

// Repair makes a table equal to the source's, and returns what it has changed, also with an error. The caller must not run two at once.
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
	err = repeat(func() (bool, error) { return r.atOnce(ctx) })
	return r.done, err
}

// repeat runs a transaction again while its failures teach the executor something.
func repeat(try func() (lesson bool, err error)) error {
	for n := 0; ; n++ {
		if lesson, err := try(); !lesson || n == maxLessons {
			return err
		}
	}
}

// round is a table that is open on both nodes.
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

// align takes both snapshots. The table must be locked.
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

// inBatches is one round. It returns how many differences it has left.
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

// mendApart mends a batch, or after a collision those parts of it that have none.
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

// mend commits those differences of a batch that no client has overtaken, and returns how many they are.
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

// atOnce compares and mends in one transaction. All deletions come first, so no row collides with one that is to go.
func (r *repair) atOnce(ctx context.Context) (lesson bool, err error) {
	o, err := r.open(ctx)
	if err != nil {
		return false, err
	}
	defer o.close()
	done := r.done
	lesson, err = r.writer.locked(ctx, o.local.name, func(ctx context.Context) error {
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
	return lesson, err
}
