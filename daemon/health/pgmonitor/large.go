package pgmonitor

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"mtm/sql/schema"
)

// noteLocalObjects records an incident for the large objects that an older release has kept on this node alone. Until a comparison has
// cleared it, status warns, and reinit does not destroy them.
func (mon *Monitor) noteLocalObjects(ctx context.Context, conn *pgx.Conn) error {
	n, err := schema.LocalLargeObjects(ctx, conn)
	if n > 0 {
		text := fmt.Sprintf("this node has large objects (%d) that an older release did not replicate: once all nodes are upgraded, repair the others from this one", n)
		mon.cfg.Log.Warn(text)
		mon.cfg.Incident(text)
	}
	return err
}
