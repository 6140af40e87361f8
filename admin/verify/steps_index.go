package verify

import (
	"cmp"
	"context"
	"slices"
	"time"

	"mtm/internal/compare/indexprobe"
)

const (
	pageBytes = 8192
	// wholePages is the size up to which the indexes of a table are checked in one step: 16 MB.
	wholePages = 2048
)

// The rounds over an index of a larger table.
const (
	byPages   = iota // the rows of some pages are looked up
	byEntries        // the entries of a span are walked
	byNulls          // and last those whose first key is NULL
)

// checkIndex takes a step over an index whose table has so many pages.
func (s *Stepper) checkIndex(ctx context.Context, c *Cursor, pages int64) (err error) {
	check := &indexCheck{verifier: s.v, probers: s.probers, name: c.Object, on: pick(s.indexes, c.Object)}
	first, began := int64(firstPages), time.Now()
	if c.Round > byPages {
		first = firstRows
	}
	size, walkable := cmp.Or(c.Size, first), slices.ContainsFunc(check.on, indexState.CanWalk)
	var span indexprobe.Span
	switch {
	case pages <= wholePages:
	case c.Round == byPages:
		check.rows = indexprobe.Rows{FromPage: c.Offset, Pages: size}
	case c.Round == byEntries:
		span, err = check.nextSpan(ctx, c.After, size)
		check.span = &span
	default:
		check.span = &indexprobe.Span{Nulls: true}
	}
	if err == nil {
		err = check.run(ctx)
	}
	if err != nil {
		return err
	}
	c.advance(size, first, time.Since(began))
	switch {
	case span.Through != nil && !check.isWhole():
		c.After = []string{*span.Through}
	case check.rows.Pages > 0 && c.Offset < pages:
	case check.isWhole() || !walkable || c.Round >= byNulls:
		c.Skip()
	default:
		c.nextRound()
	}
	return nil
}

// nextSpan chooses about n entries after a key, by the first node that can tell. The walk reports the error of any other.
func (c *indexCheck) nextSpan(ctx context.Context, after []string, n int64) (span indexprobe.Span, err error) {
	if len(after) == 1 {
		span.After = &after[0]
	}
	if err := c.chooseSettings(ctx); err != nil {
		return span, err
	}
	for i, s := range c.on {
		if !s.CanWalk() {
			continue
		}
		if span.Through, err = c.probers[i].Ahead(ctx, s.Subject, span.After, n, c.settings); err == nil {
			break
		}
	}
	if span.Through != nil && slices.Equal(after, []string{*span.Through}) { // different keys have one text
		span.Through = nil
	}
	return span, nil
}
