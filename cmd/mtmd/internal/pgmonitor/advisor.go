package pgmonitor

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/cmd/internal/movein"
	"mtm/cmd/internal/overview"
	"mtm/cmd/mtmd/internal/localpg"
	"mtm/internal/pgpool"
	"mtm/internal/retry"
	"mtm/sql/schema"
)

var taskAdvise = retry.Task{Failure: "could not check PostgreSQL's configuration", Hint: retry.SeePostgres, Level: slog.LevelDebug}

const (
	adviseEvery = 5 * time.Second
	adviseWait  = 10 * time.Second // for one look at PostgreSQL
)

// advisor watches PostgreSQL for what an operator must put right although the node runs. It logs each finding once, and status shows
// it for as long as it holds.
type advisor struct {
	found   atomic.Pointer[[]string]
	notices atomic.Pointer[[]overview.Warning]
}

// warnings are the findings of the latest look.
func (a *advisor) warnings() []string {
	if found := a.found.Load(); found != nil {
		return *found
	}
	return nil
}

// run watches until ctx ends. A look that fails changes nothing: other parts report a PostgreSQL that is away.
func (a *advisor) run(ctx context.Context, mon *Monitor, check func(context.Context, *pgx.Conn) error) error {
	for {
		err := a.watch(ctx, mon, check)
		if !passes(err) {
			taskAdvise.Failed(mon.cfg.Log, err)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(adviseEvery):
		}
	}
}

// passes reports whether a look has failed for a reason that is no fault: a lock, or the end of the daemon.
func passes(err error) bool {
	pg, _ := errors.AsType[*pgconn.PgError](err)
	return pg != nil && pg.Code == "55P03" || pgconn.Timeout(err) || errors.Is(err, context.Canceled) || errors.Is(err, pgpool.ErrFull)
}

func (a *advisor) watch(ctx context.Context, mon *Monitor, check func(context.Context, *pgx.Conn) error) error {
	conn, err := mon.cfg.Connect(ctx, pgpool.Advisor)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	for {
		found, err := findWarnings(ctx, conn)
		if err != nil {
			return err
		}
		forClients, notices, err := mon.findForClients(ctx, conn)
		if err != nil {
			return err
		}
		a.note(append(found, forClients...), mon.cfg.Log)
		a.notices.Store(&notices)
		if err := mon.lookAtShared(ctx, conn); err != nil {
			return err
		}
		if err := check(ctx, conn); err != nil {
			return err
		}
		if err := sweep(ctx, conn); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(adviseEvery):
		}
	}
}

// sweep removes what dropped roles have left in schema mtm.
func sweep(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, adviseWait)
	defer cancel()
	return schema.SweepRunners(ctx, conn)
}

func (a *advisor) note(found []string, log *slog.Logger) {
	for _, warning := range found {
		if !slices.Contains(a.warnings(), warning) {
			log.Warn(warning)
		}
	}
	a.found.Store(&found)
}

// findForClients looks for what clients find otherwise at the gateway than at the server. A database may be local on purpose, so that is a notice.
func (mon *Monitor) findForClients(ctx context.Context, conn *pgx.Conn) (warnings []string, notices []overview.Warning, err error) {
	ctx, cancel := context.WithTimeout(ctx, adviseWait)
	defer cancel()
	server, err := movein.Read(ctx, conn, cmp.Or(conn.Config().Database, conn.Config().User), conn.Config().User)
	if err != nil {
		return nil, nil, err
	}
	excluded := mon.cfg.Excluded()
	server.Databases = slices.DeleteFunc(server.Databases, func(name string) bool { return slices.Contains(excluded, name) })
	for _, f := range server.Findings(mon.cfg.Gateway()) {
		if f.Name == movein.CheckDatabases {
			notices = append(notices, overview.Warning{Severity: overview.Notice, Code: overview.CodeLocalDatabases, Message: f.Detail, Hint: f.Fix})
		} else {
			warnings = append(warnings, f.Detail+". "+f.Fix)
		}
	}
	return warnings, notices, nil
}

// Notices lists what an operator should know of PostgreSQL, and need not correct.
func (mon *Monitor) Notices() []overview.Warning {
	if notices := mon.advisor.notices.Load(); notices != nil {
		return *notices
	}
	return nil
}

func findWarnings(ctx context.Context, conn *pgx.Conn) (found []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, adviseWait)
	defer cancel()
	var standbys string
	// lock_timeout: a backend that waits for a lock would stay when this session is given up.
	err = conn.QueryRow(ctx, `SELECT pg_catalog.current_setting('synchronous_standby_names') FROM pg_catalog.set_config('lock_timeout', '1s', false)`).Scan(&standbys)
	if err != nil {
		return nil, err
	}
	if r := schema.CheckStandbys(standbys); r.Severity == schema.Fatal {
		found = append(found, r.Detail+". "+r.Fix)
	}
	objects, err := schema.UserObjects(ctx, conn)
	if len(objects) > 0 {
		found = append(found, "user objects in schema mtm are not replicated or dumped: "+strings.Join(objects, ", ")+". "+schema.UserObjectsFix)
	}
	return found, err
}
