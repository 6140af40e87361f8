package rowlock

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/own"
)

// This file keeps track of the cluster-wide row locks ("keys") that a transaction holds.

// locked lists the rows that a transaction has locked in PostgreSQL since some WAL position, and has no cluster-wide locks for yet.
type locked struct {
	rows []mtm.LockedRow
	xids map[claim]uint64 // the subtransaction that locked each row
	// whole is false if rows omits some locked rows, because not all were found or the transaction has reached its limit of cluster-wide locks. The
	// client is then warned that other nodes will not wait for those rows.
	whole bool
}

// span says in which part of the WAL to look for the rows that a statement such as SELECT FOR UPDATE has locked: all since the position from. Locking
// a row again writes no WAL, so span adds the transaction's earlier locks, such as those of foreign key checks, that are at least as strong as the
// statement's weakest clause (from.weakest) and may lack a cluster-wide lock. The caller holds mu.
func (f *Feature) span(from logMark) mtm.LockSpan {
	span := mtm.LockSpan{XID: uint32(from.xid), Since: from.at, Weakest: from.weakest}
	if from.weakest == 0 { // the statement has no locking clause
		span.Earlier = from.at
	} else if f.claimed.xid == from.xid && f.claimed.weakest <= from.weakest {
		span.Earlier = min(f.claimed.at, from.at)
	}
	return span
}

// find reads from the WAL the rows that the transaction has locked in PostgreSQL since the position from, so that their missing cluster-wide locks
// can be requested. It adds earlier locks of mode from.weakest or stronger, because locking a row again writes no WAL. Set undone if the statement
// has failed, so that its locks, which were rolled back, count too.
func (f *Feature) find(ctx context.Context, from logMark, undone bool) (locked, error) {
	f.mu.Lock()
	span := f.span(from)
	f.mu.Unlock()
	span.Undone = undone
	taken, err := f.Rows.Locked(ctx, span)
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.unheld(from.xid, taken), err
}

// earlierRoom limits the cluster-wide locks for rows that a transaction's earlier statements have locked, for example by foreign key
// checks. They are taken only while the transaction has fewer cluster-wide row locks than this. The rest of its quota,
// mtm.MaxLockedRows, is reserved for clauses such as FOR UPDATE.
const earlierRoom = mtm.MaxLockedRows / 10

// unheld picks, from the rows that the transaction has locked in PostgreSQL (taken), those for which it must still request cluster-wide locks. It
// stops at mtm.MaxLockedRows per transaction, and sooner (earlierRoom) for rows of earlier statements. A conflict over a row that is left out is
// detected only at commit. The caller holds mu.
func (f *Feature) unheld(xid uint64, taken mtm.TakenRows) locked {
	f.releaseRolledBack()
	l := locked{xids: make(map[claim]uint64, len(taken.Rows)), whole: taken.Whole}
	for _, row := range slices.Backward(taken.Rows) {
		switch count := len(f.held) + len(l.rows); {
		case f.held[claimOf(row.LockedRow)]:
		case count >= mtm.MaxLockedRows, row.Earlier && count >= earlierRoom:
			l.whole = false
		default:
			l.rows, l.xids[claimOf(row.LockedRow)] = append(l.rows, row.LockedRow), xid+uint64(row.XID-uint32(xid))
		}
	}
	slices.Reverse(l.rows)
	return l
}

func (f *Feature) holds(row mtm.LockedRow) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.held[claimOf(row)]
}

// add records that the transaction was granted cluster-wide locks on rows, which are among those of l. The caller holds mu.
func (f *Feature) add(l locked, rows []mtm.LockedRow) {
	for _, row := range rows {
		if f.held[claimOf(row)] { // another goroutine, in TakeKeys, has recorded this cluster-wide lock meanwhile
			continue
		}
		if xid := l.xids[claimOf(row)]; len(f.steps) == 0 || f.steps[len(f.steps)-1].xid != xid {
			f.steps = append(f.steps, step{xid: xid})
		}
		if f.held == nil {
			f.held = map[claim]bool{}
		}
		last := &f.steps[len(f.steps)-1]
		f.held[claimOf(row)], last.rows = true, append(last.rows, row)
		f.holding.Store(true)
	}
}

const abortedSQL = "SELECT ARRAY(SELECT x FROM unnest($1::pg_catalog.int8[]) x WHERE pg_xact_status(x::text::xid8) = 'aborted')"

// releaseRolledBack releases the cluster-wide row locks of subtransactions that were rolled back. If the lookup in PostgreSQL fails, the locks
// stay until the transaction ends. The caller holds mu.
func (f *Feature) releaseRolledBack() {
	if !f.stale || len(f.steps)+len(f.lapse.queued) == 0 {
		f.stale = false
		return
	}
	xids := make([]uint64, len(f.steps))
	for i, s := range f.steps {
		xids[i] = s.xid
	}
	aborted, err := own.LookUp(f.Own, func(ctx context.Context, conn *pgx.Conn) (aborted []uint64, err error) {
		err = conn.QueryRow(ctx, abortedSQL, xids).Scan(&aborted)
		return aborted, err
	})
	if err != nil {
		f.Log.Warn("could not find out which row locks a session still holds; their release is delayed", "err", err)
	}
	slices.Sort(aborted)
	f.release(func(s step) bool {
		_, found := slices.BinarySearch(aborted, s.xid)
		return found
	})
}

// releaseAll releases all cluster-wide row locks after the transaction has ended, unless its commit is still under way. The caller holds mu.
func (f *Feature) releaseAll() {
	if f.release(func(step) bool { return true }) {
		f.steps, f.held, f.lapse = nil, nil, lapse{}
		f.unsure.Store(false)
		f.holding.Store(f.inTrial.Load())
	}
}

// release releases the cluster-wide row locks of each subtransaction for which ended is true. During a commit it does nothing and returns false,
// because the locks must last until the nodes have decided to commit or abort. The caller holds mu.
func (f *Feature) release(ended func(step) bool) bool {
	committing, after := f.Committing()
	if committing {
		return false
	}
	var rows []mtm.LockedRow
	f.stale, f.steps = false, slices.DeleteFunc(f.steps, func(s step) bool {
		if !ended(s) {
			return false
		}
		rows = append(rows, s.rows...)
		return true
	})
	for _, row := range rows {
		delete(f.held, claimOf(row))
	}
	if len(rows) > 0 {
		f.Rows.Release(f.PID, rows, after)
	}
	f.unqueue(after)
	return true
}
