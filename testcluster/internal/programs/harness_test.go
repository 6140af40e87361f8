package programs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

const (
	patience      = 3 * time.Minute // for one request, start or condition
	writersOfEach = 4               // concurrent clients of an instance
)

// instance is a running program, as its users see it.
type instance interface {
	// prepare creates the objects that all writers share. It is called on one instance, once.
	prepare(t *testing.T)
	// write is one request. No other has the number n.
	write(ctx context.Context, n int) error
	// check requires that the program shows the results of these requests, whichever instance has served them.
	check(t *testing.T, acknowledged []int)
}

// trial is the test of one program.
type trial struct {
	Program
	// administer is what an administrator does between the installer and the first start; may be nil.
	administer func(*testing.T, *Site)
	start      func(*daemons) instance
	requests   int // of each writer, in a round without a fault
}

// run installs the program through node 2, and runs an instance on each of nodes 1 and 2. Node 2 is killed once, with its instance.
func (tr trial) run(t *testing.T) {
	if err := tr.Check(t.Context()); err != nil {
		if os.Getenv("CI") == "" {
			t.Skip(err)
		}
		t.Fatal(err)
	}
	c := testcluster.Start(t, testcluster.Options{Nodes: 3, NoProxy: true, AllDatabases: true, AsShipped: true,
		Settings: []string{"shared_preload_libraries=pg_stat_statements"}})
	require.NoError(t, tr.CreateDatabase(t.Context(), c.Node(2).URL()))
	c = c.In(tr.Database())
	var machines [2]*daemons
	for i := range machines {
		site, err := tr.NewSite(t.Context(), t.TempDir(), c.Node(i+1).URL())
		require.NoError(t, err)
		machines[i] = newDaemons(t, site, i+1)
	}
	began := time.Now()
	require.NoError(t, machines[1].Install(t.Context()))
	t.Logf("installed in %s", time.Since(began).Round(time.Second))
	if tr.administer != nil {
		tr.administer(t, machines[1].Site)
	}
	l := &load{t: t, instances: [2]instance{tr.start(machines[0]), tr.start(machines[1])}}
	l.instances[0].prepare(t)
	generation := c.Node(1).Status().GenNum

	l.calmRound(tr.requests)
	require.Equal(t, generation, c.Node(1).Status().GenNum, "a node was excluded without a fault")
	c.Node(2).Psql("CREATE EXTENSION pg_stat_statements")
	requireAdvice(t, c.Node(2)) // the kill erases this node's statistics, which include the installer's statements

	l.roundWithKill(c, machines[1])
	l.instances[1] = tr.start(machines[1])
	l.calmRound(tr.requests)

	l.check()
	requireAdvice(t, c.Node(1))
	machines[0].stop()
	machines[1].stop()
	mtmctl(t, "verify", "--dev", c.Dev().Dir())
}

// load is the requests of one trial.
type load struct {
	t         *testing.T
	instances [2]instance
	last      atomic.Int64 // the number of the latest request

	mu           sync.Mutex
	acknowledged []int
}

func (l *load) request(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	n := int(l.last.Add(1))
	if err := l.instances[i].write(ctx, n); err != nil {
		return fmt.Errorf("request %d through node %d: %w", n, i+1, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = append(l.acknowledged, n)
	return nil
}

// calmRound lets all writers of both instances make their requests, of which none may fail.
func (l *load) calmRound(requests int) {
	began := time.Now()
	var writers sync.WaitGroup
	failures := make([]error, 2*writersOfEach)
	for w := range failures {
		writers.Go(func() {
			for done := 0; done < requests && failures[w] == nil; done++ {
				failures[w] = l.request(l.t.Context(), w%2)
			}
		})
	}
	writers.Wait()
	require.NoError(l.t, errors.Join(failures...), "no node has failed")
	l.t.Logf("%d requests without a fault in %s", 2*writersOfEach*requests, time.Since(began).Round(time.Second))
}

// roundWithKill kills node 2 and its instance under load. The other instance must serve without it, and goes on while it returns.
func (l *load) roundWithKill(c *testcluster.Cluster, second *daemons) {
	var (
		writers sync.WaitGroup
		served  [2]atomic.Int64
		over    atomic.Bool
	)
	defer writers.Wait()
	defer over.Store(true)
	untilKill, kill := context.WithCancel(l.t.Context())
	defer kill()
	for w := range 2 * writersOfEach {
		i := w % 2
		ctx := [2]context.Context{l.t.Context(), untilKill}[i]
		writers.Go(func() {
			for !over.Load() && ctx.Err() == nil {
				if err := l.request(ctx, i); err == nil {
					served[i].Add(1)
				} else if i == 0 {
					l.t.Logf("during the fault: %v", err)
					pause(ctx)
				}
			}
		})
	}
	// More requests than writers: at least one has begun after the call.
	awaitService := func(i int, when string) {
		enough := served[i].Load() + 2*writersOfEach
		await(l.t, fmt.Sprintf("requests through node %d %s", i+1, when), func(context.Context) error {
			if missing := enough - served[i].Load(); missing > 0 {
				return fmt.Errorf("%d are missing", missing)
			}
			return nil
		})
	}
	awaitService(1, "before the kill")
	c.Node(2).Kill()
	kill()
	second.stop()
	awaitService(0, "without node 2")
	c.Node(2).Start()
	c.WaitOnline()
}

func (l *load) check() {
	for _, i := range l.instances {
		i.check(l.t, l.acknowledged)
	}
}

// requireAdvice compares the verdict of mtmctl advise with what happened: the program ran with the defaults, and no request failed.
func requireAdvice(t *testing.T, n *testcluster.Node) {
	var report struct {
		Conclusion string
		Statements int
	}
	out := mtmctl(t, "advise", "--url", n.URL(), "--output", "json")
	require.NoError(t, json.Unmarshal(out, &report))
	assert.Positive(t, report.Statements, "advise has read no statement on node %d", n.ID)
	assert.Equal(t, "runs_unchanged", report.Conclusion, "advise on node %d:\n%s", n.ID, mtmctl(t, "advise", "--url", n.URL()))
}

var buildMtmctl = sync.OnceValues(func() (string, error) { return devcluster.BuildMtmctl(context.Background()) })

// mtmctl returns the output of a command that must succeed.
func mtmctl(t *testing.T, args ...string) []byte {
	path, err := buildMtmctl()
	require.NoError(t, err)
	out, err := output(exec.CommandContext(t.Context(), path, args...))
	require.NoError(t, err)
	return out
}
