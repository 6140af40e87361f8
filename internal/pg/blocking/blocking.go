// Package blocking bounds how long a repair blocks the users of a table: while it waits for a lock, behind which they queue, and while it holds one.
package blocking

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/pg/pgpool"
	"mtm/internal/process/retry"
)

const (
	// LockWait is the lock_timeout of one attempt. It is below PostgreSQL's default deadlock_timeout, so that no client becomes the victim of a
	// deadlock. The pause between attempts is equally long.
	LockWait = 500 * time.Millisecond
	// DeadlockWait is the deadlock_timeout of an attempt, after which autovacuum gives way.
	DeadlockWait = LockWait / 2
	// HoldLimit is the longest that a repair may hold a lock.
	HoldLimit = 30 * time.Second
	// SmallTable is the size, in bytes, up to which a table's indexes are built under a lock. Those of a larger one are built concurrently.
	SmallTable = 16 << 20

	attempts = 30
)

// ErrBusy is the error of Try if a table stays in use.
var ErrBusy = errors.New("the table could not be locked: end the long or prepared transaction that uses it (see mtm.locks), and repeat the command")

// IsRefused reports whether a statement did not get its lock.
func IsRefused(err error) bool {
	code := pgpool.SQLState(err)
	return code == pgpool.CodeLockTimeout || code == pgpool.CodeDeadlock
}

// Try repeats attempt, which runs statements in conn, while its lock is refused. It rolls back what such an attempt has left open.
func Try(ctx context.Context, conn *pgconn.PgConn, attempt func() error) error {
	for range attempts {
		if err := attempt(); !IsRefused(err) {
			return err
		}
		if conn.TxStatus() != 'I' {
			if err := conn.Exec(ctx, "ROLLBACK").Close(); err != nil {
				return err
			}
		}
		if err := retry.Pause(ctx, LockWait); err != nil {
			return err
		}
	}
	return ErrBusy
}
