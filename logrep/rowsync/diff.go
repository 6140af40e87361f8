package rowsync

import (
	"context"

	"mtm/internal/base/contain"
	"mtm/internal/base/rowdigest"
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
	local, source := &scan{reader: c.local}, &scan{reader: c.source}
	for _, s := range []*scan{local, source} {
		if err := s.reader.Scan(ctx, c.buckets); err != nil {
			return err
		}
	}
	var batch []difference
	var size int64
	for {
		d, err := nextDifference(ctx, local, source)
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

// nextDifference advances two sorted scans to their next difference, and returns it. It returns the zero value when both scans have ended.
func nextDifference(ctx context.Context, local, source *scan) (difference, error) {
	for {
		here, err := local.peek(ctx)
		if err != nil {
			return difference{}, err
		}
		there, err := source.peek(ctx)
		switch {
		case err != nil || here == nil && there == nil:
			return difference{}, err
		case there == nil || here != nil && here.Key < there.Key:
			return difference{local: local.take()}, nil
		case here == nil || there.Key < here.Key:
			return difference{source: source.take()}, nil
		case here.Row != there.Row:
			return difference{local: local.take(), source: source.take()}, nil
		}
		local.rest, source.rest = local.rest[1:], source.rest[1:]
	}
}

// scan iterates over the row fingerprints of a Reader, one at a time.
type scan struct {
	reader Reader
	rest   []Fingerprint
	ended  bool
}

// peek returns the hashes and location (Fingerprint) of the next row of the table being compared, without consuming it. It
// returns nil after the last row.
func (s *scan) peek(ctx context.Context) (_ *Fingerprint, err error) {
	if len(s.rest) == 0 && !s.ended {
		s.rest, err = s.reader.Next(ctx)
		s.ended = len(s.rest) == 0
	}
	if s.ended {
		return nil, err
	}
	return &s.rest[0], nil
}

// take consumes the hashes and location (Fingerprint) of the next row of the table being compared. It returns a copy, so that a list of differing
// rows does not keep the whole fetched slice in memory.
func (s *scan) take() *Fingerprint {
	first := s.rest[0]
	s.rest = s.rest[1:]
	return &first
}
