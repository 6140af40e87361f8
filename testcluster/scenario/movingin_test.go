package scenario

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
)

const (
	oldDocuments = "CREATE EXTENSION citext; CREATE TABLE doc (id serial PRIMARY KEY, name citext, body oid)"
	oldRows      = "INSERT INTO doc (name, body) SELECT g, lo_from_bytea(0, convert_to(repeat(g::text, 3000), 'UTF8')) FROM generate_series(1, 20) g"
	newDocument  = "INSERT INTO doc (name, body) VALUES ('x', lo_from_bytea(0, convert_to(repeat('x', 3000), 'UTF8')))"
)

var besideTheHome = []string{"crm", "wiki"}

// oldServer is a server that has been in use. Of its extensions, one is a superuser's, one an ordinary role's, and one has changed hands in part.
var oldServer = []string{
	"CREATE DATABASE crm",
	"CREATE DATABASE wiki TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'",
	"CREATE DATABASE cron",
	"ALTER DATABASE wiki SET work_mem = '7MB'; COMMENT ON DATABASE wiki IS 'the team''s'",
	"SET password_encryption = md5; CREATE ROLE legacy LOGIN PASSWORD 'old'; CREATE ROLE dba SUPERUSER; COMMENT ON ROLE dba IS 'on call'; GRANT CREATE ON DATABASE postgres TO legacy",
	"GRANT CREATE ON SCHEMA public TO legacy; SET ROLE legacy", oldDocuments, oldRows,
	"SET search_path = ''; ALTER ROLE legacy SET temp_tablespaces = ''; RESET ROLE; ALTER ROLE ALL SET work_mem = '5MB'; ALTER ROLE CURRENT_USER SET work_mem = '6MB'",
	"SELECT set_config('search_path', 'Public,  x;create/**/role/**/marker', false); ALTER ROLE legacy SET search_path FROM CURRENT; RESET search_path",
	"ALTER DATABASE postgres CONNECTION LIMIT 500; GRANT legacy TO pg_monitor; GRANT SET ON PARAMETER log_statement, app.tenant TO legacy",
	"CREATE PROCEDURE batch() LANGUAGE plpgsql AS 'BEGIN COMMIT; END'",
	"SET ROLE dba; CREATE EXTENSION pg_buffercache; CREATE EXTENSION lo; ALTER FUNCTION lo_oid OWNER TO legacy; GRANT SELECT ON pg_buffercache TO legacy",
}

const extensionOwnersSQL = `SELECT string_agg(line, ', ' ORDER BY line) FROM (SELECT extname || ' ' || extowner::regrole FROM pg_extension WHERE oid >= 16384
	UNION SELECT proname || ' ' || proowner::regrole FROM pg_proc WHERE proname IN ('lo_oid', 'lo_manage', 'citextin')) l (line)`

func logIn(t *testing.T, n *testcluster.Node, user, password string) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig(n.URL())
	require.NoError(t, err)
	config.User, config.Password = user, password
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err == nil {
		t.Cleanup(func() { _ = conn.Close(context.Background()) })
	}
	return conn, err
}

// TestServerMovesIn: a server with three databases becomes a cluster under load, grows to three nodes, and is then lost for good.
func TestServerMovesIn(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoInit: true, NoProxy: true, HBA: []string{"host all legacy all md5"}})
	before := c.Node(1).ConnectPg()
	execAll(t, before, oldServer...)
	for _, name := range besideTheHome {
		execAll(t, c.In(name).Node(1).ConnectPg(), "GRANT CREATE ON DATABASE "+name+" TO legacy; GRANT CREATE ON SCHEMA public TO legacy; SET ROLE legacy", oldDocuments, oldRows)
	}
	owners := one[string](t, before, extensionOwnersSQL)
	ctl := func(args ...string) string {
		out, code := mtmctl(t, append(args, "--cert-dir", filepath.Join(c.Dev().Dir(), "certs"), "--node", "1="+c.Node(1).Info().Peer)...)
		require.Zero(t, code, out)
		return out
	}
	require.Regexp(t, `(?s)sequences: .*doc_id_seq.*procedures: .*batch.*not replicated: crm`, ctl("init-cluster", "--cluster", c.Dev().Name(), "--all-databases=false", "--dry-run"))
	dryRunNamesObstacles(t, c)
	ctl("init-cluster", "--cluster", c.Dev().Name(), "--all-databases=false")
	c.Node(1).WaitStatus("online")
	require.Contains(t, ctl("status"), "node 1: these databases are not replicated: crm, cron, wiki")
	out, code := mtmctl(t, "databases", "add", "--all", "--cert-dir", filepath.Join(c.Dev().Dir(), "certs"), "--node", "1="+c.Node(1).Info().Peer)
	require.NotZero(t, code)
	require.Regexp(t, `(?s)database "cron": user-defined schema.*Nothing was changed`, out)
	ctl("databases", "exclude", "cron")
	ctl("databases", "add", "--all")

	growing, grown := context.WithCancel(t.Context())
	defer grown()
	var load errgroup.Group
	replicated := append([]string{"postgres"}, besideTheHome...)
	written := []int{20, 20, 20}
	for i, name := range replicated {
		app, err := logIn(t, c.In(name).Node(1), "legacy", "old")
		require.NoError(t, err)
		load.Go(func() error {
			for pace := time.Tick(testsize.Of(400*time.Millisecond, 50*time.Millisecond)); growing.Err() == nil; <-pace {
				if _, err := app.Exec(t.Context(), newDocument); err != nil {
					return err
				}
				written[i]++
			}
			return nil
		})
	}
	for id := 2; id <= 3; id++ {
		ctl("add-node", fmt.Sprintf("%d=%s", id, c.Node(id).Info().Peer), "--cluster", c.Dev().Name())
	}
	grown()
	require.NoError(t, load.Wait())
	require.NotContains(t, ctl("status"), "not replicated")
	requireVerified(t, c)

	c.Node(1).Kill()
	for _, n := range c.Nodes()[1:] {
		n.WaitFor("a generation without node 1", func(s testcluster.Status) bool { return s.Status == "online" && len(s.GenMembers) == 2 })
		for i, name := range replicated {
			app, err := logIn(t, c.In(name).Node(n.ID), "legacy", "old")
			require.NoError(t, err)
			require.Equal(t, written[i], one[int](t, app, "SELECT count(*) FROM doc WHERE lo_get(body) = convert_to(repeat(name, 3000), 'UTF8')"), name)
			require.False(t, one[bool](t, app, "SELECT rolsuper FROM pg_roles WHERE rolname = 'legacy'"))
			execAll(t, app, "SET log_statement = none", newDocument)
			written[i]++
		}
		db := n.Connect()
		require.Equal(t, owners, one[string](t, db, extensionOwnersSQL))
		require.Equal(t, "the team's", one[string](t, db, "SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = 'wiki'"))
		require.Equal(t, "crm wiki", one[string](t, db, databasesSQL))
	}
}

// dryRunNamesObstacles: what would stop init-cluster half way is named for all databases at once, with their differences.
func dryRunNamesObstacles(t *testing.T, c *testcluster.Cluster) {
	home, cron := c.Node(1).ConnectPg(), c.In("cron").Node(1).ConnectPg()
	execAll(t, cron, "CREATE SCHEMA mtm AUTHORIZATION legacy CREATE VIEW version AS SELECT 1 / (pg_backend_pid() * 0) AS version", // nobody may read it
		"CREATE TABLE twice AS VALUES (1), (1)")
	require.Equal(t, "23505", stateOf(t, cron, "CREATE UNIQUE INDEX CONCURRENTLY failed ON twice (column1)"))
	execAll(t, cron, "BEGIN", "DELETE FROM twice", "PREPARE TRANSACTION 'forgotten'")
	execSQL(t, home, "ALTER DATABASE wiki ALLOW_CONNECTIONS false")
	execSQL(t, c.Node(2).ConnectPg(), "CREATE DATABASE crm")
	execSQL(t, c.In("crm").Node(2).ConnectPg(), "CREATE TABLE own ()")
	out, code := mtmctl(t, "init-cluster", "--dry-run", "--cluster", c.Dev().Name(), "--dev", c.Dev().Dir())
	require.Equal(t, 4, code, out)
	for _, want := range []string{
		`warn  sequences: database "crm": `, `FAIL  name_mtm: database "cron"`, `FAIL  valid_indexes: database "cron": invalid indexes: public.failed`,
		`FAIL  connection: database "wiki"`, "prepared transaction 'forgotten' in database cron", `nodes 1 and 2 each have objects in database "crm"`,
	} {
		require.Contains(t, out, want)
	}
	require.NotContains(t, out, "are not replicated")
	execSQL(t, cron, "ROLLBACK PREPARED 'forgotten'")
	execSQL(t, home, "ALTER DATABASE wiki ALLOW_CONNECTIONS true")
	execSQL(t, c.Node(2).ConnectPg(), "DROP DATABASE crm WITH (FORCE)")
}

// TestRolesThatDrift: a session in another database changes roles on one node, where no guard and no capture sees it.
func TestRolesThatDrift(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoProxy: true, Database: "shop", HBA: []string{"host all app 127.0.0.1/32 md5"}})
	verify := []string{"verify", "--dev", c.Dev().Dir(), "--quiet", "--settle", "200ms"}
	execAll(t, c.Node(1).Connect(), "CREATE ROLE app LOGIN PASSWORD 'first'; CREATE ROLE staff PASSWORD 'staff'; CREATE ROLE gone IN ROLE staff",
		"GRANT staff TO app; ALTER ROLE app SET search_path = a, \"B c\"", "SET ROLE app", "ALTER ROLE app PASSWORD 'right'")
	out, code := mtmctl(t, verify...)
	require.Zero(t, code, out)

	other, err := pgx.Connect(t.Context(), strings.Replace(c.Node(2).PgURL(), "/shop", "/postgres", 1))
	require.NoError(t, err)
	defer func() { _ = other.Close(t.Context()) }()
	execSQL(t, other, `ALTER ROLE app PASSWORD 'wrong' CREATEDB VALID UNTIL '2100-01-01'; GRANT staff TO app WITH ADMIN OPTION; GRANT pg_monitor TO app; DROP ROLE gone;
		ALTER ROLE app RESET ALL; ALTER ROLE app IN DATABASE shop SET work_mem = '9MB'; CREATE ROLE stranger;
		ALTER ROLE ALL SET work_mem = '8MB'; GRANT staff TO pg_signal_backend`)
	await(t, c, "the warning", func() error {
		if out, code := mtmctl(t, "check", "--dev", c.Dev().Dir()); code != 1 || !strings.Contains(out, "the nodes differ in roles: node 1 against node 2") {
			return fmt.Errorf("exit code %d: %s", code, out)
		}
		return nil
	})
	require.NotContains(t, string(c.Node(1).Status().Raw), "digests")
	out, code = mtmctl(t, verify...)
	require.Equal(t, 5, code, out)
	for _, line := range []string{"role app", "role gone", "role password app", "role membership app in staff", "role setting search_path of app",
		"role setting work_mem of all roles", "role membership pg_signal_backend in staff"} {
		require.Contains(t, out, line+"\n")
	}

	out, code = mtmctl(t, append(verify, "--repair-from", "1", "--yes")...)
	require.Equal(t, 5, code, out)
	require.Regexp(t, `^role stranger\n.*\n.*\n.*\nroles were changed to match node 1. A role that it lacks stays`, out)
	_, err = logIn(t, c.Node(2), "app", "right")
	require.NoError(t, err)
	out, code = mtmctl(t, append(verify, "--repair-from", "2", "--force", "--yes")...)
	require.Zero(t, code, out)
}

func TestWritesToOtherDatabasesAreWarned(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoProxy: true})
	const name = `a="b`
	execSQL(t, c.Node(2).Connect(), "CREATE DATABASE "+pgx.Identifier{name}.Sanitize())
	warnings := func(sql ...string) (all []string) {
		config, err := pgx.ParseConfig(c.Node(2).URL())
		require.NoError(t, err)
		config.Database, config.OnNotice = name, func(_ *pgconn.PgConn, n *pgconn.Notice) { all = append(all, n.Message) }
		db, err := pgx.ConnectConfig(t.Context(), config)
		require.NoError(t, err)
		defer func() { _ = db.Close(t.Context()) }()
		execAll(t, db, sql...)
		return all
	}
	databases := func(want int, args ...string) string {
		out, code := mtmctl(t, append(append([]string{"databases"}, args...), "--dev", c.Dev().Dir())...)
		require.Equal(t, want, code, out)
		return out
	}
	warned := []string{`database "a="b" is not replicated`}
	require.Empty(t, warnings("BEGIN; SELECT 1; COMMIT", "CREATE DATABASE another", "DROP DATABASE another"))
	require.Equal(t, warned, warnings("CREATE TABLE t (a int)", "INSERT INTO t VALUES (1)"))
	require.Regexp(t, `"a=\\"b" +unreplicated +\S+\n"postgres" +replicated +\S+ \S+\n`, databases(0))

	require.Contains(t, databases(1, "exclude", "postgres"), "that database is replicated")
	databases(0, "exclude", name, "--dry-run")
	require.Equal(t, warned, warnings("DELETE FROM t"))
	databases(0, "exclude", name)
	require.Empty(t, warnings("INSERT INTO t VALUES (2)"))
	require.Contains(t, databases(0), "excluded")
	databases(0, "exclude", name, "--undo")
	require.Equal(t, warned, warnings("UPDATE t SET a = 3"))
}
