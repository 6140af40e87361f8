package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/daemon/localpg"
	"mtm/daemon/settings"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	unreplicated "mtm/internal/pg/unlogged"
	"mtm/sql/schema"
)

// This file empties the unlogged tables of this node alone. No trigger or rule fires, as none does when PostgreSQL empties them after a crash.

const databaseLimit = 10 * time.Second // for the tables of one database

const (
	// Autovacuum gives way only to a session that has waited for deadlock_timeout.
	truncateSetup = "SET session_replication_role = replica; SET lock_timeout = '100ms'; SET deadlock_timeout = '20ms'; SET statement_timeout = '3s'"

	// unloggedSQL lists the tables if the database has one writer, by its own route or else by the cluster's, $1. It locks none.
	unloggedSQL = `SELECT c.oid, c.oid::regclass::text, (pg_stat_file(pg_relation_filepath(c.oid), true)).size IS DISTINCT FROM 0, code.*
		FROM pg_class c, LATERAL (
			SELECT coalesce(string_agg(format('ALTER TABLE ONLY %s DISABLE %s %I;', c.oid::regclass, kind, name), ''), ''),
				coalesce(string_agg(format('ALTER TABLE ONLY %s ENABLE %s %s %I;', c.oid::regclass, CASE fires WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END, kind, name), ''), '')
			FROM (SELECT 'TRIGGER', tgname, tgenabled FROM pg_trigger WHERE tgrelid = c.oid
				UNION ALL SELECT 'RULE', rulename, ev_enabled FROM pg_rewrite WHERE ev_class = c.oid) f (kind, name, fires)
			WHERE fires IN ('A', 'R')) code
		WHERE ` + unreplicated.TableSQL + ` AND 'leader' = coalesce(` + unreplicated.RouteSQL + `, $1)`

	// evictSQL ends the sessions of clients that write or lock rows of table $1, and with $3 those that read it.
	evictSQL = `SELECT pg_terminate_backend(pid, 1000) FROM pg_stat_activity a WHERE backend_type = 'client backend' AND datname = current_database()
		AND pid <> ALL ($2) AND pid IN (SELECT pid FROM pg_locks WHERE relation = $1 AND granted AND ($3 OR mode <> 'AccessShareLock'))`

	// unchangedSQL tells whether the names $2 are still those of the unlogged tables $1.
	unchangedSQL = `SELECT bool_and(EXISTS (SELECT FROM pg_class WHERE oid = rel AND oid = to_regclass(name) AND relpersistence = 'u'))
		FROM unnest($1::oid[], $2::text[]) t (rel, name)`
)

// unloggedTable is a row of unloggedSQL.
type unloggedTable struct {
	OID             uint32
	Name            string
	Filled          bool
	Disable, Enable string // the triggers and rules that would fire
}

// emptyUnlogged does all that it can, in every replicated database.
func (r *Router) emptyUnlogged(ctx context.Context, seen settings.Values) error {
	others, failed := r.cfg.Databases.List(ctx)
	failed = errors.Join(failed, r.emptyDatabase(ctx, mtm.HomeDatabase, seen.Route()))
	for _, d := range others {
		if err := r.emptyDatabase(ctx, d.ID, seen.Route()); err != nil {
			failed = errors.Join(failed, fmt.Errorf("database %s: %w", d.Name, err))
		}
	}
	return failed
}

func (r *Router) emptyDatabase(ctx context.Context, id mtm.DatabaseID, route schema.Route) (failed error) {
	ctx, cancel := context.WithTimeout(ctx, databaseLimit)
	defer cancel()
	conn, err := r.cfg.Databases.Connect(id)(ctx, pgpool.Unlogged)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	if _, err := conn.Exec(ctx, truncateSetup); err != nil {
		return err
	}
	rows, _ := conn.Query(ctx, unloggedSQL, route.String())
	tables, err := pgx.CollectRows(rows, pgx.RowToStructByPos[unloggedTable])
	if err != nil || !slices.ContainsFunc(tables, func(t unloggedTable) bool { return t.Filled }) {
		return err
	}
	r.cfg.Log.Info("emptying the unlogged tables, because the leader has changed", "database", conn.Config().Database)
	if truncate(ctx, conn, tables...) == nil { // together, for their foreign keys
		return nil
	}
	for _, t := range tables {
		if t.Filled && truncate(ctx, conn, t) != nil {
			if err := deleteRows(ctx, conn, t); err != nil {
				failed = errors.Join(failed, fmt.Errorf("table %s: %w", t.Name, err))
			}
		}
	}
	return failed
}

func truncate(ctx context.Context, conn *pgx.Conn, tables ...unloggedTable) error {
	return silently(ctx, conn, "TRUNCATE ONLY %s", tables...)
}

// deleteRows is for a table that somebody uses, or that a table which keeps its rows refers to. Readers go on, unless the table is too
// large for DELETE. Only what a prepared transaction has locked remains.
func deleteRows(ctx context.Context, conn *pgx.Conn, t unloggedTable) error {
	evict := func(readers bool) error {
		_, err := conn.Exec(ctx, evictSQL, t.OID, append(pgpool.OwnProcesses(), int32(conn.PgConn().PID())), readers)
		return err
	}
	if err := evict(false); err != nil {
		return err
	}
	err := silently(ctx, conn, "DELETE FROM ONLY %s", t)
	if err == nil {
		return nil
	}
	if pg, is := errors.AsType[*pgconn.PgError](err); is && pg.Code == "57014" { // statement_timeout
		return errors.Join(evict(true), truncate(ctx, conn, t))
	}
	if err := silently(ctx, conn, "DELETE FROM ONLY %[1]s WHERE ctid IN (SELECT ctid FROM ONLY %[1]s FOR UPDATE SKIP LOCKED)", t); err != nil {
		return err
	}
	return errors.New("some rows are locked")
}

// silently runs a statement on tables, whose names it puts into format, with their triggers and rules off. DDL may have come between
// the listing and the lock.
func silently(ctx context.Context, conn *pgx.Conn, format string, tables ...unloggedTable) error {
	var oids []uint32
	var names []string
	var disable, enable string
	for _, t := range tables {
		oids, names, disable, enable = append(oids, t.OID), append(names, t.Name), disable+t.Disable, enable+t.Enable
	}
	list := strings.Join(names, ", ONLY ")
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "LOCK ONLY "+list+" IN ROW EXCLUSIVE MODE"); err != nil {
			return err
		}
		var unchanged bool
		if err := tx.QueryRow(ctx, unchangedSQL, oids, names).Scan(&unchanged); err != nil {
			return err
		} else if !unchanged {
			return errors.New("it was altered meanwhile")
		}
		var unmute string
		if disable != "" { // that is DDL, for which users' event triggers must not fire
			if err := tx.QueryRow(ctx, "SELECT mtm.begin_replay(false)").Scan(&unmute); err != nil {
				return err
			}
		}
		_, err := tx.Exec(ctx, disable+fmt.Sprintf(format, list)+";"+enable+unmute)
		return err
	})
}
