package settings

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/schema"
)

const (
	changeLimit = 20 * time.Second // for a change
	cancelLimit = 3 * time.Second  // for the outcome of a change that was canceled
)

// ErrChanged means that another change of the setting came first.
var ErrChanged = errors.New("the setting was changed concurrently: try again")

// Change gives a setting a new value on all nodes, if it still has the one that it has in seen.
func (c *Cluster) Change(ctx context.Context, seen schema.Settings, name schema.Setting, value string) error {
	ctx, cancel := context.WithTimeout(ctx, changeLimit)
	defer cancel()
	if refusal := c.cfg.Commits.Refused(); refusal != nil {
		return refusal
	}
	err := c.Everywhere(ctx, func(tx pgx.Tx) error {
		changed, err := schema.ChangeSetting(ctx, tx, seen, name, value)
		if err == nil && !changed {
			return ErrChanged
		}
		return err
	})
	if err != nil {
		return err
	}
	level := slog.LevelInfo
	if name == schema.SettingXIDRange { // it moves all the time
		level = slog.LevelDebug
	}
	c.cfg.Log.Log(ctx, level, "changed a setting of the cluster", "setting", name, "value", value)
	return nil
}

// SpreadRoles makes the roles of all nodes equal to this node's.
func (c *Cluster) SpreadRoles(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, changeLimit)
	defer cancel()
	if refusal := c.cfg.Commits.Refused(); refusal != nil {
		return refusal
	}
	if err := c.Everywhere(ctx, func(tx pgx.Tx) error { return schema.SendRoles(ctx, tx) }); err != nil {
		return err
	}
	c.cfg.Log.Info("repaired the other nodes' roles", events.Key, overview.EventRepair)
	return nil
}

// Everywhere runs do in a transaction, and commits that on all nodes. The end of ctx aborts it, if that is still possible.
func (c *Cluster) Everywhere(ctx context.Context, do func(pgx.Tx) error) error {
	return c.InGeneration(ctx, AnyGeneration, do)
}

// AnyGeneration is no generation's number.
const AnyGeneration = 0

// InGeneration is Everywhere, and fails with a conflict if the transaction would belong to another generation. So exactly the members of
// that one take part.
func (c *Cluster) InGeneration(ctx context.Context, generation uint64, do func(pgx.Tx) error) error {
	var gid mtm.GID
	err := c.withSession(ctx, func(conn *pgx.Conn) error {
		tx, err := conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite})
		if err == nil {
			err = do(tx)
		}
		if err == nil {
			gid, err = c.prepare(ctx, conn, generation)
		}
		return err
	})
	if err != nil {
		return err
	}
	return c.await(ctx, gid)
}

// withSession runs f in a new session, and rolls back what f has not prepared. While PostgreSQL takes no login it lends the cache's session
// instead, so that a leader can still hand over.
func (c *Cluster) withSession(ctx context.Context, f func(*pgx.Conn) error) error {
	if s := c.cfg.Status(); s != nil && s.NoLogin.Has(c.cfg.NodeID) {
		return c.pg.Use(ctx, func(conn *pgx.Conn) error {
			err := f(conn)
			if err != nil {
				_, _ = conn.Exec(ctx, "ROLLBACK") // if that fails, Use ends the session
			}
			return err
		})
	}
	conn, err := c.cfg.Connect(ctx, pgpool.Change)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	return f(conn)
}

// prepare begins to commit the transaction of conn on all nodes.
func (c *Cluster) prepare(ctx context.Context, conn *pgx.Conn, generation uint64) (mtm.GID, error) {
	gid, err := c.cfg.Commits.Permit(ctx, 0)
	if err != nil {
		return gid, err
	}
	if generation != AnyGeneration && gid.Gen != generation {
		conflict := mtm.Conflict("The cluster's members have changed.")
		c.cfg.Commits.Prepared(gid, conflict, false)
		return gid, conflict
	}
	if _, err := conn.PgConn().Exec(ctx, gid.SQL("PREPARE TRANSACTION")).ReadAll(); err != nil {
		// Reported as unknown, it is rolled back if PostgreSQL did prepare it.
		c.cfg.Commits.Prepared(gid, &mtm.Error{Code: mtm.CodeConnectionLost, Msg: "could not prepare the change", Err: err}, true)
		return gid, err
	}
	c.cfg.Commits.Prepared(gid, nil, false)
	return gid, nil
}

// await waits for the outcome of a prepared change.
func (c *Cluster) await(ctx context.Context, gid mtm.GID) error {
	outcome, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	defer context.AfterFunc(ctx, func() {
		c.cfg.Commits.Cancel(gid)
		time.AfterFunc(cancelLimit, giveUp)
	})()
	if failure := c.cfg.Commits.Wait(outcome, gid); failure != nil {
		return failure
	}
	return nil
}
