package membership

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/ownport"
	"mtm/internal/pg/pgpool"
	"mtm/sql/schema"
)

// This file keeps direct connections from writing past a node that joins a cluster.

// sessionEndLimit is how long each session may take to end.
const sessionEndLimit = 5 * time.Second

// directSessionsSQL lists the clients' sessions in this database, but for the processes $1.
const directSessionsSQL = `SELECT ARRAY(SELECT pid FROM pg_catalog.pg_stat_activity
	WHERE datname = pg_catalog.current_database() AND backend_type = 'client backend' AND pid <> pg_catalog.pg_backend_pid() AND pid <> ALL ($1))`

// SetClients tells how to list the PostgreSQL processes of the gateway's sessions. It must be called before Join.
func (mgr *Manager) SetClients(list func() []int32) { mgr.clients = list }

// shutOutDirectWriters follows schema.Install, which makes only later sessions read-only.
func (mgr *Manager) shutOutDirectWriters(ctx context.Context, conn *pgx.Conn) error {
	if err := schema.AlignDirectRole(ctx, conn); err != nil {
		return err
	}
	if err := ownport.CloseIfPrepared(ctx, conn); err != nil {
		return err
	}
	return mgr.endDirectSessions(ctx, conn)
}

// endDirectSessions ends those of the main database, and waits until they are gone.
func (mgr *Manager) endDirectSessions(ctx context.Context, conn *pgx.Conn) error {
	var found, left []int32
	if err := conn.QueryRow(ctx, directSessionsSQL, mgr.knownProcesses()).Scan(&found); err != nil {
		return fmt.Errorf("list the direct connections: %w", err)
	}
	known := mgr.knownProcesses() // again: one may have been logging in
	found = slices.DeleteFunc(found, func(pid int32) bool { return slices.Contains(known, pid) })
	if len(found) == 0 {
		return nil
	}
	mgr.cfg.Log.Info("ending direct connections, whose writes would not be replicated", "sessions", len(found))
	_, err := conn.Exec(ctx, `SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.unnest($1::int4[]) pid`, found)
	if err == nil { // they end at the same time, so the waits overlap
		_, err = conn.Exec(ctx, `SELECT pg_catalog.pg_terminate_backend(pid, $2) FROM pg_catalog.unnest($1::int4[]) pid`, found, sessionEndLimit.Milliseconds())
	}
	if err == nil {
		err = conn.QueryRow(ctx, `SELECT ARRAY(SELECT pid FROM pg_catalog.pg_stat_activity WHERE pid = ANY ($1))`, found).Scan(&left)
	}
	if err != nil {
		return fmt.Errorf("end the direct connections: %w", err)
	}
	if len(left) > 0 {
		return fmt.Errorf("the direct connections of the processes %v do not end, and could write past the cluster: stop their programs", left)
	}
	return nil
}

// knownProcesses are those of mtmd's own sessions, and of the gateway's.
func (mgr *Manager) knownProcesses() []int32 {
	return append(pgpool.OwnProcesses(), mgr.clients()...)
}

// closeCopyPort closes the port of a node that has its copy, if the cluster closes ports. strangers are the roles that only this server has. It
// returns those that remain.
func (mgr *Manager) closeCopyPort(ctx context.Context, strangers []string) ([]string, error) {
	conn, err := mgr.cfg.Connect(ctx, pgpool.Join)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	if at := slices.Index(strangers, schema.DirectRole); at >= 0 { // this node's grants of it would fail on the others
		_, err := conn.Exec(ctx, "DROP ROLE "+schema.DirectRole)
		return slices.Delete(strangers, at, at+1), err
	}
	return strangers, ownport.CloseIfPrepared(ctx, conn)
}
