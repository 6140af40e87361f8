package capture

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/ddl"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/postgres"
)

// A slot delivers in order, so a transaction that PostgreSQL cannot decode stops all that follow it, at every attempt. Capture refuses
// it and starts the stream again behind its last record. Nothing else is skipped: all that ended earlier has been delivered, or is
// refused too. Refusing is safe because no other node hears of a transaction before capture has delivered it.
//
// A streamed transaction has no last record yet. Its session is aborted, and the slot is read without streaming until the transaction
// has ended; if it was prepared or committed first, it fails once more, now with a known end.

// errRestart ends a stream that is to be started again at once, as Capture.resume says.
var errRestart = errors.New("the replication stream is restarting")

// decoding is the transaction that a stream is in the middle of; the zero value is none.
type decoding struct {
	xid uint32
	gid string  // if it is prepared
	end mtm.LSN // a stream that starts here skips it; 0: it is being streamed
	txn *capturedTxn
}

// resumption is how the next stream starts.
type resumption struct {
	at       mtm.LSN    // transactions that ended before are not sent; 0: where the slot was confirmed
	streamed uint32     // a streamed transaction that cannot be decoded: no streaming until it has ended; 0: none
	cause    *mtm.Error // for its client; nil: it is left running, and streaming is off only up to the present end of WAL
	failed   uint32     // the transaction in which the last stream failed

	allOrigins bool // a client has used a replication origin: see checkOrigins
}

// The SQLSTATEs that capture tells apart.
const (
	codeLockTimeout   = "55P03"
	codeUndefined     = "42704"
	codeLimitExceeded = "54000"
	codeSystemError   = "58000"
	codeInternal      = "XX000"
)

// streamFailed deals with the error that ended a stream in transaction at. It returns errRestart if the next stream avoids it.
func (c *Capture) streamFailed(at decoding, err error) error {
	switch {
	case errors.Is(err, errRestart), errors.Is(err, errRenewed), errors.Is(err, context.Canceled):
		return err
	case missesPublication(err):
		return c.publicationFailed(err)
	case at.xid == 0:
		c.noteFailure(err)
		return err
	}
	if at.end == 0 && c.misreads.again(at.xid, err) {
		c.cfg.Log.Info("PostgreSQL failed to stream a transaction; decoding it again", "xid", at.xid, logkey.Error, err)
		c.resume.streamed, c.resume.cause = at.xid, nil
		return errRestart
	}
	repeated := c.resume.failed == at.xid
	c.resume.failed = at.xid
	if !repeated && !certain(err) {
		return err
	}
	cause := c.undecodable(err)
	c.cfg.Log.Warn("PostgreSQL cannot decode a transaction; capture skips it", "xid", at.xid, logkey.GID, at.gid, logkey.Error, err)
	if at.end == 0 {
		c.resume.streamed, c.resume.cause = at.xid, cause
	} else {
		c.skip(at, cause)
	}
	return errRestart
}

// certain reports whether a second attempt to decode the transaction is not worth making.
func certain(err error) bool {
	code := postgres.SQLState(err)
	_, refusal := errors.AsType[*mtm.Error](err)
	return refusal || code == codeLockTimeout || strings.HasPrefix(code, "22") || strings.HasPrefix(code, "54") || strings.HasPrefix(code, "XX")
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
	pg, is := errors.AsType[*pgconn.PgError](err)
	if !is {
		return e
	}
	e.Detail = strings.TrimSpace("Logical decoding failed with: " + pg.Message + ". " + pg.Detail)
	switch {
	case pg.Code == codeLockTimeout:
		return mtm.Conflict(fmt.Sprintf("Logical decoding waited %v for a lock on a row type or a catalog that it needs for this transaction.", c.limits.lock))
	case ddl.SeesTwoVersions(pg):
		return mtm.Conflict(ddl.DecodedEarlyDetail + ": " + pg.Message)
	case strings.HasPrefix(pg.Code, "22"):
		e.Code, e.Hint = pg.Code, "Text is replicated as UTF-8. Correct the value, or store it as bytea."
	case tooLarge(pg):
		e.Code, e.Hint = codeLimitExceeded, "A changed row must be under 1 GB in text form, in which bytea takes twice its size. Split the value over several rows."
	}
	return e
}

func tooLarge(pg *pgconn.PgError) bool {
	return pg.Code == codeLimitExceeded || strings.Contains(pg.Message, "invalid memory alloc request size")
}

// skip makes the next stream start behind a transaction that has ended, and refuses it if it is this node's.
func (c *Capture) skip(at decoding, cause *mtm.Error) {
	c.resume.at = max(c.resume.at, at.end)
	if c.resume.streamed == at.xid {
		c.resume.streamed, c.resume.cause = 0, nil
	}
	gid, ours := parsePreparedName(at.gid)
	switch {
	case at.txn.origin:
	case !ours:
		c.incidentAt(at.end, "a transaction on a direct connection cannot be decoded: its changes are on this node only. "+cause.Detail)
	case gid.Origin == c.cfg.Node && c.deliverOnce(at.end):
		c.decoded(gid)
		c.sink.Refused(gid, at.end, cause)
	}
}

// parsePreparedName gives the transaction of the cluster that a prepared transaction is, or that announces it.
func parsePreparedName(name string) (mtm.GID, bool) {
	if gid, ours := mtm.ParseGID(name); ours {
		return gid, true
	}
	return mtm.ParseUserName(name)
}

// deliverOnce notes that the sink gets the transaction that ends at lsn; false: it has got it before.
func (c *Capture) deliverOnce(lsn mtm.LSN) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := lsn > c.delivered
	c.delivered = max(c.delivered, lsn)
	return first
}

// abortPause is the time between two attempts to end a streamed transaction that cannot be decoded.
const abortPause = 100 * time.Millisecond

// sessionOfSQL finds the session that runs transaction $1, and whether it is one that applies what other nodes committed.
const sessionOfSQL = "SELECT pid::text, (application_name IN ($2, $3))::text FROM pg_stat_activity WHERE backend_xid = $1::xid"

// outlast ends the streamed transaction xid, if there is a cause, and returns once the stream has passed the end of WAL: with where that is.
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

// abortSession makes one attempt to end transaction xid; true: no session runs it any more. An apply worker is left to finish.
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

// flushedWAL flushes all WAL that has been written, and gives its end.
func flushedWAL(ctx context.Context, conn *pgconn.PgConn) (mtm.LSN, error) {
	// The end of a record, which a stream reports when it has got there; the flush position may lie inside one.
	rows, err := postgres.Query(ctx, conn, "SELECT set_config('synchronous_commit', 'local', true), "+postgres.EmitFlush)
	if err != nil {
		return 0, err
	}
	return postgres.ParseLSN(rows[0][1])
}
