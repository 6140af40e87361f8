package catalog

import (
	"slices"
	"sync"
	"sync/atomic"

	"mtm"
)

// keptChanges is how many Changes are remembered at least. A CREATE TABLE has about fifty.
const keptChanges = 1 << 17

// readers counts the calls of Begin in this process. It is the upper part of a mark, so that a mark of another reader is never taken for a recent one.
var readers atomic.Uint64

const readerShift = 40

// Changes has the objects that committed transactions have changed lately, as capture has read them from the write-ahead log.
type Changes struct {
	mu   sync.Mutex
	last []mtm.CatalogChange
	end  atomic.Uint64 // the mark behind last
}

// Begin is for a new reader of the log, which may have skipped some. The result takes what that finds.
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

// Mark is behind the last change.
func (c *Changes) Mark() mtm.CatalogMark { return mtm.CatalogMark(c.end.Load()) }

// Since gives the changes behind a mark, and the mark behind them. If whole is false, earlier ones are missing.
func (c *Changes) Since(mark mtm.CatalogMark) (changes []mtm.CatalogChange, next mtm.CatalogMark, whole bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next = c.Mark()
	if whole = mark != 0 && next-mark <= mtm.CatalogMark(len(c.last)); !whole {
		return slices.Clone(c.last), next, false
	}
	return slices.Clone(c.last[len(c.last)-int(next-mark):]), next, true
}
