package pgmonitor

import (
	"context"
	"maps"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgconf"
	"mtm/sql/schema"
)

// A replicated change of a role reaches all members within moments, but each node looks at its own time. So a node tells only what it has seen
// in settledLooks looks in a row, and not longer ago than staleAfter. By then every other node has seen the change too, or tells nothing.
const (
	settledLooks = 4
	staleAfter   = 2 * adviseEvery
)

// sharedLook is the last look at what should be the same on all nodes.
type sharedLook struct {
	shared     overview.Shared
	generation uint64 // in which the node was online
	began      time.Time
	repeats    int
}

// onlineIn is the generation in which the node is online, or 0.
func (mon *Monitor) onlineIn() uint64 {
	if s := mon.cfg.Status(); s != nil && s.Status == mtm.StatusOnline {
		return s.Generation.Num
	}
	return 0
}

func (mon *Monitor) lookAtShared(ctx context.Context, conn *pgx.Conn) error {
	now := sharedLook{shared: overview.Shared{User: conn.Config().User, Settings: mon.sharedSettings()}, generation: mon.onlineIn(), began: time.Now(), repeats: 1}
	digests, err := mon.advisor.digests.get(ctx, conn, rolesVersionSQL, schema.SharedDigests)
	if err != nil || digests == nil {
		return err
	}
	if now.shared.Surroundings, err = mon.readSurroundings(ctx, conn); err != nil {
		return err
	}
	now.shared.Digests = maps.Clone(digests)
	now.shared.Digests[overview.SharedAccess] = strconv.FormatBool(mon.cfg.Gateway().Open)
	if last := mon.shared.Load(); last != nil && last.generation == now.generation && maps.Equal(last.shared.Digests, now.shared.Digests) &&
		maps.Equal(last.shared.Settings, now.shared.Settings) && maps.Equal(last.shared.Surroundings, now.shared.Surroundings) {
		now.repeats += last.repeats
	}
	mon.shared.Store(&now)
	return nil
}

// surroundingsVersionSQL changes with the installed extensions, and twice a minute, because a package changes no catalog.
const surroundingsVersionSQL = `SELECT concat_ws(' ', count(*), sum(hashtext(xmin::text || ctid::text)), floor(date_part('epoch', now()) / 30)) FROM pg_extension`

func (mon *Monitor) readSurroundings(ctx context.Context, conn *pgx.Conn) (pgconf.Surroundings, error) {
	a := &mon.advisor
	return a.surroundings.get(ctx, conn, surroundingsVersionSQL, func(ctx context.Context, conn *pgx.Conn) (pgconf.Surroundings, error) {
		all, err := pgconf.ReadSurroundings(ctx, conn)
		if err != nil {
			return nil, err
		}
		all[pgconf.ZoneRules], err = a.zones.get(ctx, conn, pgconf.ZoneVersionSQL, func(ctx context.Context, conn *pgx.Conn) (string, error) {
			return pgconf.ReadZoneRules(ctx, conn)
		})
		return all, err
	})
}

// Shared describes what should be the same on all nodes. It is nil while that changes, or the node is not online.
func (mon *Monitor) Shared() *overview.Shared {
	last := mon.shared.Load()
	if last == nil || last.repeats < settledLooks || time.Since(last.began) > staleAfter || last.generation == 0 || last.generation != mon.onlineIn() {
		return nil
	}
	return &last.shared
}
