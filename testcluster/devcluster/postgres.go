package devcluster

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/ownport"
)

// Deadlines of waits. They are for a machine with every core busy.
const (
	pgStartWait = 60 * time.Second
	pgAskWait   = 5 * time.Second
	pgStopWait  = 60 * time.Second
)

// superuser owns every PostgreSQL of a dev cluster.
const superuser = "postgres"

// initdb makes the data directory of n and its configuration.
func (n *node) initdb(ctx context.Context, o Options, cred *syscall.Credential) error {
	parent := filepath.Dir(n.PgData)
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return err
	}
	if cred != nil {
		if err := os.Chown(parent, int(cred.Uid), int(cred.Gid)); err != nil {
			return err
		}
	}
	if err := n.makeDataDir(ctx, o, cred); err != nil {
		return fmt.Errorf("node %d: %w", n.ID, err)
	}
	return n.configure(o, cred)
}

// configure adds the settings and rules of o to the data directory of n.
func (n *node) configure(o Options, cred *syscall.Credential) error {
	if err := appendFile(filepath.Join(n.PgData, "postgresql.conf"), n.pgConf(o.Settings)); err != nil {
		return err
	}
	if err := n.addWAL(o.SpareWAL, cred); err != nil || len(o.HBA) == 0 {
		return err
	}
	hba := filepath.Join(n.PgData, "pg_hba.conf")
	old, err := os.ReadFile(hba)
	if err != nil {
		return err
	}
	return os.WriteFile(hba, append([]byte(strings.Join(o.HBA, "\n")+"\n"), old...), 0o600)
}

// addWAL makes the files that PostgreSQL will write its WAL to after the first. It takes over a file that is there, whatever it holds.
func (n *node) addWAL(files int, cred *syscall.Credential) error {
	const size = 16 << 20 // initdb's wal_segment_size
	zeros := make([]byte, size)
	for i := range files {
		f, err := os.OpenFile(filepath.Join(n.PgData, "pg_wal", fmt.Sprintf("%08X%08X%08X", 1, 0, i+2)), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		_, err = f.Write(zeros)
		if cred != nil {
			err = errors.Join(err, f.Chown(int(cred.Uid), int(cred.Gid)))
		}
		if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	return nil
}

// pgConf is what mtm needs of PostgreSQL, for up to mtm.MaxNodes nodes, and what a test wants.
func (n *node) pgConf(extra []string) string {
	lines := []string{
		"", "# mtmctl devcluster",
		"listen_addresses = '127.0.0.1'",
		fmt.Sprintf("port = %d", n.PgPort),
		"unix_socket_directories = '" + n.PgSocket + "'",
		"wal_level = logical",
		"max_connections = 300",
		"max_prepared_transactions = 300",
		"max_wal_senders = 64",
		// One slot is for capture. The others are replication origins, one per apply worker, up to version 17.
		"max_replication_slots = 256",
		"fsync = on",
		"log_line_prefix = '%m [%p] %q%u@%d %a '",
		"cluster_name = 'mtm-node" + fmt.Sprint(n.ID) + "'",
	}
	if n.PgMajor >= 18 {
		lines = append(lines, "max_active_replication_origins = 256")
	}
	for _, kv := range extra {
		key, value, _ := strings.Cut(kv, "=")
		lines = append(lines, fmt.Sprintf("%s = '%s'", key, strings.ReplaceAll(strings.Trim(value, "'"), "'", "''")))
	}
	return strings.Join(lines, "\n") + "\n"
}

// startPostgres runs the postmaster of n and waits until it answers a query.
func (n *node) startPostgres(ctx context.Context, cred *syscall.Credential, die bool) error {
	if n.Postgres.Alive() {
		return nil
	}
	if err := n.removeZombieLocks(); err != nil {
		return err
	}
	p, err := command{
		path: filepath.Join(n.PgBin, "postgres"), args: []string{"-D", n.PgData}, log: n.PgLog, cred: cred, env: n.diskEnv(n.Preload),
		deathSig: deathSig(die, syscall.SIGQUIT), cpus: n.CPUs, group: n.CPUGroup,
	}.start()
	if err != nil {
		return fmt.Errorf("node %d: %w", n.ID, err)
	}
	n.Postgres = p
	ctx, cancel := context.WithTimeoutCause(ctx, pgStartWait, fmt.Errorf("after %v", pgStartWait))
	defer cancel()
	var ended error
	err = poll(ctx, fmt.Sprintf("PostgreSQL of node %d", n.ID), func(ctx context.Context) error {
		if !p.Alive() {
			ended = fmt.Errorf("PostgreSQL of node %d did not start", n.ID)
			return nil
		}
		if !n.postgresReady() {
			return errors.New("it is starting")
		}
		return n.ping(ctx)
	})
	if err == nil {
		err = ended
	}
	if err != nil {
		return fmt.Errorf("%w\n--- %s:\n%s", err, n.PgLog, tail(n.PgLog, 25))
	}
	return nil
}

// postgresReady reads what PostgreSQL says of itself, as pg_ctl does: to ask it costs a process, which would delay its start.
func (n *node) postgresReady() bool {
	text, err := os.ReadFile(filepath.Join(n.PgData, "postmaster.pid"))
	lines := strings.Split(string(text), "\n")
	return err == nil && len(lines) > 7 && strings.TrimSpace(lines[7]) == "ready"
}

// removeZombieLocks removes PostgreSQL's lock files if they name a zombie: it takes that for a postmaster that runs, and a
// machine's first process may be slow to bury the dead, or never do (containers).
func (n *node) removeZombieLocks() error {
	paths := []string{filepath.Join(n.PgData, "postmaster.pid")}
	if n.PgSocket != "" {
		paths = append(paths, filepath.Join(n.PgSocket, fmt.Sprintf(".s.PGSQL.%d.lock", n.PgPort)))
	}
	var failed error
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // there is none, or PostgreSQL will say what is wrong
		}
		first, _, _ := strings.Cut(string(text), "\n")
		pid, err := strconv.Atoi(first)
		if err != nil {
			continue
		}
		if st, err := readStat(pid); err == nil && st.state == 'Z' {
			failed = errors.Join(failed, os.Remove(path))
		}
	}
	return failed
}

// ping asks PostgreSQL for an answer, straight.
func (n *node) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pgAskWait)
	defer cancel()
	conn, err := pgx.Connect(ctx, n.pgURL("postgres"))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return conn.Ping(ctx)
}

// prepare makes the main database, and the role by which mtmd knows that it is to close the port.
func (n *node) prepare(ctx context.Context, database string, closedPort bool) error {
	var statements []string
	if database != "postgres" {
		statements = append(statements, "CREATE DATABASE "+pgx.Identifier{database}.Sanitize())
	}
	if closedPort {
		statements = append(statements, ownport.PrepareSQL)
	}
	if len(statements) == 0 {
		return nil
	}
	conn, err := pgx.Connect(ctx, n.pgURL("postgres"))
	if err != nil {
		return fmt.Errorf("node %d: %w", n.ID, err)
	}
	defer conn.Close(ctx)
	for _, sql := range statements {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return fmt.Errorf("node %d: %w", n.ID, err)
		}
	}
	return nil
}

// stopPostgres asks for a fast shutdown, and for an immediate one if that takes longer than a minute.
func (n *node) stopPostgres(ctx context.Context) error {
	if !n.Postgres.Alive() {
		return nil
	}
	if err := n.Postgres.thawFamily(); err != nil { // a frozen one would never obey
		return err
	}
	for _, sig := range []syscall.Signal{syscall.SIGINT, syscall.SIGQUIT} {
		if err := n.Postgres.Signal(sig); err != nil {
			return err
		}
		wait, cancel := context.WithTimeout(ctx, pgStopWait)
		err := n.Postgres.WaitGone(wait)
		cancel()
		if err == nil {
			return nil
		}
	}
	return fmt.Errorf("PostgreSQL of node %d (process %d) does not stop\n--- %s:\n%s", n.ID, n.Postgres.Pid, n.PgLog, tail(n.PgLog, 25))
}

// localURL is mtmd's way to its PostgreSQL.
func (n *node) localURL(database string) string {
	if n.PgSocket == "" {
		return n.pgURL(database)
	}
	return fmt.Sprintf("postgres://%s@/%s?host=%s&port=%d", superuser, pgURLEscape(database), url.QueryEscape(n.PgSocket), n.PgPort)
}

// pgURL is the way straight to PostgreSQL.
func (n *node) pgURL(database string) string {
	return fmt.Sprintf("postgres://%s@%s/%s?sslmode=disable", superuser, addr(n.PgPort), pgURLEscape(database)) // else a client asks for TLS first, at a process each
}

func appendFile(path, text string) error {
	f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteString(text)
	return err
}
