package capture

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/logrep/internal/audit"
	"mtm/logrep/internal/wal"
)

// Every client transaction that writes a system catalog is audited before it commits, to make sure that it leaves the catalogs equal on all nodes.
// addUndecoded runs the audit for a transaction that is replicated, and Audit for one that would commit on this node alone.

// auditWait bounds how long a caller waits for a job that inspects an open transaction in the WAL, such as the check that its catalog writes can be
// replicated. The goroutines of the replication stream run these jobs, so none runs while the stream is down.
const auditWait = 30 * time.Second

var (
	errNoAudit = &mtm.Error{
		Code: mtm.CodeSerialization, Msg: "could not check the transaction's changes of system catalogs",
		Hint: "The transaction might succeed if retried. See mtmctl status.",
	}
	errLongAudit = &mtm.Error{
		Code: "54000", Msg: "the transaction changes too many rows of system catalogs",
		Detail: "mtm can check about four million. Rows of tables with user_catalog_table count too.", Hint: "Split it into several transactions.",
	}
)

// auditRequest is a job that reads an open transaction's latest records from the WAL files, for example to check that it has not changed a catalog
// outside replicated DDL. Only flushed WAL can be read, so a background goroutine flushes PostgreSQL's WAL and then calls the job, with any error.
type auditRequest func(ctx context.Context, a *auditing, err error)

// auditing holds the resources for a job that reads an open transaction's records from the WAL files, for example to check that its catalog writes
// can be replicated. The job runs right after a WAL flush, because only flushed WAL can be read.
type auditing struct {
	stream  *captureStream
	conn    *pgconn.PgConn // a superuser's session in which the statement that reads WAL files is prepared (wal.Prepare)
	auditor *audit.Auditor
	end     mtm.LSN // the end of the WAL that was just flushed
}

// afterWALFlush has the goroutine that flushes the WAL call do after its next flush, and waits for the result. Any error is an *mtm.Error.
func afterWALFlush[T any](ctx context.Context, c *Capture, do func(context.Context, *auditing) (T, error)) (T, error) {
	type answer struct {
		value T
		err   error
	}
	ctx, cancel := context.WithTimeout(ctx, auditWait)
	defer cancel()
	answered := make(chan answer, 1)
	request := func(ctx context.Context, a *auditing, err error) {
		var value T
		if err == nil {
			value, err = do(ctx, a)
		}
		answered <- answer{value, err}
	}
	a, err := askStream(ctx, c, request, answered)
	return a.value, asAuditRefusal(cmp.Or(err, a.err))
}

// Audit checks that the open transaction xid, which has made its last change, has no catalog write that would make the nodes' catalogs differ. sends
// is true if the transaction has changes for the other nodes, and so cannot commit on this node alone; the check is then repeated when it is decoded
// from the slot. Any error is an *mtm.Error, and the transaction must be rolled back.
func (c *Capture) Audit(ctx context.Context, xid uint32) (sends bool, err error) {
	return afterWALFlush(ctx, c, func(ctx context.Context, a *auditing) (bool, error) {
		verdict, _, err := a.check(ctx, xid)
		return verdict.Sends, err
	})
}

// ReadLog returns when the write-ahead log has been read to its present end. It fails at once if no replication stream is running.
func (c *Capture) ReadLog(ctx context.Context) error {
	if c.walsender.Load() == 0 {
		return errNoHome
	}
	_, err := afterWALFlush(ctx, c, func(ctx context.Context, a *auditing) (struct{}, error) {
		a.stream.logMu.Lock()
		defer a.stream.logMu.Unlock()
		return struct{}{}, a.stream.log.CatchUpOn(ctx, a.conn, a.end)
	})
	return err
}

// asAuditRefusal turns a failure to check a transaction's catalog writes into a retryable error for the client (errNoAudit). If err is nil or already
// an *mtm.Error, it is returned unchanged.
func asAuditRefusal(err error) error {
	var refusal *mtm.Error
	if err == nil || errors.As(err, &refusal) {
		return err
	}
	e := *errNoAudit
	e.Detail, e.Err = err.Error(), err
	return &e
}

// waitingAudits appends all queued jobs that read an open transaction's records from the WAL files. Only flushed WAL can be read, and one flush then
// serves them all.
func (c *Capture) waitingAudits(requests []auditRequest) []auditRequest {
	for {
		select {
		case r := <-c.audits:
			requests = append(requests, r)
		default:
			return requests
		}
	}
}

// check verifies that each catalog write of the open transaction xid is either replicated, as those of DDL are, or concerns only this node, as those
// for a temporary table do. It also returns the IDs of the (sub)transactions in which xid has written pages of large objects.
func (a *auditing) check(ctx context.Context, xid uint32) (verdict audit.Verdict, pageWriters []uint32, err error) {
	s := a.stream
	s.logMu.Lock()
	err = s.log.CatchUpOn(ctx, a.conn, a.end)
	var entries []wal.CatalogEntry
	if err == nil {
		entries, err = s.catalogLog(xid)
	}
	txn := s.log.Transaction(xid)
	emits := txn != nil && txn.Emits()
	s.logMu.Unlock()
	if err != nil {
		return verdict, nil, err
	}
	for _, e := range entries {
		if e.Op == wal.Paged {
			pageWriters = append(pageWriters, e.XID())
		}
	}
	verdict, err = a.auditor.Check(ctx, a.conn, xid, entries)
	verdict.Sends = verdict.Sends || emits
	return verdict, pageWriters, err
}

// catalogLog returns the catalog writes that the WAL has for transaction xid, or nothing if it has ended. The caller holds logMu.
func (s *captureStream) catalogLog(xid uint32) ([]wal.CatalogEntry, error) {
	txn := s.log.Transaction(xid)
	if txn == nil {
		return nil, nil
	}
	entries, whole := txn.CatalogLog()
	if !whole {
		return nil, errLongAudit
	}
	return entries, nil
}

// auditCatalogs returns an error if a decoded transaction has catalog writes that the other nodes would not repeat. It skips a transaction from
// before this process started, whose DDL messages only the earlier process could authenticate. Such a transaction either passed the check then, or
// was never sent to another node and is rolled back.
func (s *captureStream) auditCatalogs(ctx context.Context, t *capturedTxn, xid uint32, end mtm.LSN) error {
	if end <= s.began {
		return nil
	}
	entries, err := s.catalogLog(xid)
	if err != nil {
		return err
	}
	verdict, err := s.auditor.Check(ctx, s.lists, xid, entries)
	if err == nil && verdict.Defines && t.forged {
		return audit.ErrUnannounced
	}
	if err == nil && s.log.Transaction(xid) != nil {
		err = s.checkLarge(t, verdict.Large)
	}
	return asAuditRefusal(err)
}
