package scenario

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/lock"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/testcluster"
)

// TestApplicationsRelyOnLocks runs what applications build on locks, on all nodes at once.
func TestApplicationsRelyOnLocks(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	t.Run("goose", func(t *testing.T) { gooseOnAllNodes(t, c.For(t)) })
	t.Run("mutual exclusion and write skew", func(t *testing.T) { guardsNeedTheSetting(t, c.For(t)) })
	c.RequireEqual()
}

// deployment is the text of goose's migrations. Each fails, or shows in the data, if it runs twice.
var deployment = []string{
	"CREATE TABLE invoices (id bigserial PRIMARY KEY, customer int REFERENCES customers);",
	"ALTER TABLE customers ADD credit int NOT NULL DEFAULT 0;\nALTER TABLE customers ADD CHECK (credit >= 0);",
	"UPDATE customers SET credit = credit + 100;",
	"CREATE INDEX customers_credit ON customers (credit);",
	"-- +goose NO TRANSACTION\nCREATE INDEX CONCURRENTLY customers_visits ON customers (visits);",
	"INSERT INTO invoices (customer) SELECT id FROM customers WHERE id <= 10;",
}

const customersPerNode = 1000

// gooseOnAllNodes starts goose, with its session lock, through every gateway, while each node updates the table that it migrates.
func gooseOnAllNodes(t *testing.T, c *testcluster.Cluster) {
	db, nodes := c.Node(1).Connect(), c.Nodes()
	execSQL(t, db, "CREATE TABLE customers (id int PRIMARY KEY, visits int NOT NULL DEFAULT 0)")
	execSQL(t, db, "INSERT INTO customers SELECT generate_series(1, $1::int)", len(nodes)*customersPerNode)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	var writers, tools errgroup.Group
	defer func() { cancel(); _ = writers.Wait() }() // its error is checked below
	var deployed atomic.Bool
	var visits atomic.Int64
	for i, n := range nodes {
		writer := n.Connect()
		writers.Go(func() error {
			for !deployed.Load() {
				id := 1 + i*customersPerNode + rand.IntN(customersPerNode)
				if _, err := writer.Exec(ctx, "UPDATE customers SET visits = visits + 1 WHERE id = $1", id); err != nil {
					return fmt.Errorf("writer on node %d: %w: %s", n.ID, err, detailOf(err))
				}
				visits.Add(1)
				<-time.After(20 * time.Millisecond) // pacing
			}
			return nil
		})
	}
	applied := make([][]int64, len(nodes))
	for i, n := range nodes {
		tool := newGoose(t, n)
		tools.Go(func() error {
			results, err := tool.Up(ctx)
			if err != nil {
				return fmt.Errorf("goose on node %d: %w: %s", n.ID, err, detailOf(err))
			}
			for _, r := range results {
				applied[i] = append(applied[i], r.Source.Version)
			}
			return nil
		})
	}
	err := tools.Wait()
	deployed.Store(true)
	require.NoError(t, err)
	require.NoError(t, writers.Wait())

	t.Logf("applied by node: %v, beside %d updates", applied, visits.Load())
	versions := []int64{1, 2, 3, 4, 5, 6}
	require.ElementsMatch(t, versions, slices.Concat(applied...))
	require.Positive(t, visits.Load())
	for _, n := range nodes {
		db := n.Connect()
		require.Equal(t, versions, one[[]int64](t, db, "SELECT array_agg(version_id ORDER BY version_id) FROM goose_db_version WHERE version_id > 0"))
		require.Equal(t, visits.Load(), one[int64](t, db, "SELECT sum(visits) FROM customers WHERE credit = 100"))
		require.Equal(t, 10, one[int](t, db, "SELECT count(*) FROM invoices"))
		require.Equal(t, 3, one[int](t, db, "SELECT count(*) FROM pg_index WHERE indrelid = 'customers'::regclass AND indisvalid"))
	}
}

func newGoose(t *testing.T, n *testcluster.Node) *goose.Provider {
	files := fstest.MapFS{}
	for i, text := range deployment {
		files[fmt.Sprintf("%d_step.sql", i+1)] = &fstest.MapFile{Data: []byte("-- +goose Up\n" + text + "\n")}
	}
	config, err := pgx.ParseConfig(n.URL())
	require.NoError(t, err)
	db := sql.OpenDB(stdlib.GetConnector(*config))
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	locker, err := lock.NewPostgresSessionLocker(lock.WithLockTimeout(1, 300)) // it tries each second, not every fifth
	require.NoError(t, err)
	tool, err := goose.NewProvider(goose.DialectPostgres, db, files, goose.WithSessionLocker(locker))
	require.NoError(t, err)
	return tool
}
