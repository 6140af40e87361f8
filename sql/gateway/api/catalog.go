package api

import (
	"context"

	"mtm/internal/mtm"
)

// CatalogLog reports which catalog objects have changed.
type CatalogLog interface {
	// Flush waits until this log of catalog changes, which is filled by reading PostgreSQL's WAL, has caught up with every commit so far.
	Flush(ctx context.Context) error
	// Since returns the changes after the given mark, in all databases, and the mark of the last change. whole is false if some are missing.
	Since(mtm.CatalogMark) (changes []mtm.CatalogChange, next mtm.CatalogMark, whole bool)
	// Mark returns the current end of this log of catalog changes. If it has moved since the catalog was cached, the cache may be out of date.
	Mark() mtm.CatalogMark
	// Settling reports whether a commit of DDL is in progress, so that PostgreSQL may show new definitions before the catalog's change marker
	// (Version) has moved. Call Settling before reading the Version; in the other order, a commit that ends between the two calls is missed.
	Settling() bool
}
