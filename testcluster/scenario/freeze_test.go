package scenario

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"mtm/testcluster"
)

// freezeWhenIdle suspends a process of pg's server while it waits for work, until the test ends.
func freezeWhenIdle(t *testing.T, c *testcluster.Cluster, pg *pgx.Conn, pid int) {
	t.Helper()
	freezeInWait(t, c, pg, pid, "Activity", "Client")
}

// freezeInWait suspends a process of pg's server during a wait of one of those types, until the test ends. At another moment it might hold a
// lightweight lock, and the whole server would hang.
func freezeInWait(t *testing.T, c *testcluster.Cluster, pg *pgx.Conn, pid int, waitTypes ...string) {
	t.Helper()
	t.Cleanup(func() { _ = syscall.Kill(pid, syscall.SIGCONT) })
	await(t, c, "a waiting process to freeze", func() error {
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			return err
		}
		if status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)); !strings.Contains(string(status), "T (stopped)") {
			return errors.Join(errors.New("the signal has not arrived"), err)
		}
		if !one[bool](t, pg, "SELECT count(*) > 0 FROM pg_stat_activity WHERE pid = $1 AND wait_event_type = ANY ($2)", pid, waitTypes) {
			return errors.Join(errors.New("it is at work"), syscall.Kill(pid, syscall.SIGCONT))
		}
		return nil
	})
}
