package scenario

import (
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm"
	"mtm/cmd/mtmctl/setup"
	"mtm/coordinator/journal"
	"mtm/proto"
	"mtm/sql/schema"
	"mtm/testcluster"
)

// lastReleaseSchema is the version of the SQL schema that testcluster.LastRelease installs.
const lastReleaseSchema = 6

// TestUpgradeFromLastRelease: a cluster that release 0.2.0 made is upgraded node by node while clients write. Old and new nodes commit
// each other's transactions, respect each other's locks, and catch up from each other.
func TestUpgradeFromLastRelease(t *testing.T) {
	t.Parallel()
	u := startRelease(t, testcluster.LastRelease)
	c := u.c
	execAll(t, c.Node(1).Connect(), releasedState...)
	tickets := newGuards(t, c)
	u.requireSchemas(lastReleaseSchema, lastReleaseSchema, lastReleaseSchema)
	u.load.start(t)
	u.write(1)

	c.Node(1).KillMtmd() // the new mtmd ends what the old one left undecided
	requireRecordVersion(t, c.Node(1), proto.GroupRecordVersion)
	u.write(2)
	u.startUpgraded(1) // catches up from old nodes
	u.requireSchemas(schema.SchemaVersion, lastReleaseSchema, lastReleaseSchema)
	u.write(1, 3)
	require.Equal(t, mtm.CodeNotSupported, stateOf(t, c.Node(1).Connect(), "SELECT lo_create(0)"))
	u.load.finish()
	execSQL(t, c.Node(3).Connect(), "COMMIT PREPARED 'before the upgrade'") // until then node 1 refuses what is serializable
	tickets.start(t)
	tickets.awaitTickets(t, c, 3)
	tickets.finish()
	tickets.check(t, c)
	u.load.start(t)

	c.Node(2).StopMtmd()
	u.startUpgraded(2)
	out, code := u.tryToAdd()
	require.NotZero(t, code, out)
	require.Contains(t, out, "node 3 runs an older release")
	c.Node(3).StopMtmd()
	u.write(2)
	u.restartReleased(3) // catches up from new nodes
	u.requireNothingLost()

	execAll(t, c.Node(3).ConnectPg(), "SET default_transaction_read_only = off", "SELECT lo_from_bytea(7, 'from before the cluster')")
	c.Node(3).StopMtmd()
	u.startUpgraded(3)
	u.requireSchemas(schema.SchemaVersion, schema.SchemaVersion, schema.SchemaVersion)
	u.write(3)
	u.load.finish()
	u.spreadLargeObject(3)
	u.requireNothingLost()
	requireClusterLocks(t, c, true)
	u.load.check(t, c)
	u.requireReleasedState()
	u.requireSequencesStep()
	u.addDatabase()
	requireVerified(t, c)
}

// requireSequencesStep checks that an upgraded cluster keeps its mode of new sequences, and that no client can change that setting.
func (u *upgrade) requireSequencesStep() {
	db := u.c.Node(1).Connect()
	execSQL(u.t, db, "CREATE SEQUENCE after_the_upgrade")
	require.Equal(u.t, "step", one[string](u.t, db, "SELECT mode FROM mtm.sequences WHERE seqid = 'after_the_upgrade'::regclass"))
	const guard = "SELECT (tgqual IS NULL)::text FROM pg_trigger WHERE tgrelid = 'mtm.cluster_settings'::regclass AND tgname = 'guard'"
	requireOnAll(u.t, u.c, "true", guard)
}

// addDatabase replicates one that node 2 has had to itself.
func (u *upgrade) addDatabase() {
	out, code := u.tryToAdd()
	require.Zero(u.t, code, out)
	execVisiting(u.t, u.c.In("reports").Node(3), "INSERT INTO months DEFAULT VALUES")
	requireOnAll(u.t, u.c.In("reports"), "2", "SELECT count(*)::text FROM months")
}

func (u *upgrade) tryToAdd() (string, int) {
	if db := u.c.Node(2).Connect(); one[string](u.t, db, databasesSQL) == "" {
		execSQL(u.t, db, "CREATE DATABASE reports")
		execVisiting(u.t, u.c.In("reports").Node(2), "CREATE TABLE months (id serial PRIMARY KEY)", "INSERT INTO months DEFAULT VALUES")
	}
	return mtmctl(u.t, "databases", "add", "reports", "--dev", u.c.Dev().Dir())
}

// spreadLargeObject follows the manual for object 7, which only that node has.
func (u *upgrade) spreadLargeObject(id int) {
	out, code := mtmctl(u.t, "check", "--dev", u.c.Dev().Dir())
	require.Equal(u.t, 2, code, out)
	u.awaitLog(id, "large objects (1) that an older release did not replicate")
	u.c.ExcuseIncidents("changed a large object") // if the slot had not passed the write
	out, code = mtmctl(u.t, "verify", "--dev", u.c.Dev().Dir(), "--quiet", "--settle", "200ms", "--repair-from", strconv.Itoa(id), "--yes")
	require.Zero(u.t, code, out)
	execSQL(u.t, u.c.Node(1).Connect(), "SELECT lo_put(7, 0, 'FROM')")
	requireContent(u.t, u.c, 7, []byte("FROM before the cluster"))
}

// requireSchemas takes the version of each node's SQL schema, in the order of the nodes.
func (u *upgrade) requireSchemas(versions ...int) {
	for i, n := range u.c.Nodes() {
		require.Equal(u.t, versions[i], one[int](u.t, n.ConnectPg(), "SELECT version FROM mtm.version"), "node %d", n.ID)
	}
}

// requireRecordVersion fails unless the journal of a stopped node holds a record of that version. It reads a copy, because opening a
// journal repairs its end.
func requireRecordVersion(t *testing.T, n *testcluster.Node, version byte) {
	dir := filepath.Join(t.TempDir(), "copy")
	out, err := exec.CommandContext(t.Context(), "cp", "-a", dataDir(n), dir).CombinedOutput()
	require.NoError(t, err, "%s", out)
	j, err := journal.Open(dir, journal.Options{})
	require.NoError(t, err)
	defer func() { require.NoError(t, j.Close()) }()
	records := map[byte]int{}
	require.NoError(t, j.Replay(j.First(), func(_ uint64, r mtm.Record) error {
		encoded, err := proto.AppendRecord(nil, r)
		if err == nil {
			records[encoded[0]]++
		}
		return err
	}))
	require.Positive(t, records[version], "records by version: %v", records)
}

// A machine may be set up long after its bundle was made, and the directory of certificates gets more bundles.
func TestBundlesOfLastReleaseAreRead(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	flags := []string{"cert", "bundle", "--cert-dir", dir, "--cluster", "shop"}
	out, err := exec.CommandContext(t.Context(), released(t, testcluster.LastRelease, "mtmctl"),
		append(flags, "--node", "1=db1:7433", "--referee", "db3:7433")...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	read := func(name string) *setup.Bundle {
		b, err := setup.ReadBundle(filepath.Join(dir, name+".bundle"))
		require.NoError(t, err)
		return b
	}
	first := read("node-1")
	require.Equal(t, []string{"shop", "db1:7433", "db3:7433"}, []string{first.Cluster, first.Address, first.Referee})
	require.Equal(t, "db3:7433", read("referee").Address)

	text, code := mtmctl(t, append(flags, "--node", "2=db2:7433", "--referee", "db3:7433")...)
	require.Zero(t, code, text)
	second := read("node-2")
	require.Equal(t, []string{first.CA, first.Password}, []string{second.CA, second.Password})
}
