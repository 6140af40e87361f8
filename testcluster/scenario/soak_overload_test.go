package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
)

// TestOverloadExcludesNobody keeps all nodes busier than the machine allows, with the shipped defaults, while each in turn loads a large table.
// The generation must not change. MTM_OVERLOAD says for how long; with LONG=1 a load has a million rows.
func TestOverloadExcludesNobody(t *testing.T) {
	limit, err := time.ParseDuration(cmp.Or(os.Getenv("MTM_OVERLOAD"), "12s"))
	require.NoError(t, err)
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, AsShipped: true})
	requireAsShipped(t, c)
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE loaded (node int, i int, v text, PRIMARY KEY (node, i))")
	l := newLoad(t, c, testsize.Of(16, 32))
	l.simple = true // conflicts would make the clients wait instead of work
	began, rows := time.Now(), testsize.Of(50_000, 1_000_000)
	l.start(t)
	loaders := c.Nodes()[:testsize.Of(1, 3)]
	turn := limit / time.Duration(len(loaders))
	for _, n := range loaders {
		over := time.After(turn)
		<-time.After(turn / 2) // large work excuses slowness, so some of the time has none
		start := time.Now()
		_, err := n.Connect().Exec(t.Context(), "INSERT INTO loaded SELECT $1, i, md5(i::text) FROM generate_series(1, $2::int) i", n.ID, rows)
		require.NoError(t, err, logs(c))
		t.Logf("node %d loaded %d rows in %v", n.ID, rows, time.Since(start).Round(time.Millisecond))
		<-over
	}
	l.finish()
	l.tell(t)
	require.Empty(t, electedSince(t, c, began), logs(c))
	l.check(t, c)
}

// requireAsShipped fails if the tests' set-up has given the cluster a help that users do not get.
func requireAsShipped(t *testing.T, c *testcluster.Cluster) {
	for _, n := range c.Nodes() {
		info := n.Info()
		require.Equal(t, filepath.Clean(os.TempDir()), filepath.Dir(c.Dev().Dir()), "the data must be on the disk")
		for path, help := range map[string]string{
			info.MtmdConf: "rejoin_delay|slow_node",
			fmt.Sprintf("/proc/%d/environ", info.MtmdPid):   "MTM_(REJOIN_DELAY|[A-Z_]*SLOW_NODE)",
			fmt.Sprintf("/proc/%d/autogroup", info.MtmdPid): "nice -",
		} {
			text, err := os.ReadFile(path)
			if !errors.Is(err, os.ErrNotExist) { // a kernel may lack autogroups
				require.NoError(t, err)
			}
			require.Empty(t, regexp.MustCompile(help).FindString(string(text)), path)
		}
	}
}
