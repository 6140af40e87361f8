package capture

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
)

// PostgreSQL streams the changes of a subtransaction before its outcome is known, and does not always send its abort, for example if it read the
// changes back from disk in several batches. So a StreamAbort is only an early hint. Before capture delivers a streamed transaction, it asks the
// commit log which subtransactions survived. A transaction that is decoded in one piece needs no such check.

// subxacts tracks the subtransactions of a streamed transaction for which PostgreSQL has sent a change, and no abort.
type subxacts struct {
	top uint32
	// open has the subtransactions for which PostgreSQL has streamed a change and no abort. The value is true if the subtransaction has one of mtm's
	// own messages, as for DDL. If it then aborts, the whole transaction must be decoded again.
	open       map[uint32]bool
	last       uint32 // the subtransaction of the latest change
	rolledBack bool   // the commit log shows that the whole streamed transaction has aborted, so it is not sent to the other nodes
}

// change records that subtransaction subxid has made a change.
func (x *subxacts) change(subxid uint32) {
	if subxid == x.last || subxid == x.top {
		return
	}
	x.last = subxid
	if _, known := x.open[subxid]; !known {
		x.open[subxid] = false
	}
}

// steers records that subtransaction subxid has one of mtm's own messages, such as a DDL statement, which changes capture's state for what follows.
// If subxid aborts, dropping its changes is not enough, and the whole transaction is decoded again.
func (x *subxacts) steers(subxid uint32) {
	if _, known := x.open[subxid]; known {
		x.open[subxid] = true
	}
}

var errRolledBackEarly = mtm.Conflict("The transaction was rolled back on its own node before it was decoded.")

// dropAborted removes the changes of aborted subtransactions from what was collected of t, a streamed transaction that has made its last change
// before end. If that cannot be done exactly, it discards all and returns errRestart. The next stream starts at end, so PostgreSQL does not stream t,
// but sends it whole at its PREPARE, without the aborted subtransactions.
func (s *captureStream) dropAborted(ctx context.Context, t *capturedTxn, end mtm.LSN) error {
	if t == nil || t.origin || t.out == nil || end != 0 && end <= s.resume.at {
		return nil
	}
	exact, err := s.askAborted(ctx, t)
	if err == nil && exact {
		return nil
	}
	if err == nil {
		err = s.mayPass(ctx, end)
	}
	if err == nil && end == 0 {
		err = errNoEnd
	} else if err == nil {
		s.cfg.Log.Debug("decoding a transaction again, without what it rolled back to savepoints", "xid", t.subxacts.top)
		s.resume.at, err = end, errRestart
	}
	err = errors.Join(err, t.abort())
	t.out = nil
	return err
}

var errNoEnd = errors.New("a transaction that is held open lacks the gateway's note")

// askAborted asks PostgreSQL which subtransactions of t were aborted, and discards their row changes. exact is false if one may also have had DDL or
// a logical message, which cannot be discarded separately, so that t must be decoded again.
func (s *captureStream) askAborted(ctx context.Context, t *capturedTxn) (exact bool, err error) {
	if len(t.subxacts.open) == 0 && !t.messages.unproven {
		return !t.messages.doubtful, nil
	}
	log, err := openCommitLog(ctx, s.lists)
	if err != nil {
		return false, err
	}
	// A released subtransaction is in progress until its transaction ends, and is aborted if the transaction is rolled back. So the top-level
	// transaction is checked last: if it is not aborted by then, any abort found earlier was a rollback to a savepoint.
	top := t.subxacts.top
	aborted, err := log.aborted(ctx, append(slices.Sorted(maps.Keys(t.subxacts.open)), top))
	if err != nil {
		return false, err
	}
	if t.subxacts.rolledBack = slices.Contains(aborted, top); t.subxacts.rolledBack {
		return true, nil
	}
	for _, subxid := range aborted {
		if t.subxacts.open[subxid] {
			return false, nil
		}
		t.discard(subxid)
	}
	if t.messages.doubtful || !t.messages.unproven {
		return !t.messages.doubtful, nil
	}
	return log.noneAbortedAfter(ctx, top)
}

// commitLog reads the outcomes of recent transactions.
type commitLog struct {
	conn *pgconn.PgConn
	// next is the xmax of a snapshot, as a 64-bit transaction ID. No transaction from this ID on had ended when the commitLog was opened.
	next uint64
}

const (
	statusBatch = 10_000 // how many transactions one query checks
	// maxSurvey bounds how many transaction IDs after a transaction's own are looked up in the commit log. Its subtransactions all have later IDs, so
	// if no later ID is aborted, it has rolled nothing back to a savepoint.
	maxSurvey = 100_000

	nextXIDSQL = "SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())"
	statusSQL  = "SELECT pg_catalog.pg_xact_status(x) FROM pg_catalog.unnest($1::pg_catalog.xid8[]) x"
	firstXID   = 3 // lower IDs are never assigned, in any epoch
)

func openCommitLog(ctx context.Context, conn *pgconn.PgConn) (commitLog, error) {
	rows, err := postgres.Query(ctx, conn, nextXIDSQL)
	if err != nil {
		return commitLog{}, fmt.Errorf("read the next transaction ID: %w", err)
	}
	next, err := strconv.ParseUint(string(rows[0][0]), 10, 64)
	return commitLog{conn: conn, next: next}, err
}

// withEpoch widens xid to 64 bits by adding its epoch. xid must be less than 2^31 away from l.next, on either side.
func (l commitLog) withEpoch(xid uint32) uint64 {
	return l.next + uint64(int64(int32(xid-uint32(l.next))))
}

// aborted returns those of xids that are aborted. It checks them in the given order.
func (l commitLog) aborted(ctx context.Context, xids []uint32) ([]uint32, error) {
	var aborted []uint32
	for batch := range slices.Chunk(xids, statusBatch) {
		ids := make([]string, len(batch))
		for i, xid := range batch {
			ids[i] = strconv.FormatUint(l.withEpoch(xid), 10)
		}
		rows, err := postgres.Query(ctx, l.conn, statusSQL, "{"+strings.Join(ids, ",")+"}")
		if err != nil {
			return nil, fmt.Errorf("read the status of subtransactions: %w", err)
		}
		for i, xid := range batch {
			switch string(rows[i][0]) {
			case "aborted":
				aborted = append(aborted, xid)
			case "in progress", "committed":
			default:
				return nil, fmt.Errorf("PostgreSQL no longer has the commit status of transaction %s", ids[i])
			}
		}
	}
	return aborted, nil
}

// noneAbortedAfter reports whether no transaction or subtransaction younger than xid is aborted. It returns false if there are over maxSurvey.
func (l commitLog) noneAbortedAfter(ctx context.Context, xid uint32) (bool, error) {
	var younger []uint32
	for id := l.withEpoch(xid) + 1; id < l.next; id++ {
		if len(younger) == maxSurvey {
			return false, nil
		}
		if uint32(id) >= firstXID {
			younger = append(younger, uint32(id))
		}
	}
	aborted, err := l.aborted(ctx, younger)
	return len(aborted) == 0, err
}
