package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/daemon/settings"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/pg/xidskip"
	"mtm/internal/process/retry"
	"mtm/sql/gateway/api"
	"mtm/sql/schema"
)

// While the cluster's route is leader, transaction IDs do not go back when the leader changes. The leader claims a range of them in a
// setting, and commits none beyond it. The other nodes use up their own IDs until they have passed that range, and only such a node
// becomes the leader. So nothing need be known of a leader that is lost.
//
// Passing can take days. So a node that is far behind warns, and if nobody has passed within orderLimit, one leads all the same and says so.

var taskXIDs = retry.Task{
	Failure: "could not keep transaction IDs in order", Level: slog.LevelWarn,
	Hint: "Remove the cause. Meanwhile this node cannot become the leader, or as the leader refuses commits once its range is used up.",
}

const (
	leastRange = 1 << 15                // IDs that a leader claims ahead. The other nodes pass them in about a second
	rangeLasts = 10 * time.Second       // a range is larger if the leader would use it up sooner
	usageEvery = 200 * time.Millisecond // how often the leader looks at its IDs
	passAtOnce = 10_000                 // IDs, before a pause; always as many, so that pg_stat_statements gets one entry
	xidsLimit  = 20 * time.Second       // for one step

	passSQL   = "DO $$ BEGIN FOR i IN 1..%d LOOP PERFORM pg_current_xact_id()::pg_catalog.xid8; COMMIT; END LOOP; END $$"
	xidsSetup = "SET synchronous_commit = off"
)

// xids is this node's part in that. One goroutine runs it.
type xids struct {
	*Router
	pg     *pgpool.Kept
	readAt time.Time // of Router.nextXID
}

func (x *xids) step(ctx context.Context) {
	seen := x.cfg.Settings.Current().Settings
	status := x.cfg.Core.Status()
	if status != nil && status.NoSlot && status.Online == status.Generation.Members {
		return // a leader keeps its range, and so its sessions: they may read, and end prepared transactions
	}
	if seen.Route() != schema.RouteLeader || status == nil || status.Status != mtm.StatusOnline {
		x.nextXID.Store(0) // PostgreSQL may come back with another
		x.farFrom.Store(0)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, xidsLimit)
	defer cancel()
	var err error
	switch claimed, leads := seen.XIDRange(), x.Leader() == x.cfg.NodeID; {
	case leads && x.owns(claimed):
		err = x.extend(ctx, seen)
	case leads && x.nextXID.Load() != 0 && x.behind(seen) == nil:
		err = x.claim(ctx, seen)
	case x.nextXID.Load() < max(claimed.Limit, 1):
		err = x.pass(ctx, claimed.Limit)
	}
	if claimed := seen.XIDRange(); !x.owns(claimed) && xidskip.IsFar(x.nextXID.Load(), claimed.Limit) {
		x.farFrom.Store(claimed.Limit)
	} else {
		x.farFrom.Store(0)
	}
	if err != nil && !errors.Is(err, settings.ErrChanged) && !errors.Is(err, context.Canceled) {
		taskXIDs.Failed(x.cfg.Log, err)
	}
}

// read runs first, unless that is empty, and notes the next ID.
func (x *xids) read(ctx context.Context, first string) (next uint64, err error) {
	err = x.pg.Use(ctx, func(conn *pgx.Conn) error {
		if first != "" {
			if _, err := conn.Exec(ctx, first); err != nil {
				return err
			}
		}
		return conn.QueryRow(ctx, xidskip.NextSQL).Scan(&next)
	})
	if err == nil {
		x.nextXID.Store(next)
		x.readAt = time.Now()
	}
	return next, err
}

// pass comes nearer to limit.
func (x *xids) pass(ctx context.Context, limit uint64) error {
	known := x.nextXID.Load() != 0
	next, err := x.read(ctx, "")
	if err != nil || next >= limit || !known { // it may turn out to be the leader's own range
		return err
	}
	_, err = x.read(ctx, fmt.Sprintf(passSQL, passAtOnce))
	return err
}

var causeXIDsBehind = overview.DeclareCause(overview.Declaration{
	Cause: "xids_behind", Page: "maintenance.md#catch-up-with-the-leaders-transaction-ids",
	Excerpt: `"its transaction IDs are far behind the leader's"`,
	Meaning: "If this node became the leader, the failover would take 20 s, and transaction IDs would go backwards.",
	Remedy:  "Wait for the node to catch up, or advance its transaction IDs.",
})

// Problems warns while this node is far behind the leader. It never blocks.
func (r *Router) Problems() []overview.Warning {
	limit := r.farFrom.Load()
	if limit == 0 {
		return nil
	}
	return []overview.Warning{causeXIDsBehind.New(
		fmt.Sprintf("its transaction IDs are far behind the leader's: a failover to it takes %v, and they go back", orderLimit),
		fmt.Sprintf("It passes some ten thousand a second, and has %d to go. To be faster: %s", limit-min(limit, r.nextXID.Load()), xidskip.Hint(limit)),
	)}
}

func errBehind(node mtm.NodeID, by uint64) error {
	return fmt.Errorf("the transaction IDs of node %d are %d behind those of the last leader", node, by)
}

// claim begins the range of a new leader.
func (x *xids) claim(ctx context.Context, seen schema.Settings) error {
	next, err := x.read(ctx, "")
	if err != nil {
		return err
	}
	err = x.cfg.Settings.Change(ctx, seen, schema.SettingXIDRange, schema.XIDRange{Leader: x.cfg.NodeID, First: next, Limit: next + leastRange}.String())
	if last := seen.XIDRange().Limit; err == nil && next < last {
		x.cfg.Log.Error("transaction IDs have gone back, since no node had passed those of the last leader: reset the readers that follow them",
			events.Key, overview.EventWarning, "from", last, "to", next)
	}
	return err
}

// extend raises the limit once half of what is needed ahead is gone.
func (x *xids) extend(ctx context.Context, seen schema.Settings) error {
	before, since := x.nextXID.Load(), time.Since(x.readAt)
	if since < usageEvery {
		return nil
	}
	next, err := x.read(ctx, "")
	if err != nil {
		return err
	}
	claimed, ahead := seen.XIDRange(), max(leastRange, uint64(float64(next-min(before, next))*rangeLasts.Seconds()/since.Seconds()))
	if next+ahead/2 < claimed.Limit {
		return nil
	}
	claimed.Limit = next + ahead
	return x.cfg.Settings.Change(ctx, seen, schema.SettingXIDRange, claimed.String())
}

// owns reports whether the range is this node's. One that was copied anew since is behind it.
func (r *Router) owns(claimed schema.XIDRange) bool {
	return claimed.Leader == r.cfg.NodeID && r.nextXID.Load() >= claimed.First
}

// behind says why this node cannot become the leader now; nil: it can.
func (r *Router) behind(seen schema.Settings) error {
	claimed, next := seen.XIDRange(), r.nextXID.Load()
	if r.hasRange(seen) || next >= claimed.Limit || next != 0 && r.overdue.Load() {
		return nil
	}
	return errBehind(r.cfg.NodeID, claimed.Limit-next)
}

// unready says why this node, if it is the leader, takes no session yet; nil: it does.
func (r *Router) unready() error {
	switch seen := r.cfg.Settings.Current(); {
	case !r.hasRange(seen.Settings):
		return cmp.Or(r.behind(seen.Settings), fmt.Errorf("node %d has not claimed its range of transaction IDs yet", r.cfg.NodeID))
	case !r.isSettled(seen):
		return fmt.Errorf("node %d has not emptied its unlogged tables yet", r.cfg.NodeID)
	}
	return nil
}

// hasRange reports whether this node owns the range, if the leader needs one.
func (r *Router) hasRange(seen schema.Settings) bool {
	return seen.Route() != schema.RouteLeader || r.owns(seen.XIDRange())
}

// serves reports whether the leader has claimed its range, if it needs one.
func serves(seen schema.Settings) bool {
	return seen.Route() != schema.RouteLeader || seen.XIDRange().Leader == seen.Leader()
}

// Writer implements gateway.DatabaseConfig.Writer.
func (r *Router) Writer() (w api.Writer) {
	w.Leads = r.Leader() == r.cfg.NodeID && !r.resigning.Load()
	seen := r.cfg.Settings.Current().Settings
	if seen.Route() != schema.RouteLeader {
		return w
	}
	if claimed := seen.XIDRange(); claimed.Leader == r.cfg.NodeID {
		w.XIDLimit = claimed.Limit
	} else {
		w.XIDLimit = 1 // a session of the former leader comes too late
	}
	return w
}
