package nodestate

import (
	"slices"
	"sync"
	"sync/atomic"

	"mtm/internal/mtm"
)

// keptChanges is the least number of recent catalog changes that Changes keeps. A CREATE TABLE makes about fifty.
const keptChanges = 1 << 17

// readers counts how often this process has begun to read catalog changes from the WAL anew. The count forms the upper bits of a position in the log
// of changes (a CatalogMark), so that a position from an earlier WAL reader is never mistaken for a recent one.
var readers atomic.Uint64

const readerShift = 40

// Changes is a bounded log of the catalog objects that recently committed transactions have changed, as capture has read them from the WAL.
type Changes struct {
	mu   sync.Mutex
	last []mtm.CatalogChange
	end  atomic.Uint64 // end is the position just after the newest catalog change in the log. It grows by one with each change.
}

// Begin clears the log for a new WAL reader, which may have skipped some changes. It returns the function through which that reader adds changes.
func (c *Changes) Begin() func([]mtm.CatalogChange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = nil
	c.end.Store(readers.Add(1) << readerShift)
	return c.add
}

func (c *Changes) add(changes []mtm.CatalogChange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last = append(c.last, changes...); len(c.last) >= 2*keptChanges {
		c.last = slices.Clone(c.last[len(c.last)-keptChanges:])
	}
	c.end.Add(uint64(len(changes)))
}

// Mark returns the current end of the log of catalog changes. Passed to Since later, it yields the changes made meanwhile.
func (c *Changes) Mark() mtm.CatalogMark { return mtm.CatalogMark(c.end.Load()) }

// Since returns the catalog changes after mark, and the mark for the next call. whole is false if some changes after mark are no longer known.
func (c *Changes) Since(mark mtm.CatalogMark) (changes []mtm.CatalogChange, next mtm.CatalogMark, whole bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next = c.Mark()
	if whole = mark != 0 && next-mark <= mtm.CatalogMark(len(c.last)); !whole {
		return slices.Clone(c.last), next, false
	}
	return slices.Clone(c.last[len(c.last)-int(next-mark):]), next, true
}

// Mark is behind the last change that Since knows. c may be nil.
func (c *Catalog) Mark() mtm.CatalogMark {
	if c == nil {
		return 0
	}
	return c.Changes.Mark()
}

// Since gives the objects that have changed behind a mark, as far as the Capture of the home database has read the write-ahead log, and the
// mark behind them. If whole is false, earlier ones are missing. c may be nil.
func (c *Catalog) Since(mark mtm.CatalogMark) (changes []mtm.CatalogChange, next mtm.CatalogMark, whole bool) {
	if c == nil {
		return nil, 0, false
	}
	return c.Changes.Since(mark)
}
