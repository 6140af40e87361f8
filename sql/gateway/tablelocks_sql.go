package gateway

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// This file asks PostgreSQL about table locks: which ones a statement will take, and which ones a transaction holds.

// lockPlan is what one statement is to lock in the cluster.
type lockPlan struct {
	tables  []lockedTable // in key order
	nowait  bool
	timeout time.Duration // 0: none
	expired *mtm.Error    // what the client is told after it
}

// lockedTable is a row of namedTables.
type lockedTable struct {
	mtm.TableLock
	OID      uint32 `json:"oid"`
	Quoted   string `json:"quoted"`   // its name for LOCK TABLE
	Used     bool   `json:"used"`     // the transaction holds another lock on it
	Lockable bool   `json:"lockable"` // the client's role may run LOCK TABLE on it by that name
}

func (t lockedTable) key() mtm.LockKey { return mtm.LockKey{Table: t.TableName} }

// maxLockedTables bounds the tables that one statement locks in advance.
const maxLockedTables = 1000

// catalogOperators makes a text independent of the client's search_path.
var catalogOperators = strings.NewReplacer(" = ", " OPERATOR(pg_catalog.=) ", " <> ", " OPERATOR(pg_catalog.<>) ", " || ", " OPERATOR(pg_catalog.||) ")

// namedTables resolves names $1 with modes $2, reaches $3 and privileges $4 for the session of process $5. It gives a JSON array of
// lockedTable, in hex. It leaves out what the role may not lock, what is not logged, and what the transaction has locked so already,
// as it has every table that it created. In another session, to_regclass does not see that a temporary table hides a name; the session's
// temporary schema has the number with which its virtual transaction ID begins.
var namedTables = catalogOperators.Replace(`WITH RECURSIVE held AS MATERIALIZED (
  SELECT relation, mode, 'pg_temp_' || pg_catalog.split_part(virtualtransaction, '/', 1) AS temporary
  FROM pg_catalog.pg_locks WHERE pid = $5::pg_catalog.int4 AND granted
), tree (rel, mode, reach) AS (
  SELECT c.oid, x.mode, x.reach
  FROM ROWS FROM (pg_catalog.unnest($1::pg_catalog.text[]), pg_catalog.unnest($2::pg_catalog.text[]), pg_catalog.unnest($3::pg_catalog.text[]),
    pg_catalog.unnest($4::pg_catalog.text[])) x (name, mode, reach, privileges)
  JOIN pg_catalog.pg_class c ON c.oid = CASE WHEN x.reach = 'index'
    THEN (SELECT indrelid FROM pg_catalog.pg_index WHERE indexrelid = pg_catalog.to_regclass(x.name)::pg_catalog.oid)
    ELSE pg_catalog.to_regclass(x.name)::pg_catalog.oid END
  WHERE CASE WHEN x.privileges = '' THEN pg_catalog.pg_has_role(c.relowner, 'USAGE') ELSE pg_catalog.has_table_privilege(c.oid, x.privileges) END
    AND NOT (pg_catalog.cardinality(pg_catalog.parse_ident(x.name)) = 1 AND EXISTS (SELECT FROM pg_catalog.pg_class h
      WHERE h.relname = c.relname AND h.relnamespace = (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname::pg_catalog.text = (SELECT temporary FROM held LIMIT 1))))
  UNION
  SELECT i.inhrelid, t.mode, t.reach FROM tree t JOIN pg_catalog.pg_inherits i ON i.inhparent = t.rel WHERE t.reach <> 'only'
), found AS (
  SELECT n.nspname AS schema, c.relname AS name, t.mode, c.oid::pg_catalog.int8 AS oid, pg_catalog.format('%I.%I', n.nspname, c.relname) AS quoted,
    EXISTS (SELECT FROM held WHERE relation = c.oid) AS used,
    pg_catalog.has_table_privilege(c.oid, '` + string(statement.LockPrivileges) + `') AND pg_catalog.has_schema_privilege(n.oid, 'USAGE') AS lockable
  FROM tree t JOIN pg_catalog.pg_class c ON c.oid = t.rel JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE pg_catalog.pg_relation_is_publishable(c.oid) AND n.nspname <> 'mtm'
    AND NOT EXISTS (SELECT FROM held h WHERE h.relation = c.oid AND (h.mode = t.mode OR h.mode = 'AccessExclusiveLock'))
  LIMIT ` + strconv.Itoa(maxLockedTables) + `
)
SELECT pg_catalog.encode(pg_catalog.convert_to(COALESCE(pg_catalog.json_agg(found), '[]')::pg_catalog.text, 'UTF8'), 'hex') FROM found`)

// tableFootprint emits the transaction's table locks that exclude writers, behind token $1. Names come from PostgreSQL's caches: the
// snapshot may be older than a table.
var tableFootprint = catalogOperators.Replace(`WITH held AS MATERIALIZED (
  SELECT relation, mode FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid() AND locktype = 'relation'
    AND mode <> ALL ('{AccessShareLock,RowShareLock,RowExclusiveLock,SIReadLock}'::pg_catalog.text[]) AND pg_catalog.pg_relation_is_publishable(relation)
    AND NOT EXISTS (SELECT FROM mtm.local_tables WHERE relid::pg_catalog.oid = relation)
), found AS (
  SELECT a.object_names[1] AS schema, a.object_names[2] AS name, h.mode
  FROM held h, pg_catalog.pg_identify_object_as_address('pg_catalog.pg_class'::pg_catalog.regclass, h.relation, 0) a
  WHERE a.object_names[1] <> 'mtm' ORDER BY 1, 2
)
SELECT pg_catalog.pg_logical_emit_message(true, '` + mtm.FootprintPrefix + `', pg_catalog.convert_to($1::pg_catalog.text || ' ' || pg_catalog.json_build_object(
  'tables', pg_catalog.json_agg(found))::pg_catalog.text, 'UTF8')) FROM found HAVING pg_catalog.count(*) <> 0`)

// noteTableLocks notes that st, which is about to run, may lock tables without changing them.
func (s *session) noteTableLocks(st *statement.Statement) {
	if st.Locks != nil && st.Locks.Explicit {
		s.mu.Lock()
		s.tx.block.locked = true
		s.mu.Unlock()
	}
}

// emitTableLocks appends the footprint of such locks, if there may be any.
func (s *session) emitTableLocks() {
	s.mu.Lock()
	locked := s.tx.block.locked || s.tx.block.effects&statement.LocksTable != 0 || s.srv.routines.Load().locksTables
	s.mu.Unlock()
	if locked && s.srv.conf.Reserve != nil {
		s.injectOnce(tableFootprint, roleOurs, s.srv.conf.Token())
	}
}

// planLocks finds out what locks stand for. false: the transaction has failed, and the client has the error.
func (s *session) planLocks(locks *statement.TableLocks) (plan lockPlan, ok bool) {
	var columns [4][]string
	for _, l := range locks.Tables {
		for i, value := range []string{l.Name, l.Mode.String(), string(l.Reach), string(l.Privileges)} {
			columns[i] = append(columns[i], value)
		}
	}
	params := [5]string{arrayOf(columns[0]), arrayOf(columns[1]), arrayOf(columns[2]), arrayOf(columns[3]), strconv.Itoa(int(s.pid))}
	s.mu.Lock()
	defined := s.tx.block.ddl || s.tx.block.temporary
	s.mu.Unlock()
	var found string
	if locks.Explicit && !defined {
		found, ok = s.resolveOutside(params)
	} else {
		found, ok = s.ask(namedTables, params[:]...)
	}
	if text, err := hex.DecodeString(found); !ok || err != nil || json.Unmarshal(text, &plan.tables) != nil || len(plan.tables) == 0 {
		return lockPlan{}, ok
	}
	plan.tables = s.srv.withoutLocal(plan.tables)
	slices.SortFunc(plan.tables, inKeyOrder)
	plan.nowait = locks.NoWait
	for _, limit := range []struct{ setting, code, name string }{
		{"statement_timeout", mtm.CodeQueryCanceled, "statement"}, {"lock_timeout", codeLockNotAvailable, "lock"},
	} {
		shown, ok := s.ask("SHOW " + limit.setting)
		if !ok {
			return plan, false
		}
		if d := shownDuration(shown); d > 0 && (plan.timeout == 0 || d < plan.timeout) {
			plan.timeout, plan.expired = d, &mtm.Error{
				Code: limit.code, Msg: "canceling statement due to " + limit.name + " timeout", Detail: "It waited for a table lock in the cluster.",
			}
		}
	}
	return plan, true
}

// resolveOutside runs namedTables in the gateway's own connection, with the session's role and search_path. In the session it would take
// the transaction's snapshot, which LOCK TABLE is to precede. If it fails there, the statement meets the same error or locks only here.
func (s *session) resolveOutside(params [5]string) (found string, ok bool) {
	var path, role string
	if path, ok = s.ask("SHOW search_path"); ok {
		role, ok = s.ask("SHOW role")
	}
	if ok && role == "none" {
		role, ok = s.ask("SHOW session_authorization")
	}
	if !ok || s.srv.own == nil {
		return "", ok
	}
	found, err := lookUp(s.srv.own, func(ctx context.Context, conn *pgx.Conn) (found string, err error) {
		batch := &pgx.Batch{} // one transaction
		batch.Queue("SELECT set_config('role', $1, true), set_config('search_path', $2, true)", role, path)
		batch.Queue(namedTables, params[0], params[1], params[2], params[3], params[4]).QueryRow(func(row pgx.Row) error { return row.Scan(&found) })
		err = conn.SendBatch(ctx, batch).Close()
		return found, err
	})
	if err != nil {
		s.srv.conf.Log.Debug("could not resolve the tables of LOCK TABLE", keyError, err)
	}
	return found, true
}

// withoutLocal removes the local tables, or none if it cannot tell. In the client's session the query would leave a lock behind.
func (s *Server) withoutLocal(tables []lockedTable) []lockedTable {
	if s.own == nil {
		return tables
	}
	local, err := lookUp(s.own, func(ctx context.Context, conn *pgx.Conn) ([]uint32, error) {
		rows, _ := conn.Query(ctx, "SELECT relid::oid FROM mtm.local_tables") // rows has the error
		return pgx.CollectRows(rows, pgx.RowTo[uint32])
	})
	return slices.DeleteFunc(tables, func(t lockedTable) bool { return err == nil && slices.Contains(local, t.OID) })
}

// stepsHeld counts the steps up to the last of which PostgreSQL still holds a lock for the session. If it cannot tell, that is all.
func (s *session) stepsHeld(steps [][]lockedTable) int {
	if s.srv.own == nil {
		return len(steps)
	}
	type lock struct {
		OID  uint32
		Mode string
	}
	held, err := lookUp(s.srv.own, func(ctx context.Context, conn *pgx.Conn) ([]lock, error) {
		rows, _ := conn.Query(ctx, "SELECT relation, mode FROM pg_locks WHERE pid = $1 AND locktype = 'relation'", s.pid) // rows has the error
		return pgx.CollectRows(rows, pgx.RowToStructByPos[lock])
	})
	n := len(steps)
	for err == nil && n > 0 && !slices.ContainsFunc(steps[n-1], func(t lockedTable) bool { return slices.Contains(held, lock{t.OID, t.Mode.String()}) }) {
		n--
	}
	return n
}

// shownDuration reads a time as SHOW prints it; 0 if it is none.
func shownDuration(shown string) time.Duration {
	number := strings.TrimRight(shown, "dhimns")
	n, _ := strconv.Atoi(number)
	return time.Duration(n) * map[string]time.Duration{
		"ms": time.Millisecond, "s": time.Second, "min": time.Minute, "h": time.Hour, "d": 24 * time.Hour,
	}[shown[len(number):]]
}

// injectOnce runs a text of ours once. Unlike injectText, it may stand between the client's Bind and Execute.
func (s *session) injectOnce(text string, r role, params ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.toBackend = wire.AppendClose(s.toBackend, 'S', ownText)
	s.toBackend = wire.AppendParse(s.toBackend, ownText, text)
	s.toBackend = wire.AppendBind(s.toBackend, ownPortal, ownText, params...)
	s.toBackend = wire.AppendExecute(s.toBackend, ownPortal)
	s.toBackend = wire.AppendClose(s.toBackend, 'P', ownPortal)
	ours := func(op byte) expect { return expect{op: op, role: roleOurs, inj: injCount, his: s.asHis} }
	s.queue.push(ours('C'), ours('P'), ours('B'), expect{op: 'E', role: r, his: s.asHis}, ours('C'))
}

// ask runs a query of ours among the client's messages, and returns what answered does.
func (s *session) ask(text string, params ...string) (value string, ok bool) {
	s.inPipeline(func() { s.injectOnce(text, roleAsk, params...) })
	return s.answered()
}

// answered sends what was appended, without a Sync, and returns the last value of roleAsk. false: something failed, so that PostgreSQL
// skips all up to the next Sync, or the connection has ended.
func (s *session) answered() (value string, ok bool) {
	s.toBackend = wire.AppendFlush(s.toBackend)
	if s.send() != nil || s.waitDrained() != nil {
		return "", false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	value, s.unit.step.value = s.unit.step.value, ""
	return value, !s.queue.skipping()
}
