package schema

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
)

//go:embed restored.sql
var restoredSQL string

// Removal says how Remove leaves a database.
type Removal struct {
	Positions Positions // the furthest of all nodes
	KeepModes bool      // the next Install restores sequence modes, local tables and the cluster's settings
}

// DependentsFix is the advice that goes with Inventory.Dependents.
const DependentsFix = "Drop or change what uses schema mtm, and move objects out of it (ALTER ... SET SCHEMA)."

// Remove is Uninstall for a database that has served: its schema may be of an earlier release or restored from a dump, and its sequences
// end up beyond r.Positions. It refuses to drop users' objects (2BP01). After an error or a crash it can be repeated. conn is as for Inspect.
func Remove(ctx context.Context, conn *pgx.Conn, r Removal) error {
	if err := setUpRemoval(ctx, conn); err != nil {
		return err
	}
	if err := checkIdle(ctx, conn); err != nil {
		return err
	}
	version, err := Version(ctx, conn)
	if err != nil {
		return err
	}
	err = inTx(ctx, conn, func(tx pgx.Tx) error {
		if version == 0 {
			return removeLeftovers(ctx, tx, r)
		}
		return removeSchema(ctx, tx, r)
	})
	if err != nil {
		return explainLock(err)
	}
	return dropReplication(ctx, conn)
}

// muteEventTriggers turns off those of users, which must neither log nor refuse what is no DDL of theirs. unmute is the script that undoes it.
func muteEventTriggers(ctx context.Context, tx pgx.Tx) (unmute string, err error) {
	if err := execAll(ctx, tx, `SET LOCAL session_replication_role = replica`); err != nil {
		return "", err
	}
	err = tx.QueryRow(ctx, `WITH muted AS (UPDATE pg_event_trigger e SET evtenabled = 'D' FROM pg_event_trigger was
			WHERE was.oid = e.oid AND e.evtenabled IN ('A', 'R') AND e.evtname !~ '^[!~]mtm_' RETURNING e.oid, was.evtenabled)
		SELECT coalesce(string_agg(format('UPDATE pg_event_trigger SET evtenabled = %L WHERE oid = %s;', evtenabled, oid), ''), '') FROM muted`).Scan(&unmute)
	return unmute, err
}

// dropUnusedAdminRole is for a node that add-node made: its copy created the role before mtm.node could record that.
const dropUnusedAdminRole = `DO $$ BEGIN
		IF EXISTS (SELECT FROM pg_roles r WHERE rolname = 'mtm_admin' AND NOT rolcanlogin AND NOT EXISTS (SELECT FROM pg_auth_members WHERE member = r.oid)) THEN
			DROP ROLE mtm_admin;
		END IF;
	EXCEPTION WHEN dependent_objects_still_exist THEN
		NULL;
	END $$`

func removeSchema(ctx context.Context, tx pgx.Tx, r Removal) error {
	conn := tx.Conn()
	version, outdated, err := installed(ctx, conn)
	if err != nil {
		return err
	}
	if err := execAll(ctx, tx, workForMtm); err != nil {
		return err
	}
	unmute, err := muteEventTriggers(ctx, tx)
	if err != nil {
		return err
	}
	if outdated {
		if err := migrate(ctx, tx, version); err != nil {
			return err
		}
	}
	if names, err := dependents(ctx, conn); err != nil {
		return err
	} else if len(names) > 0 {
		return &mtm.Error{Code: "2BP01", Msg: "users' objects would be dropped with schema mtm: " + list(names), Detail: DependentsFix}
	}
	if err := execAll(ctx, tx, `SET LOCAL lock_timeout = '30s'`, restoredSQL); err != nil {
		return err
	}
	own, err := ownPositions(ctx, conn, true)
	if err != nil {
		return err
	}
	if r.KeepModes {
		if err := execAll(ctx, tx, keepModesSQL); err != nil {
			return err
		}
	}
	if err := execAll(ctx, tx, uninstallSQL, dropUnusedAdminRole, unmute); err != nil {
		return err
	}
	return setPositions(ctx, conn, own, r.Positions, true)
}

// removeLeftovers is for a database whose schema mtm is gone: by an earlier Remove, or by hand.
func removeLeftovers(ctx context.Context, tx pgx.Tx, r Removal) error {
	unmute, err := muteEventTriggers(ctx, tx)
	if err != nil {
		return err
	}
	err = execAll(ctx, tx, `DO $$ BEGIN
		IF EXISTS (SELECT FROM `+ownSlots+`) THEN -- else a publication of that name may be a user's
			DROP PUBLICATION IF EXISTS mtm;
		END IF; END $$`, unmute)
	if err == nil && !r.KeepModes {
		err = execAll(ctx, tx, forgetModesSQL)
	}
	if err != nil {
		return err
	}
	own, err := ownPositions(ctx, tx.Conn(), false)
	if err != nil {
		return err
	}
	return setPositions(ctx, tx.Conn(), own, r.Positions, false)
}

// originWait is how long the sessions of a stopped mtmd may take to end, and release their origins.
const originWait = 10 * time.Second

// dropReplication drops mtm's slots and origins, which no transaction can undo.
func dropReplication(ctx context.Context, conn *pgx.Conn) error {
	for end := time.Now().Add(originWait); ; {
		_, err := conn.Exec(ctx, `SELECT pg_replication_origin_drop(roname) FROM `+ownOrigins+`; SELECT pg_drop_replication_slot(slot_name) FROM `+ownSlots)
		if err == nil {
			return nil
		}
		if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != "55006" || time.Now().After(end) {
			return fmt.Errorf("drop the replication slot and origins: %w", err)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// explainLock adds the remedy to a lock timeout.
func explainLock(err error) error {
	if !isLockTimeout(err) {
		return err
	}
	return fmt.Errorf("%w: end the transaction that holds the lock (see pg_stat_activity and pg_prepared_xacts), and try again", err)
}
