package databases

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/admin"
	"mtm/daemon/engine"
	"mtm/daemon/localpg"
	"mtm/daemon/settings"
	"mtm/internal/mtm"
	"mtm/internal/pg/hidden"
	"mtm/internal/pg/pgpool"
	"mtm/logrep"
	"mtm/sql/schema"
)

// Limit is how many databases a cluster replicates beside the home.
const Limit = 100

const (
	lookupLimit  = 10 * time.Second
	lookupLinger = 30 * time.Second
	// SQL_ASCII passes names as they are stored, which is how clients give them when they connect.
	lookupSetup = "SET client_encoding = SQL_ASCII"
)

// Config is what a Registry needs.
type Config struct {
	NodeID   mtm.NodeID
	Core     *engine.Engine
	Server   *localpg.Server
	Settings *settings.Cluster
	Dial     admin.Dialer
	IsNode   func() bool // the daemon belongs to a cluster
	Adding   func() bool // a node may be being added
	Log      *slog.Logger

	// Fill makes the hidden database of an order to add one a copy of its origin's.
	Fill func(context.Context, schema.DatabaseOrder) error
	// Vacate ends the sessions that the daemon's services have in a database and do not use. Forget is for one that was dropped.
	Vacate, Forget func(mtm.DatabaseID)
	// ShedServices stops the daemon's services in up to n databases that have no client, and returns in how many.
	ShedServices func(n int) int
}

// Registry implements logrep.Databases. It is safe for concurrent use.
type Registry struct {
	cfg     Config
	lookups *pgpool.Kept
	loaded  atomic.Bool
	any     atomic.Bool
	dirty   atomic.Bool // there may be something to sweep
	doors   doors
	sweeper sync.Mutex
	visited chan struct{} // capacity 1: mtmd has connected to one of them

	role       func() string // mtmd's
	subscribed atomic.Pointer[subscriptionLook]
}

// New starts no goroutine.
func New(cfg Config) *Registry {
	connect := func(ctx context.Context) (*pgx.Conn, error) { return cfg.Server.Connect(ctx, pgpool.Registry) }
	return &Registry{
		cfg: cfg, lookups: pgpool.Keep(connect, lookupSetup, lookupLinger), role: sync.OnceValue(cfg.Server.Role), visited: make(chan struct{}, 1),
	}
}

// pendingSQL: an order is prepared here. Each writes mtm.databases.
const pendingSQL = `EXISTS (SELECT FROM pg_locks WHERE pid IS NULL AND relation = to_regclass('mtm.databases')
	AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))`

// Load must precede all else that a member does with PostgreSQL. It gives the copies of a new node their names.
func (r *Registry) Load(ctx context.Context) error {
	conn, err := r.cfg.Server.Connect(ctx, pgpool.Start)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	var pending bool // first: it may commit meanwhile
	err = conn.QueryRow(ctx, "SELECT "+pendingSQL+" OR EXISTS (SELECT FROM pg_database WHERE datname ~ $1)", hidden.Pattern).Scan(&pending)
	if err != nil {
		return err
	}
	all, err := schema.ReadDatabases(ctx, conn)
	if err != nil {
		return err
	}
	if len(all) > 0 {
		if err := r.nameCopies(ctx, conn); err != nil {
			return err
		}
	}
	additions, err := schema.ReadAdditions(ctx, conn)
	if err != nil {
		return err
	}
	if pending || len(all)+len(additions) > 0 {
		r.any.Store(true)
		r.dirty.Store(true)
	}
	r.loaded.Store(true)
	return nil
}

// Any implements logrep.Databases.
func (r *Registry) Any() bool { return r.any.Load() }

// mayHaveAny is Any, also before Load.
func (r *Registry) mayHaveAny() bool { return r.Any() || !r.loaded.Load() && r.cfg.IsNode() }

func (r *Registry) lookUp(ctx context.Context, f func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, lookupLimit)
	defer cancel()
	return r.lookups.Use(ctx, func(conn *pgx.Conn) error { return f(ctx, conn) })
}

// List gives them by name.
func (r *Registry) List(ctx context.Context) (all []schema.Database, err error) {
	if !r.mayHaveAny() {
		return nil, nil
	}
	err = r.lookUp(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		all, err = schema.ReadDatabases(ctx, conn)
		return err
	})
	return all, err
}

// find fails with logrep.ErrNoDatabase if there is no such one.
func (r *Registry) find(ctx context.Context, is func(schema.Database) bool) (schema.Database, error) {
	all, err := r.List(ctx)
	if i := slices.IndexFunc(all, is); i >= 0 {
		return all[i], nil
	}
	return schema.Database{}, cmp.Or(err, logrep.ErrNoDatabase)
}

// ByID fails with logrep.ErrNoDatabase if there is no such one.
func (r *Registry) ByID(ctx context.Context, id mtm.DatabaseID) (schema.Database, error) {
	return r.find(ctx, func(d schema.Database) bool { return d.ID == id })
}

// Describe names a database in a message.
func (r *Registry) Describe(id mtm.DatabaseID) string {
	if d, err := r.ByID(context.Background(), id); err == nil {
		return fmt.Sprintf("database %q", d.Name)
	}
	return fmt.Sprintf("the database with ID %d", id)
}

// Since implements logrep.Databases.
func (r *Registry) Since(ctx context.Context, id mtm.DatabaseID) (mtm.LSN, error) {
	d, err := r.ByID(ctx, id)
	return d.Since, err
}

// Locate implements logrep.Databases (D1).
func (r *Registry) Locate(ctx context.Context, id mtm.DatabaseID, conf *pgconn.Config) error {
	d, err := r.ByID(ctx, id)
	if err != nil {
		return err
	}
	conf.Database = d.Name
	conf.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		r.doors.visit(id)
		select {
		case r.visited <- struct{}{}:
		default:
		}
		return checkOID(ctx, conn, d.OID)
	}
	return nil
}

// checkOID fails unless conn is in that database (D1). While it is, the database cannot be renamed.
func checkOID(ctx context.Context, conn *pgconn.PgConn, oid uint32) error {
	res, err := conn.Exec(ctx, "SELECT oid FROM pg_catalog.pg_database WHERE datname OPERATOR(pg_catalog.=) pg_catalog.current_database()").ReadAll()
	if err == nil && string(res[0].Rows[0][0]) != strconv.FormatUint(uint64(oid), 10) {
		err = errors.New("the database was renamed meanwhile")
	}
	return err
}

// Connect opens the sessions of the daemon's services in a database. They wait while an order needs it to have none.
func (r *Registry) Connect(id mtm.DatabaseID) localpg.ConnectFunc {
	if id == mtm.HomeDatabase {
		return r.cfg.Server.Connect
	}
	return func(ctx context.Context, use pgpool.Use) (*pgx.Conn, error) {
		if err := r.doors.pass(ctx, id); err != nil {
			return nil, err
		}
		return r.cfg.Server.ConnectAt(ctx, use, func(conf *pgconn.Config) error { return r.Locate(ctx, id, conf) })
	}
}

// within runs f in a database that is not replicated yet.
func (r *Registry) within(ctx context.Context, name string, f func(*pgx.Conn) error) error {
	conn, err := r.cfg.Server.ConnectAt(ctx, pgpool.Order, func(conf *pgconn.Config) error {
		conf.Database = name
		return nil
	})
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	return f(conn)
}

// FindPrepared implements engine.Startup.FindPrepared. It also finds the user's transaction that gid announces.
func (r *Registry) FindPrepared(ctx context.Context, gid mtm.GID) (id mtm.DatabaseID, err error) {
	err = r.lookUp(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		var name string
		var known *mtm.DatabaseID
		err := conn.QueryRow(ctx, `SELECT x.database::text, r.id FROM pg_prepared_xacts x JOIN pg_database d ON d.datname = x.database
			LEFT JOIN mtm.databases r ON r.datoid = d.oid WHERE x.gid IN ($1, $2) AND x.database <> current_database()`,
			gid.String(), gid.UserName()).Scan(&name, &known)
		switch {
		case errors.Is(err, pgx.ErrNoRows):
			return nil
		case err == nil && known == nil:
			return fmt.Errorf("%v is prepared in database %q, which is not replicated: roll it back there", gid, name)
		case err == nil:
			id = *known
		}
		return err
	})
	return id, err
}

// Upgrade brings the schema mtm of each to this program's version.
func (r *Registry) Upgrade(ctx context.Context) error {
	all, err := r.List(ctx)
	for _, d := range all {
		var conn *pgx.Conn
		if conn, err = r.Connect(d.ID)(ctx, pgpool.Upgrade); err == nil {
			err = schema.Upgrade(ctx, conn)
			localpg.CloseNow(conn)
		}
		if err != nil {
			return fmt.Errorf("database %q: %w", d.Name, err)
		}
	}
	return err
}
