package capture

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/fulldisk"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/postgres"
)

// A slot delivers in order, so a transaction that PostgreSQL cannot decode blocks all that follow it, at every attempt. Capture refuses that
// transaction, and restarts the stream after its last record. Nothing else is skipped: all that ended earlier has been delivered, or is refused
// too. Refusing is safe because no other node learns of a transaction before capture has delivered it.
//
// A streamed transaction has no last record yet. Its session is aborted, and the slot is read without streaming until the transaction
// has ended; if it was prepared or committed first, it fails once more, now with a known end.

// errRestart ends a replication stream that must restart at once, with the options in Capture.resume.
var errRestart = errors.New("the replication stream is restarting")

// decoding identifies the transaction that the replication stream is in the middle of. The zero value means that there is none.
type decoding struct {
	xid uint32
	gid string // the transaction's name, if it is prepared
	// end is the WAL position after the transaction's last record, so a replication stream that starts there skips the transaction. It is 0 while the
	// transaction is still in progress and being streamed.
	end mtm.LSN
	txn *capturedTxn
}

// resumption holds the options with which the next replication stream starts.
type resumption struct {
	// at is the start position: transactions that ended before it are not sent. 0 means the slot's confirmed position.
	at mtm.LSN
	// streamed is the ID of a streamed transaction that cannot be decoded, or 0. Streaming stays off until that transaction has ended.
	streamed uint32
	// cause is the error with which to abort an open transaction whose decoding has failed while it was streamed; streaming stays off until it has
	// ended. cause is nil if the failure may be temporary: the transaction then keeps running, and streaming is off only up to the present end of
	// WAL.
	cause *mtm.Error
	// failed is the ID of the transaction that was being decoded when the last replication stream failed. After a second failure in the same
	// transaction, capture aborts it if it still can, and resumes decoding after it.
	failed uint32

	// allOrigins is true once a client has used a replication origin. The stream normally omits changes with an origin, as being other nodes', but
	// must now include them, or that client's changes would not be replicated.
	allOrigins bool
}

// The SQLSTATEs that capture distinguishes.
const (
	codeUndefined     = "42704"
	codeNoFreeSlot    = "53400"
	codeLimitExceeded = "54000"
	codeSystemError   = "58000"
	codeInternal      = "XX000"
)

// streamFailed handles the error that ended a stream while it decoded the transaction at. It returns errRestart if the next stream can avoid the
// error, for example by skipping the transaction.
func (c *Capture) streamFailed(at decoding, err error) error {
	switch {
	case errors.Is(err, errRestart), errors.Is(err, errRenewed), errors.Is(err, errPublication), errors.Is(err, context.Canceled):
		return err
	case missesPublication(err):
		return fmt.Errorf("%w: %w", errPublication, err)
	case at.xid == 0:
		c.noteFailure(err)
		return err
	}
	if at.end == 0 && c.misreads.again(at.xid, err) {
		c.cfg.Log.Info("PostgreSQL failed to stream a transaction; decoding it again", "xid", at.xid, logkey.Err, err)
		c.resume.streamed, c.resume.cause = at.xid, nil
		return errRestart
	}
	repeated := c.resume.failed == at.xid
	c.resume.failed = at.xid
	if !repeated && !failsPermanently(err) {
		return err
	}
	cause := c.undecodable(err)
	c.cfg.Log.Warn("PostgreSQL cannot decode a transaction; capture skips it", "xid", at.xid, logkey.GID, at.gid, logkey.Err, err)
	if at.end == 0 {
		c.resume.streamed, c.resume.cause = at.xid, cause
	} else {
		c.skip(at, cause)
	}
	return errRestart
}

// failsPermanently reports whether the decoding error err makes a second attempt to decode the transaction pointless.
func failsPermanently(err error) bool {
	code := pgpool.SQLState(err)
	_, refusal := errors.AsType[*mtm.Error](err)
	return refusal || code == pgpool.CodeLockTimeout || strings.HasPrefix(code, "22") || strings.HasPrefix(code, "54") || strings.HasPrefix(code, "XX")
}

// undecodable is the error for the client of a transaction whose decoding failed with err.
func (c *Capture) undecodable(err error) *mtm.Error {
	if refusal, is := errors.AsType[*mtm.Error](err); is {
		return refusal
	}
	e := &mtm.Error{
		Code: codeSystemError, Msg: "cannot replicate the transaction: it cannot be decoded from the write-ahead log", Detail: err.Error(),
		Hint: "See the logs of mtmd and PostgreSQL on this node.",
	}
	if fulldisk.Is(err) {
		e.Code, e.Msg, e.Hint = fulldisk.Code, "cannot replicate the transaction: no space left on a disk of this node", "Free some space, or write less at once. See mtmctl status."
	}
	pg, is := errors.AsType[*pgconn.PgError](err)
	if !is {
		return e
	}
	e.Detail = strings.TrimSpace("Logical decoding failed with: " + pg.Message + ". " + pg.Detail)
	switch {
	case pg.Code == pgpool.CodeLockTimeout:
		return mtm.Conflict(fmt.Sprintf("Logical decoding waited %v for a lock on a row type or a catalog that it needs for this transaction.", c.limits.lock))
	case ddltext.SeesTwoVersions(pg):
		return mtm.Conflict(ddltext.DecodedEarlyDetail + ": " + pg.Message)
	case strings.HasPrefix(pg.Code, "22"):
		e.Code, e.Hint = pg.Code, "Except in SQL_ASCII, text is replicated as UTF-8. Correct the value, or store it as bytea."
	case tooLarge(pg):
		e.Code, e.Hint = codeLimitExceeded, "A changed row must be under 1 GB in text form, in which bytea takes twice its size. Split the value over several rows."
	}
	return e
}

func tooLarge(pg *pgconn.PgError) bool {
	return pg.Code == codeLimitExceeded || strings.Contains(pg.Message, "invalid memory alloc request size")
}

// skip makes the next replication stream start after the PREPARE or COMMIT record of a transaction that cannot be decoded. If this node has prepared
// the transaction for a client, skip has it rolled back with cause. If it bypassed mtm on a direct connection, skip reports that the nodes' data may
// differ.
func (c *Capture) skip(at decoding, cause *mtm.Error) {
	c.resume.at = max(c.resume.at, at.end)
	if c.resume.streamed == at.xid {
		c.resume.streamed, c.resume.cause = 0, nil
	}
	gid, ours := parsePreparedName(at.gid)
	switch {
	case at.txn.origin:
	case !ours:
		c.incidentAt(at.end, "a transaction on a direct connection cannot be decoded: its changes are on this node only; the log of mtmd says why")
	case gid.Origin == c.cfg.Node && c.deliverOnce(at.end):
		c.decoded(gid)
		c.sink.Refused(gid, at.end, cause)
	}
}

// parsePreparedName extracts mtm's cluster-wide transaction name (GID) from a name in pg_prepared_xacts, or returns false if mtm did not choose that
// name. A client's own PREPARE TRANSACTION is replicated by a separate transaction of mtm, and is named after that transaction's GID.
func parsePreparedName(name string) (mtm.GID, bool) {
	if gid, ours := mtm.ParseGID(name); ours {
		return gid, true
	}
	return mtm.ParseUserName(name)
}

// deliverOnce records that the transaction which ends at lsn is delivered to the sink. It returns false if that has happened before.
func (c *Capture) deliverOnce(lsn mtm.LSN) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := lsn > c.delivered
	c.delivered = max(c.delivered, lsn)
	return first
}

// abortPause is the time between two attempts to end a streamed transaction that cannot be decoded.
const abortPause = 100 * time.Millisecond

// sessionOfSQL finds the session that runs transaction $1, and whether it is a session that applies other nodes' transactions.
const sessionOfSQL = "SELECT pid::text, (application_name IN ($2, $3))::text FROM pg_stat_activity WHERE backend_xid = $1::xid"

// outlast gets decoding past the open transaction xid, whose streaming has failed. Streaming is off meanwhile, so PostgreSQL does not decode xid
// before it ends. outlast aborts xid with cause, unless that is nil because the failure may be temporary. It then waits until the slot has been read
// to the present end of WAL, and returns that position, where streaming can resume.
func (c *Capture) outlast(ctx context.Context, xid uint32, cause *mtm.Error) (mtm.LSN, error) {
	conn, err := c.cfg.Connect(ctx, pgpool.CaptureMonitor, nil)
	if err != nil {
		return 0, err
	}
	defer postgres.CloseConn(conn)
	for ended := cause == nil; !ended; {
		if ended, err = c.abortSession(ctx, conn, xid, cause); err != nil {
			return 0, err
		}
	}
	end, err := flushedWAL(ctx, conn)
	for err == nil {
		if c.Decoded() >= end {
			break
		}
		err = await.Sleep(ctx, abortPause/10)
	}
	return end, err
}

// abortSession makes one attempt to abort transaction xid, and returns true if no session runs it any more. An apply worker is left to finish.
func (c *Capture) abortSession(ctx context.Context, conn *pgconn.PgConn, xid uint32, cause *mtm.Error) (bool, error) {
	id := strconv.FormatUint(uint64(xid), 10)
	rows, err := postgres.Query(ctx, conn, sessionOfSQL, id, postgres.AppApply, postgres.AppRecover)
	if err != nil || len(rows) == 0 {
		return err == nil, err
	}
	pid, err := strconv.ParseUint(string(rows[0][0]), 10, 32)
	if err != nil {
		return false, err
	}
	applies := string(rows[0][1]) == "true" && pgpool.IsOwn(uint32(pid))
	if !applies && (c.cfg.AbortSession == nil || !c.cfg.AbortSession(uint32(pid), cause)) {
		c.cfg.Log.Warn("terminating a direct connection whose open transaction cannot be decoded", logkey.PID, pid)
		if _, err := postgres.Query(ctx, conn, "SELECT pg_terminate_backend(pid, 1000) FROM pg_stat_activity WHERE backend_xid = $1::xid", id); err != nil {
			return false, err
		}
	}
	return false, await.Sleep(ctx, abortPause)
}

// flushedWAL flushes all WAL that has been written, and returns its end position.
func flushedWAL(ctx context.Context, conn *pgconn.PgConn) (mtm.LSN, error) {
	// Use the end of a record, which a stream reports when it gets there. The flush position may lie inside a record.
	rows, err := postgres.Query(ctx, conn, "SELECT set_config('synchronous_commit', 'local', true), "+postgres.EmitFlush)
	if err != nil {
		return 0, err
	}
	return postgres.ParseLSN(rows[0][1])
}
