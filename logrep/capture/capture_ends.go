package capture

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/slots"
	"mtm/logrep/internal/wal"
	"mtm/logrep/pgoutput"
)

// This file is about where and how transactions ended.

// observe takes each message that begins or ends a transaction or a chunk, before it is handled.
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

// incident reports the transaction that is ending.
func (s *captureStream) incident(text string) { s.incidentAt(s.ending, text) }

// incidentAt reports the transaction that ends at end, unless that was done: PostgreSQL sends again what was not confirmed. 0: not known.
func (c *Capture) incidentAt(end mtm.LSN, text string) {
	if end == 0 || c.cfg.ReportOnce == nil {
		c.incident(text)
		return
	}
	c.cfg.ReportOnce(end, func() { c.incident(text) })
}

// Decoded is a position up to which Config.Ended has been told all that it will be.
func (c *Capture) Decoded() mtm.LSN {
	seen, _ := c.positions()
	return min(seen, c.others.searched())
}

// peekLimit bounds PeekEnds: the slot may be far behind.
const peekLimit = 3 * time.Second

// PeekEnds lists the ends of mtm's prepared transactions that the slot has not confirmed, oldest first. That includes all that happened
// while no Capture ran. It consumes nothing, and fails after a few seconds.
func PeekEnds(ctx context.Context, cfg postgres.Config) ([]mtm.Ended, error) {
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
	if err != nil { // a part would mislead: a rollback may be that of an earlier try
		return nil, err
	}
	slices.SortFunc(ends, func(a, b mtm.Ended) int { return cmp.Compare(a.LSN, b.LSN) }) // while a slot is replaced there are two
	return slices.Compact(ends), nil
}

// endList implements wal.Others.
type endList []mtm.Ended

func (*endList) Wrote(uint32, mtm.LSN, mtm.LSN) {}
func (l *endList) Ended(e mtm.Ended)            { *l = append(*l, e) }
