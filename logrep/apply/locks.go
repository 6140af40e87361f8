package apply

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/lockwait"
	"mtm/logrep/internal/postgres"
)

// lockMonitor finds out who stands in the way of workers that wait, as PostgreSQL told them (Config.LockNotice), or that
// take longer than the grace. It is one goroutine with one connection, and never in the way of applying.
type lockMonitor struct {
	*Applier
	watcher *lockwait.Watcher
}

const (
	probeFirst   = 4 * time.Millisecond // after a look at a wait; doubled after each
	probeMax     = 50 * time.Millisecond
	probeRival   = 10 * time.Millisecond // the first, where a rival is known that is about to lose, or to end
	cancelRepeat = 20 * time.Millisecond // a cancel request that comes between two statements is lost
	retireEvery  = 5 * time.Second
)

// monitor runs until ctx ends.
func (a *Applier) monitor(ctx context.Context) error {
	m := &lockMonitor{Applier: a, watcher: lockwait.NewWatcher(a.cfg, lockwait.Conflicts)}
	defer m.watcher.Close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	retired := time.Now()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case o := <-a.cancels:
			o.done <- m.watcher.Look(ctx, func(ctx context.Context, s lockwait.Session) error { return s.Cancel(ctx, o.pid) })
			continue
		case <-a.look:
		case <-timer.C:
		}
		m.dropCancelled(ctx)
		probes, cancels := m.due(time.Now())
		if len(probes)+len(cancels) > 0 {
			err := m.watcher.Look(ctx, func(ctx context.Context, s lockwait.Session) error { return m.examine(ctx, s, probes, cancels) })
			if err != nil && ctx.Err() == nil {
				a.cfg.Retrying(taskLockWaits, err)
			}
		}
		if time.Since(retired) > retireEvery {
			retired = time.Now()
			a.mu.Lock()
			a.retire()
			a.mu.Unlock()
		}
		timer.Reset(m.pause())
	}
}

// cancelOrder is a session whose statement the monitor is to cancel.
type cancelOrder struct {
	pid  uint32
	done chan error
}

const cancelHandover = 20 * time.Millisecond // for which a busy monitor is waited for

// CancelSession has PostgreSQL cancel what the session of process pid runs, before it returns. A cancel request would do so too, but is a new PostgreSQL
// process each time, which on a busy machine takes a tenth of a second to start.
func (a *Applier) CancelSession(pid uint32) error {
	o := cancelOrder{pid, make(chan error, 1)}
	select {
	case a.cancels <- o:
		return <-o.done
	case <-time.After(cancelHandover):
		return ErrMonitorBusy
	}
}

var ErrMonitorBusy = errors.New("the lock monitor is busy or not running")

// watchState says whether a job that starts must wake the monitor. While jobs keep coming it looks every Grace by itself, which is
// in time for each of them.
type watchState int

const (
	watchAsleep watchState = iota // it looks only when woken
	watchAwake                    // it looks again within Grace
	watchNeeded                   // the same, and a job has started since its last look
)

// pause is how long nothing is to be done: up to the next look at a job that runs.
func (m *lockMonitor) pause() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.running) == 0 && m.watch != watchNeeded {
		m.watch = watchAsleep
		return retireEvery
	}
	m.watch = watchAwake
	pause := m.cfg.Grace
	now := time.Now()
	for _, job := range m.running {
		pause = min(pause, job.probe.Sub(now))
	}
	return max(pause, time.Millisecond)
}

// dropCancelled ends cancelled jobs that no worker has taken.
func (m *lockMonitor) dropCancelled(ctx context.Context) {
	m.mu.Lock()
	var dropped []*applyJob
	kept := m.queue[:0:0]
	for _, job := range m.queue {
		if job.IsCancelled() && !m.before[job.GID] { // what may be prepared needs a worker, to find out
			dropped = append(dropped, job)
			delete(m.jobs, job.GID)
		} else {
			kept = append(kept, job)
		}
	}
	m.queue = kept
	m.mu.Unlock()
	for _, job := range dropped {
		m.sink.Applied(job.GID, m.report(ctx, job, executor.ErrCancelled))
	}
}

// suspect is a busy worker's backend.
type suspect struct {
	pid uint32
	job *applyJob
}

// due lists who has run too long and was not looked at just now, and who must be cancelled.
func (m *lockMonitor) due(now time.Time) (probes, cancels []suspect) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for w, job := range m.running {
		if w.pid == 0 || now.Before(job.probe) {
			continue
		}
		if job.IsCancelled() {
			job.probe = now.Add(cancelRepeat)
			cancels = append(cancels, suspect{w.pid, job})
			continue
		}
		probes = append(probes, suspect{w.pid, job})
		job.probes++
		job.probe = now.Add(mtm.Backoff(probeFirst, probeMax, job.probes))
	}
	return probes, cancels
}

// examine asks PostgreSQL about all of them at once.
func (m *lockMonitor) examine(ctx context.Context, s lockwait.Session, probes, cancels []suspect) error {
	for _, c := range cancels {
		if err := c.job.interrupt(ctx, s, c.pid, &c.job.Job); err != nil {
			return err
		}
	}
	if len(probes) == 0 {
		return nil
	}
	pids := make([]uint32, len(probes))
	byPID := make(map[uint32]*applyJob, len(probes))
	for i, p := range probes {
		pids[i] = p.pid
		byPID[p.pid] = p.job
	}
	waits, err := s.Waits(ctx, pids...)
	if err != nil {
		return err
	}
	m.mark(probes, waits)
	for _, p := range probes {
		p.job.obstacles.keep(p.pid, waits)
	}
	for _, w := range waits {
		if job := byPID[w.PID]; job != nil && m.runs(job) {
			if err := m.tell(ctx, s, job, w); err != nil {
				return err
			}
		}
	}
	return nil
}

// runs reports whether job is not done: else its worker waits for another's sake.
func (m *lockMonitor) runs(job *applyJob) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.jobs[job.GID] == job
}

// mark counts the workers that wait, so that the pool may grow by as many.
func (m *lockMonitor) mark(probes []suspect, waits []lockwait.Wait) {
	waiting := map[uint32]bool{}
	for _, w := range waits {
		waiting[w.PID] = true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range probes {
		if m.jobs[p.job.GID] != p.job || p.job.blocked == waiting[p.pid] {
			continue
		}
		p.job.blocked = waiting[p.pid]
		if p.job.blocked {
			m.blocked++
		} else {
			m.blocked--
		}
	}
	m.makeRoom()
	m.relieve()
	m.dispatch()
}

// tell reports one wait, or ends what causes it. A wait that neither the commit protocol nor a reservation settles must pass through bound.
func (m *lockMonitor) tell(ctx context.Context, s lockwait.Session, job *applyJob, w lockwait.Wait) error {
	if w.Blocker == 0 {
		user, users := mtm.ParseUserName(w.GID)
		holder, ours := mtm.ParseGID(w.GID)
		if users && user != job.GID && w.Conflicts() {
			return m.behindUser(ctx, s, job, user)
		}
		if !ours && !users && w.Conflicts() {
			taskPassPrepared.Failed(m.cfg.Log, fmt.Errorf("%q holds a lock that they need", w.GID))
			m.bound(job, w)
		}
		if !ours || !w.Conflicts() {
			return nil
		}
		if holder == job.GID { // prepared by an earlier process: stop, and look
			return s.Cancel(ctx, w.PID)
		}
		m.sink.Blocked(job.GID, holder, m.tableOf(job))
		return nil
	}
	if holder, found := m.jobOf(w.Blocker); found {
		if holder != job.GID {
			m.sink.Blocked(job.GID, holder, m.tableOf(job))
		}
		return nil
	}
	if m.behindReservation(job, w.Blocker) {
		return nil
	}
	m.bound(job, w)
	switch {
	case w.Backend == "autovacuum worker": // it would yield, but only after deadlock_timeout
		return s.Cancel(ctx, w.Blocker)
	case w.App == pgpool.Scrub.App:
		return s.TerminateBlocker(ctx, w)
	case w.Backend != "client backend" || w.App == postgres.AppApply || w.App == postgres.AppFinish || w.App == postgres.AppRepair,
		w.App == pgpool.Upgrade.App, // it would start again, and the job may need it
		w.App == postgres.AppRows:   // it gives way by itself
		return nil
	}
	if spared, err := m.spares(ctx, s, job, w); spared {
		return err
	}
	switch {
	case m.sink.Conflict(job.GID, job.age, w.Blocker, m.tableOf(job), func() error { return s.Cancel(ctx, w.Blocker) }):
		return nil
	case strings.HasPrefix(w.State, "idle in transaction"):
		m.cfg.Log.Info("terminating a session that blocks a replicated transaction", logkey.PID, w.Blocker, logkey.GID, job.GID.String())
		return s.TerminateBlocker(ctx, w)
	}
	m.cfg.Log.Info("cancelling a statement that blocks a replicated transaction", logkey.PID, w.Blocker, logkey.GID, job.GID.String())
	return s.CancelBlocker(ctx, w)
}

// tableOf returns the table in which job waits for a lock, or "" if that is unknown.
func (a *Applier) tableOf(job *applyJob) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	for w, running := range a.running {
		if running == job {
			return w.session.Load().WaitsIn()
		}
	}
	return ""
}

func (m *lockMonitor) jobOf(pid uint32) (mtm.GID, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for w, job := range m.running {
		if w.pid == pid {
			return job.GID, true
		}
	}
	return mtm.GID{}, false
}
