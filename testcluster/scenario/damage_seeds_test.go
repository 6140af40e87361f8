package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/internal/process/retry"
	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
)

const damageSchema = `DROP TABLE IF EXISTS orders, docs, member, log;
	CREATE TABLE orders (id int PRIMARY KEY, customer int, cents int, note text);
	CREATE INDEX by_customer ON orders (customer DESC) INCLUDE (cents); CREATE UNIQUE INDEX by_note ON orders (lower(note)) WHERE id % 3 > 0;
	CREATE TABLE docs (id int PRIMARY KEY, tag int, body text); ALTER TABLE docs ALTER body SET STORAGE EXTERNAL; CREATE INDEX by_tag ON docs USING hash (tag);
	CREATE TABLE member (team int, person int, PRIMARY KEY (team, person));
	CREATE TABLE log (n int, line text)`

var damageTables = []string{"orders", "docs", "member", "log"}

// damageWrites is one round of an application's work. The deletes and updates find their rows through each index.
func damageWrites(random *rand.Rand, round int) []string {
	ids := func(n int) string { return fmt.Sprintf("generate_series(%d, %d) g", round*n+1, (round+1)*n) }
	return []string{
		"INSERT INTO orders SELECT g, nullif(g % 40, 7), g * 7 % 1000, md5(g::text) FROM " + ids(400),
		"INSERT INTO docs SELECT g, g % 5, repeat(md5(g::text), 150) FROM " + ids(10),
		"INSERT INTO member SELECT g % 30, g FROM " + ids(700),
		"INSERT INTO log SELECT g % 50, md5((g % 100)::text) FROM " + ids(300),
		fmt.Sprintf("DELETE FROM orders WHERE customer = %d", random.IntN(40)),
		fmt.Sprintf("UPDATE orders SET cents = cents + 1 WHERE customer = %d", random.IntN(40)),
		fmt.Sprintf("UPDATE docs SET body = repeat(md5(body), 160) WHERE tag = %d", random.IntN(5)),
		fmt.Sprintf("DELETE FROM docs WHERE id = %d", random.IntN((round+1)*10)),
		fmt.Sprintf("DELETE FROM member WHERE team = %d", random.IntN(30)),
		fmt.Sprintf("DELETE FROM log WHERE n = %d", random.IntN(50)),
	}
}

// damageQueries read each index, whole and by keys.
var damageQueries = []string{
	"SELECT id FROM orders WHERE id > 0", "SELECT customer, cents FROM orders WHERE customer >= 0", "SELECT * FROM orders WHERE customer IS NULL",
	"SELECT * FROM generate_series(1, 2500) g, LATERAL (SELECT note FROM orders WHERE id = g OFFSET 0) o",
	"SELECT * FROM generate_series(0, 40) g, LATERAL (SELECT id FROM orders WHERE customer = g OFFSET 0) o",
	"SELECT * FROM generate_series(1, 2500) g, LATERAL (SELECT id FROM orders WHERE lower(note) = md5(g::text) AND id % 3 > 0 OFFSET 0) o",
	"SELECT * FROM generate_series(0, 5) g, LATERAL (SELECT id FROM docs WHERE tag = g OFFSET 0) o", "SELECT id FROM docs WHERE id > 0",
	"SELECT * FROM generate_series(0, 30) g, LATERAL (SELECT person FROM member WHERE team = g OFFSET 0) o",
}

// damagePlans make PostgreSQL answer from the tables, from the indexes alone, and through the indexes.
var damagePlans = []struct {
	settings string
	queries  []string
}{
	{"SET enable_indexonlyscan = off; SET jit = off", []string{"TABLE orders", "TABLE docs", "TABLE member", "TABLE log"}},
	{"SET enable_indexonlyscan = on; SET enable_seqscan = off; SET enable_bitmapscan = off", damageQueries},
	{"SET enable_indexonlyscan = off", damageQueries},
}

// damageWorld is a cluster, and one plain PostgreSQL that gets the same statements and no damage.
type damageWorld struct {
	t      *testing.T
	c      *testcluster.Cluster
	model  *testcluster.Node
	random *rand.Rand
	round  int
	whole  int // a node that gets no damage
}

// asOwner runs use in a new session of the tables' owner.
func asOwner(ctx context.Context, url string, use func(*pgx.Conn) error) error {
	config, err := pgx.ParseConfig(url)
	if err != nil {
		return err
	}
	config.User = "shop"
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	return errors.Join(use(conn), conn.Close(ctx))
}

func (w *damageWorld) exec(url, sql string) error {
	return asOwner(w.t.Context(), url, func(conn *pgx.Conn) error {
		_, err := conn.Exec(w.t.Context(), sql)
		return err
	})
}

// write commits a transaction through any node. Damage that has changed no result may still fail it, and is then repaired.
func (w *damageWorld) write(sql string) {
	w.t.Helper()
	url := w.c.Node(1 + w.random.IntN(3)).URL()
	if err := w.exec(url, "SET LOCAL enable_seqscan = off;"+sql); err != nil {
		w.t.Logf("a write has failed: %v", err)
		w.lookAndRepair()
		require.NoError(w.t, w.exec(url, sql))
	}
	require.NoError(w.t, w.exec(w.model.PgURL(), sql))
}

func (w *damageWorld) work(vacuum bool) {
	w.t.Helper()
	w.write(strings.Join(damageWrites(w.random, w.round), ";"))
	w.round++
	for _, n := range w.c.Nodes() {
		if vacuum {
			_ = w.exec(n.PgURL(), "VACUUM "+strings.Join(damageTables, ",")) // it may meet a damaged page that has no row
		}
	}
}

// answers gives a digest of the result of each query under each plan.
func (w *damageWorld) answers(n *testcluster.Node) (all []string, err error) {
	err = asOwner(w.t.Context(), n.PgURL(), func(conn *pgx.Conn) (err error) {
		for _, plan := range damagePlans {
			if _, err := conn.Exec(w.t.Context(), plan.settings); err != nil {
				return err
			}
			for _, query := range plan.queries {
				var digest string
				err = errors.Join(err, conn.QueryRow(w.t.Context(), "SELECT concat(count(*), ' ', sum(hashtext(q::text))) FROM ("+query+") q").Scan(&digest))
				all = append(all, plan.settings+": "+query+": "+digest)
			}
		}
		return err
	})
	return all, err
}

// wrongAnswers fails if a node answers a query differently from the model.
func (w *damageWorld) wrongAnswers() error {
	want, err := w.answers(w.model)
	require.NoError(w.t, err)
	require.NotEmpty(w.t, want)
	for _, n := range w.c.Nodes() {
		got, err := w.answers(n)
		for i := 0; err == nil && i < len(want); i++ {
			if got[i] != want[i] {
				err = fmt.Errorf("%s, but the model has %s", got[i], want[i])
			}
		}
		if err != nil {
			return fmt.Errorf("node %d: %w", n.ID, err)
		}
	}
	return nil
}

const amcheckAll = `SELECT count(bt_index_parent_check(indexrelid, true, true)) FROM pg_index JOIN pg_class c ON c.oid = indexrelid
	WHERE relam = 403 AND relowner = 'shop'::regrole`

// unsoundIndexes fails if amcheck finds a fault on a node.
func (w *damageWorld) unsoundIndexes() (err error) {
	for _, n := range w.c.Nodes() {
		pg, failed := n.ConnectPgErr(w.t.Context())
		if failed == nil {
			_, failed = pg.Exec(w.t.Context(), amcheckAll)
			failed = errors.Join(failed, pg.Close(w.t.Context()))
		}
		err = errors.Join(err, failed)
	}
	return err
}

var adviceCommand = regexp.MustCompile(`[Rr]un (mtmctl [a-z][a-z0-9 -]*)|with (mtmctl repair)|(repeat with --trust and its ID)`)

// lookAndRepair waits for a pass of the scrub, and then runs the commands that mtmctl prints, until check is content.
func (w *damageWorld) lookAndRepair() {
	w.t.Helper()
	dev := []string{"--dev", w.c.Dev().Dir()}
	var said string
	for step := 0; ; step++ {
		advice := adviceCommand.FindStringSubmatch(said)
		if advice == nil {
			if said = w.awaitAdvice(step == 0); said == "" {
				break
			}
			advice = adviceCommand.FindStringSubmatch(said)
		}
		require.Less(w.t, step, 8, "the advice does not lead to an end")
		command := cmp.Or(advice[1], advice[2], fmt.Sprintf("mtmctl repair --trust %d", w.whole)) // the operator knows the right values
		args := slices.Concat(strings.Fields(command)[1:], dev, []string{"--yes"})
		if args[0] != "reinit" {
			args = append(args, "--quiet", "--settle", "100ms", "--max-rows", "5")
		}
		var code int
		said, code = mtmctl(w.t, args...)
		if w.t.Logf("%s (%s): exit %d\n%.3000s", command, advice[0], code, said); code == 0 {
			said = ""
		}
	}
	require.NoError(w.t, w.wrongAnswers(), "check is content")
}

// awaitAdvice gives the output of status once that names a command; nothing once check is content after a pass of the scrub.
func (w *damageWorld) awaitAdvice(scrub bool) (status string) {
	w.t.Helper()
	dev := "--dev=" + w.c.Dev().Dir()
	await(w.t, w.c, "advice", func() error {
		_ = retry.Pause(w.t.Context(), 500*time.Millisecond) // each look starts a program
		if status, _ = mtmctl(w.t, "status", dev); strings.Contains(status, "could not recover") {
			return nil // a pass needs all nodes
		}
		if scrub {
			_, code := mtmctl(w.t, "scrub", "start", dev)
			scrub = code != 0
			return errors.New(status)
		}
		if !strings.Contains(status, "scrub: "+string(overview.ScrubIdle)) {
			return errors.New(status)
		}
		if adviceCommand.MatchString(status) {
			return nil
		}
		status = ""
		return checkMatches(w.t, w.c, "^MTM OK")
	})
	w.t.Log(status)
	return status
}

// harm damages a few pages of some tables on a node. done has what other nodes have suffered.
func (w *damageWorld) harm(id int, tables []string, old map[string][]byte, done map[string]bool) {
	paths := map[string]string{}
	for _, table := range tables {
		maps.Copy(paths, filesOf(w.t, w.c.Node(id), table))
	}
	names := slices.Sorted(maps.Keys(paths))
	names = slices.Concat(names, tables, tables) // most pages of a database are those of its tables
	whileStopped(w.t, w.c, id, func() {
		for left := 1 + w.random.IntN(3); left > 0; {
			fault, name := pageFault(w.random.IntN(int(pageFaults))), names[w.random.IntN(len(names))]
			pages := fault.pagesFor(w.t, paths[name], old[paths[name]])
			if len(pages) == 0 {
				continue
			}
			// Two nodes that are wrong in the same way, and show no trace of it, are a majority like any other.
			page := pages[w.random.IntN(len(pages))]
			if what := fmt.Sprintf("page %d of %s is %s", page, name, fault); !done[what] || fault != rolledBack && (fault != truncated || name != "log") {
				w.t.Logf("node %d: %s", id, what)
				fault.apply(w.t, w.random, paths[name], page, old[paths[name]])
				done[what], left = true, left-1
			}
		}
	})
}

func (w *damageWorld) run() {
	w.write(damageSchema)
	w.work(false)
	w.work(true)
	nodes, tables := w.random.Perm(3), slices.Clone(damageTables)
	w.random.Shuffle(len(tables), func(a, b int) { tables[a], tables[b] = tables[b], tables[a] })
	w.whole, nodes, tables = nodes[0]+1, nodes[1:2+w.random.IntN(2)], tables[:1+w.random.IntN(2)]
	old := map[string][]byte{}
	for _, at := range nodes {
		for _, table := range tables {
			for _, path := range filesOf(w.t, w.c.Node(at+1), table) {
				data, err := os.ReadFile(path)
				require.NoError(w.t, err)
				old[path] = data
			}
		}
	}
	w.work(w.random.IntN(2) == 0)
	done := map[string]bool{}
	for _, at := range nodes {
		w.harm(at+1, tables, old, done)
	}
	w.lookAndRepair()

	w.work(true)
	w.work(false)
	admin := w.c.Node(w.whole).Connect()
	execSQL(w.t, admin, "CREATE EXTENSION amcheck")
	if err := errors.Join(w.wrongAnswers(), w.unsoundIndexes(), checkMatches(w.t, w.c, "^MTM OK")); err != nil {
		w.t.Logf("damage has come to light later: %v", err)
		w.lookAndRepair()
		require.NoError(w.t, w.unsoundIndexes())
	}
	execSQL(w.t, w.c.Node(w.whole).Connect(), "DROP EXTENSION amcheck")
}

// TestDamagedPagesAreRepaired runs MTM_DAMAGE_SEEDS seeds from MTM_DAMAGE_SEED on. Odd seeds have data checksums.
func TestDamagedPagesAreRepaired(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	number := func(name string, usual int) int {
		n, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(usual)))
		require.NoError(t, err, name)
		return n
	}
	first, seeds := number("MTM_DAMAGE_SEED", 1), number("MTM_DAMAGE_SEEDS", testsize.Of(4, 20))
	for start := first; start < first+min(seeds, 2); start++ {
		t.Run(fmt.Sprintf("checksums=%t", start%2 == 1), func(t *testing.T) {
			t.Parallel()
			for seed := start; seed < first+seeds; {
				from := seed
				seed = first + seeds // if no cluster starts
				t.Run("cluster", func(t *testing.T) { runDamageSeeds(t, from, first+seeds, &seed) })
			}
		})
	}
}

// runDamageSeeds runs every other seed on a new cluster, up to end or to a failure. It sets next to the seed that is due.
func runDamageSeeds(t *testing.T, seed, end int, next *int) {
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Newborn: "each seed has several comparisons of all tables", Settings: []string{"autovacuum=off"}})
	model := testcluster.Start(t, testcluster.Options{Nodes: 1, PostgresOnly: true}).Node(1)
	c.ExcuseIncidents("the scrub has found")
	c.ExcuseIncidents("a table must be repaired")
	setChecksums(t, c, seed%2 == 1)
	const owner = "CREATE ROLE shop LOGIN; GRANT CREATE ON SCHEMA public TO shop"
	execSQL(t, c.Node(1).Connect(), owner)
	execSQL(t, model.ConnectPg(), owner)
	operate(t, c, "scrub", "pace", "--percent", "100")
	for passed := true; passed && seed < end; seed += 2 {
		passed = t.Run(strconv.Itoa(seed), func(t *testing.T) {
			(&damageWorld{t: t, c: c.For(t), model: model, random: rand.New(rand.NewPCG(uint64(seed), 0))}).run()
		})
	}
	*next = seed
}
