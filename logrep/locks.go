package logrep

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
)

// lockMonitor finds out who stands in the way of workers that wait, as PostgreSQL told them (Config.LockNotice), or that
// take longer than the grace. It is one goroutine with one connection, and never in the way of applying.
type lockMonitor struct {
	*Applier
	conn *pgconn.PgConn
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
	m := &lockMonitor{Applier: a}
	defer m.disconnect()
	timer := time.NewTimer(0)
	defer timer.Stop()
	retired := time.Now()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case o := <-a.cancels:
			o.done <- m.obey(ctx, o.pid)
			continue
		case <-a.look:
		case <-timer.C:
		}
		m.dropCancelled()
		probes, cancels := m.due(time.Now())
		if len(probes)+len(cancels) > 0 {
			if err := m.examine(ctx, probes, cancels); err != nil && ctx.Err() == nil {
				a.cfg.Log.Log(ctx, Severity(err), "cannot look who waits for whom", keyError, err)
				m.disconnect()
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

const (
	cancelHandover = 20 * time.Millisecond // for which a busy monitor is waited for
	cancelTimeout  = 5 * time.Second
)

// CancelSession has PostgreSQL cancel what the session of process pid runs, before it returns. A cancel request would do so too, but is a new PostgreSQL
// process each time, which on a busy machine takes a tenth of a second to start.
func (a *Applier) CancelSession(pid uint32) error {
	o := cancelOrder{pid, make(chan error, 1)}
	select {
	case a.cancels <- o:
		return <-o.done
	case <-time.After(cancelHandover):
		return errMonitorBusy
	}
}

var errMonitorBusy = errors.New("the lock monitor is busy, or does not run")

func (m *lockMonitor) obey(ctx context.Context, pid uint32) error {
	ctx, cancel := context.WithTimeout(ctx, cancelTimeout)
	defer cancel()
	err := m.attach(ctx)
	if err == nil {
		err = m.cancel(ctx, pid)
	}
	if err != nil {
		m.disconnect()
	}
	return err
}

// attach connects the monitor, if it is not.
func (m *lockMonitor) attach(ctx context.Context) (err error) {
	if m.conn != nil {
		return nil
	}
	if m.conn, err = m.cfg.connect(ctx, appMonitor, map[string]string{"jit": "off"}); err != nil {
		return err
	}
	return prepareQuestions(ctx, m.conn)
}

func (m *lockMonitor) disconnect() {
	if m.conn != nil {
		closeConn(m.conn)
		m.conn = nil
	}
}

// pause is how long nothing is to be done: up to the next look at a job that runs.
func (m *lockMonitor) pause() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.running) == 0 {
		return retireEvery
	}
	pause := m.cfg.Grace
	now := time.Now()
	for _, job := range m.running {
		pause = min(pause, job.probe.Sub(now))
	}
	return max(pause, time.Millisecond)
}

// dropCancelled ends cancelled jobs that no worker has taken.
func (m *lockMonitor) dropCancelled() {
	m.mu.Lock()
	var dropped []*applyJob
	kept := m.queue[:0:0]
	for _, job := range m.queue {
		if job.isCancelled() && !m.before[job.gid] { // what may be prepared needs a worker, to find out
			dropped = append(dropped, job)
			delete(m.jobs, job.gid)
		} else {
			kept = append(kept, job)
		}
	}
	m.queue = kept
	m.mu.Unlock()
	for _, job := range dropped {
		m.sink.Applied(job.gid, m.report(job, errCancelled))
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
		if job.isCancelled() {
			job.probe = now.Add(cancelRepeat)
			cancels = append(cancels, suspect{w.pid, job})
			continue
		}
		probes = append(probes, suspect{w.pid, job})
		job.probe = now.Add(job.wait)
		job.wait = min(2*job.wait, probeMax)
	}
	return probes, cancels
}

// examine asks PostgreSQL about all of them at once.
func (m *lockMonitor) examine(ctx context.Context, probes, cancels []suspect) error {
	ctx, cancel := context.WithTimeout(ctx, watchTimeout)
	defer cancel()
	if err := m.attach(ctx); err != nil {
		return err
	}
	for _, c := range cancels {
		if err := m.cancel(ctx, c.pid); err != nil {
			return err
		}
	}
	if len(probes) == 0 {
		return nil
	}
	pids := make([]string, len(probes))
	byPID := make(map[uint32]*applyJob, len(probes))
	for i, p := range probes {
		pids[i] = strconv.Itoa(int(p.pid))
		byPID[p.pid] = p.job
	}
	rows, err := prepared(ctx, m.conn, askBlockers, "{"+strings.Join(pids, ",")+"}")
	if err != nil {
		return err
	}
	waits := make([]lockWait, 0, len(rows))
	for _, row := range rows {
		waits = append(waits, parseWait(row))
	}
	m.mark(probes, waits)
	for _, w := range waits {
		if job := byPID[w.pid]; job != nil && m.runs(job) {
			if err := m.tell(ctx, job, w); err != nil {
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
	return m.jobs[job.gid] == job
}

// mark counts the workers that wait, so that the pool may grow by as many.
func (m *lockMonitor) mark(probes []suspect, waits []lockWait) {
	waiting := map[uint32]bool{}
	for _, w := range waits {
		waiting[w.pid] = true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range probes {
		if m.jobs[p.job.gid] != p.job || p.job.blocked == waiting[p.pid] {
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
	m.dispatch()
}

// tell reports one wait, or ends what causes it.
func (m *lockMonitor) tell(ctx context.Context, job *applyJob, w lockWait) error {
	if w.blocker == 0 {
		user, users := mtm.ParseUserName(w.gid)
		holder, ours := mtm.ParseGID(w.gid)
		if users && user != job.gid && lockConflict(w.mode, w.held) {
			return m.behindUser(ctx, job, user)
		}
		if !ours || !lockConflict(w.mode, w.held) {
			return nil
		}
		if holder == job.gid { // prepared by an earlier process: stop, and look
			return m.cancel(ctx, w.pid)
		}
		m.sink.Blocked(job.gid, holder)
		return nil
	}
	if holder, found := m.jobOf(w.blocker); found {
		if holder != job.gid {
			m.sink.Blocked(job.gid, holder)
		}
		return nil
	}
	switch {
	case w.backend == "autovacuum worker": // it would yield, but only after deadlock_timeout
		return m.cancel(ctx, w.blocker)
	case w.backend != "client backend" || w.app == appApply || w.app == appFinish:
		return nil
	case m.sink.Conflict(job.gid, job.age, w.blocker, func() error { return m.cancel(ctx, w.blocker) }):
		return nil
	case strings.HasPrefix(w.state, "idle in transaction"):
		m.cfg.Log.Info("ending a session that blocks a replicated transaction", keyPID, w.blocker, keyGID, job.gid.String())
		return m.stop(ctx, askTerminate, w)
	}
	m.cfg.Log.Info("cancelling a statement that blocks a replicated transaction", keyPID, w.blocker, keyGID, job.gid.String())
	return m.stop(ctx, askCancel, w)
}

// stop signals a client's backend if it still is in the way: since it was looked at, its transaction may have ended, and
// what it does now is nobody's business.
func (m *lockMonitor) stop(ctx context.Context, ask string, w lockWait) error {
	_, err := prepared(ctx, m.conn, ask, strconv.Itoa(int(w.blocker)), strconv.Itoa(int(w.pid)))
	return err
}

// cancel cancels what a backend runs.
func (m *lockMonitor) cancel(ctx context.Context, pid uint32) error {
	_, err := prepared(ctx, m.conn, askCancel, strconv.Itoa(int(pid)), "0")
	return err
}

func (m *lockMonitor) jobOf(pid uint32) (mtm.GID, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for w, job := range m.running {
		if w.pid == pid {
			return job.gid, true
		}
	}
	return mtm.GID{}, false
}

// lockWait is a row of blockersSQL: pid waits for blocker, or, if that is 0, in mode for what the prepared transaction
// gid holds in mode held.
type lockWait struct {
	pid, blocker        uint32
	state, backend, app string
	gid, mode, held     string
}

func parseWait(row [][]byte) lockWait {
	pid, _ := strconv.ParseUint(string(row[0]), 10, 32)
	blocker, _ := strconv.ParseUint(string(row[1]), 10, 32)
	return lockWait{
		pid: uint32(pid), blocker: uint32(blocker), state: string(row[2]), backend: string(row[3]), app: string(row[4]),
		gid: string(row[5]), mode: string(row[6]), held: string(row[7]),
	}
}

// lockConflicts is the table of PostgreSQL manual, 13.3: which modes a mode does not tolerate.
var lockConflicts = map[string]string{
	"AccessShareLock":          "AccessExclusiveLock",
	"RowShareLock":             "ExclusiveLock AccessExclusiveLock",
	"RowExclusiveLock":         "ShareLock ShareRowExclusiveLock ExclusiveLock AccessExclusiveLock",
	"ShareUpdateExclusiveLock": "ShareUpdateExclusiveLock ShareLock ShareRowExclusiveLock ExclusiveLock AccessExclusiveLock",
	"ShareLock":                "RowExclusiveLock ShareUpdateExclusiveLock ShareRowExclusiveLock ExclusiveLock AccessExclusiveLock",
	"ShareRowExclusiveLock":    "RowExclusiveLock ShareUpdateExclusiveLock ShareLock ShareRowExclusiveLock ExclusiveLock AccessExclusiveLock",
	"ExclusiveLock":            "RowShareLock RowExclusiveLock ShareUpdateExclusiveLock ShareLock ShareRowExclusiveLock ExclusiveLock AccessExclusiveLock",
}

// lockConflict reports whether a lock in mode a and one in mode b exclude each other. What is not in the table does.
func lockConflict(a, b string) bool {
	list, known := lockConflicts[a]
	if !known {
		return true
	}
	for _, mode := range strings.Fields(list) {
		if mode == b {
			return true
		}
	}
	return false
}
