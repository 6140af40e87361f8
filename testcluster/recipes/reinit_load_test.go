package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
)

const copyPatience = 2 * time.Minute

// ticketSchema draws from a sequence in each of three ways: as the owner of a column, in a default, and by the application.
const ticketSchema = `CREATE SEQUENCE shared; CREATE SEQUENCE loose;
	CREATE TABLE tickets (id bigserial PRIMARY KEY, by_default bigint UNIQUE DEFAULT nextval('shared'), node int)`

// ticketLoad inserts through every gateway that serves, and remembers what was acknowledged.
type ticketLoad struct {
	t    *testing.T
	c    *testcluster.Cluster
	stop func()

	awaited atomic.Bool

	mu     sync.Mutex
	acked  []int64
	byNode map[int]int
}

func startTickets(t *testing.T, c *testcluster.Cluster) *ticketLoad {
	c.Node(1).Psql(ticketSchema)
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	l := &ticketLoad{t: t, c: c, byNode: map[int]int{}, stop: func() { cancel(); writers.Wait() }}
	t.Cleanup(l.stop)
	for _, n := range c.Nodes() {
		url := n.URL()
		writers.Go(func() {
			for ctx.Err() == nil {
				err := l.session(ctx, url, n.ID)
				if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "23505" {
					t.Errorf("node %d has issued a value again: %v: %s", n.ID, err, pg.Detail)
					return
				}
				l.pause()
			}
		})
	}
	l.awaitAll()
	return l
}

func (l *ticketLoad) session(ctx context.Context, url string, node int) error {
	db, err := pgx.Connect(ctx, url)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close(ctx) }()
	for {
		var id int64
		if err := db.QueryRow(ctx, "INSERT INTO tickets (node) VALUES ($1) RETURNING id", node).Scan(&id); err != nil {
			return err
		}
		l.mu.Lock()
		l.acked = append(l.acked, id)
		l.byNode[node]++
		l.mu.Unlock()
		l.pause()
	}
}

// pause paces a writer. It is brief only while the test waits for commits, so that copies and restarts get the processors.
func (l *ticketLoad) pause() {
	for range testsize.Of(10, 2) {
		if <-time.After(50 * time.Millisecond); l.awaited.Load() {
			return
		}
	}
}

func (l *ticketLoad) count(node int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byNode[node]
}

// await waits for further commits on these nodes.
func (l *ticketLoad) await(ids ...int) {
	l.t.Helper()
	l.awaited.Store(true)
	defer l.awaited.Store(false)
	for _, id := range ids {
		before := l.count(id)
		require.Eventually(l.t, func() bool { return l.count(id) >= before+3 || l.t.Failed() }, copyPatience, 10*time.Millisecond, "commits on node %d", id)
		require.False(l.t, l.t.Failed())
	}
}

func (l *ticketLoad) awaitAll() {
	l.t.Helper()
	l.await(l.c.Dev().IDs()...)
}

// finish ends the load, and requires every acknowledged row on every node.
func (l *ticketLoad) finish() {
	l.t.Helper()
	l.awaitAll()
	l.stop()
	l.c.WaitOnline()
	for _, n := range l.c.Nodes() {
		var found int
		require.NoError(l.t, n.Connect().QueryRow(l.t.Context(), "SELECT count(*) FROM tickets WHERE id = ANY ($1)", l.acked).Scan(&found))
		require.Equal(l.t, len(l.acked), found, "acknowledged rows on node %d", n.ID)
	}
}

// runAhead takes a node's sequences far beyond those of the others, and gives the last value of the one that no column shows.
func (l *ticketLoad) runAhead(id int) (loose int64) {
	l.t.Helper()
	query := fmt.Sprintf(`WITH drawn AS (INSERT INTO tickets (node) SELECT %d FROM generate_series(1, 3000))
		SELECT max(nextval('loose')) FROM generate_series(1, 3000)`, id)
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		db, err := l.c.Node(id).ConnectErr(l.t.Context())
		require.NoError(t, err)
		defer func() { _ = db.Close(l.t.Context()) }()
		require.NoError(t, db.QueryRow(l.t.Context(), query).Scan(&loose))
	}, copyPatience, 100*time.Millisecond)
	return loose
}

// requireBeyond requires that a node continues after a result of runAhead.
func (l *ticketLoad) requireBeyond(id int, loose int64) {
	l.t.Helper()
	var next int64
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		db, err := l.c.Node(id).ConnectErr(l.t.Context())
		require.NoError(t, err)
		defer func() { _ = db.Close(l.t.Context()) }()
		require.NoError(t, db.QueryRow(l.t.Context(), "SELECT nextval('loose')").Scan(&next))
	}, copyPatience, 100*time.Millisecond)
	require.Greater(l.t, next, loose, "a sequence that only the application uses")
}

// keepRestarting starts a node's mtmd whenever it does not run, as systemd does, until the result is called.
func keepRestarting(t *testing.T, c *testcluster.Cluster, id int) (stop func()) {
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			if err := c.Dev().LaunchMtmd(context.WithoutCancel(t.Context()), id); err != nil {
				t.Errorf("start mtmd of node %d: %v", id, err)
			}
			select {
			case <-done:
				return
			case <-time.After(time.Second):
			}
		}
	})
	stop = sync.OnceFunc(func() { close(done); running.Wait() })
	t.Cleanup(stop)
	return stop
}
