package settings

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/coordinator"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/retry"
	"mtm/sql/schema"
)

var taskRead = retry.Task{Failure: "could not read the cluster's settings", Hint: retry.SeePostgres, Level: slog.LevelWarn}

const (
	readLimit = 2 * time.Second        // for one read; a session may wait for it
	readPause = 500 * time.Millisecond // between two attempts after a failed read
)

// Commits commits a transaction on all nodes; it is a part of gateway.Commits.
type Commits interface {
	Refused() *mtm.Error
	Permit(ctx context.Context, age uint64) (mtm.GID, error)
	Prepared(gid mtm.GID, err *mtm.Error, unknown bool)
	Wait(ctx context.Context, gid mtm.GID) *mtm.Error
	Cancel(gid mtm.GID)
}

// Config is what a Cluster needs.
type Config struct {
	NodeID  mtm.NodeID
	Status  func() *coordinator.Status
	Catalog func() any // as gateway.DatabaseConfig.Catalog
	Commits Commits
	Connect localpg.ConnectFunc
	Log     *slog.Logger

	RefuseNewRoute func(context.Context) error // why the cluster's route must not change now
}

// Cluster is this node's access to the settings. It is safe for concurrent use.
type Cluster struct {
	cfg     Config
	last    atomic.Pointer[reading]
	failing atomic.Bool // the last read failed: Run repeats it, and nobody else waits for one

	mu sync.Mutex // held during a read
	pg *pgpool.Kept
}

// Values is what the cache holds. The map must not be changed.
type Values struct {
	schema.Settings
	Routed      bool // the cluster, a role or a database has mtm.route = leader
	Appointment Appointment
}

// Appointment is one writing of the setting leader; zero: there is none. A node that leads again has another.
type Appointment struct {
	Leader mtm.NodeID `json:"leader"`
	XID    uint32     `json:"xid"` // of the transaction that wrote it on this node
}

type reading struct {
	Values
	catalog any // Config.Catalog before the read
}

// New makes a Cluster. It starts no goroutine.
func New(cfg Config) *Cluster {
	connect := func(ctx context.Context) (*pgx.Conn, error) { return cfg.Connect(ctx, pgpool.Settings) }
	c := &Cluster{cfg: cfg, pg: pgpool.Keep(connect, setupSQL, pgpool.Forever)}
	c.last.Store(&reading{})
	return c
}

// ClusterLocks implements gateway.Config.ClusterLocks. While the setting cannot be read it counts as on, so that no lock is taken on one
// node only.
func (c *Cluster) ClusterLocks() bool { return c.Current().ClusterLocks() || c.failing.Load() }

// Current gives the committed values. It reads them only after DDL, for readLimit at most. If that fails it gives the previous ones, at
// once, until Run has read them.
func (c *Cluster) Current() Values {
	due := func() bool { return c.last.Load().catalog != c.cfg.Catalog() && !c.failing.Load() }
	if due() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if due() {
			c.update()
		}
	}
	return c.last.Load().Values
}

// update is refresh for the cache's own sake; mu is held.
func (c *Cluster) update() {
	_, err := c.refresh()
	if was := c.failing.Swap(err != nil); err != nil {
		taskRead.Failed(c.cfg.Log, err)
	} else if was {
		taskRead.Succeeded(c.cfg.Log)
	}
}

// read is Current without the cache.
func (c *Cluster) read() (schema.Settings, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, err := c.refresh()
	if err == nil && s == nil {
		err = errors.New("schema mtm is not installed or not upgraded yet")
	}
	return s, err
}

// refresh fills the cache; mu is held.
func (c *Cluster) refresh() (schema.Settings, error) {
	ctx, cancel := context.WithTimeout(context.Background(), readLimit)
	defer cancel()
	now := &reading{catalog: c.cfg.Catalog()}
	err := c.pg.Use(ctx, func(conn *pgx.Conn) (err error) {
		if now.Settings, err = schema.ReadSettings(ctx, conn); err != nil {
			return err
		}
		if now.Leader() != 0 {
			if err := conn.QueryRow(ctx, appointmentSQL).Scan(&now.Appointment.Leader, &now.Appointment.XID); err != nil {
				return err
			}
		}
		return conn.QueryRow(ctx, routedSQL, now.Route() == schema.RouteLeader).Scan(&now.Routed)
	})
	if err != nil {
		return nil, err
	}
	c.last.Store(now)
	return now.Settings, nil
}

const appointmentSQL = `SELECT value::int, xmin FROM mtm.cluster_settings WHERE name = 'leader'`

const routedSQL = `SELECT $1 OR EXISTS (SELECT FROM pg_catalog.pg_db_role_setting, pg_catalog.unnest(setconfig) c WHERE pg_catalog.lower(c) = 'mtm.route=leader')`

// A backend that waits for a lock would outlive the session, and a serializable read would disturb the users' transactions.
const setupSQL = `SET lock_timeout = '1s'`

// Run repeats a failed read, and closes the session in PostgreSQL when ctx ends.
func (c *Cluster) Run(ctx context.Context) error {
	err := retry.Every(ctx, readPause, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.failing.Load() {
			c.update()
		}
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pg.Close()
	return err
}
