package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// restartSchema has a trigger that keeps a commit with slow = true in progress for longer than an unplanned switch waits.
const restartSchema = `CREATE TABLE work (client int, n int, slow bool, PRIMARY KEY (client, n));
CREATE FUNCTION linger() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.45); RETURN NULL; END';
CREATE CONSTRAINT TRIGGER linger AFTER INSERT ON work DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.slow) EXECUTE FUNCTION linger()`

// restartLoad is clients that reconnect by a multi-host string, and never conflict. Only BEGIN may fail.
type restartLoad struct {
	t       *testing.T
	commits []*atomic.Int64
	end     func()

	mu       sync.Mutex
	failures []error
}

// multiHost lists all gateways, beginning with that of node first.
func multiHost(m *recipe, first int) string {
	nodes := m.c.Dev().Info(m.t.Context()).Nodes
	var hosts, ports []string
	for i := range nodes {
		hosts, ports = append(hosts, "127.0.0.1"), append(ports, m.port(nodes[(first-1+i)%len(nodes)].URL))
	}
	return fmt.Sprintf("host=%s port=%s user=postgres dbname=postgres sslmode=disable", strings.Join(hosts, ","), strings.Join(ports, ","))
}

// startRestartLoad starts three clients for each node: a quick one, one with slow commits, and one that is routed to the leader.
func startRestartLoad(m *recipe) *restartLoad {
	m.c.Node(1).Psql(restartSchema)
	l := &restartLoad{t: m.t}
	ctx, cancel := context.WithCancel(m.t.Context())
	var clients sync.WaitGroup
	l.end = func() { cancel(); clients.Wait() }
	m.t.Cleanup(l.end)
	for _, n := range m.c.Nodes() {
		for kind, options := range []string{"", "", " options='-c mtm.route=leader'"} {
			id, count, conninfo := len(l.commits), &atomic.Int64{}, multiHost(m, n.ID)+options
			l.commits = append(l.commits, count)
			clients.Go(func() {
				for ctx.Err() == nil {
					if err := l.session(ctx, conninfo, id, kind == 1, count); err != nil {
						l.mu.Lock()
						l.failures = append(l.failures, fmt.Errorf("client %d at %s: %w", id, time.Now().Format(time.TimeOnly+".000"), err))
						l.mu.Unlock()
						return
					}
				}
			})
		}
	}
	l.awaitCommits()
	return l
}

// session runs a few transactions, so that clients return to a node that is back.
func (l *restartLoad) session(until context.Context, conninfo string, id int, slow bool, count *atomic.Int64) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(until), 2*time.Minute)
	defer cancel()
	conn, err := pgx.Connect(ctx, conninfo)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	for i := 0; i < 5 && until.Err() == nil; i++ {
		if _, err := conn.Exec(ctx, "BEGIN"); err != nil {
			return nil //nolint:nilerr // a drain ends sessions between transactions
		}
		_, err := conn.Exec(ctx, "SELECT pg_sleep(0.2)")
		if err == nil {
			_, err = conn.Exec(ctx, "INSERT INTO work VALUES ($1, $2, $3)", id, count.Load(), slow)
		}
		if err == nil {
			_, err = conn.Exec(ctx, "COMMIT")
		}
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
			return fmt.Errorf("%w: %s", err, pg.Detail)
		} else if err != nil {
			return err
		}
		count.Add(1)
	}
	return nil
}

// awaitCommits waits until every client has committed again. No transaction may have failed.
func (l *restartLoad) awaitCommits() {
	l.t.Helper()
	var before []int64
	for _, count := range l.commits {
		before = append(before, count.Load())
	}
	for i, count := range l.commits {
		require.Eventually(l.t, func() bool { return count.Load() > before[i] || l.failure() != nil }, 2*time.Minute, 10*time.Millisecond)
	}
	require.NoError(l.t, l.failure())
}

func (l *restartLoad) failure() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return errors.Join(l.failures...)
}

// finish ends the load. n must have exactly the commits that were acknowledged.
func (l *restartLoad) finish(n *testcluster.Node) {
	l.t.Helper()
	l.awaitCommits()
	l.end()
	require.NoError(l.t, l.failure())
	var sum, rows int64
	for _, count := range l.commits {
		sum += count.Load()
	}
	require.NoError(l.t, n.Connect().QueryRow(l.t.Context(), "SELECT count(*) FROM work").Scan(&rows))
	require.Equal(l.t, sum, rows)
}
