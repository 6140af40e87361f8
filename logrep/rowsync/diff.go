package rowsync

import (
	"cmp"
	"context"

	"mtm/internal/compare/rowdigest"
	"mtm/internal/process/contain"
)

// A batch of differing rows ends when it reaches either of these limits. A single row may exceed batchBytes.
const (
	batchRows  = 1000
	batchBytes = 8 << 20
)

// difference is a row that only this node has, a row that only the source node has, or two different rows with the same key.
type difference struct {
	local, source *Fingerprint
	row           []byte // row is the source's row as the body of an Insert message, or nil until it is fetched.
}

// Counts is how many rows a repair has inserted, updated and deleted.
type Counts struct{ Inserted, Updated, Deleted int64 }

func (c *Counts) add(batch []difference) {
	for _, d := range batch {
		switch {
		case d.local == nil:
			c.Inserted++
		case d.source == nil:
			c.Deleted++
		default:
			c.Updated++
		}
	}
}

// comparison holds a local and a source snapshot of one table, which contain the same commits.
type comparison struct {
	local, source Reader
	buckets       []int32 // buckets lists the hash buckets whose digests differ between the snapshots.
}

func compare(ctx context.Context, local, source Reader) (*comparison, error) {
	var here, there map[int32]string
	g, ctx := contain.WithContext(ctx)
	g.Go(func() (err error) { here, err = local.Digests(ctx); return err })
	g.Go(func() (err error) { there, err = source.Digests(ctx); return err })
	if err := g.Wait(); err != nil {
		return nil, err
	}
	return &comparison{local: local, source: source, buckets: rowdigest.Differing(here, there)}, nil
}

// eachBatch scans both snapshots, and calls do with all differences, a batch at a time.
func (c *comparison) eachBatch(ctx context.Context, do func([]difference) error) error {
	if len(c.buckets) == 0 {
		return nil
	}
	both := rowdigest.Merge[Fingerprint]{
		Order: func(a, b Fingerprint) int { return cmp.Compare(a.Key, b.Key) },
		Apart: func(_, _ Fingerprint) bool { return true }, // a difference has at most one row of each side
	}
	for _, reader := range []Reader{c.local, c.source} {
		if err := reader.Scan(ctx, c.buckets); err != nil {
			return err
		}
		both.Scans = append(both.Scans, rowdigest.NewScan(reader.Next))
	}
	var batch []difference
	var size int64
	for {
		d, err := nextDifference(ctx, both)
		if err != nil {
			return err
		}
		end := d.local == nil && d.source == nil
		if len(batch) > 0 && (end || len(batch) == batchRows || size >= batchBytes) {
			if err := do(batch); err != nil {
				return err
			}
			batch, size = nil, 0
		}
		if end {
			return nil
		}
		if batch = append(batch, d); d.source != nil {
			size += d.source.Size
		}
	}
}

// fetch reads from the source node the rows that batch must insert, and stores them in batch.
func (c *comparison) fetch(ctx context.Context, batch []difference) error {
	var ctids []string
	for _, d := range batch {
		if d.source != nil {
			ctids = append(ctids, d.source.CTID)
		}
	}
	if len(ctids) == 0 {
		return nil
	}
	rows, err := c.source.Rows(ctx, ctids)
	if err != nil {
		return err
	}
	for i := range batch {
		if batch[i].source != nil {
			batch[i].row, rows = rows[0], rows[1:]
		}
	}
	return nil
}

// nextDifference advances the local and the source's scan to their next difference, and returns it. It returns the zero value when both have ended.
func nextDifference(ctx context.Context, both rowdigest.Merge[Fingerprint]) (difference, error) {
	for {
		rows, err := both.Next(ctx)
		if rows == nil {
			return difference{}, err
		}
		switch here, there := rows[0], rows[1]; {
		case there == nil:
			return difference{local: &here[0]}, nil
		case here == nil:
			return difference{source: &there[0]}, nil
		case here[0].Row != there[0].Row:
			return difference{local: &here[0], source: &there[0]}, nil
		}
	}
}
