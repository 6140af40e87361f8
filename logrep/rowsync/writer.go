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
	// lockWait is how long a repair waits for the table's lock in one attempt, while writers queue behind it. It is below PostgreSQL's default
	// deadlock_timeout, so that no client becomes the victim of a deadlock. The pause between attempts is equally long.
	lockWait  = 500 * time.Millisecond
	lockTries = 30
	// holdLimit is the longest that a repair may hold the table's lock, which blocks all writers.
	holdLimit = 30 * time.Second
	// maxRetries bounds how often a repair transaction is retried with a new workaround for its table, such as skipping a
	// CHECK constraint or setting a search_path.
	maxRetries = 8
)

var (
	errBusy = fmt.Errorf("the table could not be locked for %v: end the long or prepared transaction that uses it (see mtm.locks), and repeat the command",
		2*lockTries*lockWait)
	errHeldTooLong = fmt.Errorf("gave up after blocking the table's writers for %v: repeat the command, or give the node a fresh copy with mtmctl reinit", holdLimit)
)

// writer is the PostgreSQL session in which a repair locks the table and changes its rows.
type writer struct {
	cfg     *postgres.Config
	session *executor.Session
}

func (n *Node) openWriter(ctx context.Context) (*writer, error) {
	limit := postgres.Milliseconds(holdLimit) // PostgreSQL enforces holdLimit too, in case this process freezes.
	session, err := executor.NewSession(ctx, &n.cfg, pgpool.Repair, map[string]string{
		"lock_timeout": postgres.Milliseconds(lockWait), "statement_timeout": limit, "idle_in_transaction_session_timeout": limit,
		"client_connection_check_interval": "1s", "enable_seqscan": "off", "jit": "off", "lc_messages": "C",
		"deadlock_timeout": postgres.Milliseconds(lockWait / 2), // after which autovacuum gives way
	}, nil)
	return &writer{cfg: &n.cfg, session: session}, err
}

// lock begins a transaction that holds an EXCLUSIVE lock on table, so that nobody else can write or lock its rows. A statement that waits for this
// lock takes its snapshot afterwards, and so does not miss a row that the repair deleted and inserted again.
func (w *writer) lock(ctx context.Context, table string) error {
	for range lockTries {
		err := postgres.Run(ctx, w.session.Conn, "BEGIN; LOCK TABLE ONLY "+table+" IN EXCLUSIVE MODE")
		if code := pgpool.SQLState(err); code != "55P03" && code != executor.CodeDeadlock {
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

// locked runs do in a transaction that holds the table's lock, and commits. retry is true if the transaction failed, but may succeed if repeated.
func (w *writer) locked(ctx context.Context, table string, do func(context.Context) error) (retry bool, err error) {
	if err := w.lock(ctx, table); err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, holdLimit, errHeldTooLong)
	defer cancel()
	defer postgres.Interruptible(ctx, w.session.Conn)()
	w.cfg.Catalog.Changed() // Forget cached table definitions, since DDL may have added a trigger or an index before the lock was granted.
	if err = do(ctx); err == nil {
		err = w.session.CommitMended()
	}
	switch {
	case err == nil:
		return false, w.session.Cleanse()
	case ctx.Err() != nil:
		return false, context.Cause(ctx)
	}
	retry, broken := w.session.MendAgain(err)
	if broken != nil {
		return false, fmt.Errorf("%v, and then: %w", err, broken) //nolint:errorlint // the first error must not be taken for one that left the session usable
	}
	return retry, err
}

// unchanged returns the differences in batch whose local row is absent or has not changed since the snapshot.
func (w *writer) unchanged(ctx context.Context, local *Snapshot, batch []difference) ([]difference, error) {
	// As long as the snapshot's session is alive, it holds its lock, so the table has been neither truncated nor rewritten.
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

// mend deletes the rows at ctids and inserts rows, without replicating the change. The table's lock must be held.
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

// split returns the ctids of the local rows that batch deletes, and the fetched source rows that it inserts.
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

// collides reports whether err is a violation of a unique or an exclusion constraint, which another row has caused.
func collides(err error) bool {
	code := pgpool.SQLState(err)
	return code == "23505" || code == "23P01"
}
