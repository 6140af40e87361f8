package engine

// WatchCatalog implements indexbuild.Core.
func (e *Engine) WatchCatalog() (changed func() bool) {
	last := e.CatalogState()
	return func() bool {
		before := last
		last = e.CatalogState()
		return last != before
	}
}
