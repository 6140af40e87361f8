package schema

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// This file keeps mtm.online, which tells a restored server whether it has all commits that the cluster had acknowledged at its recovery target.
// A period can end in three ways, and each leaves a trace in the WAL before the other nodes have gone on for long:
//
//   - mtmd sees that the node is not online, and ends the period.
//   - mtmd stops or is killed. PostgreSQL then drops the period's witness, a temporary function of mtmd's session. Unlike a temporary table,
//     a function that a restore has orphaned is not dropped by autovacuum.
//   - mtmd or PostgreSQL freezes or crashes. If the WAL is archived, the confirmations cease, and the next commit comes too late.

// keptPeriods bounds mtm.online.
const keptPeriods = 100

// OnlineRecord writes mtm.online on one session, which must end with mtmd.
type OnlineRecord struct {
	conn    *pgx.Conn
	witness uint32
	period  int64 // that has not ended; 0: none
	// Archived says that the server archives its WAL, so that Confirm must be repeated within its lasts.
	Archived bool
}

// NewOnlineRecord creates the witness. The session's commits no longer wait for a standby, since the last of them is made as it ends.
func NewOnlineRecord(ctx context.Context, conn *pgx.Conn) (*OnlineRecord, error) {
	r := &OnlineRecord{conn: conn}
	err := inTx(ctx, conn, func(tx pgx.Tx) error {
		if err := execAll(ctx, tx, `SET synchronous_commit = local; SET LOCAL lock_timeout = '500ms'`); err != nil {
			return err
		}
		unmute, err := muteEventTriggers(ctx, tx)
		if err != nil {
			return err
		}
		if err := execAll(ctx, tx, `CREATE OR REPLACE FUNCTION pg_temp.mtm_online() RETURNS void LANGUAGE sql AS ''`, unmute); err != nil {
			return err
		}
		return tx.QueryRow(ctx, `SELECT to_regprocedure('pg_temp.mtm_online()')::oid, current_setting('archive_mode') <> 'off'`).Scan(&r.witness, &r.Archived)
	})
	if err != nil {
		return nil, fmt.Errorf("create the witness of mtmd's session: %w", err)
	}
	return r, nil
}

// Open reports whether a period has begun, and not ended.
func (r *OnlineRecord) Open() bool { return r.period != 0 }

// Confirm records that the node is online now. It begins a period if none is open, or if the last confirmation has run out.
func (r *OnlineRecord) Confirm(ctx context.Context, lasts time.Duration) error {
	var period int64
	err := r.write(ctx, func(b *pgx.Batch) {
		b.Queue(`WITH kept AS (
				UPDATE mtm.online SET confirmed = now() WHERE period = $1 AND (lasts IS NULL OR now() <= confirmed + lasts) RETURNING period),
			begun AS (
				INSERT INTO mtm.online SELECT (SELECT coalesce(max(period), 0) + 1 FROM mtm.online), now(), now(), CASE WHEN $2 THEN $3::interval END, $4
				WHERE NOT EXISTS (TABLE kept) RETURNING period),
			forgotten AS (DELETE FROM mtm.online WHERE period <= (SELECT period - $5 FROM begun))
			TABLE kept UNION ALL TABLE begun`, r.period, r.Archived, lasts, r.witness, keptPeriods).
			QueryRow(func(row pgx.Row) error { return row.Scan(&period) })
	})
	if err == nil {
		r.period = period
	}
	return err
}

// End ends the open period.
func (r *OnlineRecord) End(ctx context.Context) error {
	err := r.write(ctx, func(b *pgx.Batch) {
		b.Queue(`UPDATE mtm.online SET witness = NULL, confirmed = CASE WHEN lasts IS NULL THEN now() ELSE confirmed END WHERE period = $1`, r.period)
	})
	if err == nil {
		r.period = 0
	}
	return err
}

// write runs one transaction. It does not wait for the disk: only its place in the WAL matters.
func (r *OnlineRecord) write(ctx context.Context, queue func(*pgx.Batch)) error {
	b := &pgx.Batch{}
	b.Queue(`SELECT set_config('synchronous_commit', 'off', true), set_config('lock_timeout', '500ms', true)`)
	queue(b)
	if err := r.conn.SendBatch(ctx, b).Close(); err != nil {
		return fmt.Errorf("record when this node is online: %w", err)
	}
	return nil
}

// Presence says whether a restored server's node was online at the recovery target.
type Presence string

// The values of Presence.
const (
	WasOnline     Presence = "online"
	WasAway       Presence = "away"
	PresenceUnset Presence = "unknown" // the server has no record, as when release 0.7.0 or an older one has written its WAL
)

// Period is a time in which a node was online.
type Period struct {
	From  time.Time `json:"from"`
	Until time.Time `json:"until"`
}

// Coverage is what a restored server knows of the commits that it may lack.
type Coverage struct {
	AtTarget Presence `json:"at_target"`
	Online   []Period `json:"online"` // before the target, oldest first
}

// readCoverage is for a server that is not in recovery. The end of its WAL is the target, unless it was given another.
func readCoverage(ctx context.Context, conn *pgx.Conn) (Coverage, error) {
	c := Coverage{AtTarget: PresenceUnset, Online: []Period{}}
	var history []byte
	var recorded bool
	err := conn.QueryRow(ctx, `SELECT pg_read_binary_file(format('pg_wal/%s.history', left(pg_walfile_name(pg_current_wal_lsn()), 8)), 0, 1 << 24, true),
		to_regclass('mtm.online') IS NOT NULL`).Scan(&history, &recorded)
	if err != nil || !recorded {
		return c, err
	}
	rows, _ := conn.Query(ctx, `SELECT began, confirmed, EXISTS (SELECT FROM pg_proc WHERE oid = witness AND proname = 'mtm_online')
		AND (lasts IS NULL OR greatest($1, pg_last_xact_replay_timestamp()) <= confirmed + lasts) FROM mtm.online ORDER BY period`, stopTime(string(history)))
	var p Period
	var lasting bool
	_, err = pgx.ForEachRow(rows, []any{&p.From, &p.Until, &lasting}, func() error {
		c.Online, c.AtTarget = append(c.Online, p), WasAway
		if lasting {
			c.AtTarget = WasOnline
		}
		return nil
	})
	return c, err
}

// stopTime gives the time of the commit at which a recovery to a time has stopped, which is not before that target. It is in the last entry of
// the timeline's history file: the parent, the LSN, and "before" or "after" with the time. Another kind of target gives the zero time.
func stopTime(history string) time.Time {
	history = strings.TrimSpace(history)
	reason := history[strings.LastIndexByte(history, '\t')+1:]
	_, text, _ := strings.Cut(reason, " ")
	for _, zone := range []string{"-07", "-07:00", "-07:00:00"} {
		if at, err := time.Parse(time.DateTime+zone, text); err == nil {
			return at
		}
	}
	return time.Time{}
}
