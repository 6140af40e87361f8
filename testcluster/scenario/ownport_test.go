package scenario

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// directLogin connects to PostgreSQL's own port.
func directLogin(t *testing.T, n *testcluster.Node, role string) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig(n.PgURL())
	require.NoError(t, err)
	config.User = role
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err == nil {
		t.Cleanup(func() { _ = conn.Close(context.Background()) })
	}
	return conn, err
}

// awaitDirectLogins waits until the port of each node admits the role, or refuses it.
func awaitDirectLogins(t *testing.T, c *testcluster.Cluster, role string, admitted bool) {
	t.Helper()
	for _, n := range c.Nodes() {
		await(t, c, "the direct login of "+role, func() error {
			_, err := directLogin(t, n, role)
			if admitted || err != nil && sqlState(err) != "28000" {
				return err
			} else if err == nil {
				return errors.New("it is admitted")
			}
			return nil
		})
	}
}

// TestNobodyWritesPastTheCluster follows two servers from before init-cluster, with default options, to after uninstall.
func TestNobodyWritesPastTheCluster(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoProxy: true, NoInit: true, ClosedPort: true, Database: "shop"})
	rulesOf := func(id int) string { return filepath.Join(c.Node(id).Info().PgData, "pg_hba.conf") }
	original, err := os.ReadFile(rulesOf(1))
	require.NoError(t, err)
	for _, n := range c.Nodes() {
		execSQL(t, n.ConnectPg(), "CREATE ROLE till LOGIN; CREATE ROLE backup LOGIN REPLICATION")
	}
	differentSettingsAreRefused(t, c)

	early, err := directLogin(t, c.Node(1), "till")
	require.NoError(t, err, "the server serves its clients until it joins")
	operate(t, c, "init-cluster", "--cluster", c.Dev().Name())
	require.Error(t, early.Ping(t.Context()), "its session could still write")
	awaitDirectLogins(t, c, "till", false)
	awaitDirectLogins(t, c.In("postgres"), "till", false)
	awaitDirectLogins(t, c, "backup", true)
	_, err = logIn(t, c.Node(2), "till", "")
	require.NoError(t, err, "the gateway admits it")

	db := c.Node(1).Connect()
	execAll(t, db, "CREATE DATABASE crm", "CREATE ROLE dba LOGIN SUPERUSER", "DO 'BEGIN ALTER ROLE backup NOREPLICATION; CREATE ROLE feed LOGIN REPLICATION; END'")
	require.Equal(t, 1, one[int](t, c.In("crm").Node(2).Connect(), "SELECT count(*) FROM mtm.status()"), "a new database is replicated")
	require.Equal(t, "0A000", stateOf(t, c.In("template1").Node(1).Connect(), "DROP ROLE till"))
	require.Equal(t, "dba feed", one[string](t, c.Node(2).Connect(),
		"SELECT string_agg(member::regrole::text, ' ' ORDER BY member::regrole::text) FROM pg_auth_members WHERE roleid = 'mtm_direct'::regrole"))
	newNodeMustHaveTheSettings(t, c)
	for role, admitted := range map[string]bool{"dba": true, "feed": true, "backup": false, "till": false} {
		awaitDirectLogins(t, c, role, admitted)
	}
	requireVerified(t, c)

	closed, err := os.ReadFile(rulesOf(2))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(rulesOf(2), append([]byte("host crm till 10.0.0.0/8 md5\n"), closed...), 0o600))
	await(t, c, "the warning of check", func() error {
		out, _ := mtmctl(t, "check", "--dev", c.Dev().Dir())
		if !strings.Contains(out, rulesOf(2)+", line 1. ") {
			return errors.New(out)
		}
		require.NotContains(t, out, rulesOf(1))
		require.NotContains(t, out, "hba_file")
		return nil
	})

	operate(t, c, "uninstall", "--yes")
	awaitDirectLogins(t, c, "till", true)
	restored, err := os.ReadFile(rulesOf(1))
	require.NoError(t, err)
	require.Equal(t, string(original), string(restored))
}

func differentSettingsAreRefused(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(2).ConnectPg()
	execAll(t, db, "ALTER SYSTEM SET default_text_search_config = german", "ALTER SYSTEM SET work_mem = '9MB'", "SELECT pg_reload_conf()",
		"ALTER ROLE till SET search_path = till", "ALTER DATABASE shop SET DateStyle = German")
	out, code := mtmctl(t, "init-cluster", "--cluster", c.Dev().Name(), "--dev", c.Dev().Dir())
	require.Equal(t, 4, code, out)
	for _, check := range []string{"same_default_text_search_config", "same_search_path of role till", "same_database_settings"} {
		require.Contains(t, out, "FAIL  "+check)
	}
	require.NotContains(t, out, "work_mem")
	execAll(t, db, "ALTER SYSTEM RESET ALL", "SELECT pg_reload_conf()", "ALTER ROLE till RESET ALL", "ALTER DATABASE shop RESET ALL")
}

// newNodeMustHaveTheSettings adds node 3, which need not have a setting yet that mtmctl config will give it.
func newNodeMustHaveTheSettings(t *testing.T, c *testcluster.Cluster) {
	operate(t, c, "config", "set", "bytea_output=escape")
	id, err := c.Dev().AddNode(t.Context(), devcluster.AddOptions{NoJoin: true})
	require.NoError(t, err)
	db := c.Node(id).ConnectPg()
	execAll(t, db, "ALTER SYSTEM SET array_nulls = off", "SELECT pg_reload_conf()")
	require.ErrorContains(t, c.Dev().Join(t.Context(), id, devcluster.AddOptions{}), "same_array_nulls")
	execAll(t, db, "ALTER SYSTEM RESET ALL", "SELECT pg_reload_conf()")
	require.NoError(t, db.Close(t.Context()))
	require.NoError(t, c.Dev().Join(t.Context(), id, devcluster.AddOptions{}))
}
