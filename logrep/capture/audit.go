package capture

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/logrep/internal/audit"
	"mtm/logrep/internal/wal"
)

// Every transaction of the gateway that writes a catalog is audited before it commits: by addUndecoded if it goes to the other nodes,
// and by Audit if it would commit on this node alone.

// auditWait bounds how long Audit waits. Capture may be without a stream meanwhile.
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

// auditRequest is work for the session that flushes the log. It is called once that is flushed, or with the error that kept it from that.
type auditRequest func(ctx context.Context, a *auditing, err error)

// auditing is what a request may use.
type auditing struct {
	stream  *captureStream
	conn    *pgconn.PgConn // has passed wal.Prepare
	auditor *audit.Auditor
	end     mtm.LSN // of the log
}

// errand has do run as an auditRequest, and waits for its result. If not nil, the error is an *mtm.Error.
func errand[T any](ctx context.Context, c *Capture, do func(context.Context, *auditing) (T, error)) (T, error) {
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
	for offer := c.audits; ; offer = nil {
		select {
		case offer <- request:
		case a := <-answered:
			return a.value, unaudited(a.err)
		case <-ctx.Done():
			var none T
			return none, unaudited(ctx.Err())
		}
	}
}

// Audit checks the catalog writes of the open transaction xid, which has made its last change. sends: it cannot commit on this node
// alone, and is audited again on its way to the others. If not nil, the error is an *mtm.Error, and the transaction must be rolled back.
func (c *Capture) Audit(ctx context.Context, xid uint32) (sends bool, err error) {
	return errand(ctx, c, func(ctx context.Context, a *auditing) (bool, error) {
		verdict, _, err := a.check(ctx, xid)
		return verdict.Sends, err
	})
}

// ReadLog returns when the write-ahead log has been read to its present end. Without a stream it fails at once.
func (c *Capture) ReadLog(ctx context.Context) error {
	if c.walsender.Load() == 0 {
		return errNoHome
	}
	_, err := errand(ctx, c, func(ctx context.Context, a *auditing) (struct{}, error) {
		a.stream.logMu.Lock()
		defer a.stream.logMu.Unlock()
		return struct{}{}, a.stream.log.CatchUpOn(ctx, a.conn, a.end)
	})
	return err
}

// unaudited is err as a refusal.
func unaudited(err error) error {
	var refusal *mtm.Error
	if err == nil || errors.As(err, &refusal) {
		return err
	}
	e := *errNoAudit
	e.Detail, e.Err = err.Error(), err
	return &e
}

// waitingAudits adds the requests that wait now, so that one flush serves them all.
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

// check audits the open transaction xid. It also gives the IDs under which that has written pages of large objects.
func (a *auditing) check(ctx context.Context, xid uint32) (verdict audit.Verdict, pagers []uint32, err error) {
	s := a.stream
	s.logMu.Lock()
	err = s.log.CatchUpOn(ctx, a.conn, a.end)
	var entries []wal.CatalogEntry
	if err == nil {
		entries, err = s.catalogLog(xid)
	}
	s.logMu.Unlock()
	if err != nil {
		return verdict, nil, err
	}
	for _, e := range entries {
		if e.Op == wal.Paged {
			pagers = append(pagers, e.XID())
		}
	}
	verdict, err = a.auditor.Check(ctx, a.conn, xid, entries)
	return verdict, pagers, err
}

// catalogLog is what xid has done to definitions; nothing if it has ended. The caller holds logMu.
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

// auditCatalogs is addUndecoded's audit. The announcements of an earlier process cannot be verified; what it had not journaled is
// rolled back anyway.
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
	return unaudited(err)
}
