package localpg

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/pg/pgpool"
	"mtm/logrep/conninfo"
)

// Retry is the pause between two attempts at something that needs PostgreSQL.
const Retry = 500 * time.Millisecond

// ConnectFunc opens a session for that use. Server.Connect is one.
type ConnectFunc func(ctx context.Context, use pgpool.Use) (*pgx.Conn, error)

// Server is the PostgreSQL beside this mtmd.
type Server struct {
	dsn      string
	stopping func() bool
	ending   pace
}

// New prepares to connect to dsn. stopping reports whether the node is shutting down.
func New(dsn string, stopping func() bool) *Server { return &Server{dsn: dsn, stopping: stopping} }

// Role is the one that mtmd logs in as; empty if the setting cannot be read.
func (s *Server) Role() string {
	cfg, err := pgconn.ParseConfig(s.dsn)
	if err != nil {
		return ""
	}
	return cfg.User
}

// Connect implements ConnectFunc.
func (s *Server) Connect(ctx context.Context, use pgpool.Use) (*pgx.Conn, error) {
	return s.ConnectAt(ctx, use, func(*pgconn.Config) error { return nil })
}

// ConnectAt is Connect for the database that locate points the configuration at.
func (s *Server) ConnectAt(ctx context.Context, use pgpool.Use, locate func(*pgconn.Config) error) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig(s.dsn)
	if err != nil {
		return nil, fmt.Errorf("setting postgres: %w", conninfo.Hide(err))
	}
	pgpool.Unpin(cfg.RuntimeParams)
	if err := locate(&cfg.Config); err != nil {
		return nil, err
	}
	cfg.RuntimeParams["search_path"] = "pg_catalog, pg_temp" // an ordinary role may be able to write the usual schemas
	if cfg.ConnectTimeout = 5 * time.Second; use == pgpool.Login {
		cfg.ConnectTimeout = 0 // the test of logins has its own
	}
	cfg.DialFunc = pgpool.InTurn(cfg.DialFunc, s.End)
	ordinary := cfg.Copy()
	cfg.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error { // from here on triggers fire
		_, err := conn.Exec(ctx, "SET session_replication_role = origin").ReadAll()
		return err
	}
	conn, err := pgpool.Open(ctx, use, &cfg.Config, func() (*pgx.Conn, error) { return pgx.ConnectConfig(ctx, cfg) })
	var pg *pgconn.PgError
	if errors.As(err, &pg) && pg.Code == "42501" { // no superuser: what is checked when a cluster is made says so better
		ordinary.RuntimeParams["application_name"] = use.App
		return pgpool.Shielded(&ordinary.Config, func() (*pgx.Conn, error) { return pgx.ConnectConfig(ctx, ordinary) })
	}
	return conn, err
}

// End is called before a connection to PostgreSQL is closed. Only a node that stops takes its time.
func (s *Server) End() {
	if s.stopping() {
		s.ending.wait()
	}
}

// CloseNow does not wait for a PostgreSQL that may not answer.
func CloseNow(conn *pgx.Conn) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = conn.Close(ctx)
}

// Facts is what the daemon must know of its PostgreSQL.
type Facts struct {
	MaxPrepared int
	MaxSenders  int
	SystemID    string
}

// ReadFacts reads them in a session of its own.
func ReadFacts(ctx context.Context, connect ConnectFunc) (Facts, error) {
	conn, err := connect(ctx, pgpool.Start)
	if err != nil {
		return Facts{}, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	return FactsOf(ctx, conn)
}

// FactsOf reads them in the session conn.
func FactsOf(ctx context.Context, conn *pgx.Conn) (f Facts, err error) {
	var prepared string
	err = conn.QueryRow(ctx, `SELECT current_setting('max_prepared_transactions'), current_setting('max_wal_senders')::int, system_identifier::text FROM pg_control_system()`).
		Scan(&prepared, &f.MaxSenders, &f.SystemID)
	if err != nil {
		return f, err
	}
	f.MaxPrepared, err = strconv.Atoi(prepared)
	return f, err
}
