package verify

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strings"
	"time"

	"mtm/internal/mtm"
)

// compareTable takes a step over a table. It leaves out of the result what it has reported of the table before.
func (s *Stepper) compareTable(ctx context.Context, c *Cursor, t table) error {
	r := s.v.result
	for _, name := range r.Nodes {
		t.Excused = append(t.Excused, slices.Contains(c.Reported, name))
	}
	next := *c
	step := s.compareRange
	if len(t.KeyTypes) == 0 && t.Pages > sweptPages {
		step = s.sweep
	}
	if err := step(ctx, &next, t); err != nil {
		return err
	}
	wrong := slices.Clone(t.Excused)
	r.Findings = slices.DeleteFunc(r.Findings, func(f Finding) bool {
		for i, fault := range f.On {
			wrong[i] = wrong[i] || fault != ""
		}
		return strings.Join(unexcused(t, f.On), "") == ""
	})
	for _, d := range r.all() {
		outvoted := d.Outvoted(len(r.Nodes))
		for i := range wrong {
			wrong[i] = wrong[i] || !d.Undecided && (outvoted == nil || outvoted[i])
		}
	}
	if slices.Equal(wrong, t.Excused) {
		if *c = next; !r.Undecided() {
			r.Differing = nil
		}
		return nil
	}
	if len(r.Differing) == 0 || !r.Differing[0].More { // else one node's rows may have hidden another's, so the step is repeated
		*c = next
	}
	if t.Excused = wrong; c.Object == t.Name {
		sound := unexcused(t, r.Nodes)
		c.Reported = slices.DeleteFunc(slices.Clone(r.Nodes), func(name string) bool { return slices.Contains(sound, name) })
		if len(sound) < 2 {
			c.Skip()
		}
	}
	return nil
}

// compareRange compares the rows of some keys. A table that cannot be read in the order of its key is compared whole.
func (s *Stepper) compareRange(ctx context.Context, c *Cursor, t table) error {
	size, began := cmp.Or(c.Size, firstRows), time.Now()
	var last []string
	if len(t.KeyTypes) > 0 {
		if len(c.After) == len(t.Key) {
			t.Range = t.keyIs(">", c.After)
		}
		if last, t.Estimate = s.v.nthKey(ctx, t, size), size; last != nil {
			t.Range = cmp.Or(t.Range, "true") + " AND " + t.keyIs("<=", last)
		}
	}
	if err := s.v.readTable(ctx, t, func() error { return s.v.table(ctx, t) }); err != nil {
		return err
	}
	if c.After = last; last == nil {
		c.Skip()
	} else {
		c.advance(size, firstRows, time.Since(began))
	}
	return nil
}

// keyIs is the condition that compares a row's key with the texts of another key.
func (t table) keyIs(operator string, texts []string) string {
	values := make([]string, len(texts))
	for i, text := range texts {
		values[i] = mtm.QuoteLiteral(text) + "::" + t.KeyTypes[i]
	}
	return fmt.Sprintf("(%s) %s (%s)", t.keyColumns(), operator, strings.Join(values, ", "))
}

func (t table) keyColumns() string { return "t." + strings.Join(t.Key, ", t.") }

// nthKey gives the texts of the nth key in the table's range; nil if the range has fewer rows. It asks the first node that can tell, and the
// comparison reports the error of any other.
func (v *verifier) nthKey(ctx context.Context, t table, n int64) (key []string) {
	sql := fmt.Sprintf("SELECT %s FROM (SELECT %s FROM t ORDER BY %[2]s OFFSET %d LIMIT 1) t", t.keyList(), t.keyColumns(), n-1)
	for i := range v.conns {
		if t.Excused[i] {
			continue
		}
		err := v.withRights(ctx, func() error {
			rows, err := v.query(ctx, i, t, slices.Repeat([]string{"text"}, len(t.Key)), sql)
			if err != nil {
				return err
			}
			defer rows.Close()
			for key = nil; rows.Next(); {
				for _, text := range rows.RawValues() {
					key = append(key, string(text))
				}
			}
			return rows.Err()
		})
		if err == nil {
			return key
		}
	}
	return nil
}

// A sweep reads a large table without a usable key by its pages. A row lies in another page on each node, so only the digests of a whole round
// can be compared. Writes during the round make some buckets differ, and the next round reads those again. What no round has found equal is
// compared in one statement, like a small table.
const (
	sweptPages   = 256 // the size above which a table is swept: 2 MB
	sweepBuckets = 256
	sweepRounds  = 3
)

// sweep takes a step of that.
func (s *Stepper) sweep(ctx context.Context, c *Cursor, t table) error {
	v, size, began := s.v, cmp.Or(c.Size, firstPages), time.Now()
	if t.Estimate = perBucket * sweepBuckets / 2; len(c.Open) > 0 {
		t.Range = t.rows().In(c.Open...)
	}
	if c.Round >= sweepRounds {
		t.Estimate = perBucket * maxBuckets
		err := v.readTable(ctx, t, func() error { return v.table(ctx, t) })
		if err == nil {
			c.Skip()
		}
		return err
	}
	last := c.Offset+size >= t.Pages
	if t.Range = fmt.Sprintf("%s AND ctid >= '(%d,0)'", cmp.Or(t.Range, "true"), c.Offset); !last {
		t.Range += fmt.Sprintf(" AND ctid < '(%d,0)'", c.Offset+size)
	}
	each := make([]map[int32]digest, len(v.conns))
	err := v.readTable(ctx, t, func() error {
		return v.each(func(i int) (err error) { each[i], err = v.digests(ctx, i, t); return err })
	})
	if err != nil {
		return err
	}
	c.addDigests(each)
	if c.advance(size, firstPages, time.Since(began)); !last {
		return nil
	}
	if open := c.differing(t); len(open) == 0 {
		c.Skip()
	} else {
		c.nextRound()
		c.Open = open
	}
	return nil
}

// addDigests adds those of each node to the sums, modulo 2^64.
func (c *Cursor) addDigests(each []map[int32]digest) {
	sums := make([]uint64, len(each)*sweepBuckets)
	copy(sums, c.Sums)
	for i, digests := range each {
		for bucket, d := range digests {
			if sum, ok := new(big.Int).SetString(d.sum, 10); ok {
				sums[i*sweepBuckets+int(bucket)] += sum.And(sum, new(big.Int).SetUint64(math.MaxUint64)).Uint64() + uint64(d.rows)
			}
		}
	}
	c.Sums = sums
}

// differing lists the buckets whose sums are not the same on all nodes that count.
func (c *Cursor) differing(t table) (buckets []int32) {
	nodes := unexcused(t, slices.Collect(slices.Chunk(c.Sums, sweepBuckets)))
	for bucket := range int32(sweepBuckets) {
		if slices.ContainsFunc(nodes, func(sums []uint64) bool { return sums[bucket] != nodes[0][bucket] }) {
			buckets = append(buckets, bucket)
		}
	}
	return buckets
}
