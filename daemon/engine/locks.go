package engine

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"mtm/coordinator"
	"mtm/coordinator/locks"
	"mtm/daemon/metrics"
	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
)

// lockClient stands between client sessions and the lock manager of the state machine. It implements api.Locks.
type lockClient struct {
	post    func(coordinator.Event)
	lease   *lease
	metrics *metrics.Locks
	turns   *allTurns

	mu      sync.Mutex
	last    mtm.LockTicket
	waiting map[mtm.LockTicket]lockWait
	turnOf  map[mtm.LockTicket]*turnDriver
	tables  map[uint32]map[mtm.TableLock]bool // tables holds the cluster-wide table locks of each session, by process ID.
	// tablesSince is since when sessions of this node have held cluster-wide table locks without a break. After a long time, a check for deadlocks
	// across nodes is worthwhile.
	tablesSince time.Time
}

// lockWait is a session's request for a cluster-wide lock that has been neither granted nor refused yet.
type lockWait struct {
	locks.Request
	since  time.Time
	answer chan locks.Answer // answer is buffered, so that sending the answer never blocks.
}

// leaseCheckEvery is how often a session that waits for a cluster-wide lock checks that its node still has a read lease.
const leaseCheckEvery = 250 * time.Millisecond

func newLockClient(post func(coordinator.Event), l *lease, m *metrics.Locks) *lockClient {
	c := &lockClient{
		post: post, lease: l, metrics: m, waiting: map[mtm.LockTicket]lockWait{}, turnOf: map[mtm.LockTicket]*turnDriver{},
		tables: map[uint32]map[mtm.TableLock]bool{},
	}
	c.turns = &allTurns{locks: c, zero: time.Now(), drivers: map[mtm.DatabaseID]*turnDriver{}}
	return c
}

// Locks returns the cluster-wide lock manager.
func (e *Engine) Locks() api.Locks { return e.locks }

// Acquire implements api.Locks. If the node has lost the majority's permission to serve clients (its lease), the wait for the lock ends with
// the same error as any statement then gets, after permit_timeout at most.
func (c *lockClient) Acquire(ctx context.Context, pid int32, key mtm.LockKey, mode mtm.LockMode, try bool) (bool, *mtm.Error) {
	if !mode.Valid() || key.Advisory.ObjSubID > 2 {
		return false, &mtm.Error{Code: "XX000", Msg: fmt.Sprintf("invalid request for %v on %v", mode, key)}
	}
	switch {
	case try:
	case key.Row != 0, key == mtm.AllRows:
		defer c.metrics.Wait(metrics.WaitRow)()
	case key.IsAdvisory():
		defer c.metrics.Wait(metrics.WaitAdvisory)()
	default:
		defer c.metrics.Wait(metrics.WaitTable)()
	}
	if !try && (key.IsAdvisory() || key.Row != 0) {
		defer c.turns.blocked(key.Database, uint32(pid))()
	}
	answers, e := c.await(ctx, []locks.Request{{PID: uint32(pid), Key: key, Mode: mode, Try: try}})
	if e != nil {
		return false, e
	}
	return answers[0].Granted, answers[0].Err
}

// lockBatchSize is how many locks awaitMany requests in one event. It is bounded because commits and heartbeats wait while the state machine,
// here and on the lock master, handles the event, which takes some microseconds for each lock.
const lockBatchSize = 1000

// awaitMany requests any number of locks, in batches of lockBatchSize, and returns the answers in order. After an error, all
// requests are withdrawn.
func (c *lockClient) awaitMany(ctx context.Context, requests []locks.Request) ([]locks.Answer, *mtm.Error) {
	answers := make([]locks.Answer, 0, len(requests))
	for some := range slices.Chunk(requests, lockBatchSize) {
		more, e := c.await(ctx, some)
		if e != nil {
			c.withdraw(requests[:len(answers)])
			return nil, e
		}
		answers = append(answers, more...)
	}
	return answers, nil
}

// await requests locks, waits for all answers, and returns them in the order of requests. After an error, all requests are withdrawn.
func (c *lockClient) await(ctx context.Context, requests []locks.Request) ([]locks.Answer, *mtm.Error) {
	answered := c.ask(requests)
	check := time.NewTicker(leaseCheckEvery)
	defer check.Stop()
	answers := make([]locks.Answer, len(requests))
	for left := len(requests); left > 0; {
		select {
		case a := <-answered:
			answers[a.Ticket-requests[0].Ticket] = a
			left--
		case <-check.C:
			if why, ok := c.lease.hold(ctx).(*mtm.Error); ok && ctx.Err() == nil {
				c.withdraw(requests)
				return nil, why
			}
		case <-ctx.Done():
			c.withdraw(requests)
			return nil, &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling statement while it waits for " + requests[0].Key.String(), Err: context.Cause(ctx)}
		}
	}
	return answers, nil
}

// ask assigns consecutive tickets to the requests, posts them, and returns the channel for their answers. It posts under c.mu, so that the state
// machine gets the tickets in order.
func (c *lockClient) ask(requests []locks.Request) <-chan locks.Answer {
	answered, batch, now := make(chan locks.Answer, len(requests)), make(coordinator.LockBatch, len(requests)), time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range requests {
		c.last++
		requests[i].Ticket = c.last
		c.waiting[c.last] = lockWait{Request: requests[i], since: now, answer: answered}
		batch[i] = coordinator.AcquireLock{Request: requests[i]}
	}
	c.postAll(batch)
	return answered
}

func (c *lockClient) withdraw(requests []locks.Request) {
	batch := make(coordinator.LockBatch, len(requests))
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, r := range requests {
		delete(c.waiting, r.Ticket)
		batch[i] = coordinator.WithdrawLock{Ticket: r.Ticket}
	}
	c.postAll(batch)
}

func (c *lockClient) postAll(batch coordinator.LockBatch) {
	if len(batch) == 1 {
		c.post(batch[0])
	} else {
		c.post(batch)
	}
}

// answered passes the lock manager's answer (coordinator.LockAnswered) to the turn or the session that waits, and records a granted table lock.
func (c *lockClient) answered(a locks.Answer) {
	c.mu.Lock()
	if d := c.turnOf[a.Ticket]; d != nil {
		c.mu.Unlock()
		d.answered(a)
		return
	}
	defer c.mu.Unlock()
	w, ok := c.waiting[a.Ticket]
	if !ok {
		return
	}
	delete(c.waiting, a.Ticket)
	if a.Granted && !w.Key.IsAdvisory() && w.Key.Row == 0 && w.Key != mtm.AllRows {
		if len(c.tables) == 0 {
			c.tablesSince = time.Now()
		}
		if c.tables[w.PID] == nil {
			c.tables[w.PID] = map[mtm.TableLock]bool{}
		}
		c.tables[w.PID][mtm.TableLock{TableName: w.Key.Table, Mode: w.Mode}] = true
	}
	w.answer <- a
}

// Release implements api.Locks.
func (c *lockClient) Release(pid int32, key mtm.LockKey, mode mtm.LockMode, after mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	held := c.tables[uint32(pid)]
	if delete(held, mtm.TableLock{TableName: key.Table, Mode: mode}); len(held) == 0 {
		delete(c.tables, uint32(pid))
	}
	c.post(coordinator.ReleaseLock{PID: uint32(pid), Key: key, Mode: mode, After: after})
}

// ReleaseAll implements api.Locks.
func (c *lockClient) ReleaseAll(pid int32, after mtm.GID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.tables, uint32(pid))
	if c.last == 0 {
		return // No lock was ever requested, so there is nothing to release, and the event loop may not be running.
	}
	c.post(coordinator.ReleaseLocks{PID: uint32(pid), After: after})
}
