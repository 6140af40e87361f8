package settings

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/cmd/mtmctl/admin"
	"mtm/cmd/mtmd/internal/localpg"
	"mtm/cmd/mtmd/internal/logkey"
	"mtm/coordinator"
	"mtm/sql/schema"
)

const (
	readLimit = 2 * time.Second        // for one read; a session may wait for it
	readPause = 200 * time.Millisecond // after a failed read, the previous values are used this long
)

// Commits commits a transaction on all nodes; it is a part of gateway.Commits.
type Commits interface {
	Refused() *mtm.Error
	Permit(ctx context.Context, age uint64) (mtm.GID, error)
	Prepared(gid mtm.GID, err *mtm.Error, unknown bool)
	Wait(ctx context.Context, gid mtm.GID) *mtm.Error
}

// Config is what a Cluster needs.
type Config struct {
	NodeID  mtm.NodeID
	Status  func() *coordinator.Status
	Catalog func() any // as gateway.Config.Catalog
	Commits Commits
	Dial    func(mtm.NodeID) (*admin.Conn, error)
	Connect localpg.ConnectFunc
	Log     *slog.Logger
}

// Cluster is this node's access to the settings. It is safe for concurrent use.
type Cluster struct {
	cfg  Config
	last atomic.Pointer[reading]

	mu     sync.Mutex // held during a read; guards the rest
	conn   *pgx.Conn  // opened on demand
	failed time.Time
}

// Values is what the cache holds. The map must not be changed.
type Values struct {
	schema.Settings
	Routed bool // a role or a database has mtm.route = leader
}

type reading struct {
	Values
	catalog any // Config.Catalog before the read
}

// New makes a Cluster. It starts no goroutine.
func New(cfg Config) *Cluster {
	c := &Cluster{cfg: cfg}
	c.last.Store(&reading{})
	return c
}

// ClusterLocks implements gateway.Config.ClusterLocks.
func (c *Cluster) ClusterLocks() bool { return c.Current().ClusterLocks() }

// Current gives the committed values. It reads them only after DDL, for readLimit at most; if that fails it gives the previous ones.
func (c *Cluster) Current() Values {
	if last := c.last.Load(); last.catalog == c.cfg.Catalog() {
		return last.Values
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last.Load().catalog != c.cfg.Catalog() && time.Since(c.failed) > readPause {
		if _, err := c.refresh(); err != nil {
			c.failed = time.Now()
			c.cfg.Log.Debug("could not read the cluster's settings", logkey.Error, err)
		}
	}
	return c.last.Load().Values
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
	reused := c.conn != nil
	err := c.query(ctx, &now.Values)
	if err != nil && reused { // PostgreSQL may have been restarted
		err = c.query(ctx, &now.Values)
	}
	if err != nil {
		return nil, err
	}
	c.last.Store(now)
	return now.Settings, nil
}

const routedSQL = `SELECT EXISTS (SELECT FROM pg_catalog.pg_db_role_setting, pg_catalog.unnest(setconfig) c WHERE pg_catalog.lower(c) = 'mtm.route=leader')`

func (c *Cluster) query(ctx context.Context, v *Values) (err error) {
	if c.conn == nil {
		if c.conn, err = c.cfg.Connect(ctx, "mtm_settings"); err != nil {
			return err
		}
		// A backend that waits for a lock would outlive the session, and a serializable read would disturb the users' transactions.
		_, err = c.conn.Exec(ctx, `SET lock_timeout = '1s'; SET default_transaction_isolation = 'read committed'; SET search_path = pg_catalog, pg_temp`)
	}
	if err == nil {
		v.Settings, err = schema.ReadSettings(ctx, c.conn)
	}
	if err == nil {
		err = c.conn.QueryRow(ctx, routedSQL).Scan(&v.Routed)
	}
	if err != nil {
		c.disconnect()
	}
	return err
}

func (c *Cluster) disconnect() {
	if c.conn != nil {
		localpg.CloseNow(c.conn)
		c.conn = nil
	}
}

// Run closes the session in PostgreSQL when ctx ends.
func (c *Cluster) Run(ctx context.Context) error {
	<-ctx.Done()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.disconnect()
	return ctx.Err()
}
