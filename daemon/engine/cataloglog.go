package engine

import (
	"context"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
)

// CatalogLog returns the log from which the gateway learns of changes to PostgreSQL's system catalogs (gateway.DatabaseConfig.CatalogLog). The same
// log serves every database.
func (e *Engine) CatalogLog() api.CatalogLog { return catalogLog{e} }

// ChangingCatalog precedes the commit of DDL that is not replicated. Its result must be called afterwards, and discards the definitions that
// the node has cached.
func (e *Engine) ChangingCatalog() (ended func()) { return e.gate.holds.catalog.Load().Ending() }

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
