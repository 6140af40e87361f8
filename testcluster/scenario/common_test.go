package scenario

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
	"mtm/testcluster/faults"
)

// A common fault strikes all nodes at once, and lasts until an operator ends it. The operator knows only what mtm prints.
// The other files named common_*_test.go have the faults, the operator, the hints that it knows, and its acts.

// unattended is how long the operator only reads, so that the warnings that take some seconds appear too.
const unattended = 8 * time.Second

// commonFault is one such fault.
type commonFault struct {
	name   string
	covers []string // the faults of package faults that it stands for
	quick  bool     // it also runs without LONG=1
	inject func(*incident)

	// The operator can end the fault only after a hint has sent it to that place, or to a text that matches trace.
	place place
	trace string
	// bearable says that the fault may outlast the operator's work, as long as every node commits.
	bearable bool
}

// site is a kind of cluster, with the faults that it gets one after another.
type site struct {
	name    string
	options testcluster.Options
	prepare func(owner *testing.T, c *testcluster.Cluster) // may be nil; the cluster ends with owner
	faults  []commonFault
}

// incident is a common fault while it lasts.
type incident struct {
	commonFault
	t     *testing.T
	c     *testcluster.Cluster
	certs string           // the operator's copy of the certificates, with ca.key
	mends map[int]func()   // by node: what ends the fault there, unless it has run
	logs  map[string]int64 // by path: the size before the fault
	book  *commitBook

	addresses string // of the nodes, as in MTM_NODES
}

var sites = []site{processSite, linkSite, diskSite, spaceSite, upkeepSite, refereeSite}

// TestCommonFaults gives only the quick faults, unless LONG=1.
func TestCommonFaults(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	for _, s := range sites {
		if testsize.Of(0, 1) == 0 {
			s.faults = slices.DeleteFunc(slices.Clone(s.faults), func(f commonFault) bool { return !f.quick })
		}
		if len(s.faults) > 0 {
			t.Run(s.name, s.run)
		}
	}
}

func TestCommonFaultsCoverTheCatalogue(t *testing.T) {
	t.Parallel()
	known := slices.Collect(maps.Keys(momentaryFaults))
	for _, s := range sites {
		for _, f := range s.faults {
			known = append(known, f.covers...)
		}
	}
	slices.Sort(known)
	require.ElementsMatch(t, faults.Names(), slices.Compact(known), "give a new fault to all nodes in common_faults_test.go, or list it in momentaryFaults")
}

// run gives the faults to one cluster. After a failure, the next fault gets a new one.
func (s site) run(t *testing.T) {
	var c *testcluster.Cluster
	for _, f := range s.faults {
		passed := t.Run(f.name, func(sub *testing.T) {
			if c == nil {
				c = s.start(t, sub)
			}
			f.run(sub, c.For(sub))
		})
		if !passed && c != nil {
			require.NoError(t, c.Dev().KillAll(t.Context()))
			c = nil
		}
	}
}

// start makes a cluster that outlives the subtest t.
func (s site) start(owner, t *testing.T) *testcluster.Cluster {
	c := testcluster.Start(owner, s.options)
	if s.prepare != nil {
		s.prepare(owner, c.For(t))
	}
	execAll(t, c.For(t).Node(1).Connect(), "CREATE ROLE app LOGIN", "CREATE ROLE pool LOGIN", faults.BreakableSQL,
		"GRANT CREATE ON SCHEMA public TO app", "GRANT EXECUTE ON FUNCTION pg_read_file(text, int8, int8, bool) TO app",
		"CREATE TABLE orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), node int, note text)", "CREATE INDEX ON orders (breakable(node))",
		"ALTER TABLE orders OWNER TO app")
	return c
}

func (f commonFault) run(t *testing.T, c *testcluster.Cluster) {
	in := &incident{commonFault: f, t: t, c: c, mends: map[int]func(){}, logs: logSizes(c), certs: copyCertificates(t, c), book: &commitBook{errors: map[int]error{}}}
	for _, n := range c.Nodes() {
		in.addresses += fmt.Sprintf("%d=%s ", n.ID, n.Info().Peer)
	}
	await(t, c, "a healthy cluster before the fault", in.healthy)
	stop := in.book.keepWriting(t.Context(), c)
	defer stop()
	defer in.mendAll()
	f.inject(in)

	op := &operator{incident: in, logged: map[string]bool{}}
	began := time.Now()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for ; time.Since(began) < unattended; <-tick.C {
		op.review(op.gather())
	}
	for ; ; <-tick.C {
		printed := op.gather()
		op.review(printed)
		err := op.done(printed)
		if err == nil {
			break
		}
		require.Less(t, time.Since(began), unattended+patience, "the advice has not helped: %v\n%v\n%s", err, printed, logs(c))
		op.follow(printed)
	}
	in.mendAll()
	await(t, c, "a healthy cluster after the fault", in.healthy)
	stop()
	c.RequireEqual()
	for _, query := range op.later {
		execSQL(t, c.Node(1).Connect(), query)
	}
	for _, n := range c.Nodes() {
		lost := one[[]string](t, n.Connect(), "SELECT array(SELECT unnest($1::uuid[]) EXCEPT SELECT id FROM orders)::text[]", in.book.acknowledged)
		require.Empty(t, lost, "node %d lacks acknowledged commits", n.ID)
	}
}

// healthy gives nil if every node takes a new client and its commit, and mtmctl check says OK.
func (in *incident) healthy() error {
	if err := in.book.commitEverywhere(in.t.Context(), in.c); err != nil {
		return err
	}
	if out, code := in.mtmctl("check"); code != 0 {
		return fmt.Errorf("mtmctl check: %s", out)
	}
	return nil
}

// mend ends the fault on a node, or on all for node 0.
func (in *incident) mend(node int) {
	for _, id := range slices.Sorted(maps.Keys(in.mends)) {
		if mend := in.mends[id]; node == 0 || node == id || id == 0 {
			delete(in.mends, id)
			mend()
		}
	}
}

func (in *incident) mendAll() { in.mend(0) }

// names reports whether a text tells the cause of the fault.
func (in *incident) names(text string) bool {
	return in.trace != "" && regexp.MustCompile(in.trace).MatchString(text)
}

// commitBook records what clients were told.
type commitBook struct {
	mu           sync.Mutex
	acknowledged []string
	errors       map[int]error // by node: the last one that nobody has read
}

// commitWait is how long a client waits for a login and a commit.
const commitWait = 15 * time.Second

func logInAs(ctx context.Context, n *testcluster.Node, role, application string) (*pgx.Conn, error) {
	return pgx.Connect(ctx, n.URL()+"?user="+role+"&application_name="+application)
}

// commit inserts a row in the session db, which it opens if need be. It closes the session after an error.
func (b *commitBook) commit(ctx context.Context, n *testcluster.Node, db *pgx.Conn) (_ *pgx.Conn, err error) {
	ctx, cancel := context.WithTimeout(ctx, commitWait)
	defer cancel()
	if db == nil {
		db, err = logInAs(ctx, n, "app", "shop")
	}
	var id string
	if err == nil {
		err = db.QueryRow(ctx, "INSERT INTO orders (node, note) VALUES ($1, repeat('x', 1000)) RETURNING id::text", n.ID).Scan(&id)
	}
	if err != nil && db != nil {
		_ = db.Close(ctx)
	}
	if err == nil {
		b.acknowledge(id)
		return db, nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.errors[n.ID] = err
	return nil, err
}

func (b *commitBook) acknowledge(id string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.acknowledged = append(b.acknowledged, id)
}

// sessionCommits is after how many attempts a client logs in anew.
const sessionCommits = 20

// keepWriting runs one client on each node, until stop.
func (b *commitBook) keepWriting(ctx context.Context, c *testcluster.Cluster) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var clients sync.WaitGroup
	for _, n := range c.Nodes() {
		clients.Go(func() {
			tick := time.NewTicker(100 * time.Millisecond)
			defer tick.Stop()
			var db *pgx.Conn
			for i := 1; ctx.Err() == nil || db != nil; i++ {
				if db, _ = b.commit(ctx, n, db); db != nil && i%sessionCommits == 0 {
					_ = db.Close(ctx)
					db = nil
				}
				<-tick.C
			}
		})
	}
	return func() { cancel(); clients.Wait() }
}

// commitEverywhere commits in a new session on each node.
func (b *commitBook) commitEverywhere(ctx context.Context, c *testcluster.Cluster) error {
	for _, n := range c.Nodes() {
		db, err := b.commit(ctx, n, nil)
		if err != nil {
			return fmt.Errorf("node %d: %w", n.ID, err)
		}
		_ = db.Close(ctx)
	}
	return nil
}

func (b *commitBook) takeErrors() map[int]error {
	b.mu.Lock()
	defer b.mu.Unlock()
	taken := b.errors
	b.errors = map[int]error{}
	return taken
}
