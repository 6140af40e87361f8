package ids

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/internal/testutil/testsize"
	"mtm/sql/schema"
	"mtm/testcluster"
)

// Seed s is in batch s/batchSize. The programs of a batch run side by side, and share its fault. Odd batches have one writer.
const batchSize = 20

// atOnce is how many programs make steps at a time. More would only queue, and mtm's own waits have limits.
const atOnce = 4

// faults take a node away, for the middle part of each program.
var faults = []struct {
	name    string
	crashes bool
	begin   func(*testcluster.Cluster, *testcluster.Node)
}{
	{"stops", false, func(_ *testcluster.Cluster, n *testcluster.Node) { n.Stop() }},
	{"is killed", true, func(_ *testcluster.Cluster, n *testcluster.Node) { n.Kill() }},
	{"is cut off", false, func(c *testcluster.Cluster, n *testcluster.Node) {
		c.Reject(fmt.Sprintf("%d/%d,%d", n.ID, n.ID%3+1, (n.ID+1)%3+1))
	}},
	{"has its mtmd stopped", false, func(_ *testcluster.Cluster, n *testcluster.Node) { n.StopMtmd() }},
	{"has its mtmd killed", false, func(_ *testcluster.Cluster, n *testcluster.Node) { n.KillMtmd() }},
}

// batches are MTM_SEEDS seeds from MTM_SEED on. CI sets MTM_SEED for other tests, so alone it counts only at full size.
func batches(t *testing.T, usual int) (all [][]int) {
	number := func(name string, usual int) int {
		n, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(usual)))
		require.NoError(t, err, name)
		return n
	}
	first := 0
	if os.Getenv("MTM_SEEDS") != "" || testsize.Of(0, 1) == 1 {
		first = number("MTM_SEED", 0)
	}
	for i := range number("MTM_SEEDS", usual) {
		if i == 0 || (first+i)%batchSize == 0 {
			all = append(all, nil)
		}
		all[len(all)-1] = append(all[len(all)-1], first+i)
	}
	return all
}

func TestIDsFollowTheModel(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	for odd, route := range []schema.Route{schema.RouteLocal, schema.RouteLeader} {
		t.Run(fmt.Sprint("route ", route), func(t *testing.T) {
			t.Parallel()
			var w *world
			for _, seeds := range batches(t, testsize.Of(2*batchSize, 30*batchSize)) {
				if seeds[0]/batchSize%2 != odd {
					continue
				}
				if w == nil {
					w = newWorld(t, testcluster.Options{Route: route})
				}
				w.run(seeds)
			}
		})
	}
}

// TestModelPermitsOneServer shows that the model asks for nothing that PostgreSQL does not do.
func TestModelPermitsOneServer(t *testing.T) {
	t.Parallel()
	w := newWorld(t, testcluster.Options{Nodes: 1, PostgresOnly: true})
	for _, seeds := range batches(t, testsize.Of(5*batchSize, 100*batchSize)) {
		w.run(seeds)
	}
}

// world is a cluster, or one server that stands for all three nodes and has no faults.
type world struct {
	t                *testing.T
	c                *testcluster.Cluster
	plain, oneWriter bool
	lanes            [batchSize][]*session
}

func newWorld(t *testing.T, o testcluster.Options) *world {
	o.Settings = []string{"max_connections=200"}
	w := &world{t: t, c: testcluster.Start(t, o), plain: o.PostgresOnly, oneWriter: o.Route == schema.RouteLeader}
	address := func(node int) string { return w.c.Node(node).URL() }
	if w.plain {
		address = func(int) string { return w.c.Node(1).PgURL() }
	}
	admin := &session{url: address(1)}
	defer admin.close()
	_, err := admin.query("CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO app")
	require.NoError(t, err)
	for lane := range w.lanes {
		for i := range sessions {
			u, err := url.Parse(address(i/2 + 1))
			require.NoError(t, err)
			u.User = url.User("app")
			s := &session{id: i + 1, node: i/2 + 1, url: u.String()}
			t.Cleanup(s.close)
			w.lanes[lane] = append(w.lanes[lane], s)
		}
	}
	return w
}

// commit waits until a node has committed sql.
func (w *world) commit(node int, sql string) {
	require.EventuallyWithT(w.t, func(t *assert.CollectT) {
		s := &session{url: w.lanes[0][2*node-2].url}
		defer s.close()
		_, err := s.query(sql)
		assert.NoError(t, err)
	}, 2*patience, 50*time.Millisecond)
}

// settle waits until all nodes but one that is away take writes.
func (w *world) settle(away int) {
	for _, n := range w.c.Nodes() {
		if n.ID != away {
			w.commit(n.ID, "INSERT INTO probe DEFAULT VALUES")
		}
	}
}

func (w *world) leader() int {
	var status struct {
		Leader int `json:"leader"`
	}
	require.NoError(w.t, json.Unmarshal(w.c.Node(1).Status().Raw, &status))
	require.NotZero(w.t, status.Leader)
	return status.Leader
}

func (w *world) run(seeds []int) {
	w.commit(1, newSchema+"; CREATE TABLE probe (n int)")
	var programs []*program
	for _, seed := range seeds {
		programs = append(programs, &program{
			seed: seed, random: rand.New(rand.NewPCG(uint64(seed), 0)), sessions: w.lanes[seed%batchSize],
			pgDump: testcluster.Program(w.c.Node(1).Info().PgBin, "pg_dump"),
		})
	}
	ended := false
	defer func() { w.report(programs, ended) }()
	// part lets each program do something, and then make some steps.
	part := func(steps int, first func(*program)) {
		var all errgroup.Group
		all.SetLimit(atOnce)
		for _, p := range programs {
			all.Go(func() error {
				p.part(steps, first)
				return nil
			})
		}
		require.NoError(w.t, all.Wait())
	}
	part(8, func(p *program) { p.create(w.oneWriter) })
	if !w.plain {
		w.loseNode(seeds[0]/batchSize, part)
	}
	part(6, func(*program) {})
	part(0, (*program).finish)
	ended = true
}

// report prints the programs that failed. If the batch has not ended, any of them may have broken the cluster, so it prints all.
func (w *world) report(programs []*program, ended bool) {
	for _, p := range programs {
		if !ended {
			p.check(errors.New("the cluster failed in this program's batch"))
		}
		if p.err != nil {
			w.t.Errorf("seed %d: %v\n%s\n--- replay: make ids SEED=%d SEEDS=1; with its batch: SEED=%d SEEDS=%d",
				p.seed, p.err, strings.Join(p.script, "\n"), p.seed, p.seed/batchSize*batchSize, batchSize)
		}
	}
}

// loseNode runs the part of a batch in which a node is away. With one writer, that is the leader in two batches of three.
func (w *world) loseNode(batch int, part func(int, func(*program))) {
	fault, victim := faults[batch%len(faults)], w.c.Node(batch%3+1)
	runner, name := victim.ID, fmt.Sprint("node ", victim.ID) // runner is the victim as the model knows it
	if w.oneWriter {
		leader := w.leader()
		victim, runner, name = w.c.Node(leader), 0, fmt.Sprintf("node %d, the leader,", leader)
		if batch%3 == 2 {
			victim = w.c.Node(leader%3 + 1)
			runner, name = victim.ID, fmt.Sprint("node ", victim.ID)
		}
	}
	fault.begin(w.c, victim)
	w.settle(victim.ID)
	part(4, func(p *program) {
		p.note("-- %s %s", name, fault.name)
		p.nodeMoved(victim.ID)
		if fault.crashes {
			p.crash(runner)
		}
	})
	w.c.Heal()
	victim.Start()
	w.c.WaitOnline()
	w.settle(0)
	part(0, func(p *program) {
		p.note("-- node %d is back", victim.ID)
		p.nodeMoved(0)
	})
}
