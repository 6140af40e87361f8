package wal

import (
	"cmp"
	"slices"
)

// A large object has a row in pg_largeobject for each 2 kB. So the writes to that catalog are not listed, but summed up.

// Blocks is the blocks First to Last of a file.
type Blocks struct {
	First uint32 `json:"first"`
	Last  uint32 `json:"last"`
}

// maxGap is how many blocks without a write a range may enclose, so that writers who take turns do not need one for each block.
const (
	maxGap     = 16
	rangeBytes = 8
)

// Rows sums up row versions of pg_largeobject.
type Rows struct {
	Count  int64
	Blocks []Blocks // that have them all; they may overlap
}

// add counts a version in that block, and reports whether it needed another range.
func (r *Rows) add(block uint32) (grew bool) {
	r.Count++
	if n := len(r.Blocks); n > 0 && block >= r.Blocks[n-1].First && uint64(block) <= uint64(r.Blocks[n-1].Last)+maxGap {
		r.Blocks[n-1].Last = max(r.Blocks[n-1].Last, block)
		return false
	}
	r.Blocks = append(r.Blocks, Blocks{block, block})
	return true
}

// Pages is what a subtransaction has done to pg_largeobject between two other entries. An update counts on both sides.
type Pages struct{ Inserted, Deleted Rows }

func (p *Pages) clone() *Pages {
	c := *p
	c.Inserted.Blocks, c.Deleted.Blocks = slices.Clone(c.Inserted.Blocks), slices.Clone(c.Deleted.Blocks)
	return &c
}

// addPage takes e, an insertion or deletion in pg_largeobject.
func (l *catalogLog) addPage(e CatalogEntry) {
	if n := len(l.entries); n == 0 || l.entries[n-1].Op != Paged || l.entries[n-1].xid != e.xid {
		l.add(CatalogEntry{Op: Paged, File: e.File, Pages: &Pages{}, xid: e.xid})
		l.bytes += entryBytes
	}
	if l.bytes > MaxCatalogBytes {
		return
	}
	pages := l.entries[len(l.entries)-1].Pages
	rows, at := &pages.Inserted, e.New
	if e.Op == Deleted {
		rows, at = &pages.Deleted, e.Old
	}
	if rows.add(at.Block) {
		l.bytes += rangeBytes
	}
}

// Disjoint sorts ranges in place, and joins those that overlap or touch.
func Disjoint(ranges []Blocks) []Blocks {
	slices.SortFunc(ranges, func(a, b Blocks) int { return cmp.Compare(a.First, b.First) })
	joined := ranges[:0]
	for _, r := range ranges {
		if n := len(joined); n > 0 && uint64(r.First) <= uint64(joined[n-1].Last)+1 {
			joined[n-1].Last = max(joined[n-1].Last, r.Last)
		} else {
			joined = append(joined, r)
		}
	}
	return joined
}
