package scenario

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
	"mtm/testcluster/faults"
)

const (
	bystanderPace = 100 * time.Millisecond // from one BEGIN to the next; a lost turn is not made up for
	steadyWithin  = 30 * time.Second       // S11
	longPause     = 4 * time.Second
)

// rateWindow is the time over which commits are counted. It is longer than any stall of a slow fault.
var rateWindow = testsize.Of(3*time.Second, 10*time.Second)

// bystanders are the clients of S11, one on each node. They never conflict, and neither they nor the gateway retry.
type bystanders struct {
	c       *testcluster.Cluster
	began   time.Time
	cured   time.Time    // when the slow fault ended; zero: there was none
	pace    atomic.Int64 // a time.Duration
	stop    atomic.Bool
	running sync.WaitGroup

	mu      sync.Mutex
	results map[int][]bystanderResult // by node
}

type bystanderResult struct {
	span
	err error
}

func startBystanders(t testing.TB, c *testcluster.Cluster) *bystanders {
	b := &bystanders{c: c, began: time.Now(), results: map[int][]bystanderResult{}}
	b.pace.Store(int64(bystanderPace))
	for _, n := range c.Nodes() {
		url := n.URL()
		b.running.Go(func() { b.client(n.ID, url) })
	}
	t.Cleanup(b.finish)
	return b
}

func (b *bystanders) finish() {
	b.stop.Store(true)
	b.running.Wait()
}

func (b *bystanders) client(node int, url string) {
	s := session{url: url}
	defer s.close()
	for !b.stop.Load() {
		began := time.Now()
		err := commitAsBystander(&s, node)
		b.mu.Lock()
		b.results[node] = append(b.results[node], bystanderResult{span{began, time.Now()}, err})
		b.mu.Unlock()
		<-time.After(time.Duration(b.pace.Load()) - time.Since(began))
	}
}

// commitAsBystander does not use session.open, which hides a refused connection.
func commitAsBystander(s *session, node int) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), txLimit)
	defer cancel()
	if s.conn == nil || s.conn.IsClosed() {
		if s.conn, err = pgx.Connect(ctx, s.url); err != nil {
			return err
		}
	}
	return pgx.BeginFunc(ctx, s.conn, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "INSERT INTO bystanders VALUES (gen_random_uuid(), $1)", node)
		return err
	})
}

// commits counts those of a node in the rateWindow before end.
func (b *bystanders) commits(node int, end time.Time) (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, r := range b.results[node] {
		if age := end.Sub(r.ended); r.err == nil && age >= 0 && age < rateWindow {
			n++
		}
	}
	return n
}

// sustain keeps up a slow fault, and checks the rate of each healthy node in the window that follows steadyWithin.
// At the usual size, the first good window ends the fault.
func (b *bystanders) sustain(t *testing.T, in *faults.Injector, f faults.Fault) error {
	<-time.After(rateWindow) // measures the earlier rate
	began := time.Now()
	tooSlow := func(end time.Time) []int {
		return slices.DeleteFunc(b.c.Dev().IDs(), func(id int) bool {
			n := b.commits(id, end)
			return !in.Health().Protects(id, end) || n > 0 && (f.Name == faults.Distance || 2*n >= b.commits(id, began))
		})
	}
	end, shortest := began.Add(steadyWithin+rateWindow), testsize.Of(0, steadyWithin)+rateWindow
	err := in.Sustain(t.Context(), f, func() bool {
		now := time.Now()
		if now.Before(end) && now.Sub(began) >= shortest && len(tooSlow(now)) == 0 {
			end = now
		}
		return !now.Before(end)
	})
	if err != nil {
		return err
	}
	b.cured = time.Now()
	b.requireNamed(t, in.Health(), began)
	for _, id := range b.c.Dev().IDs() {
		t.Logf("bystander %d: %d commits in %v before the fault, %d at its end", id, b.commits(id, began), rateWindow, b.commits(id, end))
	}
	if nodes := tooSlow(end); len(nodes) > 0 {
		t.Errorf("S11: %s: healthy nodes %v commit at less than half their rate after %v\n%s", f.Name, nodes, steadyWithin, diagnosis(t, b.c))
	}
	return nil
}

// requireNamed fails if a client of a healthy node has had an error or a long pause since began, and mtmctl check has named no cause. The
// events have each warning that check has shown.
func (b *bystanders) requireNamed(t *testing.T, h faults.Health, began time.Time) {
	b.mu.Lock()
	var disturbed []string
	for id, results := range b.results {
		for _, r := range results {
			if took := r.ended.Sub(r.began); r.began.After(began) && h.Protects(id, r.ended) && (r.err != nil || took > longPause) {
				disturbed = append(disturbed, fmt.Sprintf("node %d, %v, error %v", id, took.Round(time.Millisecond), r.err))
			}
		}
	}
	b.mu.Unlock()
	if len(disturbed) > 0 {
		t.Logf("disturbed bystanders: %q", disturbed[:min(5, len(disturbed))])
		out, _ := mtmctl(t, "events", "--dev", b.c.Dev().Dir(), "--kind", "warning", "--kind", "link", "--since", time.Since(began).String())
		require.Regexp(t, `node \d`, out, "S11: no warning names the cause of a pause")
	}
}

// check ends the clients. No node that h protects may have returned an error, or have been excluded.
func (b *bystanders) check(t testing.TB, h faults.Health) {
	b.finish()
	elected := electedSince(t, b.c, b.began)
	t.Logf("generations: %v", elected)
	for _, id := range b.c.Dev().IDs() {
		protected := slices.DeleteFunc(slices.Clone(b.results[id]), func(r bystanderResult) bool { return !h.Protects(id, r.ended) })
		var failures []string
		var slowest time.Duration
		for _, r := range protected {
			if slowest = max(slowest, r.ended.Sub(r.began)); r.err != nil {
				failures = append(failures, fmt.Sprintf("%s after %v: %v %s", r.ended.Format("15:04:05.000"), r.ended.Sub(r.began), r.err, errorDetail(r.err)))
			}
		}
		t.Logf("bystander %d: %d transactions under S11, the slowest %v", id, len(protected), slowest.Round(time.Millisecond))
		if len(failures) > 0 {
			t.Errorf("S11: %d errors on healthy node %d:\n%s", len(failures), id, strings.Join(failures[:min(5, len(failures))], "\n"))
		}
		for _, g := range elected {
			if h.Protects(id, g.at) && !slices.Contains(g.members, strconv.Itoa(id)) {
				t.Errorf("S11: healthy node %d was excluded: %v", id, g)
			}
		}
	}
	b.checkReturn(t, elected)
}

// checkReturn fails if a node is excluded again that has returned after the end of its slow fault.
func (b *bystanders) checkReturn(t testing.TB, elected []loggedGeneration) {
	for i := 1; i < len(elected) && !b.cured.IsZero(); i++ {
		if was, g := elected[i-1], elected[i]; was.at.After(b.cured) && len(g.members) < len(was.members) {
			t.Errorf("S11: a node was excluded again without a fault: %v, then %v", was, g)
		}
	}
}

func errorDetail(err error) string {
	var pg *pgconn.PgError
	if errors.As(err, &pg) {
		return pg.Detail
	}
	return ""
}

// loggedGeneration is a generation, with the time at which a node first logged it.
type loggedGeneration struct {
	at      time.Time
	members []string
}

func (g loggedGeneration) String() string {
	return fmt.Sprintf("%s %v", g.at.Format("15:04:05.000"), g.members)
}

var generationLine = regexp.MustCompile(`(?m)^time=(\S+) .*msg="node status".* generation="gen (\d+) \{([\d,]+)\}`)

// electedSince reads the logs, because polling would miss a short generation.
func electedSince(t testing.TB, c *testcluster.Cluster, since time.Time) []loggedGeneration {
	byNumber := map[string]loggedGeneration{}
	for _, n := range c.Nodes() {
		text, err := os.ReadFile(n.Info().MtmdLog)
		require.NoError(t, err)
		for _, m := range generationLine.FindAllStringSubmatch(string(text), -1) {
			at, err := time.Parse(time.RFC3339, m[1])
			require.NoError(t, err)
			if g, known := byNumber[m[2]]; !known || at.Before(g.at) {
				byNumber[m[2]] = loggedGeneration{at, strings.Split(m[3], ",")}
			}
		}
	}
	require.NotEmpty(t, byNumber, "the logs name no generation")
	all := slices.SortedFunc(maps.Values(byNumber), func(a, b loggedGeneration) int { return a.at.Compare(b.at) })
	return slices.DeleteFunc(all, func(g loggedGeneration) bool { return g.at.Before(since) })
}
