package scenario

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestAPrepareThatWaitsStopsNobody: a deferred foreign key waits, in PREPARE TRANSACTION, for a client who idles in his block. It gives way
// to what another node has committed, and to a new generation.
func TestAPrepareThatWaitsStopsNobody(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	execAll(t, c.Node(1).Connect(), "CREATE TABLE parent (id int PRIMARY KEY)", "CREATE TABLE acc (id int PRIMARY KEY, n int)",
		"CREATE TABLE child (parent int REFERENCES parent DEFERRABLE INITIALLY DEFERRED, id serial PRIMARY KEY)",
		"INSERT INTO parent VALUES (1)", "INSERT INTO acc VALUES (7, 0)")
	execAll(t, c.Node(1).Connect(), "BEGIN", "SELECT FROM parent WHERE id = 1 FOR UPDATE")
	db, other, pg := c.Node(1).Connect(), c.Node(2).Connect(), c.Node(1).ConnectPg()
	for _, f := range []struct {
		name string
		lose func()
	}{{"a commit", func() {}}, {"a lost node", c.Node(3).Kill}} {
		ok := t.Run(f.name, func(t *testing.T) {
			execAll(t, db, "BEGIN", "UPDATE acc SET n = 1 WHERE id = 7", "INSERT INTO child VALUES (1)")
			done := make(chan error, 1)
			go func() {
				_, err := db.Exec(context.Background(), "COMMIT")
				done <- err
			}()
			await(t, c, "a PREPARE that waits", func() error {
				if one[int](t, pg, "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE 'PREPARE%'") == 0 {
					return errors.New("there is none")
				}
				return nil
			})
			f.lose()
			began := time.Now()
			await(t, c, "a commit on node 2", func() error {
				ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
				defer cancel()
				_, err := other.Exec(ctx, "UPDATE acc SET n = n + 10 WHERE id = 7")
				if other.IsClosed() {
					require.NoError(t, err)
				}
				return err
			})
			t.Logf("after %v", time.Since(began))
			require.Equal(t, "40001", sqlState(<-done))
		})
		if !ok {
			return
		}
	}
}
