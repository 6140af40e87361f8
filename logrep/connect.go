package logrep

import (
	"context"
	"fmt"
	"maps"
	"net"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"mtm/internal/network/socket"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/conninfo"
	"mtm/logrep/internal/postgres"
)

// Connect opens a connection with the settings of pgpool, and params over them.
func (c Config) Connect(ctx context.Context, use pgpool.Use, params map[string]string) (*pgconn.PgConn, error) {
	return c.ConnectBy(ctx, use, params, nil, pgproto3.NewFrontend)
}

// ConnectBy is connect with the protocol codec that build makes. onNotice, unless nil, gets each notice.
func (c Config) ConnectBy(ctx context.Context, use pgpool.Use, params map[string]string, onNotice func(*pgconn.Notice), build pgconn.BuildFrontendFunc) (*pgconn.PgConn, error) {
	conf, err := c.sessionConfig(params, onNotice, build)
	if err != nil {
		return nil, err
	}
	return c.open(ctx, use, conf)
}

// ConnectThrough is Connect with the dialer that wrap makes of the usual one.
func (c Config) ConnectThrough(ctx context.Context, use pgpool.Use, params map[string]string, wrap func(pgconn.DialFunc) pgconn.DialFunc) (*pgconn.PgConn, error) {
	conf, err := c.sessionConfig(params, nil, pgproto3.NewFrontend)
	if err != nil {
		return nil, err
	}
	conf.DialFunc = wrap(conf.DialFunc)
	return c.open(ctx, use, conf)
}

func (c Config) sessionConfig(params map[string]string, onNotice func(*pgconn.Notice), build pgconn.BuildFrontendFunc) (*pgconn.Config, error) {
	conf, err := pgconn.ParseConfig(c.DSN)
	if err != nil {
		return nil, fmt.Errorf("connection string: %w", conninfo.Hide(err))
	}
	pgpool.Unpin(conf.RuntimeParams)
	maps.Copy(conf.RuntimeParams, pgpool.Notation())
	conf.RuntimeParams["search_path"] = "" // on both ends, so that regclass and the like are spelled with their schema
	maps.Copy(conf.RuntimeParams, params)
	if onNotice != nil {
		conf.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { onNotice(n) }
	}
	conf.BuildFrontend = build
	if conf.ConnectTimeout == 0 {
		conf.ConnectTimeout = 10 * time.Second
	}
	dial := conf.DialFunc
	conf.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return socket.Wrap(conn), nil
	}
	return conf, nil
}

func (c Config) open(ctx context.Context, use pgpool.Use, conf *pgconn.Config) (*pgconn.PgConn, error) {
	if err := c.locate(ctx, conf); err != nil {
		return nil, err
	}
	if c.Ending != nil {
		conf.DialFunc = pgpool.InTurn(conf.DialFunc, c.Ending)
	}
	return pgpool.Open(ctx, use, conf, func() (*pgconn.PgConn, error) { return pgconn.ConnectConfig(ctx, conf) })
}

// Terminate ends a backend whose query ignores its timeout.
func (c Config) Terminate(ctx context.Context, pid uint32) error {
	conn, err := c.Connect(ctx, pgpool.Question, nil)
	if err != nil {
		return err
	}
	defer postgres.CloseConn(conn)
	_, err = postgres.Query(ctx, conn, "SELECT pg_terminate_backend($1::int4)", strconv.FormatUint(uint64(pid), 10))
	return err
}

// EndOwnSessions is like postgres.EndSessions, but covers all databases if the node replicates several. conn must be connected to the main database.
func (c Config) EndOwnSessions(ctx context.Context, conn *pgconn.PgConn, cond string, args ...string) error {
	if c.Several() {
		return postgres.EndSessionsAnywhere(ctx, conn, cond, args...)
	}
	return postgres.EndSessions(ctx, conn, cond, args...)
}
