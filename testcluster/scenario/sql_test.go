package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/internal/mtm"
	"mtm/testcluster"
)

// clusterPart is a test that shares its cluster with others.
type clusterPart struct {
	name string
	test func(*testing.T, *testcluster.Cluster)
}

func runParts(t *testing.T, c *testcluster.Cluster, parts []clusterPart) {
	for _, part := range parts {
		t.Run(part.name, func(t *testing.T) { part.test(t, c.For(t)) })
	}
}

// TestOneCluster is what needs a cluster but does it no harm.
func TestOneCluster(t *testing.T) {
	t.Parallel()
	runParts(t, testcluster.Start(t, testcluster.Options{NoProxy: true}), []clusterPart{
		{"the nodes have a history", hasHistory},
		{"what one node commits the others read at once", committedIsRead},
		{"the COMMIT of what is held open fails", openCommitFails},
		{"the COMMIT of what is held open waits", openCommitWaits},
		{"a backend freezes in the COMMIT of what is held open", openCommitFreezes},
		{"a client hangs up in the COMMIT of what is held open", openCommitIsLeft},
		{"a foreign server commits all of a transaction or none", foreignTables},
		{"status and nodes on all", statusOnAll},
		{"numbers drawn in blocks come once", blockSequences},
		{"foreign keys with PERIOD or generated columns", unusualForeignKeys},
		{"settings that DDL depends on", settingsOfDDL},
		{"ALTER SYSTEM", alterSystemIsShared},
		{"a SET to the same value travels", setToTheSameValue},
		{"the gateway's own settings do not travel", pinnedSettingsStay},
		{"the tuning of DDL travels", tuningTravels},
		{"a concurrent build obeys temp_file_limit", buildObeysTempFileLimit},
		{"an ordinary role stores the setting role", ordinaryRoleStoresRoleSetting},
		{"a DO keeps a role that was created again", blockKeepsRecreatedRole},
		{"a database's connection limit counts mtmd", databaseLimitCountsMtmd},
		{"advise counts the ids that are left", adviseOnANode},
		{"planner switches", plannerSwitches},
		{"planner settings that code reads travel", plannerSettingsTravel},
		{"outcomes are asked", outcomesAreAsked},
		{"groups commit, and are taken apart", groupsCommit},
		{"what PostgreSQL cannot decode stops nobody", undecodable},
		{"who wants a catalog to himself stops nobody", catalogsLocked},
		{"direct connections are read-only", directIsReadOnly},
		{"a client that cancels while its commit waits", cancelDuringCommit},
		{"a client that leaves while its commit waits", leaveDuringCommit},
		{"sessions killed under load", killedSessions},
		{"mtm.check_query without false alarms", checkQueries},
		{"garbage on the port for clients", garbageToGateway},
		{"garbage on the port for peers", garbageToPeers},
		{"the wrong protocol on each port", garbageToAllPorts},
		{"a second init-cluster is refused", initTwice},
		{"a machine that stands still loses no node", allFrozen},
		{"NOTIFY reaches listeners on every node", notifications},
		{"NOTIFY when a node was killed and is back", notificationsOfARestartedNode},
		{"no change feed shows a secret", feedsShowNoSecret},
	})
}

// TestOneBusyCluster is a second list of such tests, which runs beside the first. They may hold a node's apply up for any time.
func TestOneBusyCluster(t *testing.T) {
	t.Parallel()
	runParts(t, testcluster.Start(t, testcluster.Options{NoProxy: true, MtmdSettings: []string{"exclude_slow_nodes=never"}}), []clusterPart{
		{"blocks that change their access mode", accessModes},
		{"a function that traps errors writes", trappingFunctions},
		{"code that runs at COMMIT and traps errors", trapsAtCommit},
		{"nothing commits on its node alone", nothingAlone},
		{"numbers of serial and identity columns never meet", numbersNeverMeet},
		{"a monotonic sequence goes past what other nodes have given", monotonicSequences},
		{"the end of numbers, told in another encoding", blockEndInLatin1},
		{"local tables", localTables},
		{"roles that DO makes and changes", rolesInDo},
		{"roles are copied on demand", rolesAreCopiedOnDemand},
		{"roles: a statement hides no old setting", aStatementHidesNoOldSetting},
		{"computed names reach views", computedNamesReachViews},
		{"a concurrent refresh in each way", concurrentRefreshCommits},
		{"roles that functions make and change", rolesInFunctions},
		{"roles that a comparison would miss", rolesOutOfSight},
		{"a dropped role owns nothing", droppedRoleOwnsNothing},
		{"rights on all tables", rightsOfMany},
		{"peers derive what the origin derived", derivedAlike},
		{"rows that name dropped objects", danglingAliases},
		{"names that change before the commit", retiredNames},
		{"values whose text loses something", fragileValues},
		{"names that change during the commit", namesInFlight},
		{"tables newer than the snapshot", tablesNewerThanTheSnapshot},
		{"dependents newer than the snapshot", dependentsNewerThanTheSnapshot},
	})
}

// TestSQLAsOnOneServer compares an origin with a stock server, and its peers with it. One peer shows what a second would.
func TestSQLAsOnOneServer(t *testing.T) {
	t.Parallel()
	options := testcluster.Options{NoProxy: true}
	if testing.Short() {
		options.Nodes = 2
	}
	runParts(t, testcluster.Start(t, options), []clusterPart{
		{"scripts print what stock PostgreSQL prints", scripts},
		{"dumped and restored", dumpAndRestore},
	})
}

func committedIsRead(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE seen (id int PRIMARY KEY, by int NOT NULL)")
	id := 0
	for range 20 {
		for _, writer := range c.Nodes() {
			id++
			w := writer.Connect()
			execSQL(t, w, "INSERT INTO seen VALUES ($1, $2)", id, writer.ID)
			for _, reader := range c.Nodes() {
				require.Equal(t, writer.ID, one[int](t, reader.Connect(), "SELECT by FROM seen WHERE id = $1", id),
					"row %d of node %d, read on node %d", id, writer.ID, reader.ID)
			}
		}
	}
}

// trappingFunctions: also if the node where it is called has heard of the function just now.
func trappingFunctions(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE trapped (id int)")
	for i := range 9 {
		maker, caller := c.Node(1+i%3).Connect(), c.Node(1+(i+1)%3).Connect()
		execSQL(t, maker, fmt.Sprintf(`CREATE FUNCTION trap%d(x int) RETURNS int LANGUAGE plpgsql AS
			'BEGIN INSERT INTO trapped VALUES (x); RETURN x; EXCEPTION WHEN OTHERS THEN RETURN -1; END'`, i))
		require.Equal(t, i, one[int](t, caller, fmt.Sprintf("SELECT trap%d($1)", i), i))
	}
	for _, n := range c.Nodes() {
		require.Equal(t, 9, one[int](t, n.Connect(), "SELECT count(*) FROM trapped"))
	}
}

// accessModes: what a block wrote is on all nodes, whenever it was, or was made, READ ONLY.
func accessModes(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE TABLE modes (id int PRIMARY KEY)", "CREATE FUNCTION put(x int) RETURNS void LANGUAGE sql AS 'INSERT INTO modes VALUES (x)'")
	ways := []func(stmts []string) error{
		func(stmts []string) error { // one by one
			for _, one := range stmts {
				if err := db.PgConn().Exec(t.Context(), one).Close(); err != nil {
					return err
				}
			}
			return nil
		},
		func(stmts []string) error { return db.PgConn().Exec(t.Context(), strings.Join(stmts, ";")).Close() },
		func(stmts []string) error { // extended
			for _, one := range stmts {
				if err := db.PgConn().ExecParams(t.Context(), one, nil, nil, nil, nil).Read().Err; err != nil {
					return err
				}
			}
			return nil
		},
		func(stmts []string) error { // extended, in one go
			p := db.PgConn().StartPipeline(t.Context())
			for _, one := range stmts {
				p.SendQueryParams(one, nil, nil, nil, nil)
			}
			if err := p.Sync(); err != nil {
				return err
			}
			return p.Close()
		},
	}
	id := 0
	for _, script := range []string{
		"BEGIN; INSERT INTO modes VALUES (#); SET TRANSACTION READ ONLY; COMMIT",
		"BEGIN; INSERT INTO modes VALUES (#); SET LOCAL transaction_read_only = on; COMMIT",
		"BEGIN; INSERT INTO modes VALUES (#); SET TRANSACTION READ ONLY; COMMIT AND CHAIN; COMMIT",
		"BEGIN READ ONLY; SET TRANSACTION READ WRITE; INSERT INTO modes VALUES (#); COMMIT",
		"BEGIN READ ONLY; SET TRANSACTION READ WRITE; SELECT put(#); COMMIT",
		"BEGIN READ ONLY; SET transaction_read_only = off; INSERT INTO modes VALUES (#); COMMIT",
		"BEGIN READ ONLY; SET transaction_read_only = off; SELECT put(#); COMMIT",
		"BEGIN; SAVEPOINT a; SET TRANSACTION READ ONLY; ROLLBACK TO a; INSERT INTO modes VALUES (#); COMMIT",
		"BEGIN READ ONLY; ROLLBACK AND CHAIN; SET TRANSACTION READ WRITE; SELECT put(#); COMMIT",
		"SET TRANSACTION READ WRITE; SELECT put(#)",
		"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ WRITE; SELECT put(#)",
		"SET transaction_read_only = off; SELECT put(#)",
		"RESET transaction_read_only; SELECT put(#)",
		"SELECT 1; BEGIN READ WRITE; INSERT INTO modes VALUES (#); COMMIT",
		"INSERT INTO modes VALUES (#); BEGIN /* now */ READ ONLY; SELECT 1; COMMIT",
	} {
		for way, run := range ways {
			id++
			require.NoError(t, run(strings.Split(strings.ReplaceAll(script, "#", fmt.Sprint(id)), ";")), "way %d: %s", way, script)
			for _, n := range c.Nodes() {
				require.Equal(t, 1, one[int](t, n.Connect(), "SELECT count(*)::int FROM modes WHERE id = $1", id), "node %d, way %d: %s", n.ID, way, script)
			}
		}
	}
	for script, code := range map[string]string{
		"SELECT 1; BEGIN READ ONLY; INSERT INTO modes VALUES (0)":                "25006",
		"SELECT 1; START TRANSACTION READ ONLY; SELECT put(0)":                   "25006",
		"SELECT * FROM modes; BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT put(0)": "25001",
	} {
		require.Equal(t, code, sqlState(ways[1](strings.Split(script, ";"))), script)
		execSQL(t, db, "ROLLBACK")
		require.Zero(t, one[int](t, db, "SELECT count(*)::int FROM modes WHERE id = 0"), script)
	}
	// Who has his transactions READ ONLY, but for one.
	execSQL(t, db, "SET default_transaction_read_only = on")
	for way, run := range ways {
		for _, script := range []string{"SET TRANSACTION READ WRITE; SELECT put(#)", "BEGIN; SET TRANSACTION READ WRITE; SELECT put(#); COMMIT", "BEGIN READ WRITE; SELECT put(#); COMMIT"} {
			id++
			err := run(strings.Split(strings.ReplaceAll(script, "#", fmt.Sprint(id)), ";"))
			if strings.HasPrefix(script, "SET") && way != 1 && way != 3 { // it was a transaction of its own
				require.Equal(t, "25006", sqlState(err), "way %d", way)
				continue
			}
			require.NoError(t, err, "way %d: %s", way, script)
			for _, n := range c.Nodes() {
				require.Equal(t, 1, one[int](t, n.Connect(), "SELECT count(*)::int FROM modes WHERE id = $1", id), "node %d, way %d: %s", n.ID, way, script)
			}
		}
	}
	execSQL(t, db, "SET default_transaction_read_only = off")
	for _, way := range []int{0, 2} { // simple, extended
		run := ways[way]
		value := func(sql string) string {
			if way == 0 {
				res, err := db.PgConn().Exec(t.Context(), sql).ReadAll()
				require.NoError(t, err)
				return string(res[len(res)-1].Rows[0][0])
			}
			res := db.PgConn().ExecParams(t.Context(), sql, nil, nil, nil, nil).Read()
			require.NoError(t, res.Err)
			return string(res.Rows[0][0])
		}
		shown := func(want ...string) {
			t.Helper()
			for _, sql := range []string{"SHOW %s", "SELECT current_setting('%s')"} {
				require.Equal(t, want, []string{value(fmt.Sprintf(sql, "default_transaction_read_only")), value(fmt.Sprintf(sql, "transaction_read_only"))}, "way %d", way)
			}
		}
		shown("off", "off")
		require.NoError(t, run([]string{"BEGIN"}))
		shown("off", "off")
		require.NoError(t, run([]string{"ROLLBACK", "BEGIN READ ONLY"}))
		shown("off", "on")
		require.NoError(t, run([]string{"ROLLBACK", "SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY"}))
		shown("on", "on")
		require.Equal(t, "25006", sqlState(run([]string{"SELECT put(0)"})), "way %d", way)
		require.NoError(t, run([]string{"SET default_transaction_read_only TO off", "SET transaction_read_only = on"}))
		shown("off", "off")
		id++
		require.NoError(t, run([]string{fmt.Sprintf("SELECT put(%d)", id)}))
	}
	for _, script := range []string{"SET default_transaction_read_only = on; SELECT 1", "SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY; BEGIN; COMMIT"} {
		execSQL(t, db, script)
		require.Equal(t, "25006", sqlState(ways[0]([]string{"INSERT INTO modes VALUES (0)"})), script)
		id++
		execAll(t, db, "SELECT 1; SET default_transaction_read_only = off; COMMIT", fmt.Sprintf("INSERT INTO modes VALUES (%d)", id))
	}
	execAll(t, db, "CREATE TEMP TABLE notes (a int)", "BEGIN READ ONLY", "INSERT INTO notes VALUES (1)", "COMMIT")
}

func statusOnAll(t *testing.T, c *testcluster.Cluster) {
	for _, n := range c.Nodes() {
		db := n.Connect()
		await(t, c, "status in SQL", func() error {
			// A busy machine may have had an election: any generation of all three will do.
			got := one[string](t, db, `SELECT (my_node_id, status, connected, gen_num > 0, gen_members, gen_members_online, gen_configured)::text
				FROM mtm.status()`)
			want := fmt.Sprintf(`(%d,online,"{1,2,3}",t,"{1,2,3}","{1,2,3}","{1,2,3}")`, n.ID)
			if got != want {
				return fmt.Errorf("node %d says %s, not %s", n.ID, got, want)
			}
			return nil
		})
		require.Equal(t, []string{"1 t t", "2 t t", "3 t t"},
			one[[]string](t, db, "SELECT array_agg(format('%s %s %s', id, enabled, connected) ORDER BY id) FROM mtm.nodes()"))
		require.Equal(t, n.ID, one[int](t, db, "SELECT id FROM mtm.nodes() WHERE is_self"))
	}
}

func numbersNeverMeet(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(2).Connect(), `CREATE TABLE numbered (a serial PRIMARY KEY, b bigint GENERATED ALWAYS AS IDENTITY UNIQUE,
		c int GENERATED BY DEFAULT AS IDENTITY (START 100) UNIQUE, d smallserial UNIQUE)`)
	for _, n := range c.Nodes() {
		db := n.Connect()
		for range 20 {
			execSQL(t, db, "INSERT INTO numbered DEFAULT VALUES")
		}
		execSQL(t, db, "INSERT INTO numbered (c) SELECT nextval('numbered_c_seq') FROM generate_series(1, 20)")
	}
	for _, n := range c.Nodes() {
		require.Equal(t, 120, one[int](t, n.Connect(), "SELECT count(*) FROM numbered"))
	}
}

// rolesInDo: PostgreSQL has no event triggers for roles; those that DO makes, changes and drops do so on all nodes, before what names them.
func rolesInDo(t *testing.T, c *testcluster.Cluster) {
	const state = `SELECT coalesce(string_agg(x, E'\n' ORDER BY x), '') FROM (
		SELECT format('%s %s %s %s %s %s', rolname, rolinherit, rolcreatedb, rolconnlimit, rolpassword, rolvaliduntil), oid FROM pg_authid
		UNION ALL SELECT format('%s in %s %s', member::regrole, roleid::regrole, admin_option), roleid FROM pg_auth_members
		UNION ALL SELECT format('%s %s', setrole::regrole, setconfig), setrole FROM pg_db_role_setting WHERE setrole <> 0
		UNION ALL SELECT description, objoid FROM pg_shdescription WHERE classoid = 'pg_authid'::regclass) s (x, oid) WHERE oid >= 16384`
	same := func(n int, contains ...string) {
		t.Helper()
		want := one[string](t, c.Node(n).Connect(), state)
		for _, part := range contains {
			require.Contains(t, want, part)
		}
		for _, n := range c.Nodes() {
			require.Equal(t, want, one[string](t, n.Connect(), state), "node %d", n.ID)
		}
	}
	execSQL(t, c.Node(1).Connect(), `DO $$ BEGIN
		IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'in_do') THEN CREATE ROLE in_do LOGIN PASSWORD 'secret'; END IF;
		CREATE ROLE "odd ""role" NOINHERIT CREATEDB CONNECTION LIMIT 5 VALID UNTIL '2030-01-01';
		GRANT in_do TO "odd ""role" WITH ADMIN OPTION;
		ALTER ROLE in_do SET search_path = "$user", public;
		ALTER ROLE in_do SET work_mem = '8MB';
		COMMENT ON ROLE in_do IS 'it''s';
		CREATE TABLE owned_in_do (i int PRIMARY KEY);
		ALTER TABLE owned_in_do OWNER TO in_do;
		ALTER ROLE in_do SET "DateStyle" = 'ISO, DMY'; END $$`)
	same(1, `search_path=\"$user\", public`, "SCRAM-SHA-256", `"odd ""role" in in_do t`, "it's")

	db := c.Node(2).Connect()
	execAll(t, db, "BEGIN", "SAVEPOINT s", "DO $$ BEGIN DROP ROLE \"odd \"\"role\"; END $$", "ROLLBACK TO s", `DO $$ BEGIN
		ALTER ROLE in_do RENAME TO done; ALTER ROLE done RESET work_mem; REVOKE ADMIN OPTION FOR done FROM "odd ""role"; INSERT INTO owned_in_do VALUES (1); END $$`)
	_, err := db.PgConn().ExecParams(t.Context(), "DO 'BEGIN CREATE ROLE later IN ROLE done; END'", nil, nil, nil, nil).Close()
	require.NoError(t, err)
	execSQL(t, db, "COMMIT")
	same(2, "later in done f", `"odd ""role" in done f`)

	db = c.Node(3).Connect()
	_, err = db.PgConn().ExecParams(t.Context(), `DO 'BEGIN DROP ROLE "odd ""role"; CREATE ROLE "odd ""role"; END'`, nil, nil, nil, nil).Close()
	require.NoError(t, err)
	same(3, `odd "role t f -1`)
	execSQL(t, db, `DO $$ BEGIN DROP ROLE "odd ""role", later; END $$; SELECT 1; DO $$ BEGIN DROP OWNED BY done; DROP ROLE done; END $$`)
	same(3)
	require.NotContains(t, one[string](t, db, state), "done")
	execAll(t, db, "BEGIN READ ONLY", "DO $$ BEGIN PERFORM current_user; END $$", "COMMIT")

	// What one may do to his own role the other nodes do as superusers, and no more than that; nor what somebody else did, and undid.
	execSQL(t, db, `CREATE ROLE "anybody%1$s" LOGIN; CREATE ROLE granted; CREATE ROLE "odd.one"`)
	his := c.Node(3).Connect()
	execAll(t, his, `SET SESSION AUTHORIZATION "anybody%1$s"`,
		`SELECT set_config('search_path', 'a;ALTER/**/ROLE/**/"anybody%1$s"/**/SUPERUSER/**/--, "B""c", D', false)`,
		`DO $$ BEGIN ALTER ROLE "anybody%1$s" SET search_path FROM CURRENT; END $$`,
		"RESET search_path", "BEGIN", "SELECT mtm.note_roles()")
	execSQL(t, db, `GRANT granted TO "anybody%1$s"`)
	execSQL(t, his, "SELECT mtm.tell_roles(true)")
	execSQL(t, db, `REVOKE granted FROM "anybody%1$s"; DO $$ BEGIN GRANT granted TO "odd.one"; GRANT "anybody%1$s" TO granted; ALTER ROLE granted SET odd."table" = 'x=y'; END $$`)
	execSQL(t, his, "COMMIT")
	for _, n := range c.Nodes() {
		require.False(t, one[bool](t, n.Connect(), `SELECT rolsuper FROM pg_roles WHERE rolname = 'anybody%1$s'`), "node %d", n.ID)
		require.ElementsMatch(t, []string{`"anybody%1$s" in granted`, `granted in "odd.one"`}, one[[]string](t, n.Connect(),
			`SELECT array_agg(format('%s in %s', roleid::regrole, member::regrole)) FROM pg_auth_members WHERE roleid >= 16384 AND member >= 16384`), "node %d", n.ID)
		settings := one[[]string](t, n.Connect(), `SELECT array_agg(c) FROM pg_db_role_setting, unnest(setconfig) c WHERE setrole >= 16384`)
		require.Contains(t, settings, "odd.table=x=y")
		if n.ID != 3 { // which has it as he wrote it; it means the same
			require.Contains(t, settings, `search_path="a;alter/**/role/**/""anybody%1$s""/**/superuser/**/--", "B""c", d`)
		}
	}
	execSQL(t, db, `DO $$ BEGIN DROP ROLE "anybody%1$s", granted, "odd.one"; END $$`)
	same(3)
	for _, n := range c.Nodes() {
		require.Zero(t, one[int](t, n.Connect(), "SELECT count(*) FROM mtm.noted_roles"))
	}
}

// settingsOfDDL: what a session's settings make of a statement is the same on all nodes, who runs it and from where.
func settingsOfDDL(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE ROLE modest; CREATE SCHEMA meant AUTHORIZATION modest")
	const state = `SELECT string_agg(concat_ws(' ', attrelid::regclass, pg_get_expr(adbin, adrelid)), E'\n' ORDER BY adrelid::regclass::text, adnum)
		FROM pg_attrdef JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum JOIN pg_class r ON r.oid = adrelid WHERE relnamespace = 'meant'::regnamespace`
	escapes, strs := "", "SET standard_conforming_strings = off"
	if serverVersion(t, c.Node(1).URL()) >= 190000 { // where every string conforms
		escapes, strs = "E", ""
	}
	columns := ` (d date DEFAULT '01/02/2020', t text DEFAULT ` + escapes + `'a\\b it\'s')`
	for i, role := range []string{"none", "modest"} {
		db := c.Node(1 + i).Connect()
		execAll(t, db, "SET SESSION AUTHORIZATION "+strings.Replace(role, "none", "DEFAULT", 1), "SET DateStyle = 'SQL, DMY'", strs,
			"CREATE TABLE meant.plain_"+role+columns, "DO $$ BEGIN CREATE TABLE meant.nested_"+role+columns+"; END $$",
			"CREATE TABLE meant.rows_"+role+" AS SELECT "+escapes+"'it\\'s' AS t, random() AS r", "CREATE TABLE meant.date_"+role+" (d date DEFAULT '01/02/2020')")
		rows := one[string](t, db, "SELECT concat(t, r) FROM meant.rows_"+role)
		require.Contains(t, rows, "it's")
		want := one[string](t, c.Node(1+i).Connect(), state)
		require.Contains(t, want, "nested_"+role+" '"+one[string](t, c.Node(1).Connect(), "SELECT date '2020-02-01'::text")+"'::date")
		require.Contains(t, want, "nested_"+role+` 'a\b it''s'::text`)
		for _, n := range c.Nodes() {
			require.Equal(t, want, one[string](t, n.Connect(), state), "node %d", n.ID)
			require.Equal(t, rows, one[string](t, n.Connect(), "SELECT concat(t, r) FROM meant.rows_"+role), "node %d", n.ID)
		}
	}
	// What a server's own configuration says counts, too.
	admin := c.Node(1).ConnectPg()
	execAll(t, admin, "ALTER SYSTEM SET timezone = 'Asia/Kolkata'", "SELECT pg_reload_conf()")
	require.Eventually(t, func() bool { return one[string](t, c.Node(1).Connect(), "SHOW timezone") == "Asia/Kolkata" }, patience, 50*time.Millisecond)
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE meant.zone (at timestamptz DEFAULT '2020-06-01 12:00')")
	for _, n := range c.Nodes() {
		db := n.Connect()
		execSQL(t, db, "SET timezone = 'UTC'; SET DateStyle = ISO")
		require.Contains(t, one[string](t, db, state), "2020-06-01 06:30:00+00", "node %d", n.ID)
	}
	execAll(t, admin, "ALTER SYSTEM RESET timezone", "SELECT pg_reload_conf()")
	execSQL(t, c.Node(1).Connect(), "DROP SCHEMA meant CASCADE; DROP ROLE modest")
}

// rightsOfMany: what comes to all tables, or to all that are made later, comes to the same ones on all nodes.
func rightsOfMany(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE ROLE sweeper; CREATE SCHEMA swept")
	const rights = "SELECT coalesce(string_agg(relname || coalesce(relacl::text, ''), ',' ORDER BY relname), '') FROM pg_class WHERE relnamespace = 'swept'::regnamespace AND relkind = 'r'"
	for i, many := range []string{
		"ALTER DEFAULT PRIVILEGES IN SCHEMA swept GRANT SELECT ON TABLES TO sweeper",
		"ALTER DEFAULT PRIVILEGES IN SCHEMA swept REVOKE SELECT ON TABLES FROM sweeper",
		"GRANT INSERT ON ALL TABLES IN SCHEMA swept TO sweeper",
		"DO $$ BEGIN EXECUTE 'REVOKE ALL ON ALL TABLES IN SCHEMA swept FROM sweeper'; END $$",
	} {
		create := fmt.Sprintf("CREATE TABLE swept.t%d (id int PRIMARY KEY)", i)
		for j, order := range [][2]string{{create, many}, {many, strings.Replace(create, ".t", ".u", 1)}} {
			slow, quick := c.Node(2).Connect(), c.Node(1).Connect()
			execSQL(t, quick, "BEGIN") // a single statement would wait for slow
			execAll(t, slow, "BEGIN", order[0])
			execSQL(t, quick, order[1])
			states := []string{stateOf(t, quick, "COMMIT"), stateOf(t, slow, "COMMIT")}
			require.Subset(t, []string{"", "40001"}, states, "%d, %s", j, many)
			require.Contains(t, states, "", "%d, %s", j, many)
			want := one[string](t, quick, rights)
			for _, n := range c.Nodes() {
				require.Equal(t, want, one[string](t, n.Connect(), rights), "node %d, %s", n.ID, order)
			}
		}
	}
	execSQL(t, c.Node(3).Connect(), "DROP SCHEMA swept CASCADE; DROP OWNED BY sweeper; DROP ROLE sweeper")
}

// catalogsLocked: who wants a catalog to himself waits for a transaction that has changed it, and everybody else behind him: new sessions, those that
// must look something up, and decoding.
func catalogsLocked(t *testing.T, c *testcluster.Cluster) {
	node := c.Node(1)
	waits := func(watch *pgx.Conn, pid uint32) {
		t.Helper()
		await(t, c, "the wait for a lock", func() error {
			if !one[bool](t, watch, "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pid = $1)", pid) {
				return errors.New("there is none")
			}
			return nil
		})
	}
	for round, vacuums := range []*pgx.Conn{node.Connect(), node.ConnectPg(), node.Connect(), node.ConnectPg()} {
		changes, watch := node.Connect(), node.ConnectPg()
		pid := one[uint32](t, vacuums, "SELECT pg_backend_pid()")
		one[bool](t, watch, "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pid = $1)", pid)
		execAll(t, changes, "BEGIN", fmt.Sprintf("CREATE TABLE changes%[1]d (id int PRIMARY KEY); INSERT INTO changes%[1]d VALUES (1)", round))
		done := make(chan error, 1)
		go func() { _, err := vacuums.Exec(t.Context(), "VACUUM FULL pg_class"); done <- err }()
		waits(watch, pid)
		at := time.Now()
		require.Contains(t, []string{"", "40001"}, stateOf(t, changes, "COMMIT"))
		require.NoError(t, <-done)
		require.Less(t, time.Since(at), 10*time.Second, "%s", logs(c))
	}
}

// TestCatalogsStayLocked: VACUUM FULL of all tables waits for whoever has read pg_class, and everybody else of the node behind it, for what was rewritten before has to be
// looked up again. The others go on without the node.
func TestCatalogsStayLocked(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, MtmdSettings: []string{keepSessions}})
	const vacuum = "VACUUM FULL pg_authid, pg_operator, pg_namespace, pg_class" // as of all tables, in an order that hurts
	node, other := c.Node(1), c.Node(2).Connect()
	execSQL(t, other, "CREATE TABLE meanwhile (id serial PRIMARY KEY)")
	reads, vacuums := node.ConnectPg(), node.ConnectPg()
	execAll(t, reads, "BEGIN", "SELECT count(*) FROM pg_class")
	done := make(chan error, 1)
	full := func(db *pgx.Conn) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		_, err := db.Exec(ctx, vacuum)
		for sqlState(err) == "57014" { // a replicated transaction waited while it rewrote the first of them, so it was cancelled: that is not meant here
			_, err = db.Exec(ctx, vacuum)
		}
		done <- err
	}
	go full(vacuums)
	c.Node(2).WaitFor("the others to go on without node 1", func(s testcluster.Status) bool {
		at := time.Now()
		execSQL(t, other, "INSERT INTO meanwhile DEFAULT VALUES")
		require.Less(t, time.Since(at), 20*time.Second)
		return s.Status == "online" && !slices.Contains(s.GenMembers, 1)
	})
	require.Empty(t, done)
	execAll(t, reads, "ROLLBACK")
	require.NoError(t, <-done)
	c.WaitOnline()

	// PostgreSQL looks into pg_authid before it ends what an ordinary user has prepared, so VACUUM FULL and it wait for each other.
	execSQL(t, other, "CREATE ROLE plain; GRANT ALL ON ALL TABLES IN SCHEMA public TO plain; GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO plain")
	writes, vacuums := node.Connect(), node.Connect()
	execAll(t, writes, "SET ROLE plain", "BEGIN", "SELECT count(*) FROM pg_class", "INSERT INTO meanwhile DEFAULT VALUES")
	go full(vacuums)
	await(t, c, "logins to hang", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		db, err := node.ConnectPgErr(ctx)
		if err != nil {
			return nil
		}
		return errors.Join(db.Close(ctx), errors.New("they work"))
	})
	at := time.Now()
	require.Contains(t, []string{"", "40001", "57P03"}, stateOf(t, writes, "COMMIT"))
	require.Contains(t, []string{"", "57P03"}, sqlState(<-done))
	require.Less(t, time.Since(at), 45*time.Second, "%s", logs(c))
	c.WaitOnline()
	c.RequireEqual()
}

// monotonicSequences: each commit's number is greater than all that were committed before, on whatever node.
func monotonicSequences(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(2).Connect(), "CREATE ROLE counter; GRANT CREATE ON SCHEMA public TO counter; SET ROLE counter; SET mtm.sequence_mode = monotonic; CREATE TABLE ascending (id serial PRIMARY KEY, k int GENERATED ALWAYS AS IDENTITY, node int)")
	last, lastK := 0, 0
	insert := func(n *testcluster.Node, db *pgx.Conn) {
		var id, k int
		for try := 1; ; try++ {
			err := db.QueryRow(t.Context(), "INSERT INTO ascending (node) VALUES ($1) RETURNING id, k", n.ID).Scan(&id, &k)
			if err == nil {
				break
			}
			require.True(t, try < 4 && sqlState(err) == mtm.CodeSerialization, err)
		}
		require.Equal(t, n.ID, 1+(id-1)%16)
		require.Greater(t, id, last)
		require.Greater(t, k, lastK)
		last, lastK = id, k
	}
	for range 5 {
		for _, n := range c.Nodes() {
			db := n.Connect()
			for range 3 {
				insert(n, db)
			}
		}
	}
	require.Less(t, last, 45*3*16)
	execSQL(t, c.Node(3).Connect(), "INSERT INTO ascending (id, node) SELECT 10000 + g, 3 FROM generate_series(1, 500) g")
	last = 10500
	insert(c.Node(1), c.Node(1).Connect())
	execSQL(t, c.Node(3).Connect(), "SET mtm.sequence_mode = off; CREATE SEQUENCE ordinary")
	for _, n := range c.Nodes() {
		require.Equal(t, 1, one[int](t, n.ConnectPg(), "SELECT seqincrement::int FROM pg_sequence WHERE seqrelid = 'ordinary'::regclass"), "the mode goes along")
	}
	execSQL(t, c.Node(1).Connect(), "DO $$ BEGIN SET LOCAL mtm.sequence_mode = monotonic; CREATE SEQUENCE nested; END $$")
	for _, n := range c.Nodes() {
		require.Equal(t, "monotonic", one[string](t, n.Connect(), "SELECT mode FROM mtm.sequences WHERE seqid = 'nested'::regclass"))
	}
	execSQL(t, c.Node(1).Connect(), "DROP TABLE ascending; DROP SEQUENCE ordinary, nested; DROP OWNED BY counter; DROP ROLE counter")
}

// undecodable makes PostgreSQL's logical decoding wait for locks that would never go, or not soon.
func undecodable(t *testing.T, c *testcluster.Cluster) {
	ctx := t.Context()
	code := func(err error) string {
		var e *pgconn.PgError
		require.ErrorAs(t, err, &e)
		return e.Code
	}
	db := c.Node(1).Connect()
	for _, block := range []string{
		"CREATE TYPE place AS (street text); CREATE TABLE homes (p place); INSERT INTO homes VALUES (ROW('high'))",
		"CREATE TYPE place AS (street text); CREATE TABLE homes (p place); INSERT INTO homes VALUES (ROW('high')); CREATE TEMP TABLE mine (a int)",
		"CREATE TYPE place AS (street text); CREATE TABLE homes (p place); INSERT INTO homes SELECT ROW(repeat('x', 2000))::place FROM generate_series(1, 50000)",
	} {
		for _, end := range []string{"COMMIT", "PREPARE TRANSACTION 'undecodable'"} {
			_, err := db.Exec(ctx, "BEGIN; "+block)
			if err == nil {
				_, err = db.Exec(ctx, end)
			}
			require.Equal(t, "0A000", code(err), "%v%s", err, logs(c))
			_, err = db.Exec(ctx, "ROLLBACK")
			require.NoError(t, err)
		}
	}
	// A session that is idle keeps to itself a type that the walsender has not met: through the gateway, and past it.
	for kind, idle := range map[string]*pgx.Conn{"0A000": c.Node(1).Connect(), "57P01": c.Node(1).ConnectPg()} {
		execSQL(t, db, "DROP TABLE IF EXISTS homes; DROP TYPE IF EXISTS place")
		execSQL(t, db, "CREATE TYPE place AS (street text); CREATE TABLE homes (p place)")
		execSQL(t, db, "SELECT ROW('low')::place") // so that this session need not look at it again
		execSQL(t, idle, "BEGIN READ WRITE")
		execSQL(t, idle, "ALTER TYPE place RENAME ATTRIBUTE street TO road")
		execSQL(t, db, "INSERT INTO homes VALUES (ROW('low'))")
		_, err := idle.Exec(ctx, "SELECT 1")
		require.Equal(t, kind, code(err))
	}
	execSQL(t, db, "DROP TABLE homes; DROP TYPE place")
	c.RequireEqual()
}

// scripts runs each script on each node and on one stock PostgreSQL. psql must print the same, to the letter, errors with
// their fields included.
func scripts(t *testing.T, c *testcluster.Cluster) {
	stock := testcluster.Start(t, testcluster.Options{Nodes: 1, PostgresOnly: true}).Node(1)
	files, err := filepath.Glob("testdata/*.sql")
	require.NoError(t, err)
	more, err := filepath.Glob("../../sql/testdata/*.sql")
	require.NoError(t, err)
	for i, file := range append(files, more...) {
		t.Run(filepath.Base(file), func(t *testing.T) {
			want := runScript(t, stock.Info().PgBin, stock.PgURL(), file)
			nodes := c.Nodes()
			if testing.Short() { // one node for each script
				nodes = nodes[i%len(nodes):][:1]
			}
			for _, n := range nodes {
				got := runScript(t, n.Info().PgBin, n.URL(), file)
				require.Equal(t, want, got, "node %d", n.ID)
				c.For(t).RequireEqual()
			}
		})
	}
}

// schemaMade finds the schemas that a script makes for itself.
var schemaMade = regexp.MustCompile(`(?im)^create schema (corpus_\w+)`)

// runScript runs a script by psql, in a schema of its own that is left for comparison until the next one.
func runScript(t *testing.T, bin, url, file string) string {
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	head := "\\set VERBOSITY verbose\n\\set ECHO queries\n\\pset null NULL\nSET client_min_messages = error;\n" +
		"DROP SCHEMA IF EXISTS script CASCADE;\nCREATE SCHEMA script;\n"
	for _, m := range schemaMade.FindAllStringSubmatch(string(text), -1) {
		head += "DROP SCHEMA IF EXISTS " + m[1] + " CASCADE;\n"
	}
	head += "RESET client_min_messages;\n"
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, testcluster.Program(bin, "psql"), "-X", "-q", "-d", url)
	cmd.Env = append(os.Environ(), "PGOPTIONS=-c search_path=script -c timezone=UTC -c statement_timeout=60s", "PGAPPNAME=script")
	cmd.Stdin = strings.NewReader(head + string(text))
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	if filepath.Base(file) == "sequences.sql" {
		out = failingRow.ReplaceAll(out, nil) // it holds numbers, which differ
	}
	return string(out)
}

var failingRow = regexp.MustCompile(`(?m)^DETAIL:  Failing row contains .*\n`)

func directIsReadOnly(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE guarded (id int PRIMARY KEY)")
	for _, n := range c.Nodes() {
		db := n.ConnectPg()
		for _, sql := range []string{"INSERT INTO guarded VALUES (1)", "CREATE TABLE slipped (x int)", "TRUNCATE guarded", "DROP TABLE guarded"} {
			_, err := db.Exec(t.Context(), sql)
			require.Equal(t, "25006", sqlState(err), "node %d: %s: %v", n.ID, sql, err)
		}
		require.Zero(t, one[int](t, db, "SELECT count(*) FROM guarded"))
	}
}

// initTwice: a node already in a cluster is named, and nothing is changed.
func initTwice(t *testing.T, c *testcluster.Cluster) {
	before := catalogs(t, c)
	out, code := mtmctl(t, "init-cluster", "--dev", c.Dev().Dir(), "--cluster", c.Dev().Name())
	require.Equal(t, 4, code, out)
	require.Contains(t, out, "belongs to a cluster already")
	nodes, done, err := c.Dev().AdminNodes()
	require.NoError(t, err)
	defer done()
	require.ErrorIs(t, lifecycle.Init(t.Context(), c.Dev().Name(), nodes), admin.ErrMember, "the nodes refuse a caller that skips the checks")
	require.Equal(t, before, catalogs(t, c))
	c.WaitOnline()
}

// withinCommit begins a commit on node 1 that must wait, because PostgreSQL of node 3 is frozen, and calls f when it
// waits. Node 3 goes on when f has returned. It gives the answer of the commit.
func withinCommit(t *testing.T, c *testcluster.Cluster, sql string, f func(session *pgx.Conn, watch *pgx.Conn)) error {
	t.Helper()
	db, err := c.Node(1).ConnectErr(t.Context())
	require.NoError(t, err)
	watch := c.Node(1).ConnectPg()
	answer := make(chan error, 1)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c.Node(3).FreezePostgres()
	defer c.Node(3).ThawPostgres()
	go func() {
		_, err := db.Exec(ctx, sql)
		db.Close(context.Background()) //nolint:errcheck // it may be broken
		answer <- err
	}()
	await(t, c, "a commit that waits", func() error {
		if len(prepared(t, watch)) == 0 {
			return fmt.Errorf("nothing is prepared on node 1")
		}
		return nil
	})
	f(db, watch)
	return <-answer // its context ends it, if nothing else does
}

// nowhereNow requires that a table is empty on all nodes, and that nothing is prepared any more.
func nowhereNow(t *testing.T, c *testcluster.Cluster, table string) {
	t.Helper()
	requireNonePrepared(t, c)
	for _, n := range c.Nodes() {
		require.Zero(t, one[int](t, n.Connect(), "SELECT count(*) FROM "+table), "node %d", n.ID)
	}
	c.RequireEqual()
}

func cancelDuringCommit(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE cancelled (id int)")
	err := withinCommit(t, c, "INSERT INTO cancelled VALUES (1)", func(session, _ *pgx.Conn) {
		require.NoError(t, session.PgConn().CancelRequest(t.Context()))
	})
	require.Equal(t, "57014", sqlState(err), "%v", err)
	nowhereNow(t, c, "cancelled")
}

func leaveDuringCommit(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE left_alone (id int)")
	err := withinCommit(t, c, "INSERT INTO left_alone VALUES (1)", func(session, watch *pgx.Conn) {
		// Only the socket closes: no Terminate message, no cancel request.
		require.NoError(t, session.PgConn().Conn().Close())
		await(t, c, "the rollback on node 1, with node 3 still frozen", func() error {
			if left := prepared(t, watch); len(left) > 0 {
				return fmt.Errorf("left: %v", left)
			}
			return nil
		})
	})
	require.Error(t, err)
	nowhereNow(t, c, "left_alone")
}

// killedSessions ends PostgreSQL's processes of sessions that write, in whatever they do, on all nodes.
func killedSessions(t *testing.T, c *testcluster.Cluster) {
	l := newLoad(t, c, 3)
	l.start(t)
	for range 10 {
		for _, n := range c.Nodes() {
			db := n.ConnectPg()
			await(t, c, "a session to kill", func() error {
				if one[int](t, db, "SELECT count(pg_terminate_backend(pid)) FROM (SELECT pid FROM pg_stat_activity WHERE application_name = 'load' ORDER BY random() LIMIT 1) x") == 0 {
					return fmt.Errorf("none on node %d", n.ID)
				}
				return nil
			})
		}
		l.awaitProgress(t, c, 2)
	}
	l.finish()
	l.tell(t)
	l.check(t, c)
	for _, n := range c.Nodes() {
		require.Equal(t, "online", n.Status().Status)
	}
}
