package apply

import (
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep"
	"mtm/logrep/internal/executor"
)

func connectedWorker(f *Finisher) *finishWorker {
	return &finishWorker{Finisher: f, s: &executor.Session{}, wake: make(chan struct{}, 1)}
}

func TestABurstOfFinishesTakesOneWritePerConnection(t *testing.T) {
	f := NewFinisher(logrep.Config{FinishConns: 4}, nil)
	workers := []*finishWorker{connectedWorker(f), connectedWorker(f), connectedWorker(f), connectedWorker(f)}
	for range 2 { // the second burst must not count the first
		for seq := range uint64(16) {
			f.Finish(mtm.GID{Origin: 1, Gen: 1, Seq: seq + 1}, true)
		}
		for _, w := range workers {
			require.Len(t, w.take(), 4)
		}
		for _, w := range workers {
			w.checked = -1 // so that take returns without work
			require.Empty(t, w.take())
		}
	}
}

func TestALoneFinishGoesToTheConnectionUsedLast(t *testing.T) {
	f := NewFinisher(logrep.Config{FinishConns: 2}, nil)
	idle := func() int {
		f.mu.Lock()
		defer f.mu.Unlock()
		return len(f.idle)
	}
	took := make(chan int)
	for n := range 2 {
		go func() { connectedWorker(f).take(); took <- n }()
		for idle() <= n {
			runtime.Gosched()
		}
	}
	for _, want := range []int{1, 0} {
		f.Finish(mtm.GID{Origin: 1, Gen: 1, Seq: 1}, true)
		require.Equal(t, want, <-took)
	}
}

func TestOnlyAJobAfterALullWakesTheLockMonitor(t *testing.T) {
	a := NewApplier(logrep.Config{}, discard{})
	m, w := &lockMonitor{Applier: a}, &applyWorker{}
	runJob := func() (woke bool) {
		a.queue = []*applyJob{{}}
		a.pop(w, 0)
		delete(a.running, w)
		if woke = len(a.look) > 0; woke {
			<-a.look
		}
		return woke
	}
	require.True(t, runJob())
	require.Equal(t, a.cfg.Grace, m.pause(), "it stays awake for the next job")
	require.False(t, runJob())
	require.Equal(t, a.cfg.Grace, m.pause())
	require.Equal(t, retireEvery, m.pause(), "no job came")
	require.True(t, runJob())
}

func TestTheWorkersWithTheWarmestSessionsStay(t *testing.T) {
	a := NewApplier(logrep.Config{HotWorkers: 2}, discard{})
	var workers []*applyWorker
	for _, jobs := range []int{9, 1, 5, 2} {
		w := &applyWorker{jobs: make(chan *applyJob, 1)}
		for range jobs {
			a.queue = []*applyJob{{}}
			a.pop(w, 0)
		}
		delete(a.running, w)
		workers = append(workers, w)
	}
	a.idle, a.workers, a.in[mtm.HomeDatabase] = slices.Clone(workers), len(workers), len(workers)
	a.retire()
	require.Equal(t, []*applyWorker{workers[2], workers[0]}, a.idle, "the last idle worker gets the next job")
}

// discard is an ApplySink that is told of ends only.
type discard struct{ ApplySink }

func (discard) Applied(mtm.GID, *mtm.Error) {}
func (discard) Idle() bool                  { return false }

func TestNobodyGivesWayWhileAWorkerIsBetweenJobs(t *testing.T) {
	a := NewApplier(logrep.Config{MaxWorkers: 3}.WithDefaults(), discard{})
	long, workers := time.Now().Add(-2*starveAfter), []*applyWorker{{}, {}, {}}
	for i, w := range workers {
		a.running[w] = &applyJob{age: uint64(i), started: long}
	}
	small := &applyJob{queued: long}
	a.workers, a.queue = len(workers), []*applyJob{small}
	a.relieve()
	require.True(t, a.running[workers[2]].IsCancelled())
	a.done(workers[2], a.running[workers[2]], mtm.Conflict("crowded out"))
	a.relieve()
	require.False(t, a.running[workers[1]].IsCancelled())
	require.Same(t, small, a.next(t.Context(), workers[2]))
	require.Zero(t, a.freed)
}

func TestAGroupTakesTheReservationOfItsPartAndNoEarlyStart(t *testing.T) {
	a := NewApplier(logrep.Config{}, discard{})
	a.reserved = []*Reservation{{gid: mtm.GID{Origin: 2, Gen: 1, Seq: 5}, worker: &applyWorker{}}}
	job := &applyJob{Job: executor.Job{GID: mtm.GID{Origin: 2, Gen: 1, Seq: 6}, Payload: mtm.Payload{Parts: mtm.Parts{First: 5, Mask: 1}}}}
	early := &earlyStart{Growing: Growing{Origin: 2, Gen: 1}, applier: a}
	require.Equal(t, AheadDDL, early.obstacle(job))
	require.True(t, a.handOver(job))
}
