package schema

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// JournalMark is how far a journal is, on its disk. The zero value: nothing is known.
type JournalMark struct {
	ID     string
	Life   uint64 // which start of mtmd with it
	Record uint64 // the newest one that is synced
}

// ReadJournal gives what NoteJournal wrote last.
func ReadJournal(ctx context.Context, conn *pgx.Conn) (m JournalMark, err error) {
	err = conn.QueryRow(ctx, `SELECT id, life, record FROM mtm.journal`).Scan(&m.ID, &m.Life, &m.Record)
	if errors.Is(err, pgx.ErrNoRows) || notMade(err) {
		return JournalMark{}, nil
	}
	if err != nil {
		return m, fmt.Errorf("read the journal position: %w", err)
	}
	return m, nil
}

// NoteJournal has PostgreSQL keep m. It waits for the local disk, but for no standby and not long for a lock, and does nothing
// before Upgrade has made the table.
func NoteJournal(ctx context.Context, conn *pgx.Conn, m JournalMark) error {
	err := inTx(ctx, conn, func(tx pgx.Tx) error {
		b := &pgx.Batch{}
		b.Queue(`SET LOCAL synchronous_commit = local`)
		b.Queue(`SET LOCAL lock_timeout = '500ms'`)
		b.Queue(`INSERT INTO mtm.journal (id, life, record) VALUES ($1, $2, $3)
			ON CONFLICT (only_row) DO UPDATE SET (id, life, record) = (excluded.id, excluded.life, excluded.record)`, m.ID, m.Life, m.Record)
		return tx.SendBatch(ctx, b).Close()
	})
	if err != nil && !notMade(err) {
		return fmt.Errorf("persist the journal position: %w", err)
	}
	return nil
}

// notMade: the schema is of an earlier version.
func notMade(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Code == "42P01"
}
