package postgres

import (
	"context"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// StopBlocker signals a client's backend if it still is in the way: since it was looked at, its transaction may have ended, and
// what it does now is nobody's business.
func StopBlocker(ctx context.Context, conn *pgconn.PgConn, ask string, w LockWait) error {
	_, err := Ask(ctx, conn, ask, strconv.Itoa(int(w.Blocker)), strconv.Itoa(int(w.PID)))
	return err
}

// CancelBackend cancels what a backend runs.
func CancelBackend(ctx context.Context, conn *pgconn.PgConn, pid uint32) error {
	_, err := Ask(ctx, conn, AskCancel, strconv.Itoa(int(pid)), "0")
	return err
}

// LockWait is a row of blockersSQL: pid waits for blocker, or, if that is 0, in mode for what the prepared transaction
// gid holds in mode held. App is empty unless the blocker is a session of this program.
type LockWait struct {
	PID, Blocker        uint32
	State, Backend, App string
	GID, Mode, Held     string
}

func ParseWait(row [][]byte) LockWait {
	pid, _ := strconv.ParseUint(string(row[0]), 10, 32)
	blocker, _ := strconv.ParseUint(string(row[1]), 10, 32)
	w := LockWait{
		PID: uint32(pid), Blocker: uint32(blocker), State: string(row[2]), Backend: string(row[3]), App: string(row[4]),
		GID: string(row[5]), Mode: string(row[6]), Held: string(row[7]),
	}
	if !IsOwn(w.Blocker) {
		w.App = ""
	}
	return w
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

// LockConflict reports whether a lock in mode a and one in mode b exclude each other. What is not in the table does.
func LockConflict(a, b string) bool {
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
