package scenario

import (
	"cmp"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/testsize"
	"mtm/testcluster"
)

// TestOverloadExcludesNobody keeps all nodes busier than the machine allows, with default settings, while each in turn loads a large table.
// The generation must not change. MTM_OVERLOAD says for how long; with LONG=1 a load has a million rows.
func TestOverloadExcludesNobody(t *testing.T) {
	testcluster.Long(t)
	limit, err := time.ParseDuration(cmp.Or(os.Getenv("MTM_OVERLOAD"), "12s"))
	require.NoError(t, err)
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, MtmdSettings: []string{"rejoin_delay=2s"}})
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
