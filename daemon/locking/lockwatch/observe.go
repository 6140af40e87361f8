package lockwatch

import (
	"context"
	"errors"
	"sync"

	"mtm/daemon/metrics"
	"mtm/internal/mtm"
	"mtm/sql/gateway"
	"mtm/sql/gateway/api"
)

// Observe wraps the calls in which the gateway's sessions wait for other nodes, so that the waits are measured and searched for deadlocks.
// The lock manager's driver observes its own. Observe also lets the sessions of the database list the locks of other nodes.
func (w *Watcher) Observe(cfg *gateway.DatabaseConfig, database mtm.DatabaseID) {
	reserve := cfg.Reserve
	cfg.Reserve = func(pid int32) api.Reservation { return observedReservation{reserve(pid), w} }
	cfg.OtherLocks = listedLocks{w, database}
	cfg.Indexes = observedIndexes{cfg.Indexes, w}
}

// ObserveWinners is Observe for gateway.Config.AwaitWinner.
func (w *Watcher) ObserveWinners(await func(context.Context, mtm.Winner) error) func(context.Context, mtm.Winner) error {
	return func(ctx context.Context, winner mtm.Winner) error {
		defer w.waiting(metrics.WaitRetry)()
		return await(ctx, winner)
	}
}

func (w *Watcher) waiting(kind metrics.LockWait) (done func()) {
	measured := w.cfg.Metrics.Wait(kind)
	w.waiters.Add(1)
	return func() {
		w.waiters.Add(-1)
		measured()
	}
}

type observedReservation struct {
	api.Reservation
	w *Watcher
}

func (r observedReservation) Lock(ctx context.Context, step int, tables []mtm.TableLock, nowait bool) *mtm.Error {
	defer r.w.waiting(metrics.WaitReservation)()
	return r.Reservation.Lock(ctx, step, tables, nowait)
}

type observedIndexes struct {
	api.Indexes
	w *Watcher
}

func (i observedIndexes) Build(ctx context.Context, x api.HiddenIndex) (release func(), failure *mtm.Error) {
	defer i.w.waiting(metrics.WaitIndex)()
	ctx, done := i.w.indexes.begin(ctx, x.PID)
	defer done()
	release, failure = i.Indexes.Build(ctx, x)
	var cause *mtm.Error
	if failure != nil && errors.As(context.Cause(ctx), &cause) {
		failure = cause
	}
	return release, failure
}

// Drop has no error for a victim: the index is gone for its client already, and only the wait ends.
func (i observedIndexes) Drop(ctx context.Context, x api.HiddenIndex) {
	defer i.w.waiting(metrics.WaitIndex)()
	ctx, done := i.w.indexes.begin(ctx, x.PID)
	defer done()
	i.Indexes.Drop(ctx, x)
}

// indexWaits is the sessions that wait for an index build or drop. They are in no transaction, so Doom does not reach them.
type indexWaits struct {
	mu   sync.Mutex
	ends map[int32]context.CancelCauseFunc
}

func (s *indexWaits) begin(ctx context.Context, pid int32) (_ context.Context, done func()) {
	ctx, end := context.WithCancelCause(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ends == nil {
		s.ends = map[int32]context.CancelCauseFunc{}
	}
	s.ends[pid] = end
	return ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.ends, pid)
		end(nil)
	}
}

func (s *indexWaits) end(pid int32, cause *mtm.Error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	end := s.ends[pid]
	if end != nil {
		end(cause)
	}
	return end != nil
}

func (s *indexWaits) sessions() (pids []uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for pid := range s.ends {
		pids = append(pids, uint32(pid))
	}
	return pids
}
