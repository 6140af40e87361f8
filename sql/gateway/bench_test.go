package gateway

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testpg"
	"mtm/internal/testutil/testsize"
)

// TestBenchmark prints what pgbench makes of PostgreSQL and of the gateway, in turns. MTM_BENCH is the seconds that each
// run takes. Without it each run has a few transactions, and only shows that it works.
func TestBenchmark(t *testing.T) {
	testsize.Long(t)
	scale, length := "1", "--transactions=10"
	if seconds := os.Getenv("MTM_BENCH"); seconds != "" {
		scale, length = "5", "--time="+seconds
	}
	h := start(t)
	bench := func(port int, args ...string) string {
		args = append(args, "-h", "127.0.0.1", "-p", fmt.Sprint(port), "-U", "postgres", "postgres")
		out, err := exec.Command(testpg.Program("pgbench"), args...).CombinedOutput()
		require.NoError(t, err, string(out))
		return string(regexp.MustCompile(`tps = (\d+)`).FindString(string(out)))
	}
	bench(pg.Port, "-i", "-s", scale, "-q")
	for _, mode := range []string{"simple", "extended", "prepared"} {
		for _, script := range []string{"select-only", "simple-update"} {
			for _, clients := range []string{"1", "4"} {
				for range 2 {
					args := []string{"-n", "-M", mode, "-b", script, "-c", clients, length}
					t.Logf("%-9s %-14s %s clients: direct %s, gateway %s", mode, script, clients, bench(pg.Port, args...), bench(h.port, args...))
				}
			}
		}
	}
	psql(t, pg.Port, "drop table pgbench_accounts, pgbench_branches, pgbench_tellers, pgbench_history")
}
