package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// forcedReport is part of what force-quorum prints as JSON.
type forcedReport struct {
	Drop      []int    `json:"drop"`
	MayBeLost []string `json:"may_be_lost"`
	Nodes     []struct {
		Member, Behind bool
	} `json:"nodes"`
	InDoubt []struct {
		GID, Outcome, Reason string
	} `json:"in_doubt"`
	Serving bool `json:"serving"`
}

func forceQuorumJSON(m *recipe, flags string) (r forcedReport) {
	m.t.Helper()
	require.NoError(m.t, json.Unmarshal([]byte(m.sh("mtmctl force-quorum --output json 2>/dev/null "+flags)), &r))
	return r
}

func requireForceFails(m *recipe, flags string, code int, why string) {
	m.t.Helper()
	out, got := m.try("mtmctl force-quorum " + flags)
	require.Equal(m.t, code, got, out)
	require.Contains(m.t, out, why)
}

func waitConnectedTo(n *testcluster.Node, ids ...int) {
	n.WaitFor(fmt.Sprint("connected to ", ids), func(s devcluster.Status) bool { return slices.Equal(s.Connected, ids) })
}

// ledger writes on all nodes, and remembers what was acknowledged.
type ledger struct {
	mu      sync.Mutex
	acked   []int64
	by      [3]atomic.Int64 // per node
	writers sync.WaitGroup
}

// startLedger runs two writers per node, each until its connection breaks or ctx ends.
func startLedger(ctx context.Context, c *testcluster.Cluster) *ledger {
	l := &ledger{}
	for _, n := range slices.Concat(c.Nodes(), c.Nodes()) {
		conn := n.Connect()
		l.writers.Go(func() {
			for ctx.Err() == nil && !conn.IsClosed() {
				var id int64
				if conn.QueryRow(ctx, "INSERT INTO ledger DEFAULT VALUES RETURNING id").Scan(&id) == nil {
					l.mu.Lock()
					l.acked = append(l.acked, id)
					l.mu.Unlock()
					l.by[n.ID-1].Add(1)
				}
			}
		})
	}
	return l
}

func readLedger(ctx context.Context, url string) error {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	_, err = conn.Exec(ctx, "SELECT count(*) FROM ledger")
	return err
}

// watchServing tries to read on the nodes again and again. The result ends that, and tells how often it worked.
func watchServing(ctx context.Context, nodes ...*testcluster.Node) (stop func() int64) {
	ctx, cancel := context.WithCancel(ctx)
	var served atomic.Int64
	var clients sync.WaitGroup
	for _, n := range nodes {
		url := n.URL()
		clients.Go(func() {
			again := time.NewTicker(50 * time.Millisecond)
			defer again.Stop()
			for ; ctx.Err() == nil; <-again.C {
				if readLedger(ctx, url) == nil {
					served.Add(1)
				}
			}
		})
	}
	return func() int64 {
		cancel()
		clients.Wait()
		return served.Load()
	}
}

func requireSuperseded(t *testing.T, n *testcluster.Node) {
	t.Helper()
	n.WaitFor("superseded", func(s devcluster.Status) bool { return mtm.Epoch(s.GenNum) > 0 })
	url := n.URL()
	require.Eventually(t, func() bool {
		refusal, ok := errors.AsType[*pgconn.PgError](readLedger(t.Context(), url))
		return ok && refusal.Code == "57P03" && strings.Contains(refusal.Detail, "force-quorum")
	}, time.Minute, 20*time.Millisecond)
}

func TestRecoverFromALostMajority(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{})
	m := openRecipe(t, c, "Recover from a lost majority")
	survivor := c.Node(1)
	survivor.Psql("SET mtm.sequence_mode = block; CREATE TABLE ledger (id bigserial PRIMARY KEY)")
	m.sh("mtmctl cluster-locks on; mtmctl switchover 2")
	_, err := c.Node(2).Connect().Exec(t.Context(), "SELECT pg_advisory_lock(7)")
	require.NoError(t, err)
	requireForceFails(m, "--keep 1 --dry-run", 4, "a majority of {1,2,3}")

	ctx, stopLoad := context.WithCancel(t.Context())
	defer stopLoad()
	load := startLedger(ctx, c)
	require.Eventually(t, func() bool { return min(load.by[0].Load(), load.by[1].Load(), load.by[2].Load()) >= 10 }, 2*time.Minute, 10*time.Millisecond)
	seen := load.by[0].Load() // a busy machine may have had node 1 excluded: one that commits is a member
	require.Eventually(t, func() bool { return load.by[0].Load() > seen }, 2*time.Minute, time.Millisecond)
	require.NoError(t, c.Dev().KillMany(t.Context(), devcluster.Both, 2, 3))
	waitConnectedTo(survivor, 1)
	stopLoad()
	load.writers.Wait()

	c.Node(2).LaunchMtmd() // as after a power cut, while its PostgreSQL recovers
	require.Eventually(t, func() bool {
		out, code := m.try("mtmctl force-quorum --keep 1 --dry-run")
		return code == 4 && strings.Contains(out, "nodes {2} are alive")
	}, time.Minute, 100*time.Millisecond)
	c.Node(2).KillMtmd()
	requireForceFails(m, "--keep 1,2 --yes", 3, "kept node 2")
	requireForceFails(m, "--keep 1", 7, "not confirmed")
	require.Contains(t, m.next(), "All that nodes {2,3} committed")
	plan := forceQuorumJSON(m, "--keep 1 --dry-run")
	require.Equal(t, []int{2, 3}, plan.Drop)
	require.Zero(t, mtm.Epoch(survivor.Status().GenNum))
	m.answer = "yes\n"
	require.Contains(t, m.next(), "Nodes {1} serve")
	require.True(t, forceQuorumJSON(m, "--keep 1").Serving, "it may be repeated")

	conn := survivor.Connect()
	var kept, prepared int
	require.NoError(t, conn.QueryRow(t.Context(), "SELECT count(*), (SELECT count(*) FROM pg_prepared_xacts WHERE gid !~ '^mtm-1-1000000000-') FROM ledger WHERE id = ANY($1)",
		load.acked).Scan(&kept, &prepared))
	require.Equal(t, len(load.acked), kept, "acknowledged commits")
	require.Zero(t, prepared)
	for _, doubt := range plan.InDoubt {
		require.Contains(t, m.sh("mtmctl outcome "+doubt.GID), doubt.Outcome)
	}
	// The lost node's lock is free, new sequence ranges are allocated, and the leader is replaced.
	survivor.Psql("SELECT pg_advisory_lock(7); INSERT INTO ledger SELECT FROM generate_series(1, 300)")
	m.sh(`PGOPTIONS='-c mtm.route=leader' psql -h db1 -p 5433 -c 'INSERT INTO ledger DEFAULT VALUES'`)

	// Both return together, a majority of the old cluster. They remember, also out of the survivor's reach.
	returned := []*testcluster.Node{c.Node(2), c.Node(3)}
	for _, n := range returned {
		n.StartPostgres()
	}
	served := watchServing(t.Context(), returned...)
	for _, apart := range []bool{false, true} {
		if apart {
			require.NoError(t, c.Dev().KillMany(t.Context(), devcluster.Mtmd, 2, 3))
			c.Reject("1/2,3")
		}
		for _, n := range returned {
			n.LaunchMtmd()
		}
		for _, n := range returned {
			requireSuperseded(t, n)
		}
	}
	require.Zero(t, served(), "reads on the nodes that have returned")
	c.Heal()

	m.answer = "yes\n"
	m.next()
	c.Node(3).Psql("INSERT INTO ledger DEFAULT VALUES")
	m.verify()
}

// loseTheWinner has node 1 commit alone, and then die. Node 2 runs.
func loseTheWinner(t *testing.T) *testcluster.Cluster {
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, Referee: true})
	c.Node(1).Psql("CREATE TABLE ledger (id int PRIMARY KEY); INSERT INTO ledger VALUES (1)")
	waitForReferee(t, c, "cleared", func(s refereeState) bool { return s.Status == "idle" })
	c.Node(2).KillMtmd()
	c.Node(1).WaitFor("alone", func(s devcluster.Status) bool {
		return slices.Equal(s.GenMembersOnline, []int{1}) && len(s.GenMembers) == 1
	})
	c.Node(1).Psql("INSERT INTO ledger VALUES (2)")
	requireForceFails(openShell(t, c), "--keep 1 --dry-run", 4, "holds the referee's grant")
	c.Node(1).KillMtmd()
	return c
}

type refereeState struct {
	Status  string `json:"status"`
	Cleared uint64 `json:"cleared_gen"`
}

func waitForReferee(t *testing.T, c *testcluster.Cluster, what string, ok func(refereeState) bool) {
	t.Helper()
	require.Eventually(t, func() bool {
		var s refereeState
		status, err := c.Dev().RefereeStatus(t.Context())
		return err == nil && json.Unmarshal(status.Raw, &s) == nil && ok(s)
	}, time.Minute, 20*time.Millisecond, what)
}

// requireWinnerRefused lets the winner return within reach of the referee only, once that knows.
func requireWinnerRefused(t *testing.T, c *testcluster.Cluster) {
	waitForReferee(t, c, "told", func(s refereeState) bool { return mtm.Epoch(s.Cleared) > 0 })
	c.Reject("1/2")
	served := watchServing(t.Context(), c.Node(1))
	c.Node(1).LaunchMtmd()
	requireSuperseded(t, c.Node(1))
	require.Zero(t, served(), "reads on the winner")
	c.Heal()
}

func TestRecoverFromALostWinner(t *testing.T) {
	t.Parallel()
	c := loseTheWinner(t)
	m := openRecipe(t, c, "Recover a 2+1 cluster whose winner is gone")
	loser := c.Node(2)
	loser.LaunchMtmd()
	loser.WaitFor("excluded", func(s devcluster.Status) bool { return slices.Equal(s.GenMembers, []int{1}) })
	m.answer = "yes\n"
	require.Contains(t, m.next(), "node 2 was not a member")
	loser.Psql("INSERT INTO ledger VALUES (3)")
	requireWinnerRefused(t, c)

	m.answer = "yes\n"
	m.next()
	require.Contains(t, c.Node(1).Psql("SELECT array_agg(id ORDER BY id) FROM ledger"), "{1,3}")
	m.verify()

	// The referee serves the new pair.
	gen := loser.Status().GenNum
	waitForReferee(t, c, "cleared", func(s refereeState) bool { return s.Cleared >= gen })
	loser.KillMtmd()
	c.Node(1).WaitFor("alone", func(s devcluster.Status) bool { return s.Status == "online" && len(s.GenMembers) == 1 })
}

func TestForceQuorumWithoutTheReferee(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := loseTheWinner(t)
	require.NoError(t, c.Dev().Kill(t.Context(), 0, devcluster.Referee))
	c.Node(2).LaunchMtmd()
	c.Node(2).WaitStatus("isolated")
	report := forceQuorumJSON(openShell(t, c), "--keep 2 --yes")
	require.Contains(t, report.MayBeLost[0], "if a referee let it go on alone")
	c.Node(2).Psql("INSERT INTO ledger VALUES (2)")
	require.NoError(t, c.Dev().StartNode(t.Context(), 0, devcluster.Referee))
	requireWinnerRefused(t, c)
}

// Two of four are kept. Node 2 is behind, node 1 holds a transaction in doubt, and it crashes at each step.
func TestForceQuorumIsRepeatedAfterCrashes(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 4})
	m := openShell(t, c)
	source := c.Node(1)
	source.Psql("CREATE TABLE ledger (id int PRIMARY KEY)")
	c.Node(2).StopMtmd()
	source.WaitFor("three members", func(s devcluster.Status) bool { return len(s.GenMembersOnline) == 3 && len(s.GenMembers) == 3 })
	source.Psql("INSERT INTO ledger VALUES (1)")

	// A prepared transaction of node 4 waits for the vote of node 3, whose PostgreSQL stands still.
	origin, watch := c.Node(4).Connect(), source.ConnectPg()
	c.Node(3).FreezePostgres()
	var client sync.WaitGroup
	client.Go(func() { _, _ = origin.Exec(t.Context(), "INSERT INTO ledger VALUES (2)") })
	require.Eventually(t, func() bool {
		return watch.QueryRow(t.Context(), "SELECT FROM pg_prepared_xacts").Scan() == nil
	}, time.Minute, 5*time.Millisecond)
	require.NoError(t, c.Dev().KillMany(t.Context(), devcluster.Both, 3, 4))
	client.Wait()
	c.Node(2).LaunchMtmd()
	waitConnectedTo(c.Node(2), 1, 2)
	waitConnectedTo(source, 1, 2)

	requireForceFails(m, "--keep 1 --yes", 4, "nodes {2} are alive")
	source.StopPostgres()
	waitConnectedTo(source, 1)
	requireForceFails(m, "--keep 1 --yes", 4, "its PostgreSQL must be running")
	source.StartPostgres()
	waitConnectedTo(source, 1, 2)
	waitConnectedTo(c.Node(2), 1, 2)
	plan := forceQuorumJSON(m, "--keep 1,2 --dry-run")
	require.True(t, plan.Nodes[0].Member && !plan.Nodes[1].Member && plan.Nodes[1].Behind, "%+v", plan)
	require.Len(t, plan.InDoubt, 1)
	require.Equal(t, "not_accepted", plan.InDoubt[0].Reason)

	restart := func(env ...string) {
		source.LaunchMtmd(env...)
		waitConnectedTo(source, 1, 2)
		waitConnectedTo(c.Node(2), 1, 2)
	}
	source.KillMtmd()
	for _, point := range []string{"force-sealed", "force-decided"} {
		restart("MTM_FAIL_AT=" + point)
		requireForceFails(m, "--keep 1,2 --yes", 3, "until force-quorum is run again")
		source.WaitMtmdGone()
	}
	restart()
	require.True(t, forceQuorumJSON(m, "--keep 1,2 --yes").Serving)
	c.Node(2).Psql("INSERT INTO ledger VALUES (2)")
	require.Contains(t, c.Node(2).Psql("SELECT array_agg(id ORDER BY id) FROM ledger"), "{1,2}")
	m.verify(1, 2)
}
