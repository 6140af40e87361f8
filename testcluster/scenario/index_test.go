package scenario

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestConcurrentIndexes holds a build or a drop up on one node, by an open transaction, and checks what goes on meanwhile.
func TestConcurrentIndexes(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	for _, one := range []struct {
		name string
		test func(*testing.T, *testcluster.Cluster)
	}{
		{"writers go on", indexBesideWriters},
		{"a duplicate during the build", indexMeetsDuplicate},
		{"names and errors", indexNamesAndErrors},
		{"cancel and timeouts", indexCanceled},
		{"the client's role", indexAsOwner},
		{"a member fails", indexLosesMember},
		{"a name changes during the build", indexOutlivesItsText},
		{"the origin fails", indexLosesOrigin},
	} {
		t.Run(one.name, func(t *testing.T) {
			c := c.For(t)
			execSQL(t, c.Node(1).Connect(), `DROP TABLE IF EXISTS items; CREATE TABLE items (id int PRIMARY KEY, v int);
				INSERT INTO items SELECT g, g FROM generate_series(1, 100) g`)
			one.test(t, c)
			c.RequireEqual()
		})
	}
}

// itemIndexes lists a node's indexes on items, but the key. Hidden ones show without their ID.
const itemIndexes = `SELECT coalesce(string_agg(regexp_replace(indexrelid::regclass::text, '_[0-9a-f]{16}$', '') || CASE WHEN indisvalid THEN '' ELSE '!' END,
	' ' ORDER BY indexrelid::regclass::text), '') FROM pg_index WHERE indrelid = 'items'::regclass AND NOT indisprimary`

func awaitIndexes(t *testing.T, c *testcluster.Cluster, want string, nodes ...int) {
	t.Helper()
	for _, id := range nodes {
		pg := c.Node(id).ConnectPg()
		await(t, c, fmt.Sprintf("indexes %q on node %d", want, id), func() error {
			if got := one[string](t, pg, itemIndexes); got != want {
				return fmt.Errorf("it has %q", got)
			}
			return nil
		})
		require.NoError(t, pg.Close(t.Context()))
	}
}

// holdIndexes opens a transaction for which builds and drops on that node wait.
func holdIndexes(t *testing.T, n *testcluster.Node) (release func()) {
	pg := n.ConnectPg()
	execAll(t, pg, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM items")
	return func() { execAll(t, pg, "COMMIT") }
}

// startDDL runs sql in the background, in the extended protocol or the simple one.
func startDDL(t *testing.T, db *pgx.Conn, sql string, extended bool) (wait func() error) {
	done := make(chan struct{})
	var err error
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer close(done)
		err = runDDL(ctx, db, sql, extended)
	}()
	t.Cleanup(func() { cancel(); <-done })
	return func() error { <-done; return err }
}

func runDDL(ctx context.Context, db *pgx.Conn, sql string, extended bool) error {
	if extended {
		return db.PgConn().ExecParams(ctx, sql, nil, nil, nil, nil).Read().Err
	}
	return db.PgConn().Exec(ctx, sql).Close()
}

func indexBesideWriters(t *testing.T, c *testcluster.Cluster) {
	next := 100
	write := func() {
		for _, n := range c.Nodes() {
			next++
			execSQL(t, n.Connect(), "INSERT INTO items VALUES ($1, $1)", next)
		}
	}
	const hiddenOID = "SELECT max(indexrelid::int8) FROM pg_index WHERE indrelid = 'items'::regclass AND NOT indisprimary"
	for _, extended := range []bool{false, true} {
		release := holdIndexes(t, c.Node(3))
		wait := startDDL(t, c.Node(1).Connect(), "CREATE UNIQUE INDEX CONCURRENTLY items_v ON items ((v + 1))", extended)
		awaitIndexes(t, c, "_mtm_ready!", 1, 2)
		awaitIndexes(t, c, "_mtm_build!", 3)
		var built []int64
		for _, n := range c.Nodes() {
			built = append(built, one[int64](t, n.ConnectPg(), hiddenOID))
		}
		write()
		release()
		require.NoError(t, wait())
		for i, n := range c.Nodes() {
			db := n.Connect()
			require.Equal(t, "items_v", one[string](t, db, itemIndexes))
			require.Equal(t, built[i], one[int64](t, db, hiddenOID), "node %d built it again", n.ID)
			execSQL(t, db, "SET enable_seqscan = off")
			require.Equal(t, next, one[int](t, db, "SELECT count(*) FROM items WHERE v + 1 > 0"))
			_, err := db.Exec(t.Context(), "INSERT INTO items VALUES (0, $1)", next)
			require.Equal(t, "23505", sqlState(err))
		}

		release = holdIndexes(t, c.Node(3))
		wait = startDDL(t, c.Node(2).Connect(), "DROP INDEX CONCURRENTLY items_v", extended)
		awaitIndexes(t, c, "", 1, 2)
		awaitIndexes(t, c, "_mtm_stale!", 3)
		write()
		release()
		require.NoError(t, wait())
		require.Empty(t, one[string](t, c.Node(3).Connect(), itemIndexes))
	}
}

// indexMeetsDuplicate: a duplicate that commits before the index can refuse it fails the build.
func indexMeetsDuplicate(t *testing.T, c *testcluster.Cluster) {
	writer := c.Node(2).Connect()
	execAll(t, writer, "BEGIN", "INSERT INTO items VALUES (0, 1)")
	var early []*pgx.Conn // keep the other nodes from finishing first
	for _, id := range []int{1, 3} {
		early = append(early, c.Node(id).ConnectPg())
		execAll(t, early[len(early)-1], "BEGIN", "LOCK TABLE items IN ROW EXCLUSIVE MODE")
	}
	wait := startDDL(t, c.Node(1).Connect(), "CREATE UNIQUE INDEX CONCURRENTLY items_v ON items (v)", false)
	awaitIndexes(t, c, "_mtm_build!", 1, 2, 3)
	execAll(t, writer, "COMMIT")
	for _, pg := range early {
		execAll(t, pg, "COMMIT")
	}
	err := wait()
	require.Equal(t, "23505", sqlState(err), "%v", err)
	require.ErrorContains(t, err, `could not create unique index "items_v"`)
	awaitIndexes(t, c, "", 1, 2, 3)
}

func indexNamesAndErrors(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(2).Connect()
	long := strings.Repeat("é", 25)
	execSQL(t, db, fmt.Sprintf(`CREATE SCHEMA "Odd one"; CREATE TABLE "Odd one".%[1]s (%[1]s int, b text); SET search_path = "Odd one", public`, long))
	const definitions = `SELECT string_agg(indexdef, '; ' ORDER BY indexname) FROM pg_indexes WHERE schemaname = 'Odd one'`
	statements := []string{
		"CREATE INDEX %s ON " + long + " (" + long + ", lower(b)) INCLUDE (b)",
		"CREATE INDEX %s ON " + long + " (" + long + ", lower(b)) INCLUDE (b)",
		`CREATE INDEX %s IF NOT EXISTS "A ""b" ON ` + long + " USING hash (b) WITH (fillfactor = 50) WHERE b <> 'x'",
		`CREATE INDEX %s IF NOT EXISTS "A ""b" ON ` + long + " (b)",
		"DROP INDEX %s IF EXISTS absent",
	}
	execSQL(t, db, "BEGIN")
	for _, sql := range statements {
		execSQL(t, db, fmt.Sprintf(sql, ""))
	}
	want := one[string](t, db, definitions)
	execSQL(t, db, "ROLLBACK")
	for i, sql := range statements {
		require.NoError(t, runDDL(t.Context(), db, fmt.Sprintf(sql, "CONCURRENTLY"), i%2 == 0), sql)
	}
	for _, n := range c.Nodes() {
		require.Equal(t, want, one[string](t, n.Connect(), definitions))
	}
	for _, bad := range []struct {
		sql, code string
		position  int32
	}{
		{" CREATE INDEX CONCURRENTLY ON items ((absent + 1))", "42703", 39},
		{"CREATE INDEX CONCURRENTLY select ON items (v)", "42601", 27},
		{"CREATE INDEX CONCURRENTLY items ON items (v)", "42P07", 0},
		{"CREATE INDEX CONCURRENTLY ON items ((1 / (v - 50)))", "22012", 0},
		{"DROP INDEX CONCURRENTLY items_pkey", "2BP01", 0},
	} {
		for _, extended := range []bool{false, true} {
			var pg *pgconn.PgError
			require.ErrorAs(t, runDDL(t.Context(), db, bad.sql, extended), &pg, bad.sql)
			require.Equal(t, bad.code, pg.Code, "%s: %v", bad.sql, pg)
			require.Equal(t, bad.position, pg.Position, bad.sql)
		}
	}
	awaitIndexes(t, c, "", 1, 2, 3)
	execSQL(t, db, `DROP INDEX CONCURRENTLY "A ""b"`)
	execSQL(t, db, `DROP SCHEMA "Odd one" CASCADE`)
}

func indexCanceled(t *testing.T, c *testcluster.Cluster) {
	const create = "CREATE INDEX CONCURRENTLY items_v ON items (v)"
	db := c.Node(1).Connect()
	release := holdIndexes(t, c.Node(2))
	wait := startDDL(t, db, create, true)
	awaitIndexes(t, c, "_mtm_ready!", 1, 3)
	require.NoError(t, db.PgConn().CancelRequest(t.Context()))
	require.Equal(t, "57014", sqlState(wait()))
	release()
	awaitIndexes(t, c, "", 1, 2, 3)

	release = holdIndexes(t, c.Node(2))
	wait = startDDL(t, db, create, false)
	awaitIndexes(t, c, "_mtm_ready!", 1, 3)
	execSQL(t, c.Node(1).ConnectPg(), "SELECT pg_terminate_backend($1)", db.PgConn().PID())
	require.Equal(t, "57P01", sqlState(wait()))
	for setting, code := range map[string]string{"statement_timeout": "57014", "lock_timeout": "55P03"} {
		db := c.Node(1).Connect()
		execSQL(t, db, "SET "+setting+" = '300ms'")
		err := runDDL(t.Context(), db, create, false)
		require.Equal(t, code, sqlState(err), "%s: %v", setting, err)
	}
	release()
	awaitIndexes(t, c, "", 1, 2, 3)
}

// indexAsOwner: an owner's code never runs as a superuser, neither in a build nor in an applier that meets the hidden index.
func indexAsOwner(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE ROLE indexer; GRANT CREATE ON SCHEMA public TO indexer")
	owner := c.Node(1).Connect()
	execSQL(t, owner, "SET SESSION AUTHORIZATION indexer")
	require.Equal(t, "42501", sqlState(runDDL(t.Context(), owner, "CREATE INDEX CONCURRENTLY ON items (v)", false)))
	execSQL(t, c.Node(1).Connect(), "ALTER TABLE items OWNER TO indexer")
	execSQL(t, owner, `CREATE FUNCTION unprivileged(v int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
		BEGIN ASSERT current_user = 'indexer', 'runs as ' || current_user; RETURN v; END $$`)
	execSQL(t, owner, "INSERT INTO items VALUES (101, 101)") // appliers now know the table as one without code
	release := holdIndexes(t, c.Node(3))
	wait := startDDL(t, owner, "CREATE INDEX CONCURRENTLY items_v ON items (unprivileged(v)) WHERE v::text <> 'x'", false)
	awaitIndexes(t, c, "_mtm_ready!", 1, 2)
	writer := c.Node(1).Connect()
	execAll(t, writer, "SET ROLE indexer", "INSERT INTO items VALUES (102, 102)")
	release()
	require.NoError(t, wait())
	awaitIndexes(t, c, "items_v", 1, 2, 3)

	// The check would run while the constant is read, where the role can be changed back to that of the login.
	execAll(t, owner, "DROP INDEX CONCURRENTLY items_v",
		"CREATE DOMAIN checked AS int CHECK (current_setting('application_name') NOT LIKE 'mtm_index%')",
		"CREATE INDEX CONCURRENTLY items_v ON items (v) WHERE '{1}'::checked[] IS NOT NULL")
	awaitIndexes(t, c, "items_v", 1, 2, 3)
}

func indexLosesMember(t *testing.T, c *testcluster.Cluster) {
	holdIndexes(t, c.Node(3))
	wait := startDDL(t, c.Node(1).Connect(), "CREATE UNIQUE INDEX CONCURRENTLY items_v ON items (v)", false)
	awaitIndexes(t, c, "_mtm_build!", 3)
	c.Node(3).Kill()
	require.NoError(t, wait())
	awaitIndexes(t, c, "items_v", 1, 2)
	c.Node(3).Start()
	c.WaitOnline()
	awaitIndexes(t, c, "items_v", 3)
}

// indexOutlivesItsText: a node that is away must build the index that the others have, although its labels were swapped meanwhile.
func indexOutlivesItsText(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execSQL(t, db, "CREATE TYPE item_state AS ENUM ('open', 'done'); ALTER TABLE items ADD s item_state, ADD kind varchar(9)")
	c.Node(3).StopMtmd()
	c.Node(1).WaitFor("members 1 and 2", func(s testcluster.Status) bool { return s.Status == "online" && len(s.GenMembers) == 2 })
	execSQL(t, db, "CREATE INDEX CONCURRENTLY items_kind ON items (v) WHERE kind IN ('a', 'b')") // PostgreSQL prints this one so that it reads back otherwise
	release := holdIndexes(t, c.Node(2))
	wait := startDDL(t, db, "CREATE INDEX CONCURRENTLY items_open ON items (v) WHERE s = 'open'", false)
	awaitIndexes(t, c, "_mtm_ready! items_kind", 1)
	awaitIndexes(t, c, "_mtm_build! items_kind", 2)
	execSQL(t, c.Node(2).Connect(), "ALTER TYPE item_state RENAME VALUE 'open' TO 'active'; ALTER TYPE item_state RENAME VALUE 'done' TO 'open'")
	release()
	require.NoError(t, wait())
	c.Node(3).StartMtmd()
	c.WaitOnline()
	const definitions = `SELECT string_agg(concat(pg_get_indexdef(indexrelid), obj_description(indexrelid)), '; ' ORDER BY indexrelid::regclass::text)
		FROM pg_index WHERE indrelid = 'items'::regclass AND indisvalid`
	want := one[string](t, db, definitions)
	require.Contains(t, want, "WHERE (s = 'active'::item_state);")
	require.Equal(t, want, one[string](t, c.Node(3).Connect(), definitions))
}

// indexLosesOrigin: the origin returns with a hidden unique index, and must recover a duplicate that the others have committed.
func indexLosesOrigin(t *testing.T, c *testcluster.Cluster) {
	release := holdIndexes(t, c.Node(3))
	wait := startDDL(t, c.Node(1).Connect(), "CREATE UNIQUE INDEX CONCURRENTLY items_v ON items (v)", false)
	awaitIndexes(t, c, "_mtm_ready!", 1, 2)
	c.Node(1).KillMtmd()
	require.Error(t, wait())
	release()
	awaitIndexes(t, c, "", 2, 3)
	db := c.Node(2).Connect()
	await(t, c, "a duplicate", func() error { return runDDL(t.Context(), db, "INSERT INTO items VALUES (0, 1)", false) })
	c.Node(1).StartMtmd()
	c.WaitOnline()
	awaitIndexes(t, c, "", 1)
}
