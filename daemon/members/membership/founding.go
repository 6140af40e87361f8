package membership

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// beginFounding has the next start undo an init-cluster that a crash interrupts. A schema mtm that is there already is not its to remove.
func (mgr *Manager) beginFounding(ctx context.Context, conn *pgx.Conn) error {
	var absent bool
	if err := conn.QueryRow(ctx, "SELECT pg_catalog.to_regnamespace('mtm') IS NULL").Scan(&absent); err != nil || !absent {
		return err
	}
	if earlier, err := mgr.loadAdding(); err != nil || earlier != nil {
		return err
	}
	return mgr.saveAdding(&addState{Founding: true})
}

func (mgr *Manager) endFounding() error {
	if s, err := mgr.loadAdding(); err != nil || s == nil || !s.Founding {
		return err
	}
	return mgr.saveAdding(nil)
}
