package tablelock

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// This file asks PostgreSQL about table locks: which ones a statement will take, and which ones a transaction holds.

// lockPlan lists the tables that one statement must lock in the cluster, and says how to wait for them.
type lockPlan struct {
	// tables are in the statement's order, parents before their children. Queries lock them in that order too, so any other would deadlock with them.
	tables []lockedTable
	nowait bool
	// gentle makes the session wait for a cluster-wide table lock in the gateway only. Normally it also queues for the table in PostgreSQL, which
	// makes the wait visible there, but blocks the writers that queue behind it.
	gentle  bool
	timeout time.Duration // the limit of the wait for the locks, from lock_timeout or statement_timeout; 0 means none
	expired *mtm.Error    // the client's error when timeout expires
	// meanwhile has a Check that runs while the session waits for the other nodes, or is zero.
	meanwhile plan.Wait
	retreats  bool // the statement asks for its locks in short attempts (lockGently)
	// moot, if not nil, reports that another transaction has created the statement's object meanwhile, so that the tables need no reservation.
	moot func() bool
}

// lockedTable is a table that a statement will lock, as the query namedTables returns it.
type lockedTable struct {
	mtm.TableLock
	OID      uint32 `json:"oid"`
	Quoted   string `json:"quoted"`   // the table's quoted name, for LOCK TABLE
	Lockable bool   `json:"lockable"` // the client's role may run LOCK TABLE on it by that name
}

func (t lockedTable) key() mtm.LockKey { return mtm.LockKey{Table: t.TableName} }

func (t lockedTable) lockSQL() string {
	return "LOCK TABLE ONLY " + t.Quoted + " IN " + t.Mode.SQL() + " MODE"
}

// maxLockedTables limits how many tables are locked on the other nodes before one statement runs.
const maxLockedTables = 1000

// namedTables resolves the tables that a statement of process $5 will lock, and returns a JSON array of lockedTable, in hex. $1 has the names,
// $2 the lock modes, $3 how far each lock extends (to child tables, or to an index's table), and $4 the required privileges. The query omits
// tables that the role may not lock, that are not logged, or that the transaction has created or altered and has already locked in that mode. If
// the query runs in another session, to_regclass does not see that a temporary table hides a name. The query therefore finds the temporary
// schema of process $5 by the number with which its virtual transaction ID begins.
//
// pg_locks is read only for names that a temporary table may hide and for older tables that the transaction has changed, because it grows with each
// table that the transaction uses. The subqueries around the parameters let PostgreSQL keep one plan.
var namedTables = plan.Declare("named_tables", plan.Qualify(`WITH RECURSIVE held AS MATERIALIZED (
  SELECT relation, mode, 'pg_temp_' || pg_catalog.split_part(virtualtransaction, '/', 1) AS temporary
  FROM pg_catalog.pg_locks WHERE pid = (SELECT $5::pg_catalog.int4) AND granted
), tree (rel, mode, reach) AS (
  SELECT c.oid, x.mode, x.reach
  FROM ROWS FROM (pg_catalog.unnest((SELECT $1::pg_catalog.text[])), pg_catalog.unnest((SELECT $2::pg_catalog.text[])),
    pg_catalog.unnest((SELECT $3::pg_catalog.text[])), pg_catalog.unnest((SELECT $4::pg_catalog.text[]))) x (name, mode, reach, privileges),
  LATERAL (SELECT oid, relname, relowner FROM pg_catalog.pg_class WHERE oid = CASE WHEN x.reach = 'index'
    THEN (SELECT indrelid FROM pg_catalog.pg_index WHERE indexrelid = pg_catalog.to_regclass(x.name)::pg_catalog.oid)
    ELSE pg_catalog.to_regclass(x.name)::pg_catalog.oid END OFFSET 0) c
  WHERE CASE WHEN x.privileges = '' THEN pg_catalog.pg_has_role(c.relowner, 'USAGE') ELSE pg_catalog.has_table_privilege(c.oid, x.privileges) END
    AND NOT (pg_catalog.cardinality(pg_catalog.parse_ident(x.name)) = 1 AND EXISTS (SELECT FROM pg_catalog.pg_class h WHERE h.relname = c.relname
      AND CASE WHEN h.relpersistence = 't' THEN h.relnamespace::pg_catalog.regnamespace::pg_catalog.text = (SELECT temporary FROM held LIMIT 1) END OFFSET 0))
  UNION
  SELECT i.inhrelid, t.mode, t.reach FROM tree t, LATERAL (SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = t.rel OFFSET 0) i
  WHERE t.reach <> 'only' AND (SELECT relhassubclass FROM pg_catalog.pg_class WHERE oid = t.rel)
), found AS (
  SELECT n.nspname AS schema, c.relname AS name, t.mode, c.oid::pg_catalog.int8 AS oid, pg_catalog.format('%I.%I', n.nspname, c.relname) AS quoted,
    pg_catalog.has_table_privilege(c.oid, '`+string(statement.LockPrivileges)+`') AND pg_catalog.has_schema_privilege(n.oid, 'USAGE') AS lockable
  FROM tree t, LATERAL (SELECT oid, xmin, relname, relnamespace FROM pg_catalog.pg_class WHERE oid = t.rel OFFSET 0) c,
    LATERAL (SELECT oid, nspname FROM pg_catalog.pg_namespace WHERE oid = c.relnamespace OFFSET 0) n
  WHERE pg_catalog.pg_relation_is_publishable(c.oid) AND n.nspname <> 'mtm' AND CASE WHEN pg_catalog.age(c.xmin) OPERATOR(pg_catalog.>) 0 THEN true
    WHEN NOT mtm.is_own(c.xmin) THEN true
    WHEN (SELECT mtm.is_own(xmin) AND attacl IS NULL FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attname = 'ctid') THEN false -- it is new
    ELSE NOT EXISTS (SELECT FROM held h WHERE h.relation = c.oid AND (h.mode = t.mode OR h.mode = 'AccessExclusiveLock')) END
  LIMIT `+strconv.Itoa(maxLockedTables)+`
)
SELECT pg_catalog.encode(pg_catalog.convert_to(COALESCE(pg_catalog.json_agg(found), '[]')::pg_catalog.text, `+plan.TextEncoding+`), 'hex') FROM found`)).Flagged(plan.Pinned)

// show returns a step that stores the setting name in value. It uses SHOW, which takes no snapshot.
func show(name string, value *string) plan.Step {
	return plan.Declare("show_"+name, "SHOW "+name).Noting(func(_ *plan.State, shown string) { *value = shown })
}

// tableFootprint emits a logical message with the transaction's table locks that are stronger than ROW EXCLUSIVE, for the other nodes to take when
// they apply it. A secret token keeps clients from forging the message. Names come from PostgreSQL's caches, because the snapshot may be older than a
// table.
var tableFootprint = plan.Declare("tables", plan.Qualify(`WITH held AS MATERIALIZED (
  SELECT relation, mode FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid() AND locktype = 'relation'
    AND mode <> ALL ('{AccessShareLock,RowShareLock,RowExclusiveLock,SIReadLock}'::pg_catalog.text[]) AND pg_catalog.pg_relation_is_publishable(relation)
    AND NOT EXISTS (SELECT FROM mtm.local_tables WHERE relid::pg_catalog.oid = relation)
), found AS (
  SELECT a.object_names[1] AS schema, a.object_names[2] AS name, h.mode
  FROM held h, pg_catalog.pg_identify_object_as_address('pg_catalog.pg_class'::pg_catalog.regclass, h.relation, 0) a
  WHERE a.object_names[1] <> 'mtm' ORDER BY 1, 2
)
SELECT pg_catalog.pg_logical_emit_message(true, '`+mtm.FootprintPrefix+`', pg_catalog.convert_to($token::pg_catalog.text || ' ' || pg_catalog.json_build_object(
  'tables', pg_catalog.json_agg(found))::pg_catalog.text, `+plan.TextEncoding+`)) FROM found HAVING pg_catalog.count(*) <> 0`)).Flagged(plan.Pinned)

// namedParams returns the parameters of namedTables.
func (f *Feature) namedParams(locks *statement.TableLocks) [5]string {
	var columns [4][]string
	for _, l := range locks.Tables {
		for i, value := range []string{l.Name, l.Mode.String(), string(l.Reach), string(l.Privileges)} {
			columns[i] = append(columns[i], value)
		}
	}
	return [5]string{plan.Array(columns[0]), plan.Array(columns[1]), plan.Array(columns[2]), plan.Array(columns[3]), strconv.Itoa(int(f.PID))}
}

// planLocks asks the session for what the locks of a client's statement depend on.
func (f *Feature) planLocks(c plan.Conn, n needs) (want lockPlan, by creator, e *mtm.Error) {
	var steps []plan.Step
	if len(n.names) > 0 {
		steps = append(steps, whoCreates.Noting(func(_ *plan.State, answer string) { _ = plan.Decode(answer, &by) })) // no role locks no name
	}
	if n.tables == nil {
		_, e = c.Probe(steps...)
	} else {
		want, e = f.planTables(c, n.tables, steps)
	}
	return want, by, e
}

// planTables resolves the table names in locks, and reads the session's timeouts. steps are queries to run in the session first.
func (f *Feature) planTables(c plan.Conn, locks *statement.TableLocks, steps []plan.Step) (want lockPlan, e *mtm.Error) {
	params := f.namedParams(locks)
	var found, statementTimeout, lockTimeout string
	steps = append(steps, show("statement_timeout", &statementTimeout), show("lock_timeout", &lockTimeout))
	if b := c.State().Block; locks.Explicit && !b.DDL && !b.Temporary {
		found, e = f.resolveOutside(c, steps, params)
	} else {
		found, e = c.Probe(append(steps, namedTables.With(params[:]...))...)
	}
	if e != nil || plan.Decode(found, &want.tables) != nil {
		return lockPlan{}, e
	}
	want.nowait = locks.NoWait
	if d := shownDuration(statementTimeout); d > 0 {
		want.timeout, want.expired = d, plan.Timeout("statement", waitedDetail)
	}
	if d := shownDuration(lockTimeout); d > 0 && (want.timeout == 0 || d < want.timeout) {
		want.timeout, want.expired = d, plan.Timeout("lock", waitedDetail)
	}
	return want, nil
}

const waitedDetail = "It waited for a table lock in the cluster."

// resolveOutside looks up the tables that a LOCK TABLE names on the gateway's own connection, with the session's role and search_path. In the
// session, the query would take the transaction's snapshot, which LOCK TABLE must precede. If the query fails, the client's statement either meets
// the same error or locks only on this node. steps are queries to run in the session first.
func (f *Feature) resolveOutside(c plan.Conn, steps []plan.Step, params [5]string) (string, *mtm.Error) {
	var path, role, user string
	if _, e := c.Probe(append(steps, show("search_path", &path), show("role", &role), show("session_authorization", &user))...); e != nil {
		return "", e
	}
	if role == "none" {
		role = user
	}
	return f.resolveAs(role, path, params), nil
}

// resolveAs runs namedTables on the gateway's own connection. It returns "" if that fails.
func (f *Feature) resolveAs(role, path string, params [5]string) string {
	found, err := own.LookUp(f.Own, func(ctx context.Context, conn *pgx.Conn) (found string, err error) {
		batch := &pgx.Batch{} // a batch runs as one transaction, so the local settings apply to the lookup and end with it
		batch.Queue("SELECT set_config('role', $1, true), set_config('search_path', $2, true)", role, path)
		batch.Queue(namedTables.Text, params[0], params[1], params[2], params[3], params[4]).QueryRow(func(row pgx.Row) error { return row.Scan(&found) })
		err = conn.SendBatch(ctx, batch).Close()
		return found, err
	})
	if err != nil {
		f.Log.Debug("could not resolve the tables that a statement locks", "err", err)
	}
	return found
}

// withoutLocal removes from tables those whose rows are not replicated (mtm.local_tables), or none if the lookup fails. It uses the gateway's
// own connection, because the query would leave a lock in the client's transaction.
func (f *Feature) withoutLocal(tables []lockedTable) []lockedTable {
	if len(tables) == 0 {
		return tables
	}
	local, err := own.LookUp(f.Own, func(ctx context.Context, conn *pgx.Conn) ([]uint32, error) {
		rows, _ := conn.Query(ctx, "SELECT relid::oid FROM mtm.local_tables") // rows has the error
		return pgx.CollectRows(rows, pgx.RowTo[uint32])
	})
	return slices.DeleteFunc(tables, func(t lockedTable) bool { return err == nil && slices.Contains(local, t.OID) })
}

// heldLock is a lock on a table that the session has or awaits in PostgreSQL.
type heldLock struct {
	OID  uint32
	Mode string
}

func (f *Feature) heldHere() ([]heldLock, error) {
	return own.LookUp(f.Own, func(ctx context.Context, conn *pgx.Conn) ([]heldLock, error) {
		rows, _ := conn.Query(ctx, "SELECT relation, mode FROM pg_locks WHERE pid = $1 AND locktype = 'relation'", f.PID) // rows has the error
		return pgx.CollectRows(rows, pgx.RowToStructByPos[heldLock])
	})
}

// uses reports whether the transaction holds any lock on the table in PostgreSQL. It also returns true if the lookup fails.
func (f *Feature) uses(table lockedTable) bool {
	held, err := f.heldHere()
	return err != nil || slices.ContainsFunc(held, func(l heldLock) bool { return l.OID == table.OID })
}

// stepsHeld returns how many of the transaction's locking statements must keep their cluster-wide table locks after a rollback to a savepoint. It
// counts up to the last statement that still has a table locked in PostgreSQL.
func (f *Feature) stepsHeld(held []heldLock) int {
	n := len(f.steps)
	for n > 0 && !slices.ContainsFunc(f.steps[n-1], func(t lockedTable) bool { return slices.Contains(held, heldLock{t.OID, t.Mode.String()}) }) {
		n--
	}
	return n
}

// shownDuration parses a duration as SHOW prints it, such as "5s". It returns 0 for any other text.
func shownDuration(shown string) time.Duration {
	number := strings.TrimRight(shown, "dhimns")
	n, _ := strconv.Atoi(number)
	return time.Duration(n) * map[string]time.Duration{
		"ms": time.Millisecond, "s": time.Second, "min": time.Minute, "h": time.Hour, "d": 24 * time.Hour,
	}[shown[len(number):]]
}
