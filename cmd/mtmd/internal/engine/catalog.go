package engine

import (
	"context"
	"errors"
)

// ExpectCode implements indexbuild.Core.
func (e *Engine) ExpectCode(ctx context.Context) (done func(), err error) {
	c := e.gate.holds.catalog.Load()
	if c == nil {
		return nil, errors.New("the node is not ready yet")
	}
	return c.ExpectCode(ctx)
}

// WatchCatalog implements indexbuild.Core.
func (e *Engine) WatchCatalog() (changed func() bool) {
	last := e.CatalogState()
	return func() bool {
		before := last
		last = e.CatalogState()
		return last != before
	}
}
