package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/coordinator"
	"mtm/daemon/demand"
	"mtm/daemon/health/pgmonitor"
	"mtm/daemon/jobs/databases"
	"mtm/internal/mtm"
	"mtm/sql/gateway"
)

// readyLimit is how long a login waits for the parts of its database. A node that is not online publishes no status.
const readyLimit = 2 * time.Second

// others has the parts of the databases beside the home, from their first use on. It implements gateway.Databases.
type others struct {
	*databases.Registry
	d                *daemon
	sessions, sweeps *demand.Pool

	mu     sync.Mutex
	byID   map[mtm.DatabaseID]*served
	status *coordinator.Status // the last
}

func newOthers(d *daemon) *others {
	return &others{
		Registry: d.databases, d: d, byID: map[mtm.DatabaseID]*served{},
		sessions: demand.NewPool(demand.Limits{Linger: demand.Linger}),
		sweeps:   demand.NewPool(demand.Limits{Linger: demand.Brief}), // DDL in any database makes each sweep open a session
	}
}

func (o *others) of(id mtm.DatabaseID) *served {
	o.mu.Lock()
	defer o.mu.Unlock()
	if s := o.byID[id]; s != nil {
		return s
	}
	s, core := o.d.newServed(id), o.d.engine.In(id)
	front, err := gateway.NewDatabase(o.d.frontConfig(s))
	if err != nil {
		panic(err) // the gateway has accepted the same fields for the main database
	}
	s.front = front
	s.sweeping = o.sweeps.Add(func(int) func(context.Context) {
		return func(ctx context.Context) { _ = s.indexes.Run(ctx) } // only ctx ends any of these
	})
	check := core.UsersCheck()
	s.sessions = o.sessions.Add(func(int) func(context.Context) {
		s.publisher.Anew()
		return func(ctx context.Context) {
			defer s.front.Vacate()
			var parts sync.WaitGroup
			defer parts.Wait()
			for _, run := range s.parts() {
				parts.Go(func() { _ = run(ctx) })
			}
			_ = o.d.guard.Job(pgmonitor.AdvisorJob, func(ctx context.Context) error { return o.d.monitor.AdviseIn(ctx, s.connect, check) })(ctx)
		}
	})
	if o.byID[id] = s; o.status != nil {
		s.changed(*o.status)
	}
	return s
}

// keep has the parts of the database run until release is called.
func (s *served) keep() (release func()) {
	served, swept := s.sessions.Keep(), s.sweep()
	return func() { served(); swept() }
}

func (s *served) sweep() (release func()) {
	release, _ = s.sweeping.Borrow(context.Background()) // the pool has no seats to wait for
	return release
}

func (s *served) changed(status coordinator.Status) {
	s.reserve.Changed(status)
	s.publisher.Changed(status)
	s.relay.Look()
}

// changed takes each new status of the node.
func (o *others) changed(status coordinator.Status) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.status = &status
	for _, s := range o.byID {
		s.changed(status)
	}
}

// run ends the reservations of all when ctx ends.
func (o *others) run(ctx context.Context) error {
	<-ctx.Done()
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.byID {
		s.reserve.Changed(coordinator.Status{})
	}
	return ctx.Err()
}

// recovers keeps hidden indexes out of the way of recovery.
func (o *others) recovers(id mtm.DatabaseID) {
	if id != mtm.HomeDatabase {
		o.of(id).sweep()()
	}
}

// vacate implements databases.Config.Vacate.
func (o *others) vacate(id mtm.DatabaseID) {
	s := o.of(id)
	s.sessions.StopIfUnused()
	s.sweeping.StopIfUnused()
	go s.front.Vacate() // it waits for a lookup, which may wait for the order
}

// forget implements databases.Config.Forget.
func (o *others) forget(id mtm.DatabaseID) {
	o.vacate(id)
	o.d.metrics.Databases.Forget(id)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.byID[id].reserve.Changed(coordinator.Status{})
	delete(o.byID, id)
}

// services gives those that answer another node's call about a database.
func (o *others) services(ctx context.Context, id mtm.DatabaseID) (databases.Services, func(), error) {
	o.mu.Lock()
	s := o.byID[id]
	o.mu.Unlock()
	if s == nil { // Each DDL makes two calls, so a known database is not looked up. If it is gone, the service fails to connect.
		if _, err := o.ByID(ctx, id); err != nil {
			return nil, nil, fmt.Errorf("node %d, database with ID %d: %w", o.d.cfg.NodeID, id, err)
		}
		s = o.of(id)
	}
	return s.services, s.keep(), nil
}

// subscriptions is for the parts that are made before d.databases.
func (d *daemon) subscriptions(ctx context.Context, home *pgx.Conn) ([]string, error) {
	return d.databases.Subscriptions(ctx, home)
}

// Find implements gateway.Databases.
func (o *others) Find(ctx context.Context, name string) (*gateway.Database, *mtm.Error) {
	id, e := o.Registry.Find(ctx, name)
	if id == mtm.HomeDatabase {
		return nil, e
	}
	return o.of(id).front, nil
}

// Enter implements gateway.Databases.
func (o *others) Enter(ctx context.Context, found *gateway.Database, name string, pid int32) (func(), *mtm.Error) {
	s := o.serving(found)
	if s == nil {
		if found != nil {
			return nil, &mtm.Error{Code: "3D000", Msg: fmt.Sprintf("database %q was dropped during the login", name)}
		}
		return func() {}, o.Confirm(ctx, name, mtm.HomeDatabase, pid)
	}
	if e := o.Confirm(ctx, name, s.id, pid); e != nil {
		return nil, e
	}
	leave := s.keep()
	ctx, cancel := context.WithTimeout(ctx, readyLimit)
	defer cancel()
	select {
	case <-s.publisher.Shows():
	case <-ctx.Done():
	}
	_ = s.relay.Listening(ctx) // else its first NOTIFY could stay on this node
	return leave, nil
}

func (o *others) serving(front *gateway.Database) *served {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.byID {
		if s.front == front {
			return s
		}
	}
	return nil
}

// Names implements gateway.Databases.
func (o *others) Names(ctx context.Context) (names []string, _ *mtm.Error) {
	all, err := o.List(ctx)
	if err != nil {
		return nil, &mtm.Error{Code: "55000", Msg: "could not list the replicated databases", Detail: err.Error(), Err: err}
	}
	for _, d := range all {
		names = append(names, d.Name)
	}
	return names, nil
}
