package slots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/postgres"
)

// CreateSlot makes the logical slot that Capture reads, with two-phase decoding, and returns its consistent point. It
// waits for every transaction that is open or prepared in the database cluster. The publication must exist when
// Capture starts. An existing slot is an error (42710).
func CreateSlot(ctx context.Context, cfg logrep.Config) (mtm.LSN, error) {
	cfg = cfg.WithDefaults()
	conn, err := cfg.Connect(ctx, pgpool.Slot, nil)
	if err != nil {
		return 0, err
	}
	defer postgres.CloseConn(conn)
	return Create(ctx, conn, cfg.Slot)
}

func Create(ctx context.Context, conn *pgconn.PgConn, name string) (mtm.LSN, error) {
	rows, err := postgres.Query(ctx, conn,
		"SELECT lsn FROM pg_create_logical_replication_slot($1, 'pgoutput', false, true)", name)
	if err != nil {
		return 0, fmt.Errorf("create slot %q: %w", name, err)
	}
	return postgres.ParseLSN(rows[0][0])
}

// DropSlot drops the node's slot, and terminates any process that reads it. A replacement slot has a second name, so it tries both. A slot that does
// not exist is no error.
func DropSlot(ctx context.Context, cfg logrep.Config) error {
	cfg = cfg.WithDefaults()
	conn, err := cfg.Connect(ctx, pgpool.Slot, nil)
	if err != nil {
		return err
	}
	defer postgres.CloseConn(conn)
	for _, name := range Names(cfg.Slot) {
		if err := Drop(ctx, conn, name); err != nil {
			return err
		}
	}
	return nil
}

// Names returns the two names between which a node's slot alternates. A slot that lags far behind or is unreadable gets replaced (Capture.Renew), and
// the new one is created while the old one still exists.
func Names(slot string) []string { return []string{slot, slot + "_2"} }

func Drop(ctx context.Context, conn *pgconn.PgConn, name string) error {
	for n := 1; ; n++ {
		_, err := postgres.Query(ctx, conn, "SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots "+
			"WHERE slot_name = $1 AND active_pid IS NOT NULL", name)
		if err == nil {
			_, err = postgres.Query(ctx, conn, "SELECT pg_drop_replication_slot($1)", name)
		}
		var pg *pgconn.PgError
		switch {
		case err == nil:
			return nil
		case errors.As(err, &pg) && pg.Code == "42704":
			return nil
		case errors.As(err, &pg) && pg.Code == "55006" && n < 10: // another process has started to read the slot meanwhile
			if err := await.Backoff(ctx, n); err != nil {
				return err
			}
		default:
			return fmt.Errorf("drop slot %q: %w", name, err)
		}
	}
}

// CreateTimeout bounds one attempt to create a slot, which waits for every transaction that is open or prepared.
const CreateTimeout = 3 * time.Second

// Live returns a row for each of the node's usable slots: its name, and how many bytes of WAL are not yet sent to its reader, or NULL if it has no
// reader. There can be two while the slot is being replaced. A slot that is still being created, or has lost its WAL, is left out.
func Live(ctx context.Context, conn *pgconn.PgConn, slot string) ([][][]byte, error) {
	names := Names(slot)
	return postgres.Query(ctx, conn, "SELECT s.slot_name, (pg_current_wal_flush_lsn() - a.sent_lsn)::text FROM pg_replication_slots s "+
		"LEFT JOIN pg_stat_replication a ON a.pid = s.active_pid WHERE s.slot_name IN ($1, $2) AND s.confirmed_flush_lsn IS NOT NULL "+
		"AND s.wal_status <> 'lost'", names[0], names[1])
}

// Ensure creates the slot at the daemon's start, if it is missing or PostgreSQL has invalidated it. It fails if a transaction is prepared, since the
// creation would wait for that. The daemon then runs without committing, until Capture.Renew can create the slot.
func Ensure(ctx context.Context, conn *pgconn.PgConn, slot string) (made bool, err error) {
	if rows, err := Live(ctx, conn, slot); err != nil || len(rows) > 0 {
		return false, err
	}
	prepared, err := postgres.Query(ctx, conn, "SELECT FROM pg_prepared_xacts")
	if err != nil {
		return false, err
	}
	if len(prepared) > 0 {
		return false, fmt.Errorf("slot %q is missing, and cannot be created while %d transactions are prepared", slot, len(prepared))
	}
	for _, name := range Names(slot) {
		if err := Drop(ctx, conn, name); err != nil {
			return false, err
		}
	}
	if _, err = postgres.Query(ctx, conn, "SET statement_timeout = '"+postgres.Milliseconds(CreateTimeout)+"'"); err != nil {
		return false, err
	}
	_, err = Create(ctx, conn, slot)
	_, reset := postgres.Query(ctx, conn, "SET statement_timeout = 0")
	return err == nil, cmp.Or(err, reset)
}
