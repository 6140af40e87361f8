package pgmonitor

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/admin/movein"
	"mtm/admin/overview"
	"mtm/admin/ownport"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgconf"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/retry"
	"mtm/sql/schema"
)

var taskAdvise = retry.Task{Failure: "could not check PostgreSQL's configuration", Hint: retry.SeePostgres, Level: slog.LevelDebug}

const (
	adviseEvery = 5 * time.Second
	adviseWait  = 10 * time.Second // for one look at PostgreSQL

	advisorSetup = "SET lock_timeout = '1s'" // a backend that waits for a lock would stay when its session is given up
)

// advisor watches PostgreSQL for what an operator must put right although the node runs. It logs each finding once, and status shows
// it for as long as it holds.
type advisor struct {
	ofServer, ofClients findings
	ofPublications      publicationsLook
	ofUnlogged          unloggedLook
	ofSubscriptions     findings
	ofSettings          findings
	ofLimits            findings
	settings            atomic.Pointer[settingsLook]
	notices             atomic.Pointer[[]overview.Warning]
	horizons            atomic.Pointer[[]overview.Warning]
	replicated          atomic.Pointer[[]schema.Database]
	misplaced           unchanged[[]string]
	surroundings        unchanged[pgconf.Surroundings]
	zones               unchanged[string]
	digests             unchanged[map[string]string]
}

// findings are the warnings that one look has found when it last succeeded.
type findings struct {
	found atomic.Pointer[[]overview.Warning]
}

func (f *findings) list() []overview.Warning {
	if found := f.found.Load(); found != nil {
		return *found
	}
	return nil
}

func (f *findings) note(found []overview.Warning, log *slog.Logger) {
	for _, warning := range found {
		if !slices.Contains(f.list(), warning) {
			log.Warn(warning.Message)
		}
	}
	f.found.Store(&found)
}

// raise makes a warning of each message, which has its remedy in it.
func raise(kind overview.WarningKind, messages []string) (all []overview.Warning) {
	for _, message := range messages {
		all = append(all, kind.New(message, ""))
	}
	return all
}

// Warnings lists what an operator must correct in PostgreSQL although the node runs.
func (mon *Monitor) Warnings() []overview.Warning {
	a := &mon.advisor
	return slices.Concat(a.ofSettings.list(), a.ofServer.list(), a.ofSubscriptions.list(), a.ofPublications.list(), a.ofUnlogged.list(), a.ofClients.list(), a.ofLimits.list())
}

// look is one of the things that the advisor does in turn. One that fails changes nothing, and keeps no other from its turn.
type look func(context.Context, *pgx.Conn) error

// advise takes the looks of the home until ctx ends. Other parts report a PostgreSQL that is away.
func (mon *Monitor) advise(ctx context.Context, check look) error {
	looks := []look{mon.lookAtHorizons, mon.lookAtCollations, mon.lookAtSettings, mon.lookAtServer, mon.lookForClients, mon.lookAtLimits, mon.lookAtShared, mon.lookAtSubscriptions, check, schema.SweepRunners, mon.lookAtPublications, mon.lookAtUnlogged}
	return mon.keepLooking(ctx, mon.cfg.Connect, looks, schedule{every: adviseEvery, linger: pgpool.Forever})
}

// AdviseIn takes the looks that a database beside the home needs while it has sessions, until ctx ends. check is as Hooks.Check.
func (mon *Monitor) AdviseIn(ctx context.Context, connect localpg.ConnectFunc, check func(context.Context, *pgx.Conn) error) error {
	return mon.keepLooking(ctx, connect, []look{check, schema.SweepRunners}, schedule{first: time.Second, every: 30 * time.Second, linger: time.Second})
}

// schedule says when looks are taken, and for how long their session stays open afterwards.
type schedule struct{ first, every, linger time.Duration }

func (mon *Monitor) keepLooking(ctx context.Context, connect localpg.ConnectFunc, looks []look, when schedule) error {
	session := pgpool.Keep(func(ctx context.Context) (*pgx.Conn, error) { return connect(ctx, pgpool.Advisor) }, advisorSetup, when.linger)
	defer session.Close()
	for pause := when.first; ; pause = when.every {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
		if err := session.Use(ctx, func(conn *pgx.Conn) error { return takeAll(ctx, conn, looks) }); err != nil && !passes(err) {
			taskAdvise.Failed(mon.cfg.Log, err)
		}
	}
}

// takeAll returns the faults of the looks, or the one that has ended the session.
func takeAll(ctx context.Context, conn *pgx.Conn, looks []look) (faults error) {
	for _, one := range looks {
		limited, cancel := context.WithTimeout(ctx, adviseWait)
		err := one(limited, conn)
		if cancel(); conn.IsClosed() {
			return err
		}
		if !passes(err) {
			faults = errors.Join(faults, err)
		}
	}
	return faults
}

// passes reports whether a look has failed for a reason that is no fault: a lock, or the end of the daemon.
func passes(err error) bool {
	pg, _ := errors.AsType[*pgconn.PgError](err)
	return pg != nil && pg.Code == pgpool.CodeLockTimeout || pgconn.Timeout(err) || errors.Is(err, context.Canceled) || errors.Is(err, pgpool.ErrFull)
}

// lookForClients looks for what clients find otherwise at the gateway than at the server. A database may be local on purpose, so that is a notice.
func (mon *Monitor) lookForClients(ctx context.Context, conn *pgx.Conn) error {
	home := schema.Database{ID: mtm.HomeDatabase, Name: pgpool.DatabaseOf(&conn.Config().Config)}
	before, err := mon.cfg.Replicated(ctx) // and again afterwards: one may be created, renamed or dropped meanwhile
	if err != nil {
		return err
	}
	server, err := movein.Read(ctx, conn, home.Name, conn.Config().User)
	if err != nil {
		return err
	}
	var warnings, notices []overview.Warning
	excluded := mon.cfg.Excluded()
	replicated, err := mon.cfg.Replicated(ctx)
	if err != nil {
		return err
	}
	mon.advisor.replicated.Store(new(append([]schema.Database{home}, replicated...)))
	for _, d := range slices.Concat(before, replicated) {
		excluded = append(excluded, d.Name)
	}
	server.Databases = slices.DeleteFunc(server.Databases, func(name string) bool { return slices.Contains(excluded, name) })
	for _, f := range server.Findings(mon.cfg.Gateway()) {
		kind := overview.KindConfiguration
		switch f.Name {
		case movein.CheckDatabases:
			notices = append(notices, kindLocalDatabases.New(f.Detail, f.Fix))
			continue
		case movein.CheckRules:
			kind = causeNoRules
		case movein.CheckMD5:
			kind = causeMD5
		}
		warnings = append(warnings, kind.New(f.Detail+". "+f.Fix, ""))
	}
	port, err := ownport.Read(ctx, conn, server)
	if err != nil {
		return err
	}
	if open := port.Openings(); len(open) > 0 {
		warnings = append(warnings, causeOpenPort.New("PostgreSQL's own port admits ordinary roles, whose writes there stay on one node: "+
			ownport.Describe(open)+". "+ownport.Fix, ""))
	}
	mon.advisor.ofClients.note(warnings, mon.cfg.Log)
	mon.advisor.notices.Store(&notices)
	return nil
}

// Replicated lists the databases as they were last seen, the home first.
func (mon *Monitor) Replicated() []schema.Database {
	if all := mon.advisor.replicated.Load(); all != nil {
		return *all
	}
	return nil
}

// Notices lists what an operator should know of PostgreSQL, and need not correct.
func (mon *Monitor) Notices() []overview.Warning {
	if notices := mon.advisor.notices.Load(); notices != nil {
		return *notices
	}
	return nil
}

func (mon *Monitor) lookAtServer(ctx context.Context, conn *pgx.Conn) error {
	objects, err := mon.advisor.misplaced.get(ctx, conn, schemaVersionSQL, schema.UserObjects)
	if err != nil {
		return err
	}
	publications, err := schema.PublicationWarnings(ctx, conn)
	if err != nil {
		return err
	}
	filters, err := mon.originFilters(ctx, conn)
	if err != nil {
		return err
	}
	found := append(raise(causePublication, publications), raise(causeOriginFilter, filters)...)
	if len(objects) > 0 {
		found = append(found, causeUserObjects.New("user objects in schema mtm are not replicated or dumped: "+strings.Join(objects, ", ")+". "+schema.UserObjectsFix, ""))
	}
	mon.advisor.ofServer.note(found, mon.cfg.Log)
	return nil
}
