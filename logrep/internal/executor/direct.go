package executor

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"mtm/internal/base/pgpool"
)

// DirectReaders finds out, with each transaction that is applied, whether anybody could read a database past the gateway: on a direct
// connection, or on a synchronous standby. Nothing can make those wait.
//
// A list of sessions costs as much as there are, so it is made seldom. It holds while PostgreSQL's count of logins stands still, which a
// session raises before its first statement.
type DirectReaders struct {
	Proxied func(pid int32) bool // the process serves a client of the gateway

	mu     sync.Mutex
	listed time.Time
	logins int64 // PostgreSQL's count at that time
	own    int64 // and that of this program's sessions
	none   bool
}

// listEvery is how often sessions are listed, and for how long a client's login counts as a reader: a script makes one for each statement.
const listEvery = 250 * time.Millisecond

// The count is read first, so the list has all that it counts. pg_cron's and other background workers count; walsenders do not.
const (
	loginsSQL = `SELECT pg_catalog.pg_stat_get_db_sessions(d.oid), pg_catalog.current_setting('synchronous_standby_names')`
	listSQL   = `, (SELECT pg_catalog.string_agg(a.pid::pg_catalog.text, ' ') FROM pg_catalog.pg_stat_get_activity(NULL) a
		WHERE a.datid OPERATOR(pg_catalog.=) d.oid
		AND a.backend_type OPERATOR(pg_catalog.<>) ALL ('{walsender,autovacuum worker,parallel worker}'::pg_catalog.text[]))`
	ofDatabaseSQL = ` FROM pg_catalog.pg_database d WHERE d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database()`
)

// question is the query that is due; empty: there may be readers, whatever it would say.
func (d *DirectReaders) question(now time.Time) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case now.Sub(d.listed) >= listEvery:
		return loginsSQL + listSQL + ofDatabaseSQL
	case d.none:
		return loginsSQL + ofDatabaseSQL
	}
	return ""
}

// absent takes the answer, and reports whether there is no such reader.
func (d *DirectReaders) absent(now time.Time, row [][]byte) bool {
	logins, err := strconv.ParseInt(string(row[0]), 10, 64)
	hasList, own := len(row) > 2, pgpool.Opened()
	found := err != nil || len(row[1]) > 0 || hasList && slices.ContainsFunc(strings.Fields(string(row[2])), d.isDirect)
	d.mu.Lock()
	defer d.mu.Unlock()
	if hasList {
		d.none = !found && logins-d.logins <= own-d.own
		d.listed, d.logins, d.own = now, logins, own
	} else if found || logins != d.logins {
		d.none, d.listed = false, time.Time{}
	}
	return d.none
}

func (d *DirectReaders) isDirect(text string) bool {
	pid, err := strconv.ParseInt(text, 10, 32)
	return err != nil || !d.Proxied(int32(pid)) && !pgpool.IsOwn(uint32(pid))
}

// askForReaders queues the question whose answer sets Job.Unread.
func (t *applyTxn) askForReaders() {
	t.endCall()
	job := t.job
	if job.Unread = false; job.Readers == nil {
		return
	}
	if sql := job.Readers.question(time.Now()); sql != "" {
		t.queueTimeless(sql, sentStmt{row: func(row [][]byte) { job.Unread = job.Readers.absent(time.Now(), row) }})
	}
}
