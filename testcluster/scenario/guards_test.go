package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// guard is a way to keep two sessions from taking the same ticket. A session reads the highest number and inserts the next one, so no
// rows conflict, and no key forbids a duplicate.
type guard struct {
	table  string
	before string // the transaction
	begin  string
	after  string
}

var allGuards = []guard{
	{table: "tickets_session_lock", before: "SELECT pg_advisory_lock(2901)", begin: "BEGIN", after: "SELECT pg_advisory_unlock(2901)"},
	{table: "tickets_transaction_lock", begin: "BEGIN; SELECT pg_advisory_xact_lock(2902)"},
	{table: "tickets_for_update", begin: "BEGIN; SELECT FROM ticket_office WHERE id = 1 FOR UPDATE"},
	{table: "tickets_serializable", begin: beginSerializable},
}

const (
	guardTurn = 300 * time.Millisecond // for so long all clients use the same guard
	guardHold = 20 * time.Millisecond  // at most, between a client's read and its write
)

// guards is the workload for mutual exclusion and write skew: one client on each node.
type guards struct {
	urls    []string
	stop    atomic.Bool
	running sync.WaitGroup
}

func newGuards(t testing.TB, c *testcluster.Cluster) *guards {
	g := &guards{}
	for _, n := range c.Nodes() {
		g.urls = append(g.urls, n.URL())
	}
	db := c.Node(1).Connect()
	execSQL(t, db, "CREATE TABLE ticket_office (id int PRIMARY KEY); INSERT INTO ticket_office VALUES (1)")
	for _, kind := range allGuards {
		execSQL(t, db, fmt.Sprintf("CREATE TABLE %[1]s (n int NOT NULL, node int); CREATE INDEX ON %[1]s (n)", kind.table))
	}
	return g
}

func (g *guards) start(t testing.TB) {
	g.stop.Store(false)
	for i, url := range g.urls {
		g.running.Go(func() { g.client(i+1, url) })
	}
	t.Cleanup(g.finish)
}

func (g *guards) finish() {
	g.stop.Store(true)
	g.running.Wait()
}

func (g *guards) client(node int, url string) {
	s := session{url: url, app: "guards"}
	if node > 1 { // turns on all nodes would hide a lock that fails to exclude
		s.turns = "off"
	}
	defer s.close()
	for !g.stop.Load() {
		if !s.open() {
			continue
		}
		kind := allGuards[time.Now().UnixNano()/int64(guardTurn)%int64(len(allGuards))]
		ctx, cancel := context.WithTimeout(context.Background(), txLimit)
		err := kind.takeTicket(ctx, s.conn, node)
		cancel()
		s.after(err)
		<-time.After(rand.N(2 * guardHold)) // pacing
	}
}

// takeTicket leaves db without a transaction or a lock, or closed.
func (k guard) takeTicket(ctx context.Context, db *pgx.Conn, node int) error {
	var last int
	_, err := db.Exec(ctx, k.before)
	if err == nil {
		_, err = db.Exec(ctx, k.begin)
	}
	if err == nil {
		err = db.QueryRow(ctx, "SELECT coalesce(max(n), 0) FROM "+k.table).Scan(&last)
	}
	if err == nil {
		<-time.After(rand.N(guardHold)) // what is tested: transactions that overlap
		_, err = db.Exec(ctx, "INSERT INTO "+k.table+" VALUES ($1, $2)", last+1, node)
	}
	end := "COMMIT"
	if err != nil {
		end = "ROLLBACK"
	}
	_, ended := db.Exec(ctx, end)
	if _, failed := db.Exec(ctx, k.after); failed != nil || db.PgConn().TxStatus() != 'I' {
		return errors.Join(err, ended, failed, db.Close(ctx))
	}
	return errors.Join(err, ended)
}

// tickets counts those that were taken, and lists some that were taken more than once.
func (k guard) tickets(t testing.TB, db *pgx.Conn) (taken int, duplicates []string) {
	return one[int](t, db, "SELECT count(*) FROM "+k.table), one[[]string](t, db,
		"SELECT ARRAY(SELECT n || ' on nodes ' || array_agg(node)::text FROM "+k.table+" GROUP BY n HAVING count(*) > 1 ORDER BY n LIMIT 10)")
}

// check fails if a ticket was taken twice.
func (g *guards) check(t testing.TB, c *testcluster.Cluster) {
	db := c.Node(1).ConnectPg()
	for _, kind := range allGuards {
		taken, duplicates := kind.tickets(t, db)
		require.Empty(t, duplicates, "%s: taken twice", kind.table)
		t.Logf("%s: %d", kind.table, taken)
	}
	require.NoError(t, db.Close(t.Context()))
}

// awaitTickets waits until every node has taken so many with each guard.
func (g *guards) awaitTickets(t testing.TB, c *testcluster.Cluster, each int) {
	db := c.Node(1).ConnectPg()
	for _, kind := range allGuards {
		await(t, c, kind.table, func() error {
			nodes := one[int](t, db, "SELECT count(*) FROM (SELECT FROM "+kind.table+" GROUP BY node HAVING count(*) >= $1) n", each)
			if nodes < len(g.urls) {
				return fmt.Errorf("only %d nodes have %d tickets", nodes, each)
			}
			return nil
		})
	}
}

// guardsNeedTheSetting proves that the workload can tell: each guard holds while cluster_locks is on, and fails once it is off.
func guardsNeedTheSetting(t *testing.T, c *testcluster.Cluster) {
	g := newGuards(t, c)
	g.start(t)
	g.awaitTickets(t, c, 3)
	g.finish()
	g.check(t, c)

	operate(t, c, "cluster-locks", "off")
	g.start(t)
	db := c.Node(1).ConnectPg()
	for _, kind := range allGuards {
		await(t, c, "a duplicate in "+kind.table, func() error {
			if taken, duplicates := kind.tickets(t, db); len(duplicates) == 0 {
				return fmt.Errorf("none among %d tickets", taken)
			}
			return nil
		})
	}
}
