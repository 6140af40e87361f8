package scenario

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/testcluster"
)

// repackBin has pg_repack and the PostgreSQL that it is built for, where scripts/deps.sh installs them.
const repackBin = "/usr/lib/postgresql/15/bin"

// TestRepack has a cluster of its own, because pg_repack takes every table of the database, and needs its own PostgreSQL.
func TestRepack(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat(filepath.Join(repackBin, "pg_repack")); err != nil {
		t.Skipf("%v: make test-long provides it", err)
	}
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, PgBins: []string{repackBin}})
	execSQL(t, c.Node(1).Connect(), `CREATE EXTENSION pg_repack; CREATE ROLE keeper LOGIN; CREATE ROLE loader IN ROLE pg_read_all_data, pg_write_all_data;
		CREATE DOMAIN counter AS int CHECK (VALUE >= 0); ALTER DOMAIN counter OWNER TO keeper;
		CREATE TABLE bloated (id int PRIMARY KEY, gone int, n counter NOT NULL, note text, at timestamptz DEFAULT now());
		ALTER TABLE bloated DROP gone, ALTER note SET STORAGE EXTERNAL, OWNER TO keeper; CREATE INDEX by_note ON bloated (left(note, 5)) WHERE n > 0;
		INSERT INTO bloated SELECT i, 0, repeat('x', CASE WHEN i < 5 THEN 5000 ELSE 5 END) FROM generate_series(1, 1000) i`)
	runParts(t, c, []clusterPart{
		{"a table beside writers", repackTable},
		{"indexes beside writers", repackIndexes},
		{"a whole database", repackDatabase},
		{"a failed run leaves nothing", repackFails},
		{"the steps by hand", repackByHand},
	})
}

// repackRun is a pg_repack that has been started on node 1.
type repackRun struct {
	*exec.Cmd
	out bytes.Buffer
}

func startRepack(t *testing.T, c *testcluster.Cluster, args ...string) *repackRun {
	config, err := pgx.ParseConfig(c.Node(1).URL())
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	t.Cleanup(cancel)
	run := &repackRun{Cmd: exec.CommandContext(ctx, filepath.Join(repackBin, "pg_repack"),
		append(args, "-h", config.Host, "-p", strconv.Itoa(int(config.Port)), "-U", config.User, "-d", config.Database)...)}
	run.Stdout, run.Stderr = &run.out, &run.out
	require.NoError(t, run.Start())
	return run
}

// pausedRepack returns when pg_repack has copied table bloated and built its indexes. It then waits for an older transaction, which resume ends.
func pausedRepack(t *testing.T, c *testcluster.Cluster) (run *repackRun, resume func()) {
	older := c.Node(1).ConnectPg()
	execSQL(t, older, "BEGIN")
	run = startRepack(t, c, "--table", "bloated")
	await(t, c, "pg_repack's copy", func() error {
		if n := one[int](t, older, "SELECT count(*) FROM pg_class WHERE relname ~ '^index_' AND relnamespace = 'repack'::regnamespace"); n != 2 {
			return fmt.Errorf("%d of 2 indexes", n)
		}
		return nil
	})
	return run, func() { execSQL(t, older, "ROLLBACK") }
}

// succeeds also rules out warnings: pg_repack skips a table with one, and still exits with 0.
func (r *repackRun) succeeds(t *testing.T) {
	t.Helper()
	err := r.Wait()
	require.NoError(t, err, r.out.String())
	require.NotRegexp(t, "WARNING|ERROR", r.out.String())
}

func fileOf(t *testing.T, c *testcluster.Cluster, relation string) int {
	return one[int](t, c.Node(1).Connect(), "SELECT pg_relation_filenode($1::text::regclass)::int8", relation)
}

func requireRepackGone(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	for _, n := range c.Nodes() {
		require.Empty(t, one[[]string](t, n.Connect(), `SELECT ARRAY(SELECT relname::text FROM pg_class WHERE relname ~ '^(log|table|index|pk)_\d'
			UNION ALL SELECT tgname FROM pg_trigger WHERE tgname = 'repack_trigger')`), "node %d", n.ID)
	}
	requireVerified(t, c)
}

// repackWriters change table bloated on all nodes. Each commit adds 1 to the sum of its column n.
type repackWriters struct {
	t       *testing.T
	c       *testcluster.Cluster
	before  int64
	commits [3]atomic.Int64
	stop    func()
}

const sumOfBloated = "SELECT sum(n) FROM bloated"

func startRepackWriters(t *testing.T, c *testcluster.Cluster) *repackWriters {
	w := &repackWriters{t: t, c: c, before: one[int64](t, c.Node(1).Connect(), sumOfBloated)}
	done := make(chan struct{})
	var all sync.WaitGroup
	for i, n := range c.Nodes() {
		db := n.Connect()
		all.Go(func() {
			tick := time.NewTicker(20 * time.Millisecond)
			defer tick.Stop()
			for {
				select {
				case <-done:
					return
				case <-tick.C:
					w.write(db, &w.commits[i])
				}
			}
		})
	}
	w.stop = sync.OnceFunc(func() { close(done); all.Wait() })
	t.Cleanup(w.stop)
	return w
}

// write changes one of few rows, so that the order of the nodes' changes matters, or inserts a row, or replaces one.
func (w *repackWriters) write(db *pgx.Conn, commits *atomic.Int64) {
	sql := []string{
		"UPDATE bloated SET n = n + 1 WHERE id = 1 + $1 % 8",
		"INSERT INTO bloated VALUES (1000 + $1, 1, 'new') ON CONFLICT (id) DO UPDATE SET n = bloated.n + 1",
		"WITH old AS (DELETE FROM bloated WHERE id = 10 + $1 % 900 RETURNING *) INSERT INTO bloated SELECT id, n + 1, note FROM old",
	}[rand.IntN(3)]
	tag, err := db.Exec(context.Background(), sql, rand.IntN(1e6))
	if code := sqlState(err); code != mtm.CodeSerialization && code != "40P01" {
		assert.NoError(w.t, err)
		commits.Add(tag.RowsAffected())
	}
}

// progress waits for some more commits of each node.
func (w *repackWriters) progress() {
	for i := range w.commits {
		want := w.commits[i].Load() + 20
		await(w.t, w.c, "commits", func() error {
			if has := w.commits[i].Load(); has < want {
				return fmt.Errorf("node %d has %d of %d", i+1, has, want)
			}
			return nil
		})
	}
}

// finish checks that every node has every commit.
func (w *repackWriters) finish() {
	w.progress()
	w.stop()
	want := w.before
	for i := range w.commits {
		want += w.commits[i].Load()
	}
	for _, n := range w.c.Nodes() {
		require.Equal(w.t, want, one[int64](w.t, n.Connect(), sumOfBloated), "node %d", n.ID)
	}
	requireRepackGone(w.t, w.c)
}

func repackTable(t *testing.T, c *testcluster.Cluster) {
	before, w := fileOf(t, c, "bloated"), startRepackWriters(t, c)
	w.progress()
	run, resume := pausedRepack(t, c)
	w.progress()
	resume()
	run.succeeds(t)
	w.finish()
	require.NotEqual(t, before, fileOf(t, c, "bloated"))
}

func repackIndexes(t *testing.T, c *testcluster.Cluster) {
	w := startRepackWriters(t, c)
	for index, args := range map[string][]string{"bloated_pkey": {"--table", "bloated", "--only-indexes"}, "by_note": {"--index", "by_note"}} {
		before := fileOf(t, c, index)
		startRepack(t, c, args...).succeeds(t)
		require.NotEqual(t, before, fileOf(t, c, index))
	}
	w.finish()
}

func repackDatabase(t *testing.T, c *testcluster.Cluster) {
	execAll(t, c.Node(1).Connect(), `CREATE TABLE own (id int PRIMARY KEY);
		CREATE TABLE parted (id serial PRIMARY KEY, up int REFERENCES bloated, day date, label text GENERATED ALWAYS AS (id::text) STORED) PARTITION BY RANGE (id);
		CREATE TABLE "The Part" PARTITION OF parted DEFAULT; INSERT INTO parted (up) VALUES (1), (2)`, "SELECT mtm.make_table_local('own')")
	rewritten := map[string]bool{"bloated": true, `"The Part"`: true, "own": false, "mtm.node": false}
	before := map[string]int{}
	for table := range rewritten {
		before[table] = fileOf(t, c, table)
	}
	w := startRepackWriters(t, c)
	startRepack(t, c, "--jobs", "2").succeeds(t)
	w.finish()
	for table, want := range rewritten {
		assert.Equal(t, want, before[table] != fileOf(t, c, table), table)
	}
	execSQL(t, c.Node(1).Connect(), "DROP TABLE own, parted")
}

func repackFails(t *testing.T, c *testcluster.Cluster) {
	db, before := c.Node(2).Connect(), fileOf(t, c, "bloated")
	failed := func(run *repackRun, cause string) {
		t.Helper()
		err := run.Wait()
		require.Error(t, err, run.out.String())
		require.Contains(t, run.out.String(), cause)
		require.Equal(t, before, fileOf(t, c, "bloated"))
		requireRepackGone(t, c)
	}

	// The cleanup meets a writer of another node. Depending on where the signal finds pg_repack, it waits for the writer or ends it.
	run, resume := pausedRepack(t, c)
	writer, watcher := c.Node(2).ConnectPg(), c.Node(1).ConnectPg()
	execSQL(t, writer, "BEGIN; LOCK bloated IN ROW EXCLUSIVE MODE")
	require.NoError(t, run.Process.Signal(os.Interrupt))
	await(t, c, "the cleanup", func() error {
		if !one[bool](t, watcher, `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = 'pg_repack' AND wait_event_type = 'Lock')
			OR NOT EXISTS (SELECT FROM pg_trigger WHERE tgname = 'repack_trigger')`) {
			return errors.New("it neither waits nor is done")
		}
		return nil
	})
	require.NoError(t, writer.PgConn().Conn().Close())
	failed(run, "")
	resume()

	// No ordinary role can make the copy differ from the table unnoticed.
	run, resume = pausedRepack(t, c)
	copied := one[string](t, db, "SELECT oid::regclass::text FROM pg_class WHERE relname ~ '^table_' AND relnamespace = 'repack'::regnamespace")
	execSQL(t, db, "SET ROLE loader")
	require.Zero(t, one[int](t, db, "WITH gone AS (DELETE FROM "+copied+" RETURNING id) SELECT count(*) FROM gone"))
	execAll(t, db, "SET ROLE keeper", "ALTER TABLE bloated DISABLE TRIGGER USER", "INSERT INTO bloated VALUES (0, 0)", "ALTER TABLE bloated ENABLE TRIGGER USER")
	require.Equal(t, "42501", sqlState(errOf(db.Exec(t.Context(), "ALTER TABLE bloated ENABLE ALWAYS TRIGGER repack_trigger"))))
	resume()
	failed(run, "the trigger of pg_repack was disabled")
}

// repackByHand takes pg_repack's steps up to the swap, for what the program does not do, or does too fast to be seen.
func repackByHand(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execSQL(t, db, "CREATE TABLE small (id int NOT NULL PRIMARY KEY); ALTER TABLE small OWNER TO keeper; INSERT INTO small VALUES (1)")
	step := func(sql string) string {
		return one[string](t, db, "SELECT "+sql+" FROM repack.tables WHERE relid = 'small'::regclass")
	}
	client := catalogClient{t: t, c: c}
	refused := func(cause string, texts ...string) {
		t.Helper()
		err := client.commit(texts...)
		require.Equal(t, mtm.CodeNotSupported, sqlState(err), "%v", err)
		require.Contains(t, detailOf(err), cause)
	}
	execAll(t, db, step("create_pktype"), step("create_log"))
	refused("OID of the table", "CREATE TRIGGER repack_trigger AFTER INSERT ON small FOR EACH ROW EXECUTE FUNCTION repack.repack_trigger('id')") // as 1.5 does
	execAll(t, db, step("create_trigger"), step("enable_trigger"), step("create_table_1 || tablespace_orig || create_table_2"),
		step("repack.repack_indexdef(pkid, relid, NULL, false)"))

	const lock, swap = "LOCK small", "SELECT repack.repack_swap('small'::regclass)"
	execSQL(t, db, "CREATE FUNCTION swap_small() RETURNS void LANGUAGE sql SECURITY DEFINER AS "+mtm.QuoteLiteral(swap))
	client.role = "keeper"
	refused("superuser", lock, "SELECT swap_small()")
	client.role = ""
	refused("this node only", lock, swap, "UPDATE pg_attribute SET attname = 'other' WHERE attrelid = 'small'::regclass AND attnum = 1")
	refused("this node only", lock, swap, "UPDATE pg_class SET relhasrules = true WHERE oid = 'bloated'::regclass")
	index := step("'index_' || pkid")
	execSQL(t, db, "CREATE UNIQUE INDEX "+index+" ON small (id); ALTER INDEX repack."+index+" RENAME TO aside")
	refused("has not locked", "SELECT repack.repack_index_swap('small_pkey'::regclass)")
	execSQL(t, db, "DROP INDEX "+index+"; ALTER INDEX repack.aside RENAME TO "+index)

	require.NoError(t, client.commit(lock, "ANALYZE small", swap))
	requireVerified(t, c) // the copy has got the table's owner

	execAll(t, db, "DROP EXTENSION pg_repack CASCADE", "CREATE EXTENSION pg_repack") // the manual's way to clean up
	requireRepackGone(t, c)
}
