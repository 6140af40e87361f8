package indexbuild

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/proto/mtmpb"
	"mtm/sql/statement"
)

// app is the application_name of this package's sessions. One that works for a client's session adds that one's node and process id.
var app = pgpool.Index.App

var errRecovering = errors.New("the node is recovering")

// buildAndKeep builds the hidden index here, tells built the result, and keeps the index until ctx ends, its origin is excluded or
// this node recovers.
func (svc *Service) buildAndKeep(ctx context.Context, x *mtmpb.HiddenIndex, built func(*mtmpb.IndexResult) error) error {
	if svc.recovering() {
		return errRecovering
	}
	ctx, stop := svc.whileMember(ctx, mtm.NodeID(x.GetOrigin()))
	defer stop()
	defer svc.keep(x.GetId())()
	failure := svc.build(ctx, x)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err := built(result(failure)); err != nil {
		return err
	}
	<-ctx.Done()
	return ctx.Err()
}

// keep protects a hidden index from the sweep until release is called.
func (svc *Service) keep(id string) (release func()) {
	svc.mu.Lock()
	defer svc.mu.Unlock()
	svc.kept[id]++
	return func() {
		svc.mu.Lock()
		defer svc.mu.Unlock()
		if svc.kept[id]--; svc.kept[id] == 0 {
			delete(svc.kept, id)
		}
		svc.dirty = true
	}
}

// tryTable reserves a table for one build or drop, or returns what to wait for. In PostgreSQL the second would wait with a snapshot,
// for which the first build waits in turn.
func (svc *Service) tryTable(table string) (release func(), busy <-chan struct{}) {
	svc.mu.Lock()
	defer svc.mu.Unlock()
	if busy, is := svc.tables[table]; is {
		return nil, busy
	}
	over := make(chan struct{})
	svc.tables[table] = over
	return func() {
		svc.mu.Lock()
		defer svc.mu.Unlock()
		delete(svc.tables, table)
		close(over)
	}, nil
}

// work runs f in a session of its own, once the table is free. The wait counts against the client's lock_timeout.
func (svc *Service) work(ctx context.Context, x *mtmpb.HiddenIndex, f func(*pgx.Conn) error) error {
	var timeout <-chan time.Time
	if ms := x.GetLockTimeoutMs(); ms > 0 {
		timeout = time.After(time.Duration(ms) * time.Millisecond)
	}
	release, busy := svc.tryTable(x.GetTable())
	for ; release == nil; release, busy = svc.tryTable(x.GetTable()) {
		select {
		case <-busy:
		case <-timeout:
			return &pgconn.PgError{Code: pgpool.CodeLockTimeout, Message: "canceling statement due to lock timeout"}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer release()
	conn, err := svc.connect(ctx, pgpool.Index.Named(fmt.Sprintf("%s %d %d", app, x.GetOrigin(), x.GetPid())), x.GetLockTimeoutMs())
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	return f(conn)
}

// connect opens a session whose DDL is not replicated, and whose statement ends when mtmd hangs up or dies.
func (svc *Service) connect(ctx context.Context, use pgpool.Use, lockTimeoutMs int64) (*pgx.Conn, error) {
	conn, err := svc.cfg.Connect(ctx, use)
	if err != nil {
		return nil, err
	}
	_, err = conn.Exec(ctx, "SET session_replication_role = replica; SET client_connection_check_interval = 200; SET lock_timeout = "+strconv.FormatInt(lockTimeoutMs, 10))
	if err != nil {
		localpg.CloseNow(conn)
		return nil, err
	}
	return conn, nil
}

// build leaves the index as _mtm_ready_ID, or fails.
func (svc *Service) build(ctx context.Context, x *mtmpb.HiddenIndex) error {
	index, ok := statement.ParseIndex(x.GetText())
	if !ok || index.Drop {
		return &pgconn.PgError{Code: mtm.CodeNotSupported, Message: fmt.Sprintf("%.100q is not a CREATE INDEX statement", x.GetText())}
	}
	return svc.work(ctx, x, func(conn *pgx.Conn) error {
		if err := dropByID(ctx, conn, x.GetId()); err != nil { // of an earlier attempt
			return err
		}
		// Rows that other nodes write meanwhile get entries too, and need their settings.
		if _, err := conn.Exec(ctx, "SELECT mtm.watch_settings(to_regclass($1), $2)", x.GetTable(), x.GetText()); err != nil {
			return err
		}
		if err := becomeClient(ctx, conn, x, index); err != nil {
			return err
		}
		// The extended protocol takes one statement only.
		return conn.PgConn().ExecParams(ctx, index.Concurrently("_mtm_build_"+x.GetId()), nil, nil, nil, nil).Read().Err
	})
}

const (
	// markBuild is for mtm.on_index_build. It fails where the schema is not upgraded yet.
	markBuild = `SELECT set_config('mtm.index_build', CASE WHEN $1 AND NOT rolsuper THEN $2 ELSE '-' END, false), 'mtm.on_index_build'::regproc
		FROM pg_roles WHERE rolname = $3`
	// clientSettings sets those that any role may set, but not the tuning, nor those on which this session depends.
	clientSettings = `SELECT set_config(c.key, c.value, false) FROM jsonb_each_text($1) c LEFT JOIN pg_settings s ON lower(s.name) = lower(c.key)
		WHERE coalesce(s.context = 'user', strpos(c.key, '.') > 0) AND c.key <> ALL (mtm.tuning_settings())
			AND c.key !~* '^(mtm\.|client_|application_name$|role$|session_|search_path$)|transaction|_timeout$'`
)

// becomeClient gives conn the client's role and settings.
func becomeClient(ctx context.Context, conn *pgx.Conn, x *mtmpb.HiddenIndex, index statement.Index) error {
	var tuning map[string]string
	if err := conn.QueryRow(ctx, "SELECT mtm.tuning_of($1)", x.GetSettings()).Scan(&tuning); err != nil {
		return err
	}
	var b pgx.Batch
	b.Queue(markBuild, index.Strings, x.GetTable(), x.GetSessionUser())
	b.Queue(pgpool.Tune(tuning, false, x.GetSessionUser(), x.GetRole()))
	b.Queue("SET SESSION AUTHORIZATION " + pgx.Identifier{x.GetSessionUser()}.Sanitize())
	b.Queue("SET ROLE " + pgx.Identifier{x.GetRole()}.Sanitize())
	b.Queue(clientSettings, x.GetSettings())
	b.Queue("SELECT set_config('search_path', $1, false)", x.GetSearchPath())
	return conn.SendBatch(ctx, &b).Close()
}

// drop drops the hidden index here, or leaves it to the sweep.
func (svc *Service) drop(ctx context.Context, x *mtmpb.HiddenIndex) error {
	defer svc.keep(x.GetId())()
	return svc.work(ctx, x, func(conn *pgx.Conn) error { return dropByID(ctx, conn, x.GetId()) })
}

// dropByID goes by name: if a prepared transaction renames the index, PostgreSQL waits for it, and then finds nothing to drop.
func dropByID(ctx context.Context, conn *pgx.Conn, id string) error {
	rows, _ := conn.Query(ctx, "SELECT name FROM mtm.hidden_indexes() WHERE id = $1", id)
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, name := range names {
		if err == nil {
			_, err = conn.Exec(ctx, "DROP INDEX CONCURRENTLY IF EXISTS "+name)
		}
	}
	return err
}
