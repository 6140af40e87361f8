package rowsync

import (
	"context"
	"fmt"

	"mtm/internal/pg/blocking"
	"mtm/internal/pg/pgpool"
	"mtm/logrep"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/postgres"
)

// maxRetries bounds how often a repair transaction is retried with a new workaround for its table, such as skipping a
// CHECK constraint or setting a search_path.
const maxRetries = 8

var errHeldTooLong = fmt.Errorf("gave up after blocking the table's writers for %v: repeat the command, or give the node a fresh copy with mtmctl reinit", blocking.HoldLimit)

// writer is the PostgreSQL session in which a repair locks the table and changes its rows.
type writer struct {
	cfg     *logrep.Config
	session *executor.Session
}

func (n *Node) openWriter(ctx context.Context) (*writer, error) {
	limit := postgres.Milliseconds(blocking.HoldLimit) // PostgreSQL enforces blocking.HoldLimit too, in case this process freezes.
	session, err := executor.NewSession(ctx, &n.cfg, pgpool.Repair, map[string]string{
		"lock_timeout": postgres.Milliseconds(blocking.LockWait), "statement_timeout": limit, "idle_in_transaction_session_timeout": limit,
		"client_connection_check_interval": "1s", "enable_seqscan": "off", "jit": "off", "lc_messages": "C",
		"deadlock_timeout": postgres.Milliseconds(blocking.DeadlockWait),
	}, nil)
	return &writer{cfg: &n.cfg, session: session}, err
}

// lock begins a transaction that holds an EXCLUSIVE lock on table, so that nobody else can write or lock its rows. A statement that waits for this
// lock takes its snapshot afterwards, and so does not miss a row that the repair deleted and inserted again.
func (w *writer) lock(ctx context.Context, table string) error {
	return blocking.Try(ctx, w.session.Conn, func() error {
		return postgres.Run(ctx, w.session.Conn, "BEGIN; LOCK TABLE ONLY "+table+" IN EXCLUSIVE MODE")
	})
}

// locked runs do in a transaction that holds the table's lock, and commits. retry is true if the transaction failed, but may succeed if repeated.
func (w *writer) locked(ctx context.Context, table string, do func(context.Context) error) (retry bool, err error) {
	if err := w.lock(ctx, table); err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, blocking.HoldLimit, errHeldTooLong)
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
