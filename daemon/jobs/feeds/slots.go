package feeds

import (
	"context"
	"fmt"
	"regexp"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/sql/schema"
)

// slot is a user's replication slot on this node.
type slot struct {
	Name      string
	OID       uint32 // of its database; 0: it is physical or temporary
	Confirmed mtm.LSN
	Held      uint64 // bytes of WAL
	Much      bool   // that is more than it should be
	Lost      bool
	Sender    int32  // the process that streams it; 0: none
	Command   string // … and its START_REPLICATION

	database string // empty: the slot is no feed of the cluster's
}

// slotsSQL opens no relation, so it waits for no lock.
const slotsSQL = `SELECT (SELECT json_agg(json_build_object('Name', slot_name, 'OID', CASE WHEN NOT temporary THEN datoid::int8 END,
		'Confirmed', confirmed_flush_lsn - '0/0', 'Held', held, 'Lost', wal_status = 'lost',
		'Much', held > least(pg_size_bytes(current_setting('max_wal_size')), safe_wal_size), 'Sender', w.pid,
		'Command', CASE WHEN w.pid IS NOT NULL THEN (SELECT split_part(query, '(', 1) FROM pg_stat_get_activity(w.pid)) END) ORDER BY slot_name)
	FROM pg_get_replication_slots() LEFT JOIN pg_stat_get_wal_senders() w ON w.pid = active_pid AND w.state IN ('catchup', 'streaming'),
		greatest(pg_current_wal_insert_lsn() - restart_lsn, 0) held
	WHERE slot_type = 'physical' OR ` + mtm.UsersSlot + `), (pg_current_wal_insert_lsn() - '0/0')::int8`

// copySQL tells copies apart: a new one has another server, or another home database.
const copySQL = `SELECT system_identifier || '/' || oid, oid, datname::text FROM pg_control_system(), pg_database WHERE datname = current_database()`

// tableSync matches the slots that a subscription has while it copies a table.
var tableSync = regexp.MustCompile(`^pg_\d+_sync_\d+_\d+$`)

// readSlots also gives the end of the WAL.
func (k *Keeper) readSlots(ctx context.Context) (all []slot, end mtm.LSN, err error) {
	err = k.cfg.Settings.Peek(ctx, func(conn *pgx.Conn) error {
		if k.here.Copy == "" {
			if err := conn.QueryRow(ctx, copySQL).Scan(&k.here.Copy, &k.home.OID, &k.home.Name); err != nil {
				return err
			}
		}
		return conn.QueryRow(ctx, slotsSQL).Scan(&all, (*uint64)(&end))
	})
	var replicated []schema.Database
	if err == nil && slices.ContainsFunc(all, func(s slot) bool { return s.OID != 0 && s.OID != k.home.OID }) {
		replicated, err = k.cfg.Replicated(ctx)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("read the replication slots: %w", err)
	}
	for _, d := range append(replicated, k.home) {
		for i, s := range all {
			if s.OID == d.OID && !tableSync.MatchString(s.Name) {
				all[i].database = d.Name
			}
		}
	}
	return all, end, nil
}

func (k *Keeper) terminate(ctx context.Context, s slot) error {
	return k.cfg.Settings.Peek(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "SELECT pg_terminate_backend(active_pid) FROM pg_get_replication_slots() WHERE active_pid = $1", s.Sender)
		return err
	})
}
