package engine

import (
	"context"
	"errors"
	"fmt"

	"mtm/daemon/demand"
	"mtm/internal/mtm"
	"mtm/logrep"
	"mtm/logrep/apply"
	"mtm/logrep/capture"
	"mtm/sql/gateway"
	"mtm/sql/gateway/api"
)

// Database gives the sessions of one replicated database access to cluster-wide commits and locks. It is the node's Engine, scoped to that database.
type Database struct {
	*Engine
	id mtm.DatabaseID
}

// In returns the Engine scoped to database id, through which that database's sessions commit and take cluster-wide locks.
func (e *Engine) In(id mtm.DatabaseID) Database { return Database{e, id} }

var errNoSeat = &mtm.Error{
	Code: "53400", Msg: "too many databases are committing on this node at once", Hint: "Try again, or raise max_wal_senders.",
}

// useCapture starts logical decoding of the database if needed, and keeps it running until release is called. Any error is an *mtm.Error.
func (d Database) useCapture(ctx context.Context) (m *Member, capture *capture.Capture, release func(), err error) {
	return d.takeCapture(ctx, (*demand.Part).Use)
}

// use is demand.Part.Use or demand.Part.Borrow.
type use func(*demand.Part, context.Context) (release func(), err error)

func (d Database) takeCapture(ctx context.Context, how use) (m *Member, capture *capture.Capture, release func(), err error) {
	if m = d.current.Load(); m == nil {
		return nil, nil, nil, errNotReady
	}
	if d.id == mtm.HomeDatabase {
		return m, m.Capture, func() {}, nil
	}
	limited, cancel := context.WithTimeoutCause(ctx, d.cfg.PermitTimeout, errNoSeat)
	defer cancel()
	drivers := m.others.of(d.id)
	if release, err = how(drivers.capturing, limited); err != nil && !errors.Is(err, errNoSeat) {
		err = whyEnded(ctx)
	}
	return m, drivers.capture, release, err
}

// Commits returns the interface through which the database's sessions commit.
func (d Database) Commits() gateway.Commits {
	if d.id == mtm.HomeDatabase {
		return d.Engine.Commits()
	}
	return commitsIn{d.gate, d}
}

// commitsIn admits the commits of a replicated database other than the main (home) one. Before each commit it starts that database's logical
// decoding, and the connection that runs COMMIT PREPARED there.
type commitsIn struct {
	*gate
	database Database
}

// Permit implements gateway.Commits.
func (c commitsIn) Permit(ctx context.Context, age uint64) (mtm.GID, error) {
	return c.permit(ctx, age, nil)
}

func (c commitsIn) permit(ctx context.Context, age uint64, order *mtm.Order) (mtm.GID, error) {
	m, p, err := c.connectDrivers(ctx)
	if err != nil {
		return mtm.GID{}, err
	}
	gid, err := c.permitIn(ctx, c.database.id, age, order)
	if err != nil {
		p.release()
		return gid, err
	}
	m.others.place(gid, p)
	return gid, nil
}

// Warm implements gateway.Commits.
func (c commitsIn) Warm(ctx context.Context) {
	if _, p, err := c.connectDrivers(ctx); err == nil {
		p.release()
	}
}

var errNoSession = mtm.Conflict("mtmd could not log in to this database. The transaction may have locked it, as the creation of a login trigger does.")

// connectDrivers waits until mtmd has its connections to the database for logical decoding and for COMMIT PREPARED. No transaction may be prepared
// before that: it may block new logins, as by creating a login trigger, and only a session in its own database can end it.
func (c commitsIn) connectDrivers(ctx context.Context) (*Member, placement, error) {
	m, capture, captured, err := c.database.useCapture(ctx)
	if err != nil {
		return nil, placement{}, err
	}
	drivers := m.others.of(c.database.id)
	finished := drivers.finishing.Keep()
	p := placement{drivers: drivers, permitted: true, release: func() { captured(); finished() }}
	limited, cancel := context.WithTimeoutCause(ctx, c.timeout, errNoSession)
	defer cancel()
	if err = drivers.finisher.Load().Connected(limited); err == nil {
		err = capture.Connected(limited, c.ordersOnly.Load)
	}
	if err != nil {
		p.release()
		if errors.Is(err, logrep.ErrNoDatabase) {
			return nil, placement{}, mtm.Conflict("the database was dropped")
		}
		return nil, placement{}, whyEnded(limited)
	}
	return m, p, nil
}

// Locks returns the cluster-wide lock manager, with its keys scoped to this database.
func (d Database) Locks() api.Locks { return locksIn{d.locks, d.id} }

type locksIn struct {
	*lockClient
	database mtm.DatabaseID
}

func (l locksIn) Acquire(ctx context.Context, pid int32, key mtm.LockKey, mode mtm.LockMode, try bool) (bool, *mtm.Error) {
	key.Database = l.database
	return l.lockClient.Acquire(ctx, pid, key, mode, try)
}

func (l locksIn) Release(pid int32, key mtm.LockKey, mode mtm.LockMode, after mtm.GID) {
	key.Database = l.database
	l.lockClient.Release(pid, key, mode, after)
}

// Certifier returns the interface through which the database's sessions check SERIALIZABLE transactions against those of other nodes.
func (d Database) Certifier() api.Certifier { return sessionCertifier{d.gate, d.id} }

// Reserve starts a reservation, which holds table locks on this node for owner, a session of another node, while its transaction is still open. The
// transaction, such as DDL, is later applied here under those locks.
func (d Database) Reserve(owner mtm.LockOwner) (*apply.Reservation, error) {
	d.gate.reserve.Need()
	if m := d.current.Load(); m != nil {
		if d.id != mtm.HomeDatabase { // the worker that will hold the locks stays for as long as the finisher does
			m.others.of(d.id).finishing.Keep()()
		}
		return m.applier.ReserveIn(d.id, owner, d.gate.ages.of)
	}
	return nil, fmt.Errorf("node %d is not part of a running cluster", d.cfg.NodeID)
}

// Vacate closes mtmd's idle connections to the database: those for logical decoding, for COMMIT and ROLLBACK PREPARED, and of the apply workers.
func (d Database) Vacate() {
	if m := d.current.Load(); m != nil {
		drivers := m.others.of(d.id)
		drivers.capturing.StopIfUnused()
		drivers.finishing.StopIfUnused()
		m.applier.Vacate(d.id)
	}
}

// ShedDecoding stops the logical decoding of up to n idle databases, and returns of how many.
func (e *Engine) ShedDecoding(n int) int {
	if m := e.current.Load(); m != nil {
		return m.others.captures.Shed(n)
	}
	return 0
}

// ShedFinishers closes the connections that apply and end transactions in up to n idle databases, and returns in how many.
func (e *Engine) ShedFinishers(n int) int {
	if m := e.current.Load(); m != nil {
		return m.others.finishers.Shed(n)
	}
	return 0
}

// Forget closes mtmd's idle connections to a dropped database, and discards the objects that decoded and finished its transactions.
func (d Database) Forget() {
	d.locks.turns.forget(d.id)
	if m := d.current.Load(); m != nil {
		d.Vacate()
		m.others.mu.Lock()
		defer m.others.mu.Unlock()
		delete(m.others.drivers, d.id)
	}
}

// Decode keeps logical decoding of the database running until release is called. decoded returns the WAL position that decoding has reached.
func (d Database) Decode(ctx context.Context) (decoded func() mtm.LSN, release func(), err error) {
	_, capture, release, err := d.takeCapture(ctx, (*demand.Part).Borrow)
	if err != nil {
		return nil, nil, err
	}
	return capture.Confirmed, release, nil
}

// Decoded returns the WAL position that logical decoding of the database has reached, or 0 if the node is not part of a running cluster.
func (d Database) Decoded() mtm.LSN {
	if m := d.current.Load(); m != nil {
		return m.others.captureIn(d.id).Confirmed()
	}
	return 0
}

// AllOnline returns an error unless all configured nodes are connected members. On success it returns the number of the generation for which it
// checked that.
func (e *Engine) AllOnline() (generation uint64, _ error) {
	status := e.Status()
	if status == nil || status.Status != mtm.StatusOnline {
		return 0, errNotReady
	}
	for _, id := range status.Generation.Configured.Without(e.cfg.NodeID).IDs() {
		if !status.Generation.Members.Intersect(status.Connected).Has(id) {
			return 0, &mtm.Error{Code: mtm.CodeCannotConnect, Msg: fmt.Sprintf("node %d is not online: start it, or drop it", id)}
		}
	}
	return status.Generation.Num, nil
}
