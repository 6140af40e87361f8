package scenario

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/admin/lifecycle"
	"mtm/internal/testutil/releases"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// TestUpgradeFromAKilledCluster kills every mtmd of each release while clients write, and starts this tree's in their place.
func TestUpgradeFromAKilledCluster(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	releases.Each(t, func(t *testing.T, release releases.Release) {
		t.Parallel()
		u := startRelease(t, release)
		mend := u.storeWhatIsPeculiar()
		execAll(t, u.c.Node(1).Connect(), releasedState...)
		u.write(1)

		u.load.bursts = false // so that the kill finds transactions undecided
		u.load.start(t)
		u.load.awaitProgress(t, u.c, 10)
		require.NoError(t, u.c.Dev().KillMany(t.Context(), devcluster.Mtmd, 1, 2, 3))
		u.startUpgraded(1, 2, 3)
		u.load.finish()

		execSQL(t, u.c.Node(3).Connect(), "COMMIT PREPARED 'before the upgrade'")
		u.write(3)
		mend()
		u.requireUpgraded()
	})
}

// TestUpgradeFromAnOlderPeerIsRefused upgrades one node of a cluster that is too old for that, and then follows the advice in its log.
func TestUpgradeFromAnOlderPeerIsRefused(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	u := startRelease(t, releases.Named("0.6.0"))
	c := u.c
	execAll(t, c.Node(1).Connect(), releasedState...)
	u.load.start(t)
	u.write(1)

	c.Node(1).StopMtmd()
	require.NoError(t, c.Dev().UseMtmd(t.Context(), u.mtmd))
	c.Node(1).StartMtmd()
	u.awaitLog(1, "older than 0.7.0")
	log, err := os.ReadFile(c.Node(1).Info().MtmdLog)
	require.NoError(t, err)
	require.Regexp(t, `ERROR.*older than 0\.7\.0.*stop`, string(log))
	u.write(2) // the old majority goes on
	require.NotEqual(t, "online", c.Node(1).Status().Status)
	require.Equal(t, []int{2, 3}, c.Node(2).Status().GenMembers)

	for _, n := range c.Nodes() {
		n.StopMtmd()
	}
	u.startUpgraded(1, 2, 3)
	u.load.finish()
	execSQL(t, c.Node(3).Connect(), "COMMIT PREPARED 'before the upgrade'")
	u.requireUpgraded()
}

// A copy from an older donor would lack what that release does not describe.
func TestUpgradeFromAnOlderDonorIsRefused(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	u := startRelease(t, releases.Named("0.6.0"))
	require.NoError(t, u.c.Dev().UseMtmd(t.Context(), u.mtmd))
	id, err := u.c.Dev().AddNode(t.Context(), devcluster.AddOptions{NoJoin: true})
	require.NoError(t, err)
	nodes, done, err := u.c.Dev().AdminNodes()
	require.NoError(t, err)
	defer done()
	err = lifecycle.Add(t.Context(), nodes[id-1], nodes[:id-1], lifecycle.AddOptions{Cluster: "dev"})
	require.ErrorContains(t, err, "older than 0.7.0")
	require.Equal(t, []int{1, 2, 3}, u.c.Node(1).Status().GenMembers)
}

// storeWhatIsPeculiar leaves what not every release can have stored. mend does what the manual then asks for after the upgrade.
func (u *upgrade) storeWhatIsPeculiar() (mend func()) {
	switch u.release.Name {
	case "0.1.0":
		execSQL(u.t, u.c.Node(1).Connect(), "CREATE TABLE mtm.orders (id serial PRIMARY KEY, node int)")
		for _, n := range u.c.Nodes() {
			execSQL(u.t, n.Connect(), "INSERT INTO mtm.orders VALUES ($1, $1)", n.ID)
		}
		return func() {
			u.requireMisplaced()
			u.moveMisplaced()
			u.turnOnClusterLocks()
		}
	case "0.2.0":
		pg := u.c.Node(3).ConnectPg()
		execAll(u.t, pg, "SET default_transaction_read_only = off", "SELECT lo_from_bytea(7, 'from before the cluster')")
		awaitSlotPast(u.t, u.c, pg) // or the new mtmd would see the write, and quarantine the node
		return func() { u.spreadLargeObject(3) }
	}
	u.addArchive()
	return func() {}
}

// awaitSlotPast waits until mtm's slot on the server of pg has confirmed all that is written there now.
func awaitSlotPast(t *testing.T, c *testcluster.Cluster, pg *pgx.Conn) {
	const passedSQL = "SELECT bool_and(confirmed_flush_lsn >= $1::text::pg_lsn) IS TRUE FROM pg_replication_slots WHERE slot_name LIKE 'mtm%'"
	end := one[string](t, pg, "SELECT pg_current_wal_insert_lsn()::text")
	await(t, c, "the slot to pass "+end, func() error {
		if !one[bool](t, pg, passedSQL, end) {
			return errors.New("it is behind")
		}
		return nil
	})
}

// requireMisplaced: verify and the log name the user's table in schema mtm, and nothing of mtm's own.
func (u *upgrade) requireMisplaced() {
	out, code := mtmctl(u.t, "verify", "--dev", u.c.Dev().Dir(), "--quiet", "--settle", "200ms")
	require.Equal(u.t, 5, code, out)
	lines := strings.Split(strings.TrimSpace(out), "\n")
	require.Equal(u.t, "user object in schema mtm, not replicated: table mtm.orders (on nodes 1, 2, 3)", lines[0], out)
	require.Len(u.t, lines, 4, out) // with the advice, the summary and the error
	u.awaitLog(1, "user objects in schema mtm are not replicated or dumped: table mtm.orders. ")
}

// moveMisplaced runs the manual's recipe, with each "-h dbN -p 5433 -U mtm shop" replaced by the address of that node.
func (u *upgrade) moveMisplaced() {
	manual, err := os.ReadFile("../../docs/upgrade.md")
	require.NoError(u.t, err)
	recipe := regexp.MustCompile("(?s)## User objects in schema mtm.*?```sh\n(.*?)```").FindSubmatch(manual)
	require.NotNil(u.t, recipe)
	cmd := exec.CommandContext(u.t.Context(), "bash", "-ec", `psql() { command "$PSQL" -X -d "${!2}" "${@:8}"; }; `+string(recipe[1]))
	cmd.Dir, cmd.Env = u.t.TempDir(), append(os.Environ(), "PSQL="+testcluster.Program(u.c.Node(1).Info().PgBin, "psql"))
	for _, n := range u.c.Nodes() {
		cmd.Env = append(cmd.Env, fmt.Sprintf("db%d=%s", n.ID, n.URL()))
	}
	out, err := cmd.CombinedOutput()
	require.NoError(u.t, err, "%s", out)
	for _, n := range u.c.Nodes() {
		execSQL(u.t, n.Connect(), "INSERT INTO public.orders (node) VALUES ($1)", n.ID+3)
	}
	for _, n := range u.c.Nodes() {
		require.Equal(u.t, []int{1, 2, 3, 4, 5, 6}, one[[]int](u.t, n.Connect(), "SELECT array_agg(node ORDER BY node) FROM public.orders"))
	}
}

// turnOnClusterLocks: an upgraded cluster has neither the setting nor a leader until its operator asks for them.
func (u *upgrade) turnOnClusterLocks() {
	requireClusterLocks(u.t, u.c, false)
	operate(u.t, u.c, "cluster-locks", "on")
	requireClusterLocks(u.t, u.c, true)
	require.Equal(u.t, "node 1 is the leader\n", operate(u.t, u.c, "switchover"))
}

// spreadLargeObject follows the manual for object 7, which only that node has.
func (u *upgrade) spreadLargeObject(id int) {
	out, code := mtmctl(u.t, "check", "--dev", u.c.Dev().Dir())
	require.Equal(u.t, 2, code, out)
	u.awaitLog(id, "large objects (1) that an older release did not replicate")
	out, code = mtmctl(u.t, "verify", "--dev", u.c.Dev().Dir(), "--quiet", "--settle", "200ms", "--repair-from", strconv.Itoa(id), "--force", "--yes")
	require.Zero(u.t, code, out)
	execSQL(u.t, u.c.Node(1).Connect(), "SELECT lo_put(7, 0, 'FROM')")
	requireContent(u.t, u.c, 7, []byte("FROM before the cluster"))
}
