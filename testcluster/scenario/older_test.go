package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// copies has a cluster whose node 3 gets older copies of its PostgreSQL.
type copies struct {
	*testing.T
	c *testcluster.Cluster
	n *testcluster.Node
}

const (
	insertOne = "INSERT INTO t DEFAULT VALUES"
	heldOpen  = "BEGIN; INSERT INTO t DEFAULT VALUES; NOTIFY c; COMMIT"
)

// An older copy is refused whatever it lacks, and whatever it has done since. After each refusal the node goes on with its own PostgreSQL,
// which has crashed.
func TestOlderCopy(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	execAll(t, c.Node(1).Connect(), "CREATE TABLE t (id serial PRIMARY KEY)", "CREATE DATABASE shop")
	operate(t, c, "databases", "add", "shop")
	execSQL(t, c.In("shop").Node(1).Connect(), "CREATE TABLE t (id serial PRIMARY KEY)")
	for _, one := range []struct {
		name string
		do   func(copies)
	}{
		{"one applied commit", func(o copies) { o.lacksOne(o.c.Node(1), insertOne) }},
		{"one own commit", func(o copies) { o.lacksOne(o.n, insertOne) }},
		{"one commit in two round trips", func(o copies) { o.lacksOne(o.c.Node(1), "CREATE TABLE more ()") }},
		{"one commit in another database", func(o copies) { o.lacksOne(o.c.In("shop").Node(1), insertOne) }},
		{"one held-open commit", func(o copies) { o.lacksOne(o.n, heldOpen) }},
		{"only a vote", func(o copies) { o.diesAt("vote-persisted", o.c.Node(1), insertOne) }},
		{"a held-open commit without a decision", func(o copies) { o.diesAt("open-committed", o.n, heldOpen) }},
		{"recovered commits", copies.lacksRecovered},
		{"under a running mtmd", copies.exchanged},
		{"data_dir lacks one commit", copies.olderJournal},
		{"no replication origin", copies.withoutOrigins},
		{"until reinit", copies.untilReinit},
	} {
		ok := t.Run(one.name, func(t *testing.T) {
			c := c.For(t)
			one.do(copies{t, c, c.Node(3)})
			whole(t, c)
			c.RequireEqual()
		})
		if !ok {
			return
		}
	}
}

func (o copies) copyDir(dir string) {
	o.Helper()
	require.NoError(o, os.RemoveAll(dir+".other"))
	out, err := exec.Command("cp", "-a", dir, dir+".other").CombinedOutput()
	require.NoError(o, err, "%s", out)
}

func (o copies) swapDir(dir string) {
	o.Helper()
	require.NoError(o, errors.Join(os.Rename(dir, dir+".aside"), os.Rename(dir+".other", dir), os.Rename(dir+".aside", dir+".other")))
}

// snapshot copies the running PostgreSQL as a disk snapshot would, once it has the note of this start: so only its last commits tell it apart.
func (o copies) snapshot() {
	o.Helper()
	o.freezeAndCopy()
	await(o, o.c, "the return of the node, which a slow copy gets excluded", func() error {
		db, err := o.n.ConnectErr(o.Context())
		if err != nil {
			return err
		}
		_, err = db.Exec(o.Context(), "SELECT")
		return errors.Join(err, db.Close(o.Context()))
	})
	whole(o.T, o.c)
}

func (o copies) freezeAndCopy() {
	o.Helper()
	o.awaitNote()
	o.n.FreezePostgres()
	defer o.n.ThawPostgres()
	dir := o.n.Info().PgData
	o.copyDir(dir)
	require.NoError(o, os.Remove(dir+".other/postmaster.pid"))
}

// commit runs sql on a node, and waits until it is finished everywhere.
func (o copies) commit(on *testcluster.Node, sql string) {
	o.Helper()
	retried(o.T, on.Connect(), sql)
	whole(o.T, o.c)
	requireNonePrepared(o, o.c)
}

// restore starts the snapshot, and has it pass the original in WAL and transaction IDs.
func (o copies) restore() {
	o.Helper()
	o.swapDir(o.n.Info().PgData)
	o.n.StartPostgres()
	execAll(o, o.n.ConnectPg(), "SET default_transaction_read_only = off",
		"DO $$ BEGIN FOR i IN 1..3000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$", "SELECT pg_switch_wal()", "CHECKPOINT")
}

func (o copies) requireRefused(why string) {
	o.Helper()
	before := len(o.log())
	o.n.LaunchMtmd()
	o.awaitRefusal(before, why)
}

// awaitRefusal: mtmd exits, and says why in its log behind offset before.
func (o copies) awaitRefusal(before int, why string) {
	o.Helper()
	o.n.WaitMtmdGone()
	require.Contains(o, o.log()[before:], why)
}

func (o copies) log() string {
	text, err := os.ReadFile(o.n.Info().MtmdLog)
	require.NoError(o, err)
	return string(text)
}

// refusedThenOwn: the node is down. It refuses the snapshot, and accepts its own PostgreSQL.
func (o copies) refusedThenOwn() {
	o.Helper()
	o.restore()
	o.requireRefused("PostgreSQL lacks ")
	o.n.KillPostgres()
	o.swapDir(o.n.Info().PgData)
	o.n.Start()
}

func (o copies) lacksOne(on *testcluster.Node, sql string) {
	o.snapshot()
	o.commit(on, sql)
	o.n.Kill()
	o.refusedThenOwn()
}

// diesAt: the journal ends in the middle of the commit that the snapshot lacks.
func (o copies) diesAt(point string, on *testcluster.Node, sql string) {
	o.n.StopMtmd()
	o.n.StartMtmd("MTM_FAIL_AT=" + point)
	whole(o.T, o.c)
	o.snapshot()
	_, _ = on.Connect().Exec(o.Context(), sql) // either outcome is right
	o.n.WaitMtmdGone()
	o.n.KillPostgres()
	o.refusedThenOwn()
}

// awaitNote waits until PostgreSQL has a note of the running mtmd. Its session writes one first of all, and then stays idle for a second.
func (o copies) awaitNote() {
	o.Helper()
	db := o.n.ConnectPg()
	await(o, o.c, "the note of this start", func() error {
		if !one[bool](o, db, `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'mtm_lookout' AND state = 'idle'
			AND query_start > backend_start + '0.9 s')`) {
			return errors.New("it is in its first round")
		}
		return nil
	})
}

// lacksRecovered: the snapshot has the note of the start in which the node catches up.
func (o copies) lacksRecovered() {
	o.n.StopMtmd()
	awaitWithout(o.c.Node(1), o.n)
	retried(o.T, o.c.Node(1).Connect(), insertOne)
	o.c.Node(1).FreezeMtmd()
	o.c.Node(2).FreezeMtmd()
	o.n.LaunchMtmd()
	o.freezeAndCopy()
	o.c.Node(1).ThawMtmd()
	o.c.Node(2).ThawMtmd()
	whole(o.T, o.c)
	o.n.Kill()
	o.refusedThenOwn()
}

// exchanged: the running mtmd must not stamp the copy, or the next start would accept it.
func (o copies) exchanged() {
	o.snapshot()
	o.commit(o.c.Node(1), insertOne)
	before := len(o.log())
	o.n.FreezeMtmd()
	o.n.KillPostgres()
	o.restore()
	o.n.ThawMtmd()
	o.awaitRefusal(before, "PostgreSQL lacks ")
	o.requireRefused("PostgreSQL lacks ")
	o.n.KillPostgres()
	o.swapDir(o.n.Info().PgData)
	o.n.Start()
}

// olderJournal: the copy is of the same start, and has all that the last note says.
func (o copies) olderJournal() {
	dir := dataDir(o.n)
	o.awaitNote()
	o.n.FreezeMtmd()
	o.copyDir(dir)
	o.n.ThawMtmd()
	whole(o.T, o.c)
	o.commit(o.n, insertOne)
	o.n.KillMtmd()
	o.swapDir(dir)
	o.requireRefused("data_dir " + dir + " is an older copy")
	o.swapDir(dir)
	o.n.StartMtmd()
}

// withoutOrigins: a node whose sessions cannot stamp is not refused after a crash, also if its slot is lost.
func (o copies) withoutOrigins() {
	o.n.StopMtmd()
	db := o.n.ConnectPg()
	execAll(o, db, "SET default_transaction_read_only = off",
		"SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE roname ~ '^mtm_f'")
	takeAllOrigins(o.Context(), db)
	o.n.StartMtmd()
	whole(o.T, o.c)
	o.commit(o.n, heldOpen)
	o.commit(o.n, insertOne)
	require.Zero(o, one[int](o, db, "SELECT count(*)::int FROM pg_replication_origin_status WHERE external_id ~ '^mtm_f'"))
	o.n.Kill()
	o.n.StartPostgres()
	execAll(o, o.n.ConnectPg(), "SET default_transaction_read_only = off", "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots",
		"SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE roname ~ '^taken'")
	o.n.StartMtmd()
}

// takeAllOrigins uses up the places for the positions of replication origins.
func takeAllOrigins(ctx context.Context, db *pgx.Conn) {
	for i, err := 0, error(nil); err == nil; i++ {
		_, err = db.Exec(ctx, fmt.Sprintf("SELECT pg_replication_origin_create('taken%[1]d'); SELECT pg_replication_origin_advance('taken%[1]d', '0/1')", i))
	}
}

func (o copies) untilReinit() {
	o.snapshot()
	o.commit(o.c.Node(1), insertOne)
	o.n.Stop()
	o.restore()
	for range 3 {
		o.requireRefused("PostgreSQL lacks ")
		retried(o.T, o.c.Node(1).Connect(), insertOne)
		o.n.StopPostgres()
		o.n.StartPostgres()
	}
	out, code := mtmctl(o, "check", "--dev", o.c.Dev().Dir())
	require.Equal(o, 1, code, out)
	require.Regexp(o, "node 3: .*older copy.*mtmctl reinit", out)
	o.n.LaunchMtmd()
	operate(o.T, o.c, "reinit", "3", "--yes")
	whole(o.T, o.c)
	o.commit(o.n, insertOne)
	o.n.Kill()
	o.n.Start()
}
