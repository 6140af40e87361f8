package gateway

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"mtm/sql/gateway/internal/wire"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// advisoryManager is a lock manager in which another node holds the keys of remote.
type advisoryManager struct {
	mu      sync.Mutex
	held    map[advisoryGrant]bool
	remote  map[string]chan struct{} // by key; closed when it is released
	waiting int
	refuse  *mtm.Error
	after   mtm.GID // of the last Release
}

func newAdvisoryManager() *advisoryManager {
	return &advisoryManager{held: map[advisoryGrant]bool{}, remote: map[string]chan struct{}{}}
}

type advisoryGrant struct {
	pid  int32
	name string
}

func grantOf(pid int32, key mtm.LockKey, mode mtm.LockMode) advisoryGrant {
	name := strings.TrimPrefix(key.String(), "advisory lock ")
	if mode == mtm.LockShare {
		name += "s"
	}
	return advisoryGrant{pid, name}
}

func (m *advisoryManager) Acquire(ctx context.Context, pid int32, key mtm.LockKey, mode mtm.LockMode, try bool) (bool, *mtm.Error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.refuse != nil {
		return false, m.refuse
	}
	if free := m.remote[grantOf(0, key, mtm.LockExclusive).name]; free != nil {
		if try {
			return false, nil
		}
		m.waiting++
		m.mu.Unlock()
		select {
		case <-free:
		case <-ctx.Done():
		}
		m.mu.Lock()
		m.waiting--
		if ctx.Err() != nil {
			return false, wire.AsError(ctx.Err())
		}
	}
	m.held[grantOf(pid, key, mode)] = true
	return true, nil
}

func (m *advisoryManager) Release(pid int32, key mtm.LockKey, mode mtm.LockMode, after mtm.GID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.held, grantOf(pid, key, mode))
	m.after = after
}

func (m *advisoryManager) ReleaseAll(pid int32, _ mtm.GID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for g := range m.held {
		if g.pid == pid {
			delete(m.held, g)
		}
	}
}

// holds lists the granted locks, as "1 2,3 4s".
func (m *advisoryManager) holds() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var names []string
	for g := range m.held {
		names = append(names, g.name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// takeRemotely has another node hold key.
func (m *advisoryManager) takeRemotely(key string) (release func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	free := make(chan struct{})
	m.remote[key] = free
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.remote, key)
		close(free)
	}
}

func (m *advisoryManager) awaitWaiting(t *testing.T, n int) {
	t.Helper()
	require.Eventually(t, func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.waiting == n
	}, 30*time.Second, time.Millisecond)
}

const advisoryCode = `create schema al;
	create function al.locks(k int) returns int language plpgsql as $$ begin perform pg_advisory_xact_lock(k); return 1; end $$;
	create function al.keeps(k int) returns int language plpgsql as $$ begin perform pg_advisory_lock(k); return 1; end $$;
	create function al.unlocks(k int) returns bool language plpgsql as $$ begin return pg_advisory_unlock(k); end $$`

func (*advisoryManager) AdvisoryElsewhere(context.Context) ([]mtm.AdvisoryLock, error) {
	return nil, nil
}

func (*advisoryManager) ReadersElsewhere(context.Context, []mtm.TableName) []mtm.LockOwner {
	return nil
}

// withAdvisoryLocks starts a gateway whose advisory locks are cluster-wide while on is true.
func withAdvisoryLocks(t *testing.T) (h *harness, m *advisoryManager, on *atomic.Bool) {
	m, on = newAdvisoryManager(), &atomic.Bool{}
	on.Store(true)
	h = start(t, func(c *Config) {
		c.Locks, c.OtherLocks, c.ClusterLocks = m, m, on.Load
	})
	h.run(t, advisoryCode, "drop schema al cascade")
	fresh(t, h)
	return h, m, on
}

// TestAdvisoryLocksEndWithTheLocalOnes: after each statement the cluster's locks are those behind "=>". "!" marks one that fails.
func TestAdvisoryLocksEndWithTheLocalOnes(t *testing.T) {
	h, m, _ := withAdvisoryLocks(t)
	const write = "insert into t values (1, 'x') on conflict (id) do update set v = 'y'"
	for name, script := range map[string]string{
		"counted":         "select pg_advisory_lock(1) => 1|select pg_try_advisory_lock(1) => 1|select pg_advisory_unlock(1) => 1|select pg_advisory_unlock(1) =>",
		"forms":           `select pg_catalog.pg_advisory_lock(-1, -2), "pg_advisory_lock_shared"(-5000000000) => -1,-2 -5000000000s|select pg_advisory_unlock_all() =>`,
		"both modes":      "select pg_advisory_lock_shared(1) => 1s|select from PG_ADVISORY_LOCK(1) => 1 1s|select pg_advisory_unlock_shared(1) => 1|discard all =>",
		"autocommit":      "select pg_advisory_xact_lock(1) =>|insert into t select 2, 'x' where pg_try_advisory_xact_lock(1) on conflict do nothing =>",
		"commit":          "begin =>|select pg_advisory_xact_lock(1) => 1|commit =>|begin =>|select pg_advisory_xact_lock_shared(1, 2) => 1,2s|" + write + " => 1,2s|commit =>",
		"chain":           "begin =>|select pg_advisory_xact_lock(1) => 1|commit and chain =>|select pg_advisory_xact_lock(2) => 2|" + write + " => 2|commit and chain =>|rollback =>",
		"savepoint":       "begin =>|select pg_advisory_xact_lock(1) => 1|savepoint s => 1|select pg_advisory_xact_lock(2), pg_advisory_lock(3) => 1 2 3|rollback to s => 1 3|rollback => 3|discard all =>",
		"error":           "begin =>|select pg_advisory_xact_lock(1) => 1|savepoint s => 1|select pg_advisory_xact_lock(2) => 1 2|!select 1/0 => 1|rollback =>",
		"failed prepare":  "begin =>|select pg_advisory_xact_lock(1) => 1|insert into child values (1, 77) => 1|!commit =>",
		"both levels":     "select pg_advisory_lock(1) => 1|begin => 1|select pg_advisory_xact_lock(1) => 1|select pg_advisory_unlock(1) => 1|commit =>",
		"held open":       "select pg_advisory_lock(1) => 1|begin => 1|select pg_advisory_xact_lock(1), pg_advisory_xact_lock(2) => 1 2|" + write + " => 1 2|commit => 1|discard all =>",
		"hidden unlock":   "select pg_advisory_lock(1) => 1|select al.unlocks(1) =>",
		"behind our Sync": "select pg_advisory_lock(1) => 1|select pg_sleep(0.05), al.unlocks(1), (select count(*) from pg_prepared_statements) =>",
		"SQL PREPARE":     "prepare p (int) as select pg_advisory_lock($1) =>|execute p (4) => 4|select pg_advisory_unlock(4) =>",
		"runs once":       "select pg_advisory_lock(1), pg_catalog.query_to_xml('select writes()', true, true, '') => 1|select pg_advisory_unlock(1) =>",
	} {
		for _, extended := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", extended), func(t *testing.T) {
				conn := h.connect(t, pgx.QueryExecModeExec).PgConn()
				for line := range strings.SplitSeq(script, "|") {
					sql, want, _ := strings.Cut(line, " =>")
					sql, fails := strings.CutPrefix(sql, "!")
					var err error
					if extended {
						err = conn.ExecParams(bg, sql, nil, nil, nil, nil).Read().Err
					} else {
						_, err = conn.Exec(bg, sql).ReadAll()
					}
					require.Equal(t, fails, err != nil, "%s: %v", sql, err)
					require.Equal(t, strings.TrimSpace(want), m.holds(), sql)
				}
				require.Zero(t, h.direct(t, "select count(*) from pg_locks where locktype = 'advisory'"))
			})
		}
	}
}

func TestAdvisoryLockWaitsForAnotherNode(t *testing.T) {
	h, m, _ := withAdvisoryLocks(t)
	conn := listening(t, h.url("postgres"), func(n *pgconn.Notice) { t.Errorf("the client saw %q", n.Message) })
	release := m.takeRemotely("2")

	rows, _ := conn.Query(bg, "select i from generate_series(1, $1::int) i where pg_try_advisory_xact_lock(i)", 3)
	got, err := pgx.CollectRows(rows, pgx.RowTo[int])
	require.NoError(t, err)
	require.Equal(t, []int{1, 3}, got)

	for setting, want := range map[string]string{"lock_timeout": "55P03", "statement_timeout": "57014"} {
		require.Equal(t, want, code(execIn(conn)("set local "+setting+" = '50ms'; select pg_advisory_lock(2)")))
		m.awaitWaiting(t, 0)
	}
	done := later(conn, "select pg_advisory_lock($1)", 2)
	m.awaitWaiting(t, 1)
	require.NoError(t, conn.PgConn().CancelRequest(bg))
	require.Equal(t, "57014", code(<-done))
	require.Empty(t, m.holds())

	done = later(conn, "select pg_advisory_lock($1)", 2)
	m.awaitWaiting(t, 1)
	mustExec(t, direct(t))("select pg_advisory_xact_lock(2)") // as the holder's applier does
	release()
	require.NoError(t, <-done)
	require.Equal(t, "2", m.holds())
	require.True(t, h.KeepsAdvisoryLocks(int32(conn.PgConn().PID())))

	release = m.takeRemotely("2") // the manager makes it wait, too
	second := later(h.connect(t, pgx.QueryExecModeExec), "select pg_advisory_xact_lock(2)")
	require.Eventually(t, func() bool {
		return h.direct(t, "select count(*) from pg_locks where locktype = 'advisory' and objid = 2 and mode = 'ExclusiveLock' and not granted") == 1
	}, 30*time.Second, time.Millisecond, "a waiter on the holder's node shows in pg_locks")
	require.NoError(t, conn.Close(bg))
	release()
	require.NoError(t, <-second)
	require.Eventually(t, func() bool { return m.holds() == "" }, 30*time.Second, time.Millisecond)
}

func TestAdvisoryCallsLookUnchanged(t *testing.T) {
	h, m, on := withAdvisoryLocks(t)
	for _, mode := range modes {
		conn := h.connect(t, mode)
		rows, err := conn.Query(bg, "select pg_advisory_xact_lock($1), pg_try_advisory_lock(null), pg_advisory_unlock(9)", 1)
		require.NoError(t, err)
		require.True(t, rows.Next())
		require.Equal(t, "pg_advisory_xact_lock", rows.FieldDescriptions()[0].Name)
		require.NotNil(t, rows.RawValues()[0])
		require.Nil(t, rows.RawValues()[1])
		rows.Close()
		require.NoError(t, rows.Err())

		const wrong = "select pg_advisory_lock(1), missing"
		_, err = conn.Prepare(bg, "", wrong)
		for _, err := range []error{err, execIn(conn)(wrong)} {
			var told *pgconn.PgError
			require.ErrorAs(t, err, &told)
			require.EqualValues(t, strings.Index(wrong, "missing")+1, told.Position)
		}
	}
	conn := h.connect(t, pgx.QueryExecModeExec)
	m.mu.Lock()
	m.refuse = &mtm.Error{Code: mtm.CodeNotSupported, Msg: "a node is too old"}
	m.mu.Unlock()
	require.ErrorContains(t, execIn(conn)("select pg_advisory_lock(1)"), "a node is too old")
	on.Store(false)
	mustExec(t, conn)("select pg_advisory_lock(1); select pg_advisory_unlock(1)")
}

func TestSessionLocksAreNotTakenTwiceByARetry(t *testing.T) {
	h, m, _ := withAdvisoryLocks(t)
	conn := h.connect(t, pgx.QueryExecModeExec)
	lose := func() {
		h.fake.mu.Lock()
		defer h.fake.mu.Unlock()
		h.fake.conflict = 1
	}
	lose()
	mustExec(t, conn)("insert into t select 1, 'x' where pg_try_advisory_xact_lock(1)")
	m.mu.Lock()
	after := m.after
	m.mu.Unlock()
	require.Equal(t, h.LastGID(int32(conn.PgConn().PID())), after, "the next holder must see that commit")
	lose()
	require.Equal(t, "40001", code(execIn(conn)("insert into t select 2, 'x' where pg_try_advisory_lock(2)")))
	mustExec(t, conn)("select pg_advisory_unlock(2)")
	require.Empty(t, m.holds())
}

func TestSessionThatLostItsLocksCommitsNothing(t *testing.T) {
	h, m, _ := withAdvisoryLocks(t)
	conn, other := h.connect(t, pgx.QueryExecModeExec), h.connect(t, pgx.QueryExecModeExec)
	mustExec(t, conn)("select pg_advisory_lock(1); begin; insert into t values (1, 'x')")
	h.LocksLost(int32(conn.PgConn().PID()))
	require.Error(t, execIn(conn)("commit"))
	mustExec(t, other)("select pg_advisory_xact_lock(1)")
	require.Zero(t, h.direct(t, "select count(*) from t"))
	require.Eventually(t, func() bool { return m.holds() == "" }, 30*time.Second, time.Millisecond)
}

func TestTransactionsCarryTheirAdvisoryLocks(t *testing.T) {
	h, _, _ := withAdvisoryLocks(t)
	h.run(t, "select pg_create_logical_replication_slot('advisory', 'test_decoding', false, true)", "select pg_drop_replication_slot('advisory')")
	stream := direct(t)
	carried := func(h *harness, script string) string {
		require.NoError(t, h.play(t, script, false))
		var keys string
		require.NoError(t, stream.QueryRow(bg, `select coalesce(string_agg(l ->> 'objid' || left(l ->> 'mode', 1), ' ' order by l ->> 'objid'), '')
			from pg_logical_slot_get_changes('advisory', null, null), json_array_elements(substring(data from '\{.*')::json -> 'advisory') l
			where data like 'message:%mtm.footprint%'`).Scan(&keys))
		return keys
	}
	const write = "insert into t values (1, 'x') on conflict (id) do update set v = 'y'"
	for script, want := range map[string]string{
		write: "",
		"select pg_advisory_lock_shared(1)|" + write + "|" + write:             "1S 1S",
		"select pg_advisory_lock(1)|select pg_advisory_unlock(1)|" + write:     "",
		"begin|select pg_advisory_xact_lock(2), al.locks(3)|" + write + "|end": "2E 3E",
		"select al.keeps(4)|" + write:                                          "4E",
		"do $$ begin perform pg_advisory_xact_lock(5); " + write + "; end $$":  "5E",
	} {
		require.Equal(t, want, carried(h, script), script)
	}
	mustExec(t, stream)(`create table al.fired (a int);
		create function al.fires() returns trigger language plpgsql as $$ begin perform al.locks(new.a); return new; end $$;
		create constraint trigger fires after insert on al.fired initially deferred for each row execute function al.fires()`)
	h = start(t, func(c *Config) { c.ClusterLocks = func() bool { return true } })
	for range 2 { // the second time with PREPARE TRANSACTION in the same write
		require.Equal(t, "6E", carried(h, "insert into al.fired values (6)"))
	}
}

// TestAdvisoryWaiterEndsWithoutItsGateway: nobody would ever answer it, and it would keep its other locks.
func TestAdvisoryWaiterEndsWithoutItsGateway(t *testing.T) {
	h, _, _ := withAdvisoryLocks(t)
	r := dialRaw(t, fmt.Sprint("127.0.0.1:", pg.Port)).login()
	r.send(&pgproto3.Query{String: "set mtm.gateway = on; select mtm.pg_advisory_lock(1)"})
	waiters := func(n int) func() bool {
		return func() bool {
			return h.direct(t, "select count(*) from pg_stat_activity where query like 'set mtm.gateway%'") == n
		}
	}
	require.Eventually(t, waiters(1), 30*time.Second, 10*time.Millisecond)
	for {
		m, err := r.Receive()
		require.NoError(t, err)
		if _, asks := m.(*pgproto3.NoticeResponse); asks {
			break
		}
	}
	require.NoError(t, r.Close())
	require.Eventually(t, waiters(0), 30*time.Second, 10*time.Millisecond)
}

func TestAdvisoryWaiterDoesNotQueueBehindAPreparedTransaction(t *testing.T) {
	h, m, _ := withAdvisoryLocks(t)
	applier := mustExec(t, direct(t))
	applier("begin; select pg_advisory_xact_lock(2); prepare transaction 'applied'")
	release := m.takeRemotely("2")
	done := later(h.connect(t, pgx.QueryExecModeExec), "select pg_advisory_xact_lock(2)")
	m.awaitWaiting(t, 1)
	require.Never(t, func() bool {
		return h.direct(t, "select count(*) from pg_locks where locktype = 'advisory' and not granted") > 0
	}, 200*time.Millisecond, 10*time.Millisecond, "it would be in the way of the holder's next transaction")
	applier("commit prepared 'applied'")
	release()
	require.NoError(t, <-done)
}

func TestSessionWithoutAdvisoryLocksIsOrdinaryAgain(t *testing.T) {
	h, _, _ := withAdvisoryLocks(t)
	conn := h.connect(t, pgx.QueryExecModeExec)
	for _, step := range []struct {
		sql   string
		keeps bool
	}{
		{"select pg_advisory_lock(1)", true}, {"select pg_advisory_unlock(1)", false},
		{"select al.keeps(1), al.keeps(2)", true}, {"select al.unlocks(1)", true}, {"discard all", false},
	} {
		mustExec(t, conn)(step.sql)
		require.Equal(t, step.keeps, h.KeepsAdvisoryLocks(int32(conn.PgConn().PID())), step.sql)
	}
}
