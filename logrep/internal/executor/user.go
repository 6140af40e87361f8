package executor

import (
	"context"
	"fmt"
	"strconv"

	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/payload"
)

// announce replicates a client's PREPARE TRANSACTION. It prepares the changes applied so far, which then await the client's decision. It begins a
// second transaction, which commits on all nodes, to list the first under the client's name for it in the table mtm.prepared.
func (t *applyTxn) announce(content []byte) error {
	var m payload.UserPrepareMessage
	if err := payload.ParseUser(content, &m, &m.V); err != nil {
		return err
	}
	if m.GID != t.job.GID.UserName() {
		return fmt.Errorf("%w: %s announces %q", payload.ErrPayload, t.job.GID, m.GID)
	}
	if err := t.endHeld(); err != nil {
		return err
	}
	if t.fk != nil {
		if err := t.endRows(); err != nil {
			return err
		}
		t.fk = &fkChecks{seen: map[string]bool{}}
	}
	if err := t.recheck(); err != nil {
		return err
	}
	t.dropViews()
	t.checkDeferred()
	if err := t.drain(); err != nil {
		return err
	}
	if t.job.IsCancelled() {
		return ErrCancelled
	}
	t.cfg.Catalog.Announces(t.job.GID)
	t.job.User = true
	t.sendOnce("PREPARE TRANSACTION "+mtm.QuoteLiteral(m.GID), sentStmt{})
	t.sendOnce("BEGIN", sentStmt{})
	t.deferred = false
	if t.fk == nil {
		t.sendOnce(sayRecovered, sentStmt{})
	}
	rows, err := t.rows("INSERT INTO mtm.prepared VALUES ($1, $2, $3::pg_catalog.name, $4::pg_catalog.timestamptz) "+
		"ON CONFLICT (name) DO NOTHING RETURNING '1'", m.Name, m.GID, m.Owner, m.Prepared)
	if err == nil && len(rows) == 0 {
		err = &mtm.Error{Code: "42710", Msg: fmt.Sprintf("transaction identifier %q is already in use", m.Name)}
	}
	return err
}

// order stores a remote client's COMMIT PREPARED or ROLLBACK PREPARED in the table mtm.prepared. The command is run once that update has committed.
// If check is set, as it is unless the node is catching up, order fails if the client's transaction is not prepared here.
func (t *applyTxn) order(content []byte, check bool) error {
	var m payload.UserFinishMessage
	if err := payload.ParseUser(content, &m, &m.V); err != nil {
		return err
	}
	t.cfg.Catalog.Announces(t.job.GID)
	if check {
		rows, err := t.rows("SELECT '1' FROM pg_catalog.pg_prepared_xacts WHERE gid = $1", m.GID)
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			return &mtm.Error{Code: "55000", Msg: "the prepared transaction is missing on another node",
				Detail: fmt.Sprintf("Prepared transaction %q was committed or rolled back directly on that node.", m.GID)}
		}
	}
	rows, err := t.rows("UPDATE mtm.prepared SET commits = $2::pg_catalog.bool WHERE gid = $1 AND commits IS NULL RETURNING '1'",
		m.GID, strconv.FormatBool(m.Commits))
	if err == nil && len(rows) == 0 {
		err = mtm.Conflict(fmt.Sprintf("%s was ended by another session.", m.GID))
	}
	return err
}

// redo rolls back a client's PREPARE TRANSACTION that an interrupted attempt to apply the missed transaction job has already run, so that job can
// start over. Every job with such a command is flagged as DDL.
func (s *RecoverSession) redo(ctx context.Context, job RecoverJob) error {
	if !job.Payload.Has(mtm.PayloadDDL) {
		return nil
	}
	rows, err := postgres.Query(ctx, s.Conn, "SELECT 1 FROM pg_catalog.pg_prepared_xacts WHERE gid = $1", job.GID.UserName())
	if err != nil || len(rows) == 0 {
		return err
	}
	return postgres.EndUser(ctx, s.Conn, job.GID.UserName(), false)
}
