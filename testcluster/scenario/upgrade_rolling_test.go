package scenario

import (
	"fmt"
	"path/filepath"
	"testing"

	"mtm/internal/testutil/releases"
	"mtm/testcluster"
)

// TestUpgradeFromRelease070 upgrades a cluster node by node while clients write. Old and new nodes commit each other's transactions,
// respect each other's locks, and catch up from each other.
func TestUpgradeFromRelease070(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	u := startRelease(t, releases.Named("0.7.0"))
	c := u.c
	u.addArchive()
	u.addBytesDatabase()
	execAll(t, c.Node(1).Connect(), releasedState...)
	tickets := newGuards(t, c)
	u.requireSchemas()
	u.load.start(t)
	u.write(1)

	c.Node(1).KillMtmd() // the new mtmd ends what the old one left undecided
	u.write(2)
	u.startUpgraded(1) // catches up from old nodes
	u.requireSchemas()
	u.write(1, 3)
	u.requireNothingLost()
	requireHeadsOf070(t, c.In("archive"))
	u.load.finish()
	execSQL(t, c.Node(3).Connect(), "COMMIT PREPARED 'before the upgrade'") // until then node 1 refuses what is serializable
	tickets.start(t)
	tickets.awaitTickets(t, c, 3)
	tickets.finish()
	tickets.check(t, c)
	largeTxnIsAppliedWhileItRuns(t, c)
	u.load.start(t)

	c.Node(2).StopMtmd()
	u.startUpgraded(2)
	u.requireNothingLost()
	c.Node(3).StopMtmd()
	u.write(2)
	u.start(filepath.Join(u.released, "mtmd"), 3) // catches up from new nodes
	u.requireNothingLost()
	u.writeByte(233)

	c.Node(3).StopMtmd()
	u.startUpgraded(3)
	u.write(3)
	u.load.finish()
	u.writeByte(234)
	u.requireUpgraded()
}

// addBytesDatabase replicates a database in SQL_ASCII.
func (u *upgrade) addBytesDatabase() {
	execSQL(u.t, u.c.Node(1).Connect(), "CREATE DATABASE files TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'")
	u.runReleasedMtmctl("databases", "add", "files")
	execVisiting(u.t, u.c.In("files").Node(1), "CREATE TABLE names (name text PRIMARY KEY)")
}

// writeByte has node 1 write a byte that is not UTF-8 there.
func (u *upgrade) writeByte(b byte) {
	files := u.c.In("files")
	execVisiting(u.t, files.Node(1), fmt.Sprintf("INSERT INTO names VALUES (chr(%d))", b))
	requireOnAll(u.t, files, "1", fmt.Sprintf("SELECT count(*)::text FROM names WHERE name = chr(%d)", b))
}
