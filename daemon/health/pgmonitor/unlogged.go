package pgmonitor

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/pg/unlogged"
	"mtm/sql/schema"
)

var causeUnlogged = overview.DeclareCause(overview.Declaration{
	Cause: "unlogged_tables", Page: "tables.md#tables-that-are-still-unlogged",
	Excerpt: `"each node has its own rows in the unlogged tables"`,
	Meaning: "The database has many writers, but the rows of these tables are not replicated, and their keys are unique only within a node.",
	Remedy:  "Run `ALTER TABLE … SET LOGGED` for each table, or make it a local table.",
})

// unloggedEvery is how long a look at a database without unlogged tables counts, while the routes stay. Only a node of release 0.7.0 can add one.
const unloggedEvery = 10 * time.Minute

// unloggedLook is what is known of the unlogged tables in databases with many writers.
type unloggedLook struct {
	findings
	routes string                       // routesSQL, when clean was begun
	clean  map[mtm.DatabaseID]time.Time // when a database was last found to have none
}

// routesSQL returns the cluster's route, and a text that changes with it and with the route of any database.
const routesSQL = `SELECT route, concat(route, ARRAY(SELECT setdatabase || entry FROM pg_db_role_setting, unnest(setconfig) entry
		WHERE setrole = 0 AND entry ILIKE 'mtm.route=%' ORDER BY 1))
	FROM coalesce((SELECT value FROM mtm.cluster_settings WHERE name = 'route'), 'local') route`

// lookAtUnlogged warns of the tables in which each node has its own rows, although clients write on all nodes.
func (mon *Monitor) lookAtUnlogged(ctx context.Context, home *pgx.Conn) error {
	last := &mon.advisor.ofUnlogged
	var route, routes string
	if err := home.QueryRow(ctx, routesSQL).Scan(&route, &routes); err != nil {
		return fmt.Errorf("read the routes: %w", err)
	}
	if routes != last.routes {
		last.routes, last.clean = routes, map[mtm.DatabaseID]time.Time{}
	}
	var warnings []overview.Warning
	for _, d := range mon.Replicated() {
		if time.Since(last.clean[d.ID]) < unloggedEvery {
			continue
		}
		found, err := mon.findUnlogged(ctx, home, d.ID)
		if err != nil {
			return err
		}
		if len(found.Tables) == 0 || schema.Route(cmp.Or(found.Route, route)) == schema.RouteLeader {
			last.clean[d.ID] = time.Now()
			continue
		}
		warnings = append(warnings, causeUnlogged.New(fmt.Sprintf("in database %q, each node has its own rows in the unlogged tables %s. %s",
			d.Name, strings.Join(found.Tables, ", "), unlogged.Remedy), ""))
	}
	last.note(warnings, mon.cfg.Log)
	return nil
}

// findUnlogged looks at one database. It uses the session home, which may be nil, if that is in the database.
func (mon *Monitor) findUnlogged(ctx context.Context, home *pgx.Conn, id mtm.DatabaseID) (unlogged.Found, error) {
	if home != nil && id == mtm.HomeDatabase {
		return unlogged.Find(ctx, home)
	}
	conn, err := mon.cfg.ConnectTo(id)(ctx, pgpool.Check)
	if err != nil {
		return unlogged.Found{}, err
	}
	defer localpg.CloseNow(conn)
	return unlogged.Find(ctx, conn)
}

// RefuseNewRoute returns an error if a database that follows the cluster's route has unlogged tables. With many writers each node would have its
// own rows in them, and with one writer the next change of the leader would empty them.
func (mon *Monitor) RefuseNewRoute(ctx context.Context) error {
	others, err := mon.cfg.Replicated(ctx)
	if err != nil {
		return err
	}
	for _, d := range append([]schema.Database{{ID: mtm.HomeDatabase}}, others...) {
		found, err := mon.findUnlogged(ctx, nil, d.ID)
		if err != nil {
			return err
		}
		if len(found.Tables) == 0 || found.Route != "" {
			continue
		}
		where := "the main database"
		if d.ID != mtm.HomeDatabase {
			where = fmt.Sprintf("database %q", d.Name)
		}
		return fmt.Errorf("the route cannot change while %s has unlogged tables, whose rows are not replicated: %s. %s",
			where, strings.Join(found.Tables, ", "), unlogged.Remedy)
	}
	return nil
}
