package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"mtm/internal/pg/xidskip"
)

// isBehind reports whether the server has yet to reach the transaction ID target. setup moves only one that is no node and has no tables
// to replicate: others need their mtmd stopped, and more time than a step has.
func (pg *postgres) isBehind(ctx context.Context, target uint64) (bool, error) {
	var next uint64
	if err := pg.conn.QueryRow(ctx, xidskip.NextSQL).Scan(&next); err != nil || next >= target {
		return false, err
	}
	if pg.database != nil && (pg.database.Installed != 0 || !pg.database.Empty()) {
		return false, refuse("--next-xid is for a new server. %s", xidskip.Hint(target))
	}
	return true, nil
}

// planSkip is a restart, by that command, during which the transaction IDs move to target.
func (pg *postgres) planSkip(ctx context.Context, restart []string, target uint64) error {
	var server xidskip.Server
	if err := pg.conn.QueryRow(ctx, `SELECT current_setting('data_directory'), current_setting('config_file')`).Scan(&server.Data, &server.Config); err != nil {
		return err
	}
	if pg.awaitsRestart {
		pg.leave("stop PostgreSQL, run mtmctl skip-xids %d --pg-data %s, and start it", target, server.Data)
		return nil
	}
	do := func(verb string) action {
		words := slices.Clone(restart)
		words[slices.Index(words, "restart")] = verb
		return command(words...)
	}
	pg.add(KindRestart, "PostgreSQL", fmt.Sprintf("a restart that skips to transaction ID %d, and begins the WAL anew", target), func(ctx context.Context) error {
		if err := do("stop")(ctx); err != nil {
			return err
		}
		return errors.Join(server.AsLastStarted().To(ctx, target), do("start").run(context.WithoutCancel(ctx)))
	})
	return nil
}
