package scenario

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/internal/mtm"
	"mtm/testcluster"
)

// largeObjectsSQL describes all that a server has of large objects, without verify's help.
const largeObjectsSQL = `SELECT coalesce(string_agg(line, E'\n' ORDER BY line), '') FROM (
	SELECT concat_ws(' ', oid, lomowner::regrole, lomacl) FROM pg_largeobject_metadata
	UNION ALL SELECT concat_ws(' ', loid, count(*), md5(string_agg(pageno || md5(data), '' ORDER BY pageno))) FROM pg_largeobject GROUP BY loid
	UNION ALL SELECT concat_ws(' ', objoid, description) FROM pg_description WHERE classoid = 'pg_largeobject'::regclass
	UNION ALL SELECT concat_ws(' ', objid, refobjid::regrole, deptype) FROM pg_shdepend WHERE classid = 'pg_largeobject'::regclass) l (line)`

func requireSameLargeObjects(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	requireOnAllNodes(t, c, one[string](t, c.Node(1).Connect(), largeObjectsSQL), largeObjectsSQL)
}

func requireContent(t *testing.T, c *testcluster.Cluster, oid uint32, want []byte) {
	t.Helper()
	requireOnAllNodes(t, c, fmt.Sprintf("%x", md5.Sum(want)), fmt.Sprintf("SELECT md5(lo_get(%d))", oid))
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(b)
	return b
}

func TestLargeObjects(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	execSQL(t, c.Node(1).Connect(), "CREATE ROLE writer LOGIN; CREATE ROLE reader; CREATE TABLE doc (id int PRIMARY KEY, body oid); GRANT ALL ON doc TO writer")
	for _, part := range []struct {
		name string
		run  func(*testing.T, *testcluster.Cluster)
	}{
		{"through a driver", largeThroughDriver},
		{"by the fast path", largeByFastPath},
		{"owners, privileges and comments", largeRights},
		{"savepoints", largeSavepoints},
		{"every way to commit", largeOnEveryPath},
		{"where the gateway cannot foresee it", largeUnforeseen},
		{"code that the statement does not name", largeInCode},
		{"in what looks like a read", largeInReads},
		{"VACUUM FULL meanwhile", largeAndVacuumFull},
		{"DROP OWNED and REASSIGN OWNED meanwhile", largeAndOwned},
		{"two writers conflict", largeConflicts},
		{"nodes stop choosing the same OIDs", largeOIDs},
		{"a node catches up", largeRecovery},
		{"a direct write is reported and repaired", largeRepair},
		{"a new node gets them", largeCopy},
	} {
		t.Run(part.name, func(t *testing.T) {
			c := c.For(t)
			part.run(t, c)
			requireSameLargeObjects(t, c)
		})
	}
}

// editLarge opens an object in a transaction of its own. The OID 0 asks for a new one.
func editLarge(ctx context.Context, db *pgx.Conn, oid uint32, edit func(*pgx.LargeObject) error) (uint32, error) {
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) (err error) {
		objects := tx.LargeObjects()
		if oid == 0 {
			if oid, err = objects.Create(ctx, 0); err != nil {
				return err
			}
		}
		o, err := objects.Open(ctx, oid, pgx.LargeObjectModeWrite)
		if err != nil {
			return err
		}
		return edit(o)
	})
	return oid, err
}

func writeAt(offset int64, data []byte) func(*pgx.LargeObject) error {
	return func(o *pgx.LargeObject) error {
		if _, err := o.Seek(offset, io.SeekStart); err != nil {
			return err
		}
		_, err := o.Write(data)
		return err
	}
}

func largeThroughDriver(t *testing.T, c *testcluster.Cluster) {
	want := randomBytes(20 << 20) // several messages
	oid, err := editLarge(t.Context(), c.Node(1).Connect(), 0, writeAt(0, want))
	require.NoError(t, err)
	requireContent(t, c, oid, want)

	patch := bytes.Repeat([]byte("patch"), 1000)
	copy(want[3000:], patch)
	_, err = editLarge(t.Context(), c.Node(2).Connect(), oid, writeAt(3000, patch))
	require.NoError(t, err)
	requireContent(t, c, oid, want)

	_, err = editLarge(t.Context(), c.Node(3).Connect(), oid, func(o *pgx.LargeObject) error { return o.Truncate(5000) })
	require.NoError(t, err)
	_, err = editLarge(t.Context(), c.Node(1).Connect(), oid, writeAt(20000, patch))
	require.NoError(t, err)
	requireContent(t, c, oid, bytes.Join([][]byte{want[:5000], make([]byte, 15000), patch}, nil))

	execSQL(t, c.Node(2).Connect(), "SELECT lo_unlink($1)", oid)
	requireOnAllNodes(t, c, "", largeObjectsSQL)
}

// largeByFastPath uses psql, whose \lo_import is libpq's.
func largeByFastPath(t *testing.T, c *testcluster.Cluster) {
	c.Node(2).Psql(`\lo_import largeobjects_test.go 'a test'`)
	oid := one[uint32](t, c.Node(3).Connect(), "SELECT objoid FROM pg_description WHERE description = 'a test'")
	requireOnAllNodes(t, c, "package scenario", fmt.Sprintf("SELECT convert_from(lo_get(%d, 0, 16), 'UTF8')", oid))
	c.Node(3).Psql(fmt.Sprintf(`\lo_unlink %d`, oid))
	requireOnAllNodes(t, c, "", largeObjectsSQL)
}

func largeRights(t *testing.T, c *testcluster.Cluster) {
	execAll(t, c.Node(1).Connect(), "SET ROLE writer", "BEGIN", "SELECT lo_from_bytea(1, 'mine')", "GRANT SELECT ON LARGE OBJECT 1 TO reader",
		"COMMENT ON LARGE OBJECT 1 IS 'it''s new'", "COMMIT")
	const rights = "SELECT concat_ws(' ', lomowner::regrole, lomacl, obj_description(oid, 'pg_largeobject')) FROM pg_largeobject_metadata WHERE oid = 1"
	requireOnAllNodes(t, c, "writer {writer=rw/writer,reader=r/writer} it's new", rights)
	db := c.Node(2).Connect()
	require.Equal(t, "2BP01", stateOf(t, db, "DROP ROLE reader"))
	execSQL(t, db, "SET ROLE reader")
	require.Equal(t, "mine", one[string](t, db, "SELECT convert_from(lo_get(1), 'UTF8')"))
	require.Equal(t, "42501", stateOf(t, db, "SELECT lo_put(1, 0, 'x')"))

	execAll(t, db, "RESET ROLE", "CREATE ROLE heir", "CREATE ROLE last", "ALTER LARGE OBJECT 1 OWNER TO heir", "COMMENT ON LARGE OBJECT 1 IS NULL")
	requireOnAllNodes(t, c, "heir {heir=rw/heir,reader=r/heir}", rights)
	require.Equal(t, "0A000", stateOf(t, db, "SELECT lo_put(1, 0, 'x'); REASSIGN OWNED BY heir TO last"))
	require.Equal(t, "0A000", stateOf(t, db, "SELECT lo_unlink(1); DROP ROLE heir"))
	require.Equal(t, "0A000", stateOf(t, db, "UPDATE pg_largeobject_metadata SET lomowner = 'last'::regrole"))
	execAll(t, c.Node(3).Connect(), "REASSIGN OWNED BY heir TO last", "DROP ROLE heir", "DROP OWNED BY reader")
	requireOnAllNodes(t, c, "last {last=rw/last}", rights)
	execSQL(t, db, "REVOKE ALL ON LARGE OBJECT 1 FROM last")
	execAll(t, c.Node(3).Connect(), "GRANT SELECT ON LARGE OBJECT 1 TO last")
	execAll(t, c.Node(1).Connect(), "DROP OWNED BY last", "DROP ROLE last")
	requireOnAllNodes(t, c, "", largeObjectsSQL)
}

func largeSavepoints(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "SELECT lo_from_bytea(10, 'kept'), lo_from_bytea(11, 'replaced')", "BEGIN",
		"SAVEPOINT a", "SELECT lo_unlink(10), lo_from_bytea(12, 'undone')", "ROLLBACK TO a",
		"SELECT lo_unlink(11), lo_from_bytea(11, 'again')", "SAVEPOINT b", "SELECT lo_put(11, 5, '!')", "RELEASE b",
		"SELECT lo_from_bytea(13, 'short-lived'), lo_unlink(13)", "SAVEPOINT c", "SELECT lo_put(11, 0, 'undone')", "ROLLBACK TO c", "COMMIT")
	execAll(t, db, "BEGIN", "SELECT lo_unlink(10)", "ROLLBACK", "SELECT lo_from_bytea(14, 'x'), lo_unlink(14)")
	requireOnAllNodes(t, c, "10 kept, 11 again!", "SELECT string_agg(oid || ' ' || convert_from(lo_get(oid), 'UTF8'), ', ' ORDER BY oid) FROM pg_largeobject_metadata")
}

func largeOnEveryPath(t *testing.T, c *testcluster.Cluster) {
	for i, way := range [][]string{
		{"BEGIN", "%s", "INSERT INTO doc VALUES (-1, 0)", "COMMIT AND CHAIN", "COMMIT"},
		{"BEGIN", "%s", "NOTIFY jobs", "COMMIT"},
		{"BEGIN", "CREATE TEMP TABLE held ()", "%s", "COMMIT"},
		{"BEGIN ISOLATION LEVEL SERIALIZABLE", "%s", "COMMIT"},
		{"BEGIN", "CREATE TABLE before ()", "%s", "CREATE TABLE after AS SELECT 1", "COMMIT"},
		{"BEGIN", "SET LOCAL track_counts = off", "%s", "COMMIT"},
		{"BEGIN", "%s", "PREPARE TRANSACTION 'large'", "COMMIT PREPARED 'large'"},
		{"BEGIN", "%s", "SET TRANSACTION READ ONLY", "COMMIT"},
		{"SELECT 1; %s; SELECT 2"},
	} {
		db, oid := c.Node(1+i%3).Connect(), uint32(100+i)
		for _, sql := range way {
			_, err := db.Exec(t.Context(), strings.ReplaceAll(sql, "%s", fmt.Sprintf("SELECT lo_from_bytea(%d, 'text')", oid)))
			require.NoError(t, err, "%q", way)
		}
		requireContent(t, c, oid, []byte("text"))
	}
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE FUNCTION dynamic() RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT 1'; END $$", // then as vacuumlo does
		"BEGIN", "DECLARE orphans CURSOR WITH HOLD FOR SELECT 100", "SELECT lo_unlink(100)", "COMMIT", "DROP FUNCTION dynamic")
	requireOnAllNodes(t, c, "0", "SELECT count(*)::text FROM pg_largeobject_metadata WHERE oid = 100")
	require.Equal(t, "0A000", stateOf(t, db, "DECLARE c CURSOR WITH HOLD FOR SELECT lo_create(0)"))
	require.Equal(t, "0A000", stateOf(t, db, "CREATE TABLE made AS SELECT lo_create(0)"))
}

func largeInCode(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(2).Connect()
	execSQL(t, db, `CREATE EXTENSION lo; CREATE TABLE managed (id int PRIMARY KEY, body lo DEFAULT lo_from_bytea(0, 'default'));
		CREATE TRIGGER manage BEFORE UPDATE OR DELETE ON managed FOR EACH ROW EXECUTE FUNCTION lo_manage(body);
		CREATE FUNCTION store() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM lo_from_bytea(NEW.id, ''deferred''); RETURN NULL; END';
		CREATE TABLE later (id int PRIMARY KEY);
		CREATE CONSTRAINT TRIGGER store AFTER INSERT ON later INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION store()`)
	once := func(sql string) { require.Empty(t, stateOf(t, db, sql), sql) }
	once("INSERT INTO managed VALUES (1)")
	oid := one[uint32](t, db, "SELECT body::oid FROM managed")
	requireContent(t, c, oid, []byte("default"))
	once("BEGIN; DELETE FROM managed; COMMIT")
	requireOnAllNodes(t, c, "0", fmt.Sprintf("SELECT count(*)::text FROM pg_largeobject_metadata WHERE oid = %d", oid))
	once("INSERT INTO later VALUES (200)")
	requireContent(t, c, 200, []byte("deferred"))
}

// largeUnforeseen: the gateway knows PostgreSQL's functions by their names.
func largeUnforeseen(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(3).Connect()
	execAll(t, db, "ALTER FUNCTION lo_from_bytea RENAME TO unheard_of", "BEGIN", "INSERT INTO doc VALUES (-2, unheard_of(201, ''))")
	require.Equal(t, mtm.CodeSerialization, stateOf(t, db, "COMMIT"))
	require.Empty(t, stateOf(t, db, "BEGIN; INSERT INTO doc VALUES (-2, unheard_of(202, '')); COMMIT"))
	requireOnAllNodes(t, c, "202", "SELECT string_agg(oid::text, ' ') FROM pg_largeobject_metadata WHERE oid IN (201, 202)")
	execSQL(t, db, "ALTER FUNCTION unheard_of RENAME TO lo_from_bytea")
}

// largeInReads: PostgreSQL 15 does not refuse these in a read-only transaction.
func largeInReads(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	for i, way := range [][2]string{
		{"", "SELECT (%d::oid).lo_create"},
		{"CREATE FUNCTION r.alias(oid) RETURNS oid LANGUAGE internal AS 'be_lo_create'", "SELECT r.alias(%d)"},
		{"CREATE OPERATOR r.@@@ (RIGHTARG = oid, FUNCTION = lo_create)", "SELECT OPERATOR(r.@@@) %d"},
		{"CREATE FUNCTION r.f(text[]) RETURNS oid LANGUAGE sql AS 'SELECT lo_create($1[1]::oid)'; CREATE CAST (text[] AS oid) WITH FUNCTION r.f", "SELECT '{%d}'::text[]::oid"},
		{"CREATE DOMAIN r.d AS oid CHECK (lo_create(VALUE) > 0)", "SELECT %d::r.d"},
		{"CREATE AGGREGATE r.a(oid) (SFUNC = oidlarger, STYPE = oid, FINALFUNC = lo_create)", "SELECT r.a(%d)"},
	} {
		execAll(t, db, "CREATE SCHEMA r; "+way[0], fmt.Sprintf(way[1], 250+i), "DROP SCHEMA r CASCADE")
		requireContent(t, c, uint32(250+i), nil)
	}
}

func largeAndVacuumFull(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "SELECT lo_from_bytea(g, 'x') FROM generate_series(20, 23) g", "BEGIN", "SELECT lo_unlink(21)")
	execSQL(t, c.Node(1).Connect(), "VACUUM FULL pg_largeobject_metadata")
	require.Equal(t, mtm.CodeSerialization, stateOf(t, db, "COMMIT"))
	execAll(t, db, "VACUUM FULL pg_largeobject", "SELECT lo_unlink(21), lo_put(22, 0, 'y')")
	requireContent(t, c, 22, []byte("y"))
}

// largeAndOwned: the other nodes replay these statements, and must find what the origin found.
func largeAndOwned(t *testing.T, c *testcluster.Cluster) {
	const owners = "SELECT coalesce(string_agg(tablename || tableowner, ' ' ORDER BY tablename), '') FROM pg_tables WHERE tablename ~ '^raced'"
	for i, pair := range [][2]string{
		{"REASSIGN OWNED BY giver TO writer", "SET ROLE giver; SELECT lo_create(0)"},
		{"REASSIGN OWNED BY giver TO writer", "SET ROLE giver; CREATE TABLE raced1 ()"},
		{"DO 'BEGIN REASSIGN OWNED BY giver TO writer; END'", "SET ROLE giver; CREATE TABLE raced2 ()"},
		{"DROP OWNED BY giver", "SELECT lo_put(33, 5000, 'y')"},
		{"DROP OWNED BY giver", "GRANT SELECT ON LARGE OBJECT 20 TO giver"},
	} {
		a, b := c.Node(1).Connect(), c.Node(2).Connect()
		execAll(t, a, fmt.Sprintf("CREATE ROLE giver; GRANT CREATE ON SCHEMA public TO giver; SET ROLE giver; CREATE TABLE given%d (); SELECT lo_create(%d); RESET ROLE", i, 30+i),
			"BEGIN", pair[0])
		execSQL(t, b, "SET statement_timeout = '1s'")
		second := stateOf(t, b, pair[1])
		require.Contains(t, []string{"", mtm.CodeSerialization}, stateOf(t, a, "COMMIT"), "%q, %s", pair, second)
		requireSameLargeObjects(t, c)
		requireOnAllNodes(t, c, one[string](t, c.Node(1).Connect(), owners), owners)
		execAll(t, c.Node(1).Connect(), "DROP OWNED BY giver", "DROP ROLE giver")
	}
}

func largeConflicts(t *testing.T, c *testcluster.Cluster) {
	for i, pair := range [][2]string{
		{"SELECT lo_put(%d, 0, 'a')", "SELECT lo_put(%d, 1, 'b')"},
		{"SELECT lo_put(%d, 9000, 'a')", "SELECT lo_put(%d, 9001, 'b')"},
		{"SELECT lo_unlink(%d)", "SELECT lo_put(%d, 0, 'b')"},
		{"SELECT lo_unlink(%d)", "COMMENT ON LARGE OBJECT %d IS 'b'"},
		{"SELECT lo_create(%d + 50)", "SELECT lo_create(%d + 50)"},
		{"GRANT SELECT ON LARGE OBJECT %d TO reader", "GRANT SELECT ON LARGE OBJECT %d TO writer"},
	} {
		a, b, oid := c.Node(1).Connect(), withoutTurns(t, c.Node(3).Connect()), 300+i
		execSQL(t, a, "SELECT lo_from_bytea($1, 'old')", oid)
		execAll(t, a, "BEGIN", fmt.Sprintf(pair[0], oid))
		execAll(t, b, "BEGIN", fmt.Sprintf(pair[1], oid))
		var outcomes [2]string
		var g errgroup.Group
		for side, db := range []*pgx.Conn{a, b} {
			g.Go(func() error { outcomes[side] = stateOf(t, db, "COMMIT"); return nil })
		}
		require.NoError(t, g.Wait())
		require.Subset(t, []string{"", mtm.CodeSerialization}, outcomes[:], pair)
		require.Contains(t, outcomes[:], mtm.CodeSerialization, pair) // both lose if each meets the other on another node
		requireSameLargeObjects(t, c)
	}
}

func largeOIDs(t *testing.T, c *testcluster.Cluster) {
	const each = 150
	var lost atomic.Int32
	var g errgroup.Group
	for _, n := range c.Nodes() {
		db := withoutTurns(t, n.Connect())
		g.Go(func() error {
			for done := 0; done < each; {
				err := execIn(t.Context(), db, true, "INSERT INTO doc VALUES ($1::int, lo_from_bytea(0, int4send($1::int)))", n.ID*1000+done)
				switch {
				case err == nil:
					done++
				case sqlState(err) != mtm.CodeSerialization || lost.Add(1) > 15:
					return err
				}
			}
			return nil
		})
	}
	require.NoError(t, g.Wait())
	requireOnAllNodes(t, c, fmt.Sprint(3*each), "SELECT count(*)::text FROM doc WHERE CASE WHEN id > 0 THEN lo_get(body) = int4send(id) END")
}

func largeRecovery(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execSQL(t, db, "SELECT lo_from_bytea(400, 'old'), lo_from_bytea(401, 'removed')")
	c.Node(3).Kill()
	c.Node(1).WaitFor("a generation without node 3", func(s testcluster.Status) bool { return s.Status == "online" && len(s.GenMembers) == 2 })
	want := randomBytes(3 << 20)
	execSQL(t, db, "SELECT lo_put(400, 0, $1), lo_unlink(401)", want)
	execAll(t, db, "CREATE ROLE newcomer", "ALTER LARGE OBJECT 400 OWNER TO newcomer", "ALTER ROLE newcomer RENAME TO renamed")
	c.Node(3).Start()
	whole(t, c)
	requireContent(t, c, 400, want)
}

func largeRepair(t *testing.T, c *testcluster.Cluster) {
	c.ExcuseIncidents("changed a large object")
	execSQL(t, c.Node(1).Connect(), "SELECT lo_from_bytea(500, 'right'), lo_from_bytea(501, 'kept'); COMMENT ON LARGE OBJECT 501 IS 'note'")
	want := one[string](t, c.Node(1).Connect(), largeObjectsSQL)
	execAll(t, c.Node(2).ConnectPg(), "SET default_transaction_read_only = off", "SELECT lo_put(500, 0, 'wrong'), lo_unlink(501), lo_from_bytea(502, 'extra')")
	dir := c.Dev().Dir()
	await(t, c, "the incident", func() error {
		if out, code := mtmctl(t, "check", "--dev", dir); !strings.Contains(out, "node 2: a write bypassed") {
			return fmt.Errorf("exit code %d: %s", code, out)
		}
		return nil
	})
	out, code := mtmctl(t, "verify", "--dev", dir, "--quiet", "--settle", "300ms")
	require.Equal(t, 5, code, out)
	require.Contains(t, out, "pg_largeobject_metadata")
	out, code = mtmctl(t, "verify", "--dev", dir, "--quiet", "--settle", "300ms", "--repair-from", "1", "--yes")
	require.Zero(t, code, out)
	requireOnAllNodes(t, c, want, largeObjectsSQL)
}

func largeCopy(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "SELECT lo_create(600); GRANT ALL ON LARGE OBJECT 600 TO reader, public; COMMENT ON LARGE OBJECT 600 IS 'empty'")
	execSQL(t, c.Node(1).Connect(), "SELECT lo_create(601); REVOKE ALL ON LARGE OBJECT 601 FROM CURRENT_USER")
	out, code := mtmctl(t, "reinit", "2", "--dev", c.Dev().Dir(), "--yes")
	require.Zero(t, code, out)
	whole(t, c)
	requireSameLargeObjects(t, c)
	execSQL(t, c.Node(2).Connect(), "SELECT lo_put(400, 70000, 'after the copy'), lo_unlink(600); GRANT SELECT ON LARGE OBJECT 601 TO reader")
	out, code = mtmctl(t, "verify", "--dev", c.Dev().Dir(), "--quiet")
	require.Zero(t, code, out)
}

// TestLargeObjectInBoundedMemory writes MTM_LARGE_MB megabytes, or 128, into one object.
func TestLargeObjectInBoundedMemory(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	megabytes, err := strconv.Atoi(cmp.Or(os.Getenv("MTM_LARGE_MB"), "128"))
	require.NoError(t, err)
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2})
	db, piece := c.Node(1).Connect(), randomBytes(1<<20)
	var oid uint32
	for _, size := range []int{1, megabytes} {
		began := time.Now()
		oid, err = editLarge(t.Context(), db, 0, func(o *pgx.LargeObject) (err error) {
			for i := 0; i < size && err == nil; i++ {
				_, err = o.Write(piece)
			}
			return err
		})
		require.NoError(t, err, logs(c))
		t.Logf("%d MB in %v; peak memory of each mtmd: %v KiB", size, time.Since(began).Round(time.Millisecond), peaks(t, c))
	}
	requireOnAllNodes(t, c, fmt.Sprintf("%d %x", megabytes*512, md5.Sum(piece)),
		fmt.Sprintf("SELECT count(*) || ' ' || md5(lo_get(%d, %d, 1 << 20)) FROM pg_largeobject WHERE loid = %[1]d", oid, (megabytes-1)<<20))
	execSQL(t, db, "SELECT lo_unlink($1)", oid)
	requireOnAllNodes(t, c, "512", "SELECT count(*)::text FROM pg_largeobject")
	require.Less(t, slices.Max(peaks(t, c)), memoryLimit/2)
}
