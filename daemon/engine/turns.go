package engine

import (
	"context"
	"slices"
	"sync"
	"time"

	"mtm/coordinator"
	"mtm/coordinator/locks"
	"mtm/coordinator/turns"
	"mtm/daemon/metrics"
	"mtm/internal/mtm"
	"mtm/internal/process/invariants"
)

// This file drives the turns.Machine of each database in which a session of this node has written.

// allTurns has the node's turnDrivers. Its mutex comes before a driver's, and that before lockClient.mu.
type allTurns struct {
	locks    *lockClient
	zero     time.Time
	node     mtm.NodeID
	upgraded func() bool // no node runs the previous release
	// lapse has sessions take the keys of their rows, in the background. It is set before any session begins.
	lapse func(pids []uint32)

	mu        sync.RWMutex
	drivers   map[mtm.DatabaseID]*turnDriver
	available bool
	marks     []mtm.Mark
}

// turnDriver implements turns.Taker for one database.
type turnDriver struct {
	all      *allTurns
	database mtm.DatabaseID
	metrics  *metrics.Locks

	mu      sync.Mutex
	machine *turns.Machine
	ticket  mtm.LockTicket // of the node's last request, until it is given up
	waits   map[uint32]turnWait
	delays  turnDelays
	timer   *time.Timer
	due     turns.Time // when timer fires, or 0
}

type turnWait struct {
	answered chan struct{}
	began    time.Time
	measured func()
}

// OnLapse has do called with the processes whose transactions must exchange the turn for keys. do must not block. Call OnLapse before any
// session begins.
func (e *Engine) OnLapse(do func(pids []uint32)) { e.locks.turns.lapse = do }

// in returns the driver of a database, which it makes if need be.
func (a *allTurns) in(database mtm.DatabaseID) *turnDriver {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.drivers[database] == nil {
		d := &turnDriver{all: a, database: database, metrics: a.locks.metrics, machine: turns.New(a.node, turns.Plant{}), waits: map[uint32]turnWait{}}
		d.timer = time.AfterFunc(time.Hour, d.tick)
		d.timer.Stop()
		d.input(func(now turns.Time) { d.machine.SetAvailable(now, a.available) })
		d.marked(a.marks)
		a.drivers[database] = d
	}
	return a.drivers[database]
}

// with passes an input to the machine of a database, if there is one.
func (a *allTurns) with(database mtm.DatabaseID, give func(*turnDriver, turns.Time)) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	if d := a.drivers[database]; d != nil {
		d.input(func(now turns.Time) { give(d, now) })
	}
}

// open lets the sessions take turns, once the node has a lock manager.
func (a *allTurns) open() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.available = true
	for _, d := range a.drivers {
		d.input(func(now turns.Time) { d.machine.SetAvailable(now, true) })
	}
}

// marked handles coordinator.Marked.
func (a *allTurns) marked(marks []mtm.Mark) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.marks = marks
	for _, d := range a.drivers {
		d.marked(marks)
	}
}

func (d *turnDriver) marked(all []mtm.Mark) {
	own := slices.DeleteFunc(slices.Clone(all), func(m mtm.Mark) bool { return m.Database != d.database })
	d.input(func(now turns.Time) { d.machine.Marked(now, own) })
}

// lost handles coordinator.LocksLost, and returns those of its processes that are sessions.
func (a *allTurns) lost(pids []uint32) []uint32 {
	if !slices.Contains(pids, turns.Owner) {
		return pids
	}
	a.mu.RLock()
	defer a.mu.RUnlock()
	for _, d := range a.drivers {
		d.input(d.machine.Lost)
	}
	return slices.DeleteFunc(slices.Clone(pids), func(pid uint32) bool { return pid == turns.Owner })
}

// forget gives up the turn of a dropped database.
func (a *allTurns) forget(database mtm.DatabaseID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if d := a.drivers[database]; d != nil {
		d.input(func(now turns.Time) { d.machine.SetAvailable(now, false) })
		delete(a.drivers, database)
	}
}

// blocked records that the session of process pid waits for an advisory lock or a row, until done is called.
func (a *allTurns) blocked(database mtm.DatabaseID, pid uint32) (done func()) {
	a.with(database, func(d *turnDriver, now turns.Time) { d.machine.SetPaused(now, pid, true) })
	return func() {
		a.with(database, func(d *turnDriver, now turns.Time) { d.machine.SetPaused(now, pid, false) })
	}
}

// TurnUse is a session that is admitted to its node's turn, or waits for it.
type TurnUse struct {
	turns.Use
	Since time.Time // when it asked
}

func (a *allTurns) uses() (list []TurnUse) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	for _, d := range a.drivers {
		d.input(func(turns.Time) {
			for _, u := range d.machine.Uses() {
				list = append(list, TurnUse{u, a.zero.Add(time.Duration(u.Asked) * time.Microsecond)})
			}
		})
	}
	return list
}

// input calls give, which passes an input to the machine, and carries out what follows from it.
func (d *turnDriver) input(give func(now turns.Time)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := turns.Time(time.Since(d.all.zero).Microseconds() + 1)
	give(now)
	if invariants.Enabled {
		invariants.Hold(d.machine.Check())
	}
	r, client, key := d.machine.Ready(), d.all.locks, turns.Key(d.database)
	if len(r.Marks) > 0 {
		client.changeMarks(d.database, r.Marks)
	}
	var batch coordinator.LockBatch
	if r.Withdraw {
		batch = append(batch, coordinator.WithdrawLock{Ticket: d.ticket})
	}
	if r.Release != 0 {
		batch = append(batch, coordinator.ReleaseLock{PID: turns.Owner, Key: key, Mode: r.Release, After: r.After})
		d.metrics.Handovers.Inc()
	}
	if len(batch) > 0 || r.Ask != 0 {
		d.ticket = client.renewTurn(d, batch, r.Ask)
	}
	for _, a := range r.Answers {
		if d.endWait(a.PID); a.Standing != turns.None {
			d.metrics.Turn(a.Standing)
		}
	}
	for range r.Lapse {
		d.metrics.Turn(turns.Lapsed)
	}
	if len(r.Lapse) > 0 {
		d.all.lapse(r.Lapse)
	}
	if due := d.machine.Due(now); due != 0 && (d.due == 0 || due < d.due) {
		d.due = due
		d.timer.Reset(time.Duration(due-now) * time.Microsecond)
	}
}

func (d *turnDriver) tick() {
	d.input(func(now turns.Time) {
		d.due = 0
		d.machine.Tick(now)
	})
}

func (d *turnDriver) endWait(pid uint32) {
	if w, waits := d.waits[pid]; waits {
		delete(d.waits, pid)
		close(w.answered)
		w.measured()
		d.delays.measure(w.began)
	}
}

// answered handles the lock manager's answer to one of the driver's requests.
func (d *turnDriver) answered(a locks.Answer) {
	d.input(func(now turns.Time) {
		switch d.machine.SetPrevious(!d.all.upgraded()); {
		case a.Ticket != d.ticket:
		case a.Err != nil:
			d.machine.Refused(now)
		case a.Granted:
			d.machine.Granted(now)
		default:
			d.machine.Recalled(now)
		}
	})
}

// Enter implements turns.Taker.
func (d *turnDriver) Enter(r turns.Request, statement turns.Needer) (v turns.Verdict, answered <-chan struct{}) {
	d.input(func(now turns.Time) {
		before := d.machine.Standing(r.PID)
		switch v = d.machine.Enter(now, r, statement); v.Standing {
		case turns.Waiting:
			d.endWait(r.PID)
			d.waits[r.PID] = turnWait{make(chan struct{}), time.Now(), d.metrics.Wait(metrics.WaitTurn)}
			answered = d.waits[r.PID].answered
		case before:
		default:
			d.metrics.Turn(v.Standing)
		}
	})
	return v, answered
}

// Leave implements turns.Taker.
func (d *turnDriver) Leave(pid uint32, last mtm.GID) {
	d.input(func(now turns.Time) {
		d.machine.Leave(now, pid, last)
		d.endWait(pid)
	})
}

// Rests implements turns.Taker.
func (d *turnDriver) Rests(pid uint32) (standing turns.Standing) {
	d.input(func(now turns.Time) { standing = d.machine.Rests(now, pid) })
	return standing
}

// Commits implements turns.Taker.
func (d *turnDriver) Commits(pid uint32) {
	d.input(func(now turns.Time) { d.machine.Commits(now, pid) })
}

// Pauses implements turns.Taker.
func (d *turnDriver) Pauses(pid uint32) {
	d.input(func(now turns.Time) { d.machine.SetPaused(now, pid, true) })
}

// Keyed implements turns.Taker.
func (d *turnDriver) Keyed(pid uint32, keys turns.Keys) {
	d.input(func(now turns.Time) { d.machine.Keyed(now, pid, keys) })
}

// Standing implements turns.Taker.
func (d *turnDriver) Standing(pid uint32) turns.Standing {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.machine.Standing(pid)
}

// Queued implements turns.Taker.
func (d *turnDriver) Queued() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.machine.Queued()
}

// Met implements turns.Taker.
func (d *turnDriver) Met() { d.input(d.machine.Met) }

// renewTurn posts batch, and then a request for d's turn unless mode is 0. It returns the ticket that replaces d's, or 0.
func (c *lockClient) renewTurn(d *turnDriver, batch coordinator.LockBatch, mode mtm.LockMode) (ticket mtm.LockTicket) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if delete(c.turnOf, d.ticket); mode != 0 {
		c.last++
		ticket, c.turnOf[c.last] = c.last, d
		batch = append(batch, coordinator.AcquireLock{Request: locks.Request{Ticket: ticket, PID: turns.Owner, Key: turns.Key(d.database), Mode: mode}})
	}
	c.postAll(batch)
	return ticket
}

// changeMarks takes and releases marks. Nobody waits for the answers.
func (c *lockClient) changeMarks(database mtm.DatabaseID, changes []turns.MarkChange) {
	batch := make(coordinator.LockBatch, len(changes))
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, m := range changes {
		if m.Key.Database = database; m.Release {
			batch[i] = coordinator.ReleaseLock{PID: m.PID, Key: m.Key, Mode: mtm.MarkMode, After: m.After}
			continue
		}
		c.last++
		batch[i] = coordinator.AcquireLock{Request: locks.Request{Ticket: c.last, PID: m.PID, Key: m.Key, Mode: mtm.MarkMode}}
	}
	c.postAll(batch)
}

// homeCommits is the gate as the sessions of the main database use it.
type homeCommits struct {
	*gate
	turns *allTurns
}

// Warm implements gateway.Commits. The main database always has its sessions.
func (homeCommits) Warm(context.Context) {}

// Turns gives the gateway the turn of the database.
func (c homeCommits) Turns() turns.Taker { return c.turns.in(mtm.HomeDatabase) }

// Turns gives the gateway the turn of the database.
func (c commitsIn) Turns() turns.Taker { return c.database.locks.turns.in(c.database.id) }

// Writes learns from logrep which rows the transactions of all nodes write.
func (s *sink) Writes(gid mtm.GID, p mtm.Payload, rows []uint64) {
	s.turns.with(p.Database, func(d *turnDriver, now turns.Time) {
		if d.machine.Saw(now, gid.Origin, max(p.Parts.Len(), 1), rows); gid.Origin != s.node && len(d.waits) > 0 {
			d.delays.writer, d.delays.wroteAt = gid.Origin, time.Now()
		}
	})
}
