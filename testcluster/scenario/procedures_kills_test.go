package scenario

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// backfill has no key, so that a batch which is applied twice shows. A call goes on where the last has ended.
const backfill = `CREATE ROLE filler LOGIN; GRANT CREATE ON SCHEMA public TO filler; SET LOCAL ROLE filler;
	CREATE TABLE filled (batch int, part int); CREATE TABLE progress (only_row bool PRIMARY KEY, batch int); INSERT INTO progress VALUES (true, 0);
	CREATE PROCEDURE fill(last int) LANGUAGE plpgsql AS $$ DECLARE n int; BEGIN LOOP
		UPDATE progress SET batch = batch + 1 WHERE batch < last RETURNING batch INTO n;
		EXIT WHEN NOT FOUND;
		INSERT INTO filled VALUES (n, 1), (n, 2);
		COMMIT;
	END LOOP; END $$`

const filledIsAPrefix = `SELECT (count(*) = 2 * (SELECT batch FROM progress) AND count(*) = count(DISTINCT (batch, part))
	AND coalesce(max(batch), 0) = (SELECT batch FROM progress))::text FROM filled`

// TestAProcedureLeavesAPrefix kills the parts of its own node and of another while a procedure commits. MTM_BATCHES is the number of its commits.
func TestAProcedureLeavesAPrefix(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	batches, err := strconv.Atoi(cmp.Or(os.Getenv("MTM_BATCHES"), "600"))
	require.NoError(t, err)
	c := testcluster.Start(t, testcluster.Options{})
	execSQL(t, c.Node(1).Connect(), backfill)
	own, other, watcher := c.Node(1), c.Node(2), c.Node(3).Connect()

	var client sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer client.Wait()
	defer stop()
	client.Go(func() {
		s := session{url: strings.Replace(own.URL(), "postgres@", "filler@", 1), app: "filler"}
		defer s.close()
		for ctx.Err() == nil {
			if s.open() {
				_, err := s.conn.Exec(ctx, "CALL fill($1)", batches)
				if s.after(err); err == nil {
					return
				}
			}
		}
	})
	reach := func(batch int) {
		for now := 0; now < batch; {
			await(t, c, "another batch", func() error {
				return watcher.QueryRow(t.Context(), "SELECT batch FROM progress WHERE batch >= least($1::int + 1, $2::int)", now, batches).Scan(&now)
			})
		}
	}
	kills := []struct {
		node *testcluster.Node
		kill func()
	}{{own, own.KillMtmd}, {other, other.Kill}, {own, own.KillPostgres}, {own, own.Kill}, {own, func() {
		execSQL(t, own.ConnectPg(), "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'filler'")
	}}}
	rounds := max(len(kills), batches/500)
	for i := range rounds {
		reach((i + 1) * batches / (rounds + 1))
		k := kills[i%len(kills)]
		k.kill()
		require.Equal(t, "true", one[string](t, watcher, filledIsAPrefix), "after kill %d", i)
		k.node.Start()
		c.WaitOnline()
	}
	reach(batches)
	client.Wait()
	whole(t, c)
	requireOnAll(t, c, "true", filledIsAPrefix)
	requireOnAll(t, c, fmt.Sprint(2*batches), "SELECT count(*)::text FROM filled")
	c.RequireEqual()
}
