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

	"mtm"
	"mtm/logrep/internal/postgres"
)

// PostgreSQL streams the changes of a subtransaction before its outcome is known, and does not always send its abort: not, for one, if it
// read them back from disk in several batches. So a StreamAbort is only an early hint. Before a streamed transaction counts, the commit
// log says which of its subtransactions survived. A transaction that is decoded in one piece needs none of this.

// subxacts are the subtransactions of a streamed transaction that have sent a change, and no abort.
type subxacts struct {
	top        uint32
	open       map[uint32]bool // true: it steers how later changes are captured, as DDL does
	last       uint32          // that sent a change
	rolledBack bool            // all of the transaction was, before capture could ask
}

// change notes a change in subxid.
func (x *subxacts) change(subxid uint32) {
	if subxid == x.last || subxid == x.top {
		return
	}
	x.last = subxid
	if _, known := x.open[subxid]; !known {
		x.open[subxid] = false
	}
}

// steers notes that what follows subxid is captured differently because of it.
func (x *subxacts) steers(subxid uint32) {
	if _, known := x.open[subxid]; known {
		x.open[subxid] = true
	}
}

var errRolledBackEarly = mtm.Conflict("The transaction was rolled back on its own node before it was decoded.")

// dropAborted takes the aborted subtransactions out of t, which is streamed and has made its last change before end. If that cannot be
// done in place, it drops t and returns errRestart: a stream that starts at end gets t without them, because PostgreSQL streams nothing
// before the start.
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

// askAborted asks PostgreSQL, and marks the aborted subtransactions in t. It reports whether t is exact now.
func (s *captureStream) askAborted(ctx context.Context, t *capturedTxn) (exact bool, err error) {
	if len(t.subxacts.open) == 0 && !t.messages.unproven {
		return !t.messages.doubtful, nil
	}
	log, err := openCommitLog(ctx, s.lists)
	if err != nil {
		return false, err
	}
	// A released subtransaction is in progress until its transaction ends, and aborted if that is rolled back. So the top-level
	// transaction is asked last: if it is not aborted then, the earlier answers are about savepoints.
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
	next uint64 // with its epoch; no transaction from this one on had ended when the log was opened
}

const (
	statusBatch = 10_000  // transactions in one question
	maxSurvey   = 100_000 // transactions that noneAbortedAfter asks about

	nextXIDSQL = "SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())"
	statusSQL  = "SELECT pg_catalog.pg_xact_status(x) FROM pg_catalog.unnest($1::pg_catalog.xid8[]) x"
	firstXID   = 3 // the lower ones of each epoch are never assigned
)

func openCommitLog(ctx context.Context, conn *pgconn.PgConn) (commitLog, error) {
	rows, err := postgres.Query(ctx, conn, nextXIDSQL)
	if err != nil {
		return commitLog{}, fmt.Errorf("read the next transaction ID: %w", err)
	}
	next, err := strconv.ParseUint(string(rows[0][0]), 10, 64)
	return commitLog{conn: conn, next: next}, err
}

// withEpoch widens xid, which is less than 2^31 away from the next one, on either side.
func (l commitLog) withEpoch(xid uint32) uint64 {
	return l.next + uint64(int64(int32(xid-uint32(l.next))))
}

// aborted returns those of xids that are aborted. It asks in their order.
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

// noneAbortedAfter reports whether no transaction or subtransaction younger than xid is aborted; false if they are too many to ask.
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
