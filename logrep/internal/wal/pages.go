package wal

import (
	"cmp"
	"slices"
)

// A large object has a row in pg_largeobject for each 2 kB. So writes to that catalog are not listed one by one, but kept as counts and block
// ranges.

// Blocks is the range of a file's blocks from First to Last, inclusive.
type Blocks struct {
	First uint32 `json:"first"`
	Last  uint32 `json:"last"`
}

// The blocks of pg_largeobject that a transaction has written are remembered as ranges, which are later scanned for its rows. maxGap is how many
// other blocks in a row a range may enclose, so that interleaved writers do not need a separate range for each block.
const (
	maxGap     = 16
	rangeBytes = 8
)

// Rows sums up a set of row versions of pg_largeobject that a transaction has inserted or deleted: how many they are, and in which blocks.
type Rows struct {
	Count  int64
	Blocks []Blocks // ranges of pg_largeobject's blocks that contain all of the counted rows; they may overlap
}

// add counts a row version in the given block, and reports whether that needed a new range.
func (r *Rows) add(block uint32) (grew bool) {
	r.Count++
	if n := len(r.Blocks); n > 0 && block >= r.Blocks[n-1].First && uint64(block) <= uint64(r.Blocks[n-1].Last)+maxGap {
		r.Blocks[n-1].Last = max(r.Blocks[n-1].Last, block)
		return false
	}
	r.Blocks = append(r.Blocks, Blocks{block, block})
	return true
}

// Pages sums up a subtransaction's writes to pg_largeobject between two other catalog entries. An update counts as a delete and an insert.
type Pages struct{ Inserted, Deleted Rows }

func (p *Pages) clone() *Pages {
	c := *p
	c.Inserted.Blocks, c.Deleted.Blocks = slices.Clone(c.Inserted.Blocks), slices.Clone(c.Deleted.Blocks)
	return &c
}

// addPage records e, an insert or delete in pg_largeobject, in a transaction's list of catalog writes. To save memory, consecutive ones share one
// entry with their counts and block ranges. A new entry begins after any other kind of write, or in another subtransaction.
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
