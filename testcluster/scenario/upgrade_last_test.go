package scenario

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm"
	"mtm/cmd/mtmctl/setup"
	"mtm/coordinator/journal"
	"mtm/proto"
	"mtm/sql/schema"
	"mtm/testcluster"
)

// TestUpgradeFromRelease020: that release replicates neither large objects nor a second database, so both wait for the last node.
func TestUpgradeFromRelease020(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	u := startRelease(t, testcluster.Release020)
	u.roll(releaseTraits{
		records:      []byte{proto.GroupRecordVersion},
		sequenceMode: "step",
		afterFirst: func() {
			require.Equal(t, mtm.CodeNotSupported, stateOf(t, u.c.Node(1).Connect(), "SELECT lo_create(0)"))
		},
		afterSecond: func() {
			out, code := u.tryToAdd()
			require.NotZero(t, code, out)
			require.Contains(t, out, "node 3 runs an older release")
		},
		beforeLast: func() {
			execAll(t, u.c.Node(3).ConnectPg(), "SET default_transaction_read_only = off", "SELECT lo_from_bytea(7, 'from before the cluster')")
		},
		afterLast: func() { u.spreadLargeObject(3) },
	})
}

func TestUpgradeFromRelease030(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	rollWithDatabases(t, testcluster.Release030, proto.GroupRecordVersion, proto.DatabaseRecordVersion)
}

// Release 0.4.0 has the formats of 0.5.0, whose test mixes old and new nodes. Here the new mtmd only takes over what 0.4.0 has stored.
func TestUpgradeFromRelease040(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	u := startRelease(t, testcluster.Release040)
	execAll(t, u.c.Node(1).Connect(), releasedState...)
	u.write(1)
	for _, n := range u.c.Nodes() {
		n.KillMtmd()
	}
	requireRecordVersions(t, u.c.Node(1), []byte{proto.CarryRecordVersion})
	require.NoError(t, u.c.Dev().UseMtmd(t.Context(), u.mtmd))
	for _, n := range u.c.Nodes() {
		n.StartMtmd()
	}
	whole(t, u.c)
	execSQL(t, u.c.Node(3).Connect(), "COMMIT PREPARED 'before the upgrade'")
	u.requireSchemas(schema.SchemaVersion, schema.SchemaVersion, schema.SchemaVersion)
	u.requireNothingLost()
	u.requireReleasedState()
	requireVerified(t, u.c)
}

func TestUpgradeFromRelease050(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	rollWithDatabases(t, testcluster.Release050, proto.CarryRecordVersion) // that release puts almost every transaction into a group of one
}

func TestUpgradeFromRelease060(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	rollWithDatabases(t, release060, proto.CarryRecordVersion)
}

// rollWithDatabases upgrades a cluster whose old and new nodes also write large objects, and into a database beside the home whose ids
// ascend. The release must leave journal records of the given versions to the new mtmd.
func rollWithDatabases(t *testing.T, release string, records ...byte) {
	u := startRelease(t, release)
	archive := u.c.In("archive")
	execAll(t, u.c.Node(1).Connect(), "CREATE DATABASE archive", "SELECT lo_create(7)")
	runReleasedMtmctl(t, u.release, "databases", "add", "archive", "--dev", u.c.Dev().Dir())
	execVisiting(t, archive.Node(1), "CREATE TABLE writers (id serial PRIMARY KEY, node int)")
	var writers string // a digit for the node of each write
	u.alsoWrite = func(n *testcluster.Node) {
		execVisiting(t, n, fmt.Sprintf("SELECT lo_put(7, %d, '%d')", len(writers), n.ID))
		execVisiting(t, archive.Node(n.ID), fmt.Sprintf("INSERT INTO writers (node) VALUES (%d)", n.ID))
		writers += strconv.Itoa(n.ID)
	}
	requireWritten := func() {
		requireContent(t, u.c, 7, []byte(writers))
		requireOnAll(t, archive, writers, "SELECT string_agg(node::text, '' ORDER BY id) FROM writers")
	}
	requireBytes := u.addBytesDatabase()
	u.roll(releaseTraits{
		records:      records,
		sequenceMode: "ascending",
		afterFirst:   func() { requireWritten(); requireNoHead(t, archive) },
		afterSecond:  requireWritten,
		beforeLast:   func() { requireWritten(); requireBytes("22021") },
		afterLast:    func() { requireWritten(); requireBytes("") },
	})
}

// addBytesDatabase replicates a database in SQL_ASCII. The result has node 1 write a byte that is not UTF-8 there, and requires that SQLSTATE.
func (u *upgrade) addBytesDatabase() (requireBytes func(state string)) {
	files := u.c.In("files")
	execSQL(u.t, u.c.Node(1).Connect(), "CREATE DATABASE files TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'")
	runReleasedMtmctl(u.t, u.release, "databases", "add", "files", "--dev", u.c.Dev().Dir())
	execVisiting(u.t, files.Node(1), "CREATE TABLE names (name text PRIMARY KEY)")
	return func(state string) {
		visit(u.t, files.Node(1), func(db *pgx.Conn) { require.Equal(u.t, state, stateOf(u.t, db, "INSERT INTO names VALUES (chr(233))")) })
		requireOnAll(u.t, files, strconv.FormatBool(state == ""), "SELECT EXISTS (TABLE names)::text")
	}
}

// requireNoHead: while node 3 is old, a sequence that the new node 1 creates keeps each node to its series from the first value on.
func requireNoHead(t *testing.T, c *testcluster.Cluster) {
	execVisiting(t, c.Node(1), "CREATE TABLE mixed (id serial PRIMARY KEY)", "INSERT INTO mixed SELECT FROM generate_series(1, 2)")
	execVisiting(t, c.Node(3), "INSERT INTO mixed DEFAULT VALUES")
	requireOnAll(t, c, "1 1 3", "SELECT string_agg((id % 16)::text, ' ' ORDER BY id) FROM mixed")
}

// releaseTraits is what differs between the releases from 0.2.0 on. Its functions run while all three nodes are online.
type releaseTraits struct {
	records      []byte // versions of journal records that the old mtmd must leave to the new one
	sequenceMode string // of new sequences in a cluster that the release made

	afterFirst, afterSecond func() // that many nodes are upgraded, and clients write
	beforeLast              func() // the old node 3 has caught up from new ones
	afterLast               func() // all are upgraded, and clients have stopped
}

// roll upgrades the cluster node by node while clients write. Old and new nodes commit each other's transactions, respect each other's
// locks, and catch up from each other.
func (u *upgrade) roll(r releaseTraits) {
	t, c, old := u.t, u.c, releasedSchema[u.release]
	execAll(t, c.Node(1).Connect(), releasedState...)
	tickets := newGuards(t, c)
	u.requireSchemas(old, old, old)
	u.load.start(t)
	u.write(1)

	c.Node(1).KillMtmd() // the new mtmd ends what the old one left undecided
	requireRecordVersions(t, c.Node(1), r.records)
	u.write(2)
	u.startUpgraded(1) // catches up from old nodes
	u.requireSchemas(schema.SchemaVersion, old, old)
	u.write(1, 3)
	r.afterFirst()
	u.load.finish()
	execSQL(t, c.Node(3).Connect(), "COMMIT PREPARED 'before the upgrade'") // until then node 1 refuses what is serializable
	tickets.start(t)
	tickets.awaitTickets(t, c, 3)
	tickets.finish()
	tickets.check(t, c)
	u.load.start(t)

	c.Node(2).StopMtmd()
	u.startUpgraded(2)
	r.afterSecond()
	c.Node(3).StopMtmd()
	u.write(2)
	u.restartReleased(3) // catches up from new nodes
	u.requireNothingLost()

	r.beforeLast()
	c.Node(3).StopMtmd()
	u.startUpgraded(3)
	u.requireSchemas(schema.SchemaVersion, schema.SchemaVersion, schema.SchemaVersion)
	u.write(3)
	u.load.finish()
	r.afterLast()
	u.requireNothingLost()
	requireClusterLocks(t, c, true)
	u.load.check(t, c)
	u.requireReleasedState()
	u.requireSequenceMode(r.sequenceMode)
	u.addDatabase()
	requireVerified(t, c)
}

// requireSequenceMode checks that an upgraded cluster keeps its mode of new sequences, and that no client can change that setting.
func (u *upgrade) requireSequenceMode(mode string) {
	db := u.c.Node(1).Connect()
	execSQL(u.t, db, "CREATE SEQUENCE after_the_upgrade")
	require.Equal(u.t, mode, one[string](u.t, db, "SELECT mode FROM mtm.sequences WHERE seqid = 'after_the_upgrade'::regclass"))
	if mode == "ascending" {
		require.Equal(u.t, "1 2", one[string](u.t, db, "SELECT nextval('after_the_upgrade') || ' ' || nextval('after_the_upgrade')"))
	}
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
	if db := u.c.Node(2).Connect(); !strings.Contains(one[string](u.t, db, databasesSQL), "reports") {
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
	out, code = mtmctl(u.t, "verify", "--dev", u.c.Dev().Dir(), "--quiet", "--settle", "200ms", "--repair-from", strconv.Itoa(id), "--force", "--yes")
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

// requireRecordVersions fails unless the journal of a stopped node holds a record of each version. It reads a copy, because opening a
// journal repairs its end.
func requireRecordVersions(t *testing.T, n *testcluster.Node, versions []byte) {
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
	for _, version := range versions {
		require.Positive(t, records[version], "none of version %d; records by version: %v", version, records)
	}
}

// A machine may be set up long after its bundle was made, and the directory of certificates gets more bundles.
func TestBundlesOfLastReleaseAreRead(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	t.Run("0.2.0", func(t *testing.T) { readBundlesOf(t, testcluster.Release020) })
	t.Run("0.3.0", func(t *testing.T) { readBundlesOf(t, testcluster.Release030) })
	t.Run("0.4.0", func(t *testing.T) { readBundlesOf(t, testcluster.Release040) })
	t.Run("0.5.0", func(t *testing.T) { readBundlesOf(t, testcluster.Release050) })
	t.Run("0.6.0", func(t *testing.T) { readBundlesOf(t, release060) })
}

func readBundlesOf(t *testing.T, release string) {
	dir := t.TempDir()
	flags := []string{"cert", "bundle", "--cert-dir", dir, "--cluster", "shop"}
	runReleasedMtmctl(t, release, append(flags, "--node", "1=db1:7433", "--referee", "db3:7433")...)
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
