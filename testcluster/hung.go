package testcluster

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/testutil/testsize"
)

// hungAfter is several times what the longest test takes beside others.
var hungAfter = testsize.Of(15*time.Minute, 45*time.Minute)

// endIfHung fails the test after limit, and kills the cluster, so that its clients return and the other tests run. The timeout of go test
// would show the clients' stacks, and nothing of the servers.
func (c *Cluster) endIfHung(limit time.Duration) {
	done := make(chan struct{})
	timer := time.AfterFunc(limit, func() {
		defer close(done)
		for _, n := range c.Nodes() {
			c.t.Errorf("the test hangs: not over after %v (-timeout 0 lifts this limit); node %d:\n%s", limit, n.ID, n.waits())
		}
		ctx, cancel := context.WithTimeout(context.Background(), callWait)
		defer cancel()
		if err := c.c.KillAll(ctx); err != nil {
			c.t.Error(err)
		}
	})
	c.t.Cleanup(func() {
		if !timer.Stop() {
			<-done
		}
	})
}

// waitsSQL lists prepared transactions, then sessions at work: first those that wait for no other.
const waitsSQL = `
SELECT 0, 'prepared: ' || gid FROM pg_prepared_xacts
UNION ALL (
  SELECT pid, concat_ws(' | ', pid, application_name, state, wait_event, 'behind ' || pg_blocking_pids(pid)::text, left(query, 60))
  FROM pg_stat_activity WHERE state <> 'idle' AND pid <> pg_backend_pid() ORDER BY cardinality(pg_blocking_pids(pid)))`

// waits tells what the node's sessions wait for, in PostgreSQL and in the kernel, and what mtmd says of itself.
func (n *Node) waits() string {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	var b strings.Builder
	db, err := n.ConnectPgErr(ctx)
	if err == nil {
		defer db.Close(ctx) //nolint:errcheck // it only read
		var pid int
		var line string
		rows, _ := db.Query(ctx, waitsSQL) // ForEachRow has the error
		_, err = pgx.ForEachRow(rows, []any{&pid, &line}, func() error {
			kernel, _ := os.ReadFile(fmt.Sprintf("/proc/%d/wchan", pid)) // what is prepared has no process
			_, err := fmt.Fprintf(&b, "%s | %s\n", line, kernel)
			return err
		})
	}
	if err != nil {
		fmt.Fprintln(&b, "PostgreSQL:", err)
	}
	st, err := n.c.c.Status(ctx, n.ID)
	if err != nil {
		return fmt.Sprint(&b, "mtmd: ", err)
	}
	return b.String() + string(st.Raw)
}
