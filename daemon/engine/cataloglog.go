package engine

import (
	"context"

	"mtm"
	"mtm/sql/gateway"
)

// CatalogLog returns the log from which the gateway learns of changes to PostgreSQL's system catalogs (gateway.Config.CatalogLog). The same
// log serves every database.
func (e *Engine) CatalogLog() gateway.CatalogLog { return catalogLog{e} }

type catalogLog struct{ e *Engine }

func (l catalogLog) Flush(ctx context.Context) error {
	m := l.e.current.Load()
	if m == nil {
		return errNotReady
	}
	return m.Capture.ReadLog(ctx)
}

func (l catalogLog) Since(mark mtm.CatalogMark) ([]mtm.CatalogChange, mtm.CatalogMark, bool) {
	return l.e.gate.holds.catalog.Load().Since(mark)
}

func (l catalogLog) Mark() mtm.CatalogMark { return l.e.gate.holds.catalog.Load().Mark() }
func (l catalogLog) Settling() bool        { return l.e.gate.holds.catalog.Load().Settling() }
