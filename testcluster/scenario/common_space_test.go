package scenario

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testpg"
	"mtm/testcluster"
)

// These common faults fill real file systems. Each node has three: for its data, its WAL and its data_dir.

var spaceSite = site{name: "space", options: testcluster.Options{NoProxy: true}, prepare: mountSmallDisks, faults: []commonFault{
	{name: "full data disks", inject: fillDataDisks},
	{name: "full WAL disks", place: inSpace, trace: noSpace, inject: fillDisks(walDirOf)},
	{name: "full data_dir", place: inSpace, trace: noSpace, inject: fillDisks(journalDirOf)},
}}

func dataDirOf(n *testcluster.Node) string { return n.Info().PgData }
func walDirOf(n *testcluster.Node) string  { return filepath.Join(dataDirOf(n), "pg_wal") }
func journalDirOf(n *testcluster.Node) string {
	return filepath.Join(filepath.Dir(dataDirOf(n)), "mtmd")
}

func mountSmallDisks(owner *testing.T, c *testcluster.Cluster) {
	for _, n := range c.Nodes() {
		n.Stop()
	}
	for _, n := range c.Nodes() {
		for _, dir := range []string{walDirOf(n), dataDirOf(n), journalDirOf(n)} {
			testpg.NewSmallDisk(owner, 400<<20).Take(owner, dir)
		}
		n.Start()
	}
	c.WaitOnline()
}

// fillDisk gives all free space on the disk of dir to another program's file, and returns a function that removes it.
func fillDisk(t *testing.T, dir string) (remove func()) {
	moved, err := os.Readlink(dir)
	require.NoError(t, err)
	return testpg.SmallDisk(filepath.Dir(moved)).Fill(t, 0)
}

// fillDataDisks leaves the operator no file to remove, but the table "expendable" of 100 MB.
func fillDataDisks(in *incident) {
	execAll(in.t, in.c.Node(1).Connect(), "SET ROLE app",
		"CREATE TABLE expendable WITH (fillfactor = 10) AS SELECT repeat('x', 500) FROM generate_series(1, 12500)")
	for _, n := range in.c.Nodes() {
		in.t.Cleanup(fillDisk(in.t, dataDirOf(n)))
	}
}

// fillDisks then writes up to 40 MB, since the WAL and the journal allocate their segments in advance.
func fillDisks(dirOf func(*testcluster.Node) string) func(*incident) {
	return func(in *incident) {
		db := in.c.Node(1).Connect()
		execAll(in.t, db, "SET ROLE app", "CREATE TABLE IF NOT EXISTS bulk (line text)", "SET statement_timeout = '15s'")
		for _, n := range in.c.Nodes() {
			in.mends[n.ID] = fillDisk(in.t, dirOf(n))
		}
		for range 40 {
			if _, err := db.Exec(in.t.Context(), "TRUNCATE bulk; INSERT INTO bulk SELECT repeat('x', 1000) FROM generate_series(1, 1000)"); err != nil {
				in.t.Log(err)
				break
			}
		}
	}
}
