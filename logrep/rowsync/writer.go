package rowsync

import (
	"context"
	"fmt"
	"time"

	"mtm/internal/base/pgpool"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/postgres"
)

const (
	// lockWait is how long writers of the table queue behind one request for its lock. It is below PostgreSQL's default deadlock_timeout,
	// so that no client is the victim of a deadlock. The pause after a failed request is as long.
	lockWait  = 500 * time.Millisecond
	lockTries = 30
	// holdLimit bounds how long the lock is held.
	holdLimit = 30 * time.Second
	// maxLessons bounds how often a transaction is repeated because the executor has learned what the table needs.
	maxLessons = 8
)

var (
	errBusy = fmt.Errorf("the table could not be locked for %v: end the long or prepared transaction that uses it (see mtm.locks), and repeat the command",
		2*lockTries*lockWait)
	errHeldTooLong = fmt.Errorf("gave up after blocking the table's writers for %v: repeat the command, or give the node a fresh copy with mtmctl reinit", holdLimit)
)

// writer is the session that locks and changes the table.
type writer struct {
	cfg     *postgres.Config
	session *executor.Session
}

func (n *Node) openWriter(ctx context.Context) (*writer, error) {
	limit := postgres.Milliseconds(holdLimit) // for PostgreSQL too, in case this process freezes
	session, err := executor.NewSession(ctx, &n.cfg, pgpool.Repair, map[string]string{
		"lock_timeout": postgres.Milliseconds(lockWait), "statement_timeout": limit, "idle_in_transaction_session_timeout": limit,
		"client_connection_check_interval": "1s", "enable_seqscan": "off", "jit": "off", "lc_messages": "C",
	}, nil)
	return &writer{cfg: &n.cfg, session: session}, err
}

// lock begins a transaction in which nobody else writes the table or locks its rows. A statement that waits for it gets its snapshot
// afterwards, so it does not miss a row that was deleted and inserted again.
func (w *writer) lock(ctx context.Context, table string) error {
	for range lockTries {
		err := postgres.Run(ctx, w.session.Conn, "BEGIN; LOCK TABLE ONLY "+table+" IN EXCLUSIVE MODE")
		if code := postgres.SQLState(err); code != "55P03" && code != executor.CodeDeadlock {
			return err
		}
		if err := postgres.Run(ctx, w.session.Conn, "ROLLBACK"); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(lockWait):
		}
	}
	return errBusy
}

// locked runs do under the table's lock, and commits. lesson reports that it failed, but may succeed if it is repeated.
func (w *writer) locked(ctx context.Context, table string, do func(context.Context) error) (lesson bool, err error) {
	if err := w.lock(ctx, table); err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, holdLimit, errHeldTooLong)
	defer cancel()
	defer postgres.Interruptible(ctx, w.session.Conn)()
	w.cfg.Catalog.Changed() // a trigger or an index may have been added
	if err = do(ctx); err == nil {
		err = w.session.CommitMended()
	}
	switch {
	case err == nil:
		return false, w.session.Cleanse()
	case ctx.Err() != nil:
		return false, context.Cause(ctx)
	}
	lesson, broken := w.session.MendAgain(err)
	if broken != nil {
		return false, fmt.Errorf("%v, and then: %w", err, broken) //nolint:errorlint // the first error must not be taken for one that left the session usable
	}
	return lesson, err
}

// unchanged returns the differences whose local row is still as in the snapshot.
func (w *writer) unchanged(ctx context.Context, local *Snapshot, batch []difference) ([]difference, error) {
	// While the snapshot's session lives, it has its lock, and the table was neither truncated nor rewritten.
	if err := local.conn.Ping(ctx); err != nil {
		return nil, fmt.Errorf("the snapshot was lost, perhaps to DDL on the table: repeat the command: %w", err)
	}
	ctids, _ := split(batch)
	if len(ctids) == 0 {
		return batch, nil
	}
	rows, err := fetch(ctx, w.session.Conn, readAs(local.name, []string{"t.ctid", "t.xmin"}, atPlaces(ctids)))
	if err != nil {
		return nil, err
	}
	xmin := make(map[string]string, len(rows))
	for _, row := range rows {
		xmin[string(row[0])] = string(row[1])
	}
	var kept []difference
	for _, d := range batch {
		if d.local == nil || xmin[d.local.CTID] == d.local.Xmin {
			kept = append(kept, d)
		}
	}
	return kept, nil
}

// mend deletes and inserts rows, under the lock.
func (w *writer) mend(ctx context.Context, local *Snapshot, ctids []string, rows [][]byte) error {
	if len(ctids)+len(rows) == 0 {
		return nil
	}
	if err := postgres.Run(ctx, w.session.Conn, executor.MarkOwnWrite); err != nil {
		return err
	}
	if local.isObjects() {
		return w.mendObjects(ctx, ctids, rows)
	}
	return w.session.Mend(local.table, ctids, rows)
}

// split returns what a batch deletes, and the rows that were fetched for it.
func split(batch []difference) (ctids []string, rows [][]byte) {
	for _, d := range batch {
		if d.local != nil {
			ctids = append(ctids, d.local.CTID)
		}
		if d.row != nil {
			rows = append(rows, d.row)
		}
	}
	return ctids, rows
}

// collides reports whether a row was refused because of another row: by a unique or an exclusion constraint.
func collides(err error) bool {
	code := postgres.SQLState(err)
	return code == "23505" || code == "23P01"
}
