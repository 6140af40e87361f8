package apply

import (
	"context"
	"errors"
	"strings"
	"time"

	"mtm/internal/pg/pgpool"
)

// A node votes while its schema mtm is being upgraded, and a peer may finish first. A transaction that needs what the old schema lacks then waits.

var errNotUpgraded = errors.New("its schema mtm is not upgraded yet")

// upgrading reports whether schema mtm is still that of an older release.
func (a *Applier) upgrading() bool {
	select {
	case <-a.cfg.Upgraded:
		return false
	default:
		return a.cfg.Upgraded != nil
	}
}

// mayLackObject reports whether err is of the class that a missing function, table or column gives.
func mayLackObject(err error) bool { return strings.HasPrefix(pgpool.SQLState(err), "42") }

// awaitUpgrade waits for at most Config.BlockLimit.
func (a *Applier) awaitUpgrade(ctx context.Context) error {
	select {
	case <-a.cfg.Upgraded:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(a.cfg.BlockLimit):
		return errNotUpgraded
	}
}
