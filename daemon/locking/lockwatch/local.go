package lockwatch

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/coordinator/locks"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/proto/mtmpb"
)

// This file reads the locks of this node.

// maxRows bounds what one node lists. Waits come first.
const maxRows = 10_000

// ListLocks implements the service LockWatch.
func (w *Watcher) ListLocks(ctx context.Context, req *mtmpb.ListLocksRequest) (*mtmpb.NodeLocks, error) {
	database, err := admin.DatabaseOf(ctx)
	if err != nil {
		return nil, err
	}
	return w.list(ctx, database, req)
}

// list reads pg_locks in a database, whose tables it can name.
func (w *Watcher) list(ctx context.Context, database mtm.DatabaseID, req *mtmpb.ListLocksRequest) (*mtmpb.NodeLocks, error) {
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	state, err := w.cfg.Core.LockState(ctx)
	if err != nil {
		return nil, err
	}
	n := &mtmpb.NodeLocks{
		Node: uint32(w.cfg.NodeID), Queued: queuedOf(state.Waits), AwaitsIndex: w.indexes.sessions(),
		Reserved: map[uint32]*mtmpb.LockProcess{}, IndexWorkers: map[uint32]*mtmpb.LockProcess{},
	}
	err = w.use(ctx, database, func(conn *pgx.Conn) error {
		n.Rows = append(managerRows(state, req.GetWaitsOnly()), retryRows(w.cfg.Sessions().RetryWaits())...)
		return w.readPostgres(ctx, conn, n, req.GetWaitsOnly())
	})
	if err != nil {
		return nil, fmt.Errorf("read pg_locks: %w", err)
	}
	if w.addGatewayWaits(n); !req.GetWaitsOnly() {
		n.Rows = append(n.Rows, turnRows(state.Turns)...)
	}
	for pid, owner := range w.cfg.Core.Reservations() {
		n.Reserved[pid] = processOf(owner)
	}
	slices.SortStableFunc(n.Rows, func(a, b *mtmpb.LockRow) int { return cmp.Compare(rank(a), rank(b)) })
	n.Rows = n.Rows[:min(len(n.Rows), maxRows)]
	return n, nil
}

// addGatewayWaits adds what only the gateway knows of the sessions that n lists. The search for deadlocks lists none: a wait behind a statement
// that goes first ends by itself.
func (w *Watcher) addGatewayWaits(n *mtmpb.NodeLocks) {
	for _, s := range n.Sessions {
		text, behind := w.cfg.Sessions().Waiting(int32(s.Pid))
		if text != "" {
			s.Query = shownQuery(text)
		}
		if behind != nil {
			row := &mtmpb.LockRow{Source: mtmpb.LockSource_LOCK_SOURCE_RETRY, Pid: s.Pid, Locktype: "retry", Blockers: []*mtmpb.LockProcess{processOf(behind.Of)}}
			_, row.Object = describeKey(behind.Table)
			n.Rows = append(n.Rows, row)
		}
	}
}

func rank(row *mtmpb.LockRow) int {
	if row.Granted {
		return 1
	}
	return 0
}

func processOf(o mtm.LockOwner) *mtmpb.LockProcess {
	return &mtmpb.LockProcess{Node: uint32(o.Node), Pid: o.PID}
}

func ownerOf(p *mtmpb.LockProcess) mtm.LockOwner {
	return mtm.LockOwner{Node: mtm.NodeID(p.GetNode()), PID: p.GetPid()}
}

// describeKey gives the columns locktype and object.
func describeKey(key mtm.LockKey) (locktype, object string) {
	if key.IsAdvisory() {
		return "advisory", strings.TrimPrefix(key.String(), "advisory lock ")
	}
	if key.Row != 0 {
		return "tuple", printable(key.Table.Schema + "." + key.Table.Name)
	}
	return "relation", printable(key.Table.Schema + "." + key.Table.Name)
}

// printable makes text fit for protobuf: a database in SQL_ASCII has any bytes.
func printable(text string) string { return strings.ToValidUTF8(text, "?") }

func shownQuery(text string) string { return printable(beforePassword(fmt.Sprintf("%.256s", text))) }

// keepASCII masks the other characters in the texts of n that may come from another database. The reader's encoding may lack them.
func keepASCII(n *mtmpb.NodeLocks) {
	mask := func(texts ...*string) {
		for _, text := range texts {
			*text = notASCII.ReplaceAllString(*text, "?")
		}
	}
	for _, row := range n.Rows {
		mask(&row.Gid, &row.Database)
	}
	for _, s := range n.Sessions {
		mask(&s.Database, &s.Usename, &s.Query)
	}
}

var notASCII = regexp.MustCompile(`[^[:ascii:]]`)

func managerRows(state engine.LockState, waitsOnly bool) (rows []*mtmpb.LockRow) {
	for _, c := range state.Claims {
		since, waits := state.Since[c.Ticket]
		if c.Key == mtm.AllRows || c.Granted && (waitsOnly || c.Key.Row != 0) || !c.Granted && (!waits || c.Try) {
			continue
		}
		row := &mtmpb.LockRow{Source: mtmpb.LockSource_LOCK_SOURCE_MANAGER, Pid: c.PID, Mode: c.Mode.String(), Granted: c.Granted, Ticket: uint64(c.Ticket)}
		if row.Locktype, row.Object = describeKey(c.Key); !c.Granted {
			row.Since, row.Waited = since.UnixMicro(), time.Since(since).Microseconds()
		}
		rows = append(rows, row)
	}
	return rows
}

// queuedOf groups the master's waits, which come request by request.
func queuedOf(waits []locks.Wait) (list []*mtmpb.QueuedLock) {
	var q *mtmpb.QueuedLock
	for _, w := range waits {
		if q == nil || q.Node != uint32(w.Waiter.Node) || q.Ticket != uint64(w.Ticket) {
			q = &mtmpb.QueuedLock{Node: uint32(w.Waiter.Node), Ticket: uint64(w.Ticket)}
			list = append(list, q)
		}
		q.Blockers = append(q.Blockers, processOf(w.Blocker))
	}
	return list
}

func retryRows(waits map[int32]mtm.Winner) (rows []*mtmpb.LockRow) {
	for pid, winner := range waits {
		row := &mtmpb.LockRow{Source: mtmpb.LockSource_LOCK_SOURCE_RETRY, Pid: uint32(pid), Locktype: "retry"}
		if winner.GID.IsZero() {
			row.Blockers = []*mtmpb.LockProcess{processOf(winner.LockOwner)}
		} else {
			row.Object = winner.GID.String()
		}
		rows = append(rows, row)
	}
	return rows
}

// locksSQL lists the waits in this database, or with $5 in all, and unless $1 the locks that explain them: advisory locks but for mtmd's own, locks on users'
// tables and views, and whatever somebody waits for. A wait for a lock of the gateway's stands for one in the cluster, which has a row of its own.
// pg_locks is long during a migration, so it is not read for waits unless a process has one.
const locksSQL = `WITH every AS MATERIALIZED (SELECT * FROM pg_locks WHERE NOT $1 OR EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE wait_event_type = 'Lock')),
	l AS MATERIALIZED (SELECT * FROM every WHERE locktype <> 'advisory' OR (database, classid, objid, objsubid) NOT IN (
		SELECT database, classid, objid, objsubid FROM every JOIN pg_stat_activity USING (pid)
		WHERE locktype = 'advisory' AND pid = ANY ($4::int4[]) AND application_name = 'mtm_gateway'))
	SELECT coalesce(l.pid, 0), coalesce(p.gid, ''), coalesce(p.database, ''), l.locktype, l.mode, l.granted,
		coalesce(l.classid, 0), coalesce(l.objid, 0), coalesce(l.objsubid, 0),
		convert_to(coalesce(n.nspname || '.' || c.relname, l.relation::text, l.transactionid::text, l.virtualxid, ''),
			CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END),
		coalesce((extract(epoch FROM l.waitstart) * 1000000)::int8, 0),
		coalesce((extract(epoch FROM clock_timestamp() - l.waitstart) * 1000000)::int8, 0),
		CASE WHEN NOT l.granted THEN (pg_blocking_pids(l.pid))[1:$2] END,
		coalesce((extract(epoch FROM clock_timestamp() - CASE WHEN a.backend_type <> 'autovacuum worker' THEN a.xact_start END) * 1000000)::int8, 0)
	FROM l
	LEFT JOIN pg_stat_activity a ON a.pid = l.pid
	LEFT JOIN (SELECT o.virtualtransaction, x.gid, x.database FROM l o JOIN pg_prepared_xacts x ON x.transaction = o.transactionid WHERE o.pid IS NULL) p
		ON l.pid IS NULL AND p.virtualtransaction = l.virtualtransaction
	LEFT JOIN pg_class c ON c.oid = l.relation AND (l.database = 0 OR coalesce(a.datname, p.database) = current_database())
	LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE ($5 OR coalesce(a.datname, p.database) = current_database()) AND (NOT l.granted OR NOT $1 AND (
		l.locktype = 'advisory' AND (a.pid = ANY ($4::int4[]) AND a.application_name = 'mtm_status') IS NOT TRUE
		OR c.relkind IN ('r', 'p', 'm', 'v', 'f') AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'mtm')
		OR format('%s %s %s %s', l.locktype, l.relation, l.transactionid, l.virtualxid)
			IN (SELECT format('%s %s %s %s', w.locktype, w.relation, w.transactionid, w.virtualxid) FROM l w WHERE NOT w.granted AND w.locktype <> 'advisory')))
	ORDER BY l.granted, l.pid LIMIT $3`

// indexWorkersSQL lists mtmd's sessions that build or drop an index concurrently. Each names its client's session.
const indexWorkersSQL = `SELECT pid, split_part(application_name, ' ', 2)::int, split_part(application_name, ' ', 3)::int FROM pg_stat_activity
	WHERE pid = ANY ($1::int4[]) AND application_name ~ '^mtm_index [1-9][0-9]? [1-9][0-9]{0,8}$'`

// sessionsSQL does not shorten a query, which may be in another encoding (pgpool.ReadForeign).
const sessionsSQL = `SELECT pid, datname, coalesce(usename, ''), application_name, query FROM pg_stat_activity
	WHERE datname = current_database() OR $1 AND datname IS NOT NULL`

func (w *Watcher) readPostgres(ctx context.Context, conn *pgx.Conn, n *mtmpb.NodeLocks, waitsOnly bool) error {
	known := n.Rows
	return pgpool.ReadForeign(ctx, conn, func(raw bool) error {
		n.Rows = known
		err := w.query(ctx, conn, n, waitsOnly)
		if raw {
			keepASCII(n)
		}
		return err
	})
}

func (w *Watcher) query(ctx context.Context, conn *pgx.Conn, n *mtmpb.NodeLocks, waitsOnly bool) error {
	var b pgx.Batch
	own, several := pgpool.OwnProcesses(), w.cfg.Several != nil && w.cfg.Several()
	b.Queue(`SELECT (1000 * extract(epoch FROM current_setting('deadlock_timeout')::interval))::int8`).QueryRow(func(row pgx.Row) error {
		var ms int64
		err := row.Scan(&ms)
		w.timeout.Store(ms * int64(time.Millisecond))
		return err
	})
	b.Queue(locksSQL, waitsOnly, locks.MaxBlockers, maxRows, own, several).Query(func(rows pgx.Rows) (err error) {
		n.Rows, err = pgx.AppendRows(n.Rows, rows, w.scanLock)
		return err
	})
	b.Queue(indexWorkersSQL, own).Query(func(rows pgx.Rows) error {
		var pid, node, owner uint32
		_, err := pgx.ForEachRow(rows, []any{&pid, &node, &owner}, func() error {
			n.IndexWorkers[pid] = &mtmpb.LockProcess{Node: node, Pid: owner}
			return nil
		})
		return err
	})
	if !waitsOnly {
		b.Queue(sessionsSQL, several).Query(func(rows pgx.Rows) (err error) {
			n.Sessions, err = pgx.CollectRows(rows, scanSession)
			return err
		})
	}
	return conn.SendBatch(ctx, &b).Close()
}

func (w *Watcher) scanLock(from pgx.CollectableRow) (*mtmpb.LockRow, error) {
	row := &mtmpb.LockRow{}
	var key mtm.AdvisoryKey
	var subID int16
	var blockers []int32
	var object []byte
	err := from.Scan(&row.Pid, &row.Gid, &row.Database, &row.Locktype, &row.Mode, &row.Granted, &key.ClassID, &key.ObjID, &subID, &object, &row.Since, &row.Waited, &blockers, &row.Age)
	if row.Gid, row.Database, row.Object = printable(row.Gid), printable(row.Database), printable(string(object)); row.Locktype == "advisory" {
		key.ObjSubID = uint8(subID)
		_, row.Object = describeKey(mtm.LockKey{Advisory: key})
	}
	for _, pid := range blockers {
		row.Blockers = append(row.Blockers, processOf(mtm.LockOwner{Node: w.cfg.NodeID, PID: uint32(pid)}))
	}
	return row, err
}

func scanSession(from pgx.CollectableRow) (*mtmpb.LockSession, error) {
	s := &mtmpb.LockSession{}
	err := from.Scan(&s.Pid, &s.Database, &s.Usename, &s.ApplicationName, &s.Query)
	s.Database, s.Usename, s.ApplicationName, s.Query = printable(s.Database), printable(s.Usename), printable(s.ApplicationName), shownQuery(s.Query)
	return s, err
}

// passwordOnward matches the word password where a constant or a connection string's value may follow, and the rest.
var passwordOnward = regexp.MustCompile(`(?is)(password)(?:\s*(?:['$/-]|e'|u&')|=).*`)

// beforePassword cuts a query short, which is sent to other nodes and reaches mtm.locks through a file.
func beforePassword(query string) string { return passwordOnward.ReplaceAllString(query, "$1 ...") }
