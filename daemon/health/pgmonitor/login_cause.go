package pgmonitor

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"mtm/admin/overview"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/text/public"
)

// This file names the cause for which PostgreSQL takes no login.

var kindNoLogin = overview.Declare(overview.Declaration{
	Section: overview.OfService, Code: overview.CodeNoLogin, Page: "failing-nodes.md#a-node-that-takes-no-login",
	Meaning: "The node's PostgreSQL has refused or not answered new logins for 8 s, while its open sessions work. The node's health checks fail.",
	Remedy:  "Remove the cause that the message names, as the hint says. The node then serves again by itself.",
})

// loginLock is what keeps logins waiting. The zero value says that PostgreSQL could not be asked.
type loginLock struct {
	known  bool
	holder *int32 // the process that holds the lock, 0 for a prepared transaction; nil: no login waits for a lock
}

// loginLockSQL finds the holder of a lock for which a process waits that has not entered a database yet.
const loginLockSQL = `WITH locks AS MATERIALIZED (SELECT pid, granted FROM pg_lock_status())
	SELECT min(blocker) FROM locks, unnest(pg_blocking_pids(pid)) blocker
	WHERE NOT granted AND NOT EXISTS (SELECT FROM pg_stat_get_activity(locks.pid) WHERE datid IS NOT NULL)
		AND NOT EXISTS (SELECT FROM locks w WHERE w.pid = blocker AND NOT w.granted
			AND NOT EXISTS (SELECT FROM pg_stat_get_activity(w.pid) WHERE datid IS NOT NULL))`

// LoginsHang reports whether PostgreSQL takes no login because it does not answer them. It never blocks.
func (mon *Monitor) LoginsHang() bool {
	why := mon.noLogin.Load()
	return why != nil && errors.Is(*why, errNoAnswer)
}

// lookAtLoginLock asks, while logins get no answer, whether they wait for a lock.
func (mon *Monitor) lookAtLoginLock(ctx context.Context) {
	var found loginLock
	if mon.LoginsHang() {
		found.known = mon.cfg.Peek(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, loginLockSQL).Scan(&found.holder) }) == nil
	}
	mon.loginLock.Store(&found)
}

// Logins warns while no client can log in. It never blocks.
func (mon *Monitor) Logins() []overview.Warning {
	why := mon.noLogin.Load()
	if why == nil || mon.Outage() != nil {
		return nil
	}
	// A wrong password is mtmd's alone. Clients get in for as long as the gateway keeps the session in which it looks them up.
	if pgpool.SQLState(*why) == codePassword && pgpool.IsOpen(pgpool.Gateway) {
		return nil
	}
	var lock loginLock
	if found := mon.loginLock.Load(); found != nil {
		lock = *found
	}
	cause, hint := explainLogin(*why, lock)
	return []overview.Warning{kindNoLogin.New("its PostgreSQL takes no login: "+cause, hint)}
}

// forkFailure is the length that a driver reads from "Ecould not fork new process", which the postmaster sends in the format of protocol 2.
const forkFailure = int('c')<<24 | int('o')<<16 | int('u')<<8 | int('l') - 4

func explainLogin(err error, lock loginLock) (cause, hint string) {
	const restart = "restart PostgreSQL with pg_ctl restart -m fast"
	long, isLong := errors.AsType[*pgproto3.ExceededMaxBodyLenErr](err)
	switch cause = public.Text(err); {
	case errors.Is(err, errNoAnswer):
		return lock.explain()
	case isLong && long.ActualBodyLen == forkFailure:
		return "it cannot start a process", "Free memory, or raise its limit of processes (TasksMax, ulimit -u). PostgreSQL's log has the system's error."
	case strings.HasPrefix(pgpool.SQLState(err), "28"):
		return cause, localpg.LoginHint
	case pgpool.SQLState(err) == mtm.CodeCannotConnect:
		return cause, "A smart shutdown waits for mtmd's sessions, which do not end. End it with pg_ctl stop -m fast, and start PostgreSQL again."
	case errors.Is(err, syscall.ENOENT):
		return cause, "Its socket file was removed. To get another, " + restart + "."
	case errors.Is(err, syscall.EMFILE):
		return cause, "mtmd has too many open files: raise its limit (LimitNOFILE)."
	}
	return cause, "See PostgreSQL's log, and remove the cause, or " + restart + "."
}

func (l loginLock) explain() (cause, hint string) {
	const postmaster = "The postmaster's process ID is in postmaster.pid. If it is stopped, send it SIGCONT; else kill it, and start PostgreSQL."
	switch {
	case !l.known:
		return errNoAnswer.Error(), "Look for a session that locks the system catalogs, and at the postmaster. " + postmaster
	case l.holder == nil:
		return errNoAnswer.Error() + ", and waits for no lock, so the postmaster hangs or the machine is overloaded", postmaster
	case *l.holder == 0:
		return "logins wait for a lock of a prepared transaction", "Find it in pg_prepared_xacts, and end it from a session that is still open."
	}
	return fmt.Sprintf("logins wait for a lock of process %d", *l.holder),
		fmt.Sprintf("Wait for its transaction, or end it on the node's machine: kill %d", *l.holder)
}
