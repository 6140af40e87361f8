package scenario

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
	"mtm/testcluster/faults"
)

// queue is a job queue with workers on every node. Each finishes a job, records that, and adds another.
type queue struct {
	stop    atomic.Bool
	running sync.WaitGroup
	byNode  []atomic.Int64 // commits

	mu        sync.Mutex
	handedOut map[int64]int // how often a worker has got the job
	committed map[int64]int // and was told that it has finished it
	errors    map[string]int
}

const (
	queueWorkers = 2 // on each node
	takeJobSQL   = "SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"
)

func startQueue(t *testing.T, c *testcluster.Cluster) *queue {
	execAll(t, c.Node(1).Connect(), `CREATE TABLE jobs (id bigserial PRIMARY KEY); CREATE TABLE finished (job bigint, node int);
		INSERT INTO jobs SELECT FROM generate_series(1, 100)`)
	q := &queue{byNode: make([]atomic.Int64, len(c.Nodes())), handedOut: map[int64]int{}, committed: map[int64]int{}, errors: map[string]int{}}
	for _, n := range c.Nodes() {
		for range queueWorkers {
			q.running.Go(func() { q.work(n.ID, n.URL()) })
		}
	}
	t.Cleanup(q.finish)
	return q
}

func (q *queue) finish() {
	q.stop.Store(true)
	q.running.Wait()
}

func (q *queue) work(node int, url string) {
	s := session{url: url, app: "queue"}
	defer s.close()
	for !q.stop.Load() {
		if !s.open() {
			continue
		}
		job, err := finishJob(s.conn, node)
		q.mu.Lock()
		if job != 0 {
			q.handedOut[job]++
		}
		if err == nil {
			q.committed[job]++
			q.byNode[node-1].Add(1)
		} else {
			q.errors[sqlState(err)]++
		}
		q.mu.Unlock()
		s.after(err)
	}
}

// finishJob gives the job that it has got, also with an error.
func finishJob(db *pgx.Conn, node int) (job int64, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), txLimit)
	defer cancel()
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if rand.N(2) == 0 { // what follows is then undone by a savepoint
			if _, err := tx.Exec(ctx, "SET LOCAL application_name = worker"); err != nil {
				return err
			}
		}
		if err := tx.QueryRow(ctx, takeJobSQL).Scan(&job); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "WITH d AS (DELETE FROM jobs WHERE id = $1), f AS (INSERT INTO finished VALUES ($1, $2)) INSERT INTO jobs DEFAULT VALUES", job, node)
		return err
	})
	return job, err
}

// awaitJobs waits until each node has finished so many more.
func (q *queue) awaitJobs(t *testing.T, more int64) {
	for i := range q.byNode {
		want := q.byNode[i].Load() + more
		require.Eventually(t, func() bool { return q.byNode[i].Load() >= want }, 3*patience, 20*time.Millisecond, "jobs on node %d", i+1)
	}
}

func (q *queue) check(t *testing.T, c *testcluster.Cluster, undisturbed bool) {
	q.finish()
	c.RequireEqual()
	recorded := map[int64]int{}
	for _, job := range one[[]int64](t, c.Node(1).Connect(), "SELECT array_agg(job) FROM finished") {
		recorded[job]++
		require.Equal(t, 1, recorded[job], "commits of job %d", job)
	}
	for job, n := range q.committed {
		require.Equal(t, recorded[job], n, "acknowledgements of job %d", job)
	}
	again := 0
	for _, n := range q.handedOut {
		again += n - 1
	}
	t.Logf("%d jobs finished, %d handed out again; errors by SQLSTATE: %v", len(recorded), again, q.errors)
	if undisturbed {
		require.Zero(t, again, "jobs that were handed out again")
		require.Empty(t, q.errors)
	}
}

// soakQueue checks that no job is handed out twice while nothing fails, and that none is committed twice whatever does.
func soakQueue(t *testing.T, limit time.Duration, seed uint64, withFaults bool) {
	c := testcluster.Start(t, testcluster.Options{FaultDisks: withFaults, NoProxy: !withFaults})
	q := startQueue(t, c)
	round := func() { q.awaitJobs(t, testsize.Of[int64](30, 100)) }
	if withFaults {
		t.Logf("MTM_SOAK_SEED=%d", seed)
		in, err := faults.New(t.Context(), faults.Options{Dev: c.Dev(), Seed: seed, Points: failPoints(t), Log: t.Logf})
		require.NoError(t, err)
		defer func() { t.Logf("faults: %v", in.Counts()) }()
		round = func() {
			require.NoError(t, in.Strike(t.Context(), 3), logs(c))
			require.NoError(t, in.Mend(t.Context()), logs(c))
			whole(t, c)
			q.awaitJobs(t, 10)
		}
	}
	for end, rounds := time.Now().Add(limit), 0; rounds == 0 || time.Now().Before(end); rounds++ {
		round()
	}
	q.check(t, c, !withFaults)
}
