package scenario

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// stallPostgres lets a node's PostgreSQL run for a moment every two seconds, until heal is called.
func stallPostgres(t *testing.T, c *testcluster.Cluster, id int) (heal func()) {
	ctx, cancel := context.WithCancel(t.Context())
	phase := func(act func(context.Context, int, devcluster.What) error, length time.Duration) {
		assert.NoError(t, act(context.WithoutCancel(ctx), id, devcluster.Postgres))
		select {
		case <-ctx.Done():
		case <-time.After(length):
		}
	}
	var stalls sync.WaitGroup
	stalls.Go(func() {
		for ctx.Err() == nil {
			phase(c.Dev().Freeze, 1800*time.Millisecond)
			phase(c.Dev().Thaw, 200*time.Millisecond)
		}
	})
	heal = func() { cancel(); stalls.Wait() }
	t.Cleanup(heal)
	return heal
}

func statusPageOf(t *testing.T, n *testcluster.Node) string {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, n.HTTP()+"/", nil)
	require.NoError(t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	text, err := io.ReadAll(response.Body)
	require.NoError(t, errors.Join(err, response.Body.Close()))
	return string(text)
}

func TestLimpingNodeIsExcludedNamedAndReturns(t *testing.T) {
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, MtmdSettings: []string{"rejoin_delay=250ms", keepSessions}})
	shows := func(pattern string, read func() string) {
		t.Helper()
		want := regexp.MustCompile(pattern)
		await(t, c, pattern, func() error {
			if text := read(); !want.MatchString(text) {
				return fmt.Errorf("got %s", text)
			}
			return nil
		})
	}
	ctl := func(args ...string) func() string {
		return func() string {
			out, _ := mtmctl(t, append(args, "--dev", c.Dev().Dir())...)
			return out
		}
	}
	metrics := func() string { return metricsOf(t, c.Node(1)) }
	shows("^MTM OK", ctl("check"))
	client := c.Node(3).Connect()
	l := newLoad(t, c, 1)
	l.urls, l.acked, l.simple, l.pause = l.urls[:2], l.acked[:2], true, 20*time.Millisecond
	l.start(t)
	l.awaitProgress(t, c, 5)

	heal := stallPostgres(t, c, 3)
	shows(`^MTM WARNING .*commits hang: they have waited \d+ s for node 3`, ctl("check"))
	shows(`(?s)mtm_node_kept_out_seconds{node="3"} [1-9].*mtm_node_slow_seconds{node="3",symptom="\w+"}`, metrics)
	const verdict = `node 3: it is kept out because it was slow: .* \d+ ms, against \d+ ms on the others; it may return in \d+ s`
	shows("^MTM WARNING - 2 of 3 nodes serve; "+verdict, ctl("check"))
	shows(`(?s)\(kept out\).*`+verdict, ctl("status"))
	require.NotContains(t, ctl("status")(), "catching up")
	shows(`"reason": ?"slow"`, ctl("status", "--output", "json"))
	shows(verdict, ctl("events"))
	shows(verdict, func() string { return tail(c.Node(1).Info().MtmdLog, 1000) })
	shows("<div>"+verdict, func() string { return statusPageOf(t, c.Node(2)) })
	l.awaitProgress(t, c, 5)

	heal() // it stays out until its measurements are of a healthy time
	_, err := client.Exec(t.Context(), "SELECT count(*) FROM entries")
	var refusal *pgconn.PgError
	require.ErrorAs(t, err, &refusal)
	require.Equal(t, "57P03", refusal.Code)
	require.Contains(t, refusal.Detail, "It is kept out because it was slow")
	c.WaitOnline()
	l.awaitProgress(t, c, 5)
	l.finish()
	shows("^MTM OK", ctl("check"))
	shows("node 3: it is a member again", ctl("events"))
	require.Empty(t, l.errors())
	l.check(t, c)
}
