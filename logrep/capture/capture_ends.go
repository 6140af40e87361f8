package capture

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/internal/pgpool"
	"mtm/logrep/internal/await"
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
	if e, ours := ended(m); ours && e.LSN > s.began && s.cfg.Ended != nil {
		s.cfg.Ended(e)
	}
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

func ended(m pgoutput.Message) (mtm.Ended, bool) {
	switch m := m.(type) {
	case pgoutput.CommitPrepared:
		return mtm.ParseEnded(m.GID, true, mtm.LSN(m.EndLSN))
	case pgoutput.RollbackPrepared:
		return mtm.ParseEnded(m.GID, false, mtm.LSN(m.EndLSN))
	}
	return mtm.Ended{}, false
}

// Decoded is a position up to which Config.Ended has been told all that it will be.
func (c *Capture) Decoded() mtm.LSN {
	seen, _ := c.positions()
	return c.others.told(seen)
}

// peekLimit bounds PeekEnds: a prepared transaction can block decoding, and the slot may be far behind.
const peekLimit = 3 * time.Second

const peekSQL = `SELECT pg_catalog.encode(data, 'hex') FROM pg_catalog.pg_logical_slot_peek_binary_changes($1, NULL, NULL,
	'proto_version', '3', 'two_phase', 'on', 'publication_names', $2) WHERE pg_catalog.substr(data, 1, 1) IN ('K', 'r')`

// PeekEnds lists the ends of mtm's prepared transactions that the slot has not confirmed, oldest first. That includes all that happened
// while no Capture ran. None may run now. It consumes nothing, and fails after a few seconds.
func PeekEnds(ctx context.Context, cfg postgres.Config) ([]mtm.Ended, error) {
	cfg = cfg.WithDefaults()
	conn, err := cfg.Connect(ctx, pgpool.Slot, map[string]string{"statement_timeout": fmt.Sprint(peekLimit.Milliseconds())})
	if err != nil {
		return nil, err
	}
	defer postgres.CloseConn(conn)
	live, err := slots.Live(ctx, conn, cfg.Slot)
	var all []mtm.Ended
	for _, slot := range live {
		var rows [][][]byte
		for n := 1; ; n++ { // the walsender of a process that has just died may still have the slot
			rows, err = postgres.Query(ctx, conn, peekSQL, string(slot[0]), `"`+slotName(cfg.Publication)+`"`)
			if postgres.SQLState(err) != "55006" || n == 5 || await.Backoff(ctx, n) != nil {
				break
			}
		}
		if err != nil {
			break
		}
		if all, err = appendEnds(all, rows); err != nil {
			break
		}
	}
	if cfg.Several() && len(live) > 0 {
		others, failed := peekOthers(ctx, conn, string(live[0][0]))
		all, err = append(all, others...), errors.Join(err, failed)
	}
	slices.SortFunc(all, func(a, b mtm.Ended) int { return cmp.Compare(a.LSN, b.LSN) }) // while a slot is replaced there are two
	return all, err
}

// endList implements wal.Others.
type endList []mtm.Ended

func (*endList) Wrote(uint32, mtm.LSN, mtm.LSN) {}
func (l *endList) Ended(e mtm.Ended)            { *l = append(*l, e) }

// peekOthers is PeekEnds for the other databases.
func peekOthers(ctx context.Context, conn *pgconn.PgConn, slot string) (ends endList, err error) {
	ctx, cancel := context.WithTimeout(ctx, peekLimit)
	defer cancel()
	rows, err := postgres.Query(ctx, conn, "SELECT pg_current_wal_flush_lsn()")
	if err != nil {
		return nil, err
	}
	end, err := postgres.ParseLSN(rows[0][0])
	if err = errors.Join(err, wal.Prepare(ctx, conn)); err != nil {
		return nil, err
	}
	log, err := wal.NewReader(ctx, conn, slot, func() {})
	if err != nil {
		return nil, err
	}
	log.Watch(&ends)
	err = log.CatchUp(ctx, end)
	return ends, err
}

func appendEnds(all []mtm.Ended, rows [][][]byte) ([]mtm.Ended, error) {
	var parser pgoutput.Parser
	for _, row := range rows {
		b, err := hex.DecodeString(string(row[0]))
		if err != nil {
			return nil, err
		}
		m, err := parser.Parse(b[0], b[1:])
		if err != nil {
			return nil, err
		}
		if e, ours := ended(m); ours {
			all = append(all, e)
		}
	}
	return all, nil
}
