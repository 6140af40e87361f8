package executor

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"mtm/internal/pg/pgpool"
)

// DirectReaders checks, with each applied transaction, whether anybody could read a database without going through the gateway: on a direct
// connection, or on a synchronous standby. mtm cannot make such readers wait for a commit.
//
// Listing the sessions takes time in proportion to their number, so it is done rarely. A list stays valid while PostgreSQL's count of logins is
// unchanged, since a session increments that count before its first statement.
type DirectReaders struct {
	Proxied func(pid int32) bool // Proxied reports whether a backend serves a client of mtm's proxy, and so is no direct connection.

	mu     sync.Mutex
	listed time.Time
	// logins is PostgreSQL's count of logins to the database when its sessions were last listed. While the count is
	// unchanged, no session has been added.
	logins int64
	// own is how many sessions mtm itself had opened at the last search for direct connections. If PostgreSQL's count of logins has grown by more
	// than this count, a client has connected.
	own  int64
	none bool
}

// listEvery is how often the database's sessions are listed, to find direct connections. mtm cannot delay their reads, so while one exists, other
// nodes' commits must wait for this node's COMMIT PREPARED. A login counts as one for this long too, since a script may reconnect for each query.
const listEvery = 250 * time.Millisecond

// These fragments form the query that finds sessions which could read the database without going through mtm's gateway. The login count is read
// first, so the list of sessions includes all that it counts. Background workers such as pg_cron's count as readers, but walsenders do not.
const (
	loginsSQL = `SELECT pg_catalog.pg_stat_get_db_sessions(d.oid), pg_catalog.current_setting('synchronous_standby_names')`
	listSQL   = `, (SELECT pg_catalog.string_agg(a.pid::pg_catalog.text, ' ') FROM pg_catalog.pg_stat_get_activity(NULL) a
		WHERE a.datid OPERATOR(pg_catalog.=) d.oid
		AND a.backend_type OPERATOR(pg_catalog.<>) ALL ('{walsender,autovacuum worker,parallel worker}'::pg_catalog.text[]))`
	ofDatabaseSQL = ` FROM pg_catalog.pg_database d WHERE d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database()`
)

// question returns the query that checks for direct connections, which make other nodes' commits wait for this node's COMMIT PREPARED. It lists the
// sessions once per listEvery, and in between only checks that PostgreSQL's count of logins is unchanged. It returns "" if the last list did not rule
// direct connections out, so that they are assumed until the next one.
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

// absent reports whether nobody can read the database without going through mtm's gateway. row is a query result with PostgreSQL's count of logins to
// the database, synchronous_standby_names (since a synchronous standby may have readers) and, optionally, the PIDs of the database's sessions.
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

// askForReaders queues the query that checks for readers on direct connections to PostgreSQL, if one is due. If there are none, the result sets
// Job.Unread, so that the committing client may be answered without waiting for this node's COMMIT PREPARED.
func (t *applyTxn) askForReaders() {
	t.endCall()
	job := t.job
	if job.Unread = false; job.Readers == nil {
		return
	}
	if sql := job.Readers.question(time.Now()); sql != "" {
		t.queue(t.lasting(sql), nil, sentStmt{row: func(row [][]byte) { job.Unread = job.Readers.absent(time.Now(), row) }})
	}
}
