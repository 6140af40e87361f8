package pgpool

import (
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// Any client can take the application_name of one of mtm's sessions. So a name counts only for a PostgreSQL process to which this program
// has connected itself.

// ownLinger is for how long after its connection was found closed a process still counts: it may take that long to end.
const ownLinger = 10 * time.Second

// ownSession is a session that Open has opened.
type ownSession struct {
	closed <-chan struct{}
	until  time.Time // zero until it is found closed
}

var own = struct {
	sync.Mutex
	sessions map[uint32]*ownSession // by process
	opened   int64
}{sessions: map[uint32]*ownSession{}}

func noteOwn(conn *pgconn.PgConn) {
	own.Lock()
	defer own.Unlock()
	forgetClosed()
	own.sessions[conn.PID()] = &ownSession{closed: conn.CleanupDone()}
	own.opened++
}

// Opened counts the sessions that this program has ever opened.
func Opened() int64 {
	own.Lock()
	defer own.Unlock()
	return own.opened
}

// forgetClosed drops the sessions that have lingered. own is locked.
func forgetClosed() {
	now := time.Now()
	for pid, s := range own.sessions {
		switch {
		case !isClosed(s.closed):
		case s.until.IsZero():
			s.until = now.Add(ownLinger)
		case now.After(s.until):
			delete(own.sessions, pid)
		}
	}
}

// IsOwn reports whether this program has opened the session of that PostgreSQL process.
func IsOwn(pid uint32) bool {
	own.Lock()
	defer own.Unlock()
	forgetClosed()
	return own.sessions[pid] != nil
}

// OwnProcesses lists the processes for which IsOwn is true.
func OwnProcesses() []int32 {
	own.Lock()
	defer own.Unlock()
	forgetClosed()
	pids := make([]int32, 0, len(own.sessions))
	for pid := range own.sessions {
		pids = append(pids, int32(pid))
	}
	return pids
}
