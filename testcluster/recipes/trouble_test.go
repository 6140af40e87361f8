package recipes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

type troubleStep struct {
	name string
	run  func(*testing.T, *testcluster.Cluster, *recipe)
}

// runTroubleSteps takes one cluster through steps that each leave it healthy.
func runTroubleSteps(t *testing.T, steps ...troubleStep) {
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	c.Node(1).Psql("CREATE TABLE t (k int PRIMARY KEY, v text)")
	for _, step := range steps {
		if !t.Run(step.name, func(t *testing.T) {
			m := openShell(t, c.For(t))
			step.run(t, c.For(t), m)
			m.awaitOutput("mtmctl check", 0, "3 of 3 nodes serve")
		}) {
			return
		}
	}
	c.RequireEqual()
}

func TestANodeInTroubleSaysSo(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	runTroubleSteps(t,
		troubleStep{"recovery fails", recoveryFails}, troubleStep{"logins fail", loginsFail}, troubleStep{"the journal is damaged", journalIsDamaged},
		troubleStep{"no room", noRoom}, troubleStep{"a cleared incident", clearedIncident}, troubleStep{"the only copy", onlyCopy})
}

func recoveryFails(_ *testing.T, c *testcluster.Cluster, m *recipe) {
	c.Node(1).Psql("CREATE ROLE crm_app")
	m.sh(`psql -h db3 -p 5432 template1 -c "CREATE DATABASE crm OWNER crm_app"`)
	c.Node(3).StopMtmd()
	awaitMembers(c, 1, 2)
	c.Node(1).Psql("DROP ROLE crm_app")
	c.Node(3).LaunchMtmd()
	const says = `could not recover a transaction .*crm_app.* cannot be dropped`
	m.awaitOutput("mtmctl status", 0, `node 3: `+says+`.*\n  hint: .*mtmctl reinit`)
	m.awaitOutput("mtmctl check", 1, says)
	m.awaitOutput("mtmctl events --of 3", 0, says+".*mtmctl reinit")
	m.awaitOutput("curl -fsS http://db1:8433/", 0, says)
	m.sh(`psql -h db3 -p 5432 template1 -c "DROP DATABASE crm"`)
	m.awaitOutput("mtmctl events --of 3", 0, "no longer true: could not recover")
}

func loginsFail(t *testing.T, c *testcluster.Cluster, m *recipe) {
	pg, file := c.Node(2).ConnectPg(), filepath.Join(c.Node(2).Info().PgData, "pg_hba.conf")
	rules, err := os.ReadFile(file)
	require.NoError(t, err)
	use := func(text string) {
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		mustExec(t, pg, "SELECT pg_reload_conf()")
	}
	use("local all all scram-sha-256\nhost all all all scram-sha-256\n")
	m.awaitOutput("mtmctl check", 1, "3 of 3 nodes serve; node 2: .*mtmd cannot log in to PostgreSQL.*password authentication failed")
	use(string(rules))
}

func journalIsDamaged(t *testing.T, c *testcluster.Cluster, m *recipe) {
	n := c.Node(3)
	log := filepath.Join(m.dataDir(n.Info()), "log")
	n.StopMtmd()
	require.NoError(t, os.Rename(log, log+".away"))
	n.LaunchMtmd()
	n.WaitMtmdGone()
	m.awaitOutput("mtmctl status", 3, `node 3: mtmd exited .*journal cannot be trusted.*mtmctl reinit`)
	require.NoError(t, os.RemoveAll(log))
	require.NoError(t, os.Rename(log+".away", log))
	n.StartMtmd()
}

func noRoom(t *testing.T, c *testcluster.Cluster, m *recipe) {
	spills := filepath.Join(m.dataDir(c.Node(3).Info()), "spill")
	require.NoError(t, os.Rename(spills, spills+".away"))
	c.Node(1).Psql("INSERT INTO t SELECT g, repeat('x', 1000) FROM generate_series(1000, 3000) g")
	m.awaitOutput("mtmctl status", 0, "node 3: it stays out of the cluster, because it cannot store large transactions")
	require.Equal(t, []int{1, 2}, c.Node(1).Status().GenMembers)
	require.NoError(t, os.Rename(spills+".away", spills))
}

func clearedIncident(t *testing.T, c *testcluster.Cluster, m *recipe) {
	c.ExcuseIncidents("committed directly")
	n := c.Node(2)
	mustExec(t, n.ConnectPg(), "CHECKPOINT") // the slot is on disk as it was before the write
	bypass(t, n, "INSERT INTO t VALUES (-1)")
	m.awaitOutput("mtmctl check", 2, "node 2: a write bypassed")
	m.sh("mtmctl verify --repair-from 1 --yes")
	n.Kill()
	n.Start()
	c.WaitOnline()
	n.Psql("INSERT INTO t VALUES (-2)") // so the slot has delivered all that came before
}

func onlyCopy(t *testing.T, c *testcluster.Cluster, m *recipe) {
	n := c.Node(3)
	n.Psql("CREATE TABLE scratch (a int); CREATE TABLE emptied (a int); SELECT mtm.make_table_local('scratch'), mtm.make_table_local('emptied')")
	n.Psql("ALTER TABLE scratch SET UNLOGGED")
	n.Psql("INSERT INTO emptied VALUES (1); DELETE FROM emptied")
	m.awaitOutput("mtmctl reinit 3 --dry-run", 0, "plan:")
	n.Psql("INSERT INTO scratch VALUES (1)")
	c.ExcuseIncidents("large object")
	bypass(t, n, "SELECT lo_from_bytea(0, 'contract')")
	out := m.awaitOutput("mtmctl reinit 3 --yes", 4, `(?s)bypassed.*unlogged tables public.scratch\n.*--discard-local-data`)
	require.NotContains(t, out, "public.emptied")
	require.Equal(t, "1", c.AsOperator().Node(3).Psql("SELECT count(*) FROM pg_largeobject_metadata"))
	m.awaitOutput("mtmctl reinit 3 --yes --discard-local-data", 0, "node 3 has a fresh copy")
	require.Equal(t, "0", n.Psql("SELECT count(*) FROM pg_largeobject_metadata"))
}

func TestPreparedTransactionsEndedByHand(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	runTroubleSteps(t,
		troubleStep{"as the cluster did", rolledBackWhileDown}, troubleStep{"committed while mtmd is down", committedWhileDown},
		troubleStep{"rolled back while mtmd runs", rolledBackWhileRunning}, troubleStep{"a user's", usersEndedByHand})
}

func mustExec(t *testing.T, db *pgx.Conn, sql string) {
	t.Helper()
	_, err := db.Exec(t.Context(), sql)
	require.NoError(t, err)
}

// endByHand waits for the one transaction that node 3 holds prepared, and ends it.
func endByHand(m *recipe, verb string) (gid string) {
	const psql = "psql -XAt -h db3 -p 5432 -c "
	gid = strings.TrimSpace(m.awaitOutput(psql+`"SELECT gid FROM pg_prepared_xacts"`, 0, `^mtm-\S+\n$`))
	m.sh(fmt.Sprintf(psql+`"%s PREPARED '%s'"`, verb, gid))
	return gid
}

// abortAfterTheVote leaves node 3 down, with a group prepared that it has voted for and that the others have aborted. Its part commits in another.
func abortAfterTheVote(t *testing.T, c *testcluster.Cluster) {
	c.Node(3).StopMtmd()
	c.Node(3).StartMtmd("MTM_FAIL_AT=vote-persisted")
	awaitMembers(c, 1, 2, 3)
	db := c.Node(1).Connect()
	mustExec(t, db, "BEGIN")
	mustExec(t, db, "DELETE FROM t; INSERT INTO t VALUES (1)")
	mustExec(t, db, "COMMIT")
	c.Node(3).WaitMtmdGone()
}

func rolledBackWhileDown(t *testing.T, c *testcluster.Cluster, m *recipe) {
	abortAfterTheVote(t, c)
	gid := endByHand(m, "ROLLBACK")
	c.Node(3).StartMtmd()
	c.WaitOnline()
	m.awaitOutput(fmt.Sprintf(`psql -XAt -h db3 -p 5433 -c "SELECT mtm.outcome('%s')"`, gid), 0, "^aborted\n$")
}

func committedWhileDown(t *testing.T, c *testcluster.Cluster, m *recipe) {
	abortAfterTheVote(t, c)
	gid := endByHand(m, "COMMIT")
	c.ExcuseIncidents(gid)
	c.Node(3).StartMtmd()
	m.awaitOutput("mtmctl check", 2, "node 3: .*"+gid+" was ended on a direct connection.*the cluster aborted it")
	c.WaitOnline()
	m.sh("mtmctl verify --repair-from 1 --yes")
}

func rolledBackWhileRunning(t *testing.T, c *testcluster.Cluster, m *recipe) {
	c.Node(1).Psql(`CREATE FUNCTION unless_held(k int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
		WHILE EXISTS (SELECT FROM pg_catalog.pg_lock_status() WHERE locktype = 'advisory' AND objid = 4242) LOOP PERFORM pg_sleep(0.01); END LOOP;
		RETURN k; END $$; CREATE TABLE slow (k int PRIMARY KEY); CREATE INDEX ON slow (unless_held(k))`)
	holder, db, committed := c.Node(2).ConnectPg(), c.Node(1).Connect(), make(chan error, 1)
	mustExec(t, holder, "SELECT pg_catalog.pg_advisory_lock(4242)") // node 2 does not vote yet
	go func() {
		_, err := db.Exec(t.Context(), "INSERT INTO slow VALUES (1)")
		committed <- err
	}()
	gid := endByHand(m, "ROLLBACK")
	c.ExcuseIncidents(gid)
	require.NoError(t, holder.Close(t.Context()))
	select {
	case err := <-committed:
		require.NoError(t, err)
	case <-time.After(time.Minute):
		require.Fail(t, "the commit has not ended")
	}
	m.awaitOutput("mtmctl check", 2, "node 3: .*"+gid+" was rolled back on a direct connection, but the cluster committed it")
	m.sh("mtmctl verify --repair-from 1 --yes")
}

func usersEndedByHand(_ *testing.T, c *testcluster.Cluster, m *recipe) {
	m.sh(`psql -h db1 -p 5433 -c BEGIN -c "INSERT INTO t VALUES (4)" -c "PREPARE TRANSACTION 'xa'"`)
	gid := endByHand(m, "ROLLBACK")
	c.ExcuseIncidents(gid)
	m.awaitOutput("mtmctl check", 2, "node 3: .*a user's prepared transaction, "+gid)
	m.sh("mtmctl drain 3") // recovery brings it the order
	c.Node(1).Psql("COMMIT PREPARED 'xa'")
	m.sh("mtmctl drain 3 --undo; mtmctl wait online; mtmctl verify --repair-from 1 --yes")
}
