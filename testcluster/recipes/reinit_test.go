package recipes

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// awaitMembers waits until these nodes are online in a generation of just them.
func awaitMembers(c *testcluster.Cluster, ids ...int) {
	for _, id := range ids {
		c.Node(id).WaitFor(fmt.Sprint("members ", ids), func(s testcluster.Status) bool {
			return s.Status == "online" && slices.Equal(s.GenMembersOnline, ids) && slices.Equal(s.GenMembers, ids)
		})
	}
}

func requireExit(m *recipe, command string, code int, says string) {
	m.t.Helper()
	out, got := m.try(command)
	require.Equal(m.t, code, got, out)
	require.Contains(m.t, out, says)
}

// TestFreshCopy: a node whose journal is damaged, and whose mtmd therefore refuses to start, is replaced under load.
func TestFreshCopy(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Database: "shop"})
	m, n := openRecipe(t, c, "Give a node a fresh copy"), c.Node(3)
	n.Psql("CREATE TABLE scratch (a int); SELECT mtm.make_table_local('scratch')")
	load := startTickets(t, c)
	loose := load.runAhead(3)
	n.KillMtmd()
	require.NoError(t, os.RemoveAll(filepath.Join(m.dataDir(n.Info()), "log")))
	m.sh(`psql -h db3 -p 5432 -c "BEGIN READ WRITE; SELECT pg_current_xact_id(); PREPARE TRANSACTION 'left behind'"`)
	awaitMembers(c, 1, 2)
	m.sh("mtmctl config set work_mem=33MB --on 3")
	requireExit(m, "mtmctl reinit 2 --yes", 4, "nothing was changed") // node 1 would be alone

	stop := keepRestarting(t, c, 3)
	out := nextBetweenElections(m, "")
	require.Contains(t, out, "journal cannot be trusted")
	require.Contains(t, out, `DESTROY its database "shop"`)
	require.Contains(t, out, "no other node has the rows of: public.scratch")
	require.Equal(t, []int{1, 2, 3}, c.Node(1).Status().GenConfigured)

	out = nextBetweenElections(m, "y\n")
	require.Contains(t, out, "Replace the copy of node 3?")
	require.Contains(t, out, "node 3 has a fresh copy and is online")
	stop()
	awaitOutput(m, showOn(3, "work_mem"), "33MB")
	load.requireBeyond(3, loose)
	load.finish()
	m.verify(1, 2, 3)
}

// nextBetweenElections is next with an answer, for a block that is refused while nodes 1 and 2 miss each other, as on a busy machine.
func nextBetweenElections(m *recipe, answer string) string {
	m.t.Helper()
	m.answer = answer
	out, code := m.tryNext()
	for try := 0; code == 4 && try < 5; try++ {
		awaitMembers(m.c, 1, 2)
		m.answer = answer
		out, code = m.try(m.blocks[m.ran-1])
	}
	require.Zero(m.t, code, out)
	return out
}

// TestFreshCopyAfterEveryLoss takes one cluster through the other states that need a fresh copy.
func TestFreshCopyAfterEveryLoss(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Database: "shop"})
	m, n := openShell(t, c), c.Node(3)
	dataDir, pgData := m.dataDir(n.Info()), n.Info().PgData
	load := startTickets(t, c)
	reinit := func() {
		t.Helper()
		awaitMembers(c, 1, 2)
		defer keepRestarting(t, c, 3)()
		var result struct{ Done, Drop, Discard bool }
		require.NoError(t, json.Unmarshal([]byte(m.sh("mtmctl reinit 3 --yes --output json 2>progress || { cat progress; exit 1; }")), &result))
		require.True(t, result.Done && result.Drop && result.Discard, "%+v", result)
		load.awaitAll()
	}

	requireExit(m, "mtmctl drop-node 3 --dry-run", 0, "the cluster would have nodes 1,2")
	requireExit(m, "mtmctl drop-node 9 --dry-run", 4, "FAIL  number")
	requireExit(m, "mtmctl reinit 3", 7, "Replace the copy of node 3?")

	t.Log("PostgreSQL is restored from a backup")
	backup, err := c.Dev().Spare(t.Context(), 3)
	require.NoError(t, err)
	loose := load.runAhead(3)
	n.Stop()
	require.NoError(t, backup.Swap(t.Context()))
	n.StartPostgres()
	reinit()
	load.requireBeyond(3, loose)

	t.Log("both disks are lost")
	load.runAhead(3)
	n.Kill()
	m.sh(fmt.Sprintf("mv %[1]s %[1]s.former; cp -a %[2]s %[2]s.former", dataDir, pgData))
	require.NoError(t, c.Dev().ReplacePostgres(t.Context(), 3, ""))
	n.StartPostgres()
	reinit()

	t.Log("the former disks return, and are refused")
	n.Stop()
	m.sh(fmt.Sprintf("rm -r %[1]s %[2]s; mv %[1]s.former %[1]s; mv %[2]s.former %[2]s", dataDir, pgData))
	n.StartPostgres()
	n.LaunchMtmd()
	n.WaitMtmdGone()
	require.Contains(t, m.sh("tail -n 3 "+n.Info().MtmdLog), "are an older copy")
	reinit()

	t.Log("data_dir is lost")
	loose = load.runAhead(3)
	n.KillMtmd()
	require.NoError(t, os.RemoveAll(dataDir))
	reinit()
	load.requireBeyond(3, loose)

	t.Log("the journal is damaged")
	n.KillMtmd()
	require.NoError(t, os.RemoveAll(filepath.Join(dataDir, "log")))
	require.NoError(t, os.WriteFile(filepath.Join(dataDir, "notes"), nil, 0o600))
	reinit()
	require.FileExists(t, filepath.Join(dataDir, "notes"))

	t.Log("the database holds something else")
	n.Stop()
	require.NoError(t, c.Dev().ReplacePostgres(t.Context(), 3, ""))
	n.StartPostgres()
	m.sh(`psql -h db3 -p 5432 postgres -c "CREATE DATABASE shop" -c '\c shop' -c "CREATE TABLE precious (a int)"`)
	awaitMembers(c, 1, 2)
	stop := keepRestarting(t, c, 3)
	requireExit(m, "mtmctl reinit 3 --yes", 4, "is no copy of a cluster")
	stop()
	m.sh(`psql -h db3 -p 5432 -c "DROP TABLE precious"`)
	reinit()

	load.finish()
	m.verify(1, 2, 3)
}

// TestFreshCopyIsRepeated kills the node's mtmd at each step, and runs the command again.
func TestFreshCopyIsRepeated(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Database: "shop"})
	m, n := openShell(t, c), c.Node(3)
	load := startTickets(t, c)
	interrupt := func(point string) {
		n.StopMtmd()
		n.StartMtmd("MTM_FAIL_AT=" + point)
		awaitMembers(c, 1, 2, 3)
		first := make(chan string, 1)
		go func() {
			out, _ := m.try("echo $$ >pid; exec mtmctl reinit 3 --yes --skip-rehearsal")
			first <- out
		}()
		n.WaitMtmdGone()
		openShell(t, c).sh("kill -9 $(cat " + filepath.Join(m.dir, "pid") + ") || true") // it may have given up already
		require.NotContains(t, <-first, "has a fresh copy")
	}
	for point := range strings.FieldsSeq("reinit-ordered reinit-vacated reinit-database reinit-journal add-rows add-swapped add-saved") {
		loose := load.runAhead(3)
		interrupt(point)
		n.LaunchMtmd()
		m.sh("mtmctl reinit 3 --yes --skip-rehearsal")
		load.requireBeyond(3, loose)
		load.awaitAll()
	}

	t.Log("an order does not follow the settings to another database")
	m.sh(`psql -h db3 -p 5432 template1 -c "CREATE DATABASE other" -c '\c other' -c "CREATE TABLE precious (a int)"`)
	interrupt("reinit-ordered")
	n.StartMtmd("MTM_POSTGRES=" + strings.Replace(n.PgURL(), "/shop", "/other", 1))
	n.StopMtmd()
	m.sh(`psql -h db3 -p 5432 other -c "TABLE precious"`)
	n.StartMtmd()
	requireExit(m, "mtmctl reinit 3 --yes --skip-rehearsal --admin-cert $MTM_CERT_DIR/node-1.crt --admin-key $MTM_CERT_DIR/node-1.key", 1, "only the admin certificate")
	m.sh("mtmctl reinit 3 --yes")
	load.finish()
	m.verify(1, 2, 3)
}

// TestFreshCopyWithAReferee: the winner of a 2+1 is never replaced, its peer is, and the referee then serves the new pair.
func TestFreshCopyWithAReferee(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2, Referee: true})
	m := openShell(t, c)
	load := startTickets(t, c)
	awaitCleared := func() {
		generation := c.Node(1).Status().GenNum
		require.Eventually(t, func() bool {
			var referee struct {
				Cleared uint64 `json:"cleared_gen"`
			}
			s, err := c.Dev().RefereeStatus(t.Context())
			return err == nil && json.Unmarshal(s.Raw, &referee) == nil && referee.Cleared >= generation
		}, copyPatience, 50*time.Millisecond)
	}
	awaitCleared()
	c.Node(2).KillMtmd()
	awaitMembers(c, 1)
	load.await(1)
	require.NoError(t, os.RemoveAll(m.dataDir(c.Node(2).Info())))
	c.Node(2).StartMtmd()
	requireExit(m, "mtmctl reinit 1 --yes", 4, "FAIL  online")
	m.sh("mtmctl reinit 2 --yes")
	load.awaitAll()
	m.sh("mtmctl reinit 1 --yes") // a node that serves

	awaitCleared()
	c.Node(2).KillMtmd()
	awaitMembers(c, 1)
	load.await(1)
	c.Node(2).StartMtmd()
	load.finish()
	m.verify(1, 2)
}
