package gateway

import (
	"context"

	"mtm"
)

// forgetfulLog is a CatalogLog that has always lost some changes, so the gateway reads all objects whenever Config.Catalog differs.
type forgetfulLog struct{}

func (forgetfulLog) Flush(context.Context) error { return nil }
func (forgetfulLog) Mark() mtm.CatalogMark       { return 0 }
func (forgetfulLog) Settling() bool              { return false }

func (forgetfulLog) Since(mtm.CatalogMark) ([]mtm.CatalogChange, mtm.CatalogMark, bool) {
	return nil, 0, false
}
