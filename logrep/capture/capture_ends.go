package capture

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
	"mtm/logrep/pgoutput"
	"mtm/logrep/slots"
)

// This file tracks where in the WAL transactions end, and how mtm's prepared transactions have ended.

// observe is called before each message that begins or ends a transaction or a chunk. It sets s.ending to the transaction's end position if m
// commits or prepares it, and to 0 otherwise.
func (s *captureStream) observe(m pgoutput.Message) {
	var end uint64
	switch m := m.(type) {
	case pgoutput.Commit:
		end = m.EndLSN
	case pgoutput.StreamCommit:
		end = m.EndLSN
	case pgoutput.Prepare:
		end = m.EndLSN
	case pgoutput.StreamPrepare:
		end = m.EndLSN
	}
	s.ending = mtm.LSN(end)
}

// incident reports an unreplicated write by the transaction whose last message is being handled.
func (s *captureStream) incident(text string) { s.incidentAt(s.ending, text) }

// incidentAt reports an unreplicated write by the transaction that ends at position end, which is 0 if unknown. It reports a known position only
// once, although PostgreSQL sends unconfirmed transactions again.
func (c *Capture) incidentAt(end mtm.LSN, text string) {
	if end == 0 || c.cfg.ReportOnce == nil {
		c.incident(text)
		return
	}
	c.cfg.ReportOnce(end, func() { c.incident(text) })
}

// Decoded returns a WAL position up to which the replication stream has been read, and up to which every commit and rollback of mtm's prepared
// transactions has been reported to the callback Config.Ended.
func (c *Capture) Decoded() mtm.LSN {
	seen, _ := c.positions()
	return min(seen, c.others.searched())
}

// peekLimit bounds the search of the WAL for commits and rollbacks of prepared transactions (PeekEnds), because the slot may be far behind.
const peekLimit = 3 * time.Second

// PeekEnds lists the commits and rollbacks of mtm's prepared transactions after the slot's confirmed position, oldest first. That includes all
// that happened while no Capture ran. It does not advance the slot, and fails after a few seconds.
func PeekEnds(ctx context.Context, cfg logrep.Config) ([]mtm.Ended, error) {
	cfg = cfg.WithDefaults()
	conn, err := cfg.Connect(ctx, pgpool.Slot, nil)
	if err != nil {
		return nil, err
	}
	defer postgres.CloseConn(conn)
	ctx, cancel := context.WithTimeout(ctx, peekLimit)
	defer cancel()
	live, err := slots.Live(ctx, conn, cfg.Slot)
	if err != nil {
		return nil, err
	}
	rows, err := postgres.Query(ctx, conn, "SELECT pg_current_wal_flush_lsn()")
	if err != nil {
		return nil, err
	}
	end, err := postgres.ParseLSN(rows[0][0])
	err = errors.Join(err, wal.Prepare(ctx, conn))
	var ends endList
	for i := 0; err == nil && i < len(live); i++ {
		var log *wal.Reader
		if log, err = wal.NewReader(ctx, conn, string(live[i][0]), func() {}); err == nil {
			log.Watch(&ends)
			err = log.CatchUp(ctx, end)
		}
	}
	if err != nil {
		// Return no partial list of COMMIT and ROLLBACK PREPARED records. A transaction can be rolled back, prepared again under the same name and
		// then committed, so a partial list could show the wrong outcome.
		return nil, err
	}
	// While a lagging or broken slot is being replaced, the old and the new slot both exist. The WAL was then read once for each, so the same COMMIT
	// or ROLLBACK PREPARED may be listed twice.
	slices.SortFunc(ends, func(a, b mtm.Ended) int { return cmp.Compare(a.LSN, b.LSN) })
	return slices.Compact(ends), nil
}

// endList implements wal.Others.
type endList []mtm.Ended

func (*endList) Wrote(uint32, mtm.LSN, mtm.LSN) {}
func (l *endList) Ended(e mtm.Ended)            { *l = append(*l, e) }
