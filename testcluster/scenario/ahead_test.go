package scenario

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/logrep/apply"
	"mtm/testcluster"
)

// aheadRows of 500 bytes make a payload that is applied while its transaction runs, with room for what PostgreSQL has not streamed yet.
const aheadRows = 5000

// largeTxn is a large transaction of node 1 on a table of its own, and what became of its early starts.
type largeTxn struct {
	t      *testing.T
	c      *testcluster.Cluster
	db     *pgx.Conn
	table  string
	before map[int]map[apply.AheadOutcome]int // by node
}

// newLargeTxn makes the table, with the row 0, and begins the transaction.
func newLargeTxn(t *testing.T, c *testcluster.Cluster, table string) *largeTxn {
	x := &largeTxn{t: t, c: c.For(t), table: table, before: map[int]map[apply.AheadOutcome]int{}}
	x.db = x.c.Node(1).Connect()
	execSQL(t, x.db, fmt.Sprintf("CREATE TABLE %[1]s (id int PRIMARY KEY, parent int REFERENCES %[1]s, v text); INSERT INTO %[1]s VALUES (0)", table))
	for _, n := range x.c.Nodes() {
		x.before[n.ID] = aheadOutcomes(t, n)
	}
	execAll(t, x.db, "BEGIN")
	return x
}

func aheadOutcomes(t *testing.T, n *testcluster.Node) map[apply.AheadOutcome]int {
	counts := map[apply.AheadOutcome]int{}
	for _, m := range regexp.MustCompile(`(?m)^mtm_apply_ahead_total\{outcome="(\w+)"\} (\d+)$`).FindAllStringSubmatch(metricsOf(t, n), -1) {
		count, err := strconv.Atoi(m[2])
		require.NoError(t, err)
		counts[apply.AheadOutcome(m[1])] = count
	}
	return counts
}

// fill is the statement that inserts the nth batch of rows.
func (x *largeTxn) fill(n int) string {
	return fmt.Sprintf("INSERT INTO %s SELECT g, 0, repeat(md5(g::text), 16) FROM generate_series(%d, %d) g", x.table, n*aheadRows+1, (n+1)*aheadRows)
}

// load changes the row 0, inserts the first batch, and waits until the nodes have applied some of it.
func (x *largeTxn) load(nodes ...int) {
	execAll(x.t, x.db, "UPDATE "+x.table+" SET v = 'large'", x.fill(0))
	for _, id := range nodes {
		x.awaitSQL(id, "rows that are not committed", "SELECT pg_relation_size($1::text) > 8192", x.table)
	}
}

func (x *largeTxn) awaitSQL(id int, what, sql string, args ...any) {
	db := x.c.Node(id).ConnectPg()
	await(x.t, x.c, fmt.Sprintf("%s on node %d", what, id), func() error {
		if !one[bool](x.t, db, sql, args...) {
			return fmt.Errorf("not yet: %s", sql)
		}
		return nil
	})
	require.NoError(x.t, db.Close(x.t.Context()))
}

// ended waits until each of the nodes has ended an early start, in one of the ways.
func (x *largeTxn) ended(nodes []int, ways ...apply.AheadOutcome) {
	for _, id := range nodes {
		await(x.t, x.c, fmt.Sprintf("the outcome %v on node %d", ways, id), func() error {
			now := aheadOutcomes(x.t, x.c.Node(id))
			for _, way := range ways {
				if now[way] > x.before[id][way] {
					return nil
				}
			}
			return fmt.Errorf("before %v, now %v", x.before[id], now)
		})
	}
}

// commit commits, and requires that every node has so many rows, and the same.
func (x *largeTxn) commit(rows int) {
	execAll(x.t, x.db, "COMMIT")
	x.requireRows(rows)
}

func (x *largeTxn) requireRows(rows int) {
	sql := "SELECT count(*) || ' ' || md5(string_agg(r::text, '' ORDER BY id)) FROM " + x.table + " r"
	want := one[string](x.t, x.c.Node(1).Connect(), sql)
	require.Regexp(x.t, fmt.Sprintf("^%d ", rows), want)
	for _, n := range x.c.Nodes()[1:] {
		require.Equal(x.t, want, one[string](x.t, n.Connect(), sql), "node %d", n.ID)
	}
}

// requireNothingLeft waits until the nodes have no open transaction of a worker, and no unfinished spill file.
func (x *largeTxn) requireNothingLeft(nodes ...int) {
	for _, id := range nodes {
		x.awaitSQL(id, "idle workers", "SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name = 'mtm_apply' AND xact_start IS NOT NULL")
		await(x.t, x.c, "the removal of spill files", func() error {
			left, err := filepath.Glob(filepath.Join(dataDir(x.c.Node(id)), "spill", "*.tmp"))
			if len(left) > 0 {
				return fmt.Errorf("left: %v", left)
			}
			return err
		})
	}
}

var aheadPeers = []int{2, 3}

func largeTxnIsAppliedWhileItRuns(t *testing.T, c *testcluster.Cluster) {
	x := newLargeTxn(t, c, "adopted")
	x.load(aheadPeers...)
	require.Equal(t, 1, one[int](t, x.c.Node(2).Connect(), "SELECT count(*) FROM adopted"), "nobody sees them")
	execSQL(t, x.c.Node(2).Connect(), "INSERT INTO adopted VALUES (-1)") // a small commit passes
	execAll(t, x.db, "UPDATE adopted SET v = 'changed' WHERE id BETWEEN 1 AND 100", "DELETE FROM adopted WHERE id BETWEEN 51 AND 150")
	x.commit(aheadRows + 2 - 100)
	x.ended(aheadPeers, apply.AheadAdopted)
}

// A writer of the same row passes the early starts, and then waits for the long work, as it does without them.
func earlyStartYieldsToAWriter(t *testing.T, c *testcluster.Cluster) {
	x := newLargeTxn(t, c, "yielded")
	x.load(aheadPeers...)
	x.awaitSQL(1, "long work", "SELECT clock_timestamp() - xact_start > '1 s' FROM pg_stat_activity WHERE pid = $1", x.db.PgConn().PID())
	written := inBackground(t, x.c.Node(2).Connect(), "UPDATE yielded SET v = v || ', then small' WHERE id = 0")
	x.ended([]int{2}, apply.AheadBlocking)
	execAll(t, x.db, "COMMIT")
	require.NoError(t, <-written)
	x.requireRows(aheadRows + 1)
	require.Equal(t, "large, then small", one[string](t, x.db, "SELECT v FROM yielded WHERE id = 0"))
}

func earlyStartEndsWithASavepoint(t *testing.T, c *testcluster.Cluster) {
	x := newLargeTxn(t, c, "taken_back")
	execAll(t, x.db, "SAVEPOINT s")
	x.load(aheadPeers...)
	execAll(t, x.db, "ROLLBACK TO s", x.fill(1))
	x.commit(aheadRows + 1)
	x.ended(aheadPeers, apply.AheadSavepoint)
}

// TestEarlyStarts: however an early start ends, the transaction has the same effect on every node.
func TestEarlyStarts(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	for i, step := range []struct {
		name string
		run  func(*largeTxn)
	}{
		{"it runs a user's code", aheadUsersCode},
		{"it is held open", aheadHeldOpen},
		{"a parent comes late", aheadLateParent},
		{"the origin rolls back", aheadRolledBack},
		{"it waits for a client", aheadBlocked},
		{"a slot is created", aheadBlocksASlot},
		{"its own LOCK NOWAIT", aheadOwnLock},
		{"its own DDL", aheadOwnDDL},
		{"DDL of another", aheadOtherDDL},
		{"its backend is terminated", aheadTerminated},
		{"too many", aheadCrowded},
		{"another member leaves", aheadNewGeneration},
		{"idle, and turned off", aheadIdleOrOff},
		{"the origin is killed", aheadOriginKilled},
	} {
		t.Run(step.name, func(t *testing.T) {
			x := newLargeTxn(t, c, fmt.Sprintf("large%d", i))
			step.run(x)
			x.requireNothingLeft(1, 2, 3)
		})
	}
	c.RequireEqual()
}

// The function of the index refuses to run as a superuser.
func aheadUsersCode(x *largeTxn) {
	execAll(x.t, x.db, "ROLLBACK", "CREATE ROLE plain", "ALTER TABLE "+x.table+" OWNER TO plain",
		`CREATE FUNCTION public.as_owner(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
		$$ BEGIN IF current_user <> 'plain' THEN RAISE 'runs as %', current_user; END IF; RETURN $1; END $$`,
		"CREATE INDEX ON "+x.table+" (public.as_owner(id))", "BEGIN", "SET LOCAL ROLE plain")
	x.load(aheadPeers...)
	x.commit(aheadRows + 1)
	x.ended(aheadPeers, apply.AheadAdopted)
}

func aheadHeldOpen(x *largeTxn) {
	x.load(aheadPeers...)
	execAll(x.t, x.db, "NOTIFY loaded", "SELECT pg_logical_emit_message(true, 'note', 'between the rows')", x.fill(1))
	x.commit(2*aheadRows + 1)
	x.ended(aheadPeers, apply.AheadAdopted)
}

func aheadLateParent(x *largeTxn) {
	execAll(x.t, x.db, "ROLLBACK", fmt.Sprintf("ALTER TABLE %[1]s ALTER CONSTRAINT %[1]s_parent_fkey INITIALLY DEFERRED", x.table),
		"BEGIN", "INSERT INTO "+x.table+" VALUES (-1, -2)")
	x.load(aheadPeers...)
	execAll(x.t, x.db, "INSERT INTO "+x.table+" VALUES (-2)")
	x.commit(aheadRows + 3)
	x.ended(aheadPeers, apply.AheadAdopted)
}

func aheadRolledBack(x *largeTxn) {
	x.load(aheadPeers...)
	execAll(x.t, x.db, "ROLLBACK")
	x.ended(aheadPeers, apply.AheadAborted)
	x.requireRows(1)
}

func aheadBlocked(x *largeTxn) {
	client := withoutTurns(x.t, x.c.Node(2).Connect())
	execAll(x.t, client, "BEGIN", "UPDATE "+x.table+" SET v = 'small'")
	x.load(3)
	x.ended([]int{2}, apply.AheadBlocked)
	execAll(x.t, client, "SELECT 'not aborted'", "ROLLBACK")
	x.commit(aheadRows + 1)
	x.ended([]int{3}, apply.AheadAdopted)
}

func aheadBlocksASlot(x *largeTxn) {
	x.load(aheadPeers...)
	execSQL(x.t, x.c.Node(2).ConnectPg(), "SELECT pg_create_logical_replication_slot('of_a_user', 'pgoutput', true)")
	x.ended([]int{2}, apply.AheadBlocking)
	x.commit(aheadRows + 1)
}

func aheadOwnLock(x *largeTxn) {
	x.load(aheadPeers...)
	execAll(x.t, x.db, "LOCK TABLE "+x.table+" NOWAIT")
	x.ended(aheadPeers, apply.AheadBlocking)
	x.commit(aheadRows + 1)
}

func aheadOwnDDL(x *largeTxn) {
	x.load(aheadPeers...)
	execAll(x.t, x.db, "CREATE TABLE own ()", x.fill(1))
	x.commit(2*aheadRows + 1)
	x.ended(aheadPeers, apply.AheadDDL)
}

func aheadOtherDDL(x *largeTxn) {
	x.load(aheadPeers...)
	execSQL(x.t, x.c.Node(2).Connect(), "CREATE TABLE other ()")
	x.ended(aheadPeers, apply.AheadDDL)
	x.commit(aheadRows + 1)
}

func aheadTerminated(x *largeTxn) {
	x.load(aheadPeers...)
	execSQL(x.t, x.c.Node(2).ConnectPg(), "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'mtm_apply' AND backend_xid IS NOT NULL")
	x.commit(aheadRows + 1)
	x.ended([]int{2}, apply.AheadFailed)
}

func aheadCrowded(x *largeTxn) {
	x.load(aheadPeers...)
	var others []*pgx.Conn
	for i := range 4 {
		others = append(others, x.c.Node(1+i%2).Connect())
		execAll(x.t, others[i], "BEGIN", x.fill(1+i))
	}
	x.ended([]int{3}, apply.AheadCrowded)
	for _, db := range others {
		execAll(x.t, db, "COMMIT")
	}
	x.commit(5*aheadRows + 1)
}

func aheadNewGeneration(x *largeTxn) {
	x.load(aheadPeers...)
	x.c.Node(3).StopMtmd()
	x.ended([]int{2}, apply.AheadGeneration)
	x.c.Node(3).StartMtmd()
	x.c.WaitOnline()
	x.commit(aheadRows + 1)
}

func aheadIdleOrOff(x *largeTxn) {
	for id, timeout := range map[int]string{2: "100ms", 3: "0s"} {
		x.c.Node(id).StopMtmd()
		x.c.Node(id).StartMtmd("MTM_APPLY_AHEAD_TIMEOUT=" + timeout)
		x.c.WaitOnline()
		x.before[id] = aheadOutcomes(x.t, x.c.Node(id))
	}
	x.load()
	x.ended([]int{2}, apply.AheadIdle)
	x.commit(aheadRows + 1)
	require.Equal(x.t, x.before[3], aheadOutcomes(x.t, x.c.Node(3)))
	for _, id := range aheadPeers {
		x.c.Node(id).StopMtmd()
		x.c.Node(id).StartMtmd()
		x.c.WaitOnline()
	}
}

func aheadOriginKilled(x *largeTxn) {
	x.load(aheadPeers...)
	x.c.Node(1).Kill()
	x.ended(aheadPeers, apply.AheadAborted, apply.AheadGeneration)
	x.requireNothingLeft(aheadPeers...)
	x.c.Node(1).Start()
	x.c.WaitOnline()
	x.requireRows(1)
}
