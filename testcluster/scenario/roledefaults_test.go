package scenario

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// ordinaryRoleStoresRoleSetting: PostgreSQL refuses to check a value of role in the runner that replays such a role's other DDL.
func ordinaryRoleStoresRoleSetting(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), `CREATE ROLE leaser LOGIN CREATEROLE; CREATE ROLE service; GRANT service TO leaser WITH ADMIN OPTION;
		CREATE SCHEMA leaser AUTHORIZATION leaser`)
	db := connectAs(t, c.Node(1), "leaser", nil, nil)
	execSQL(t, db, "CREATE ROLE lease LOGIN IN ROLE service")
	const stored = `SELECT concat((SELECT string_agg(setconfig::text, ' ') FROM pg_db_role_setting WHERE setrole = 'lease'::regrole),
		(SELECT proconfig FROM pg_proc WHERE proname = 'as_service'))`
	for _, step := range [][2]string{
		{"ALTER ROLE lease SET role = service;", "{role=service}"},
		{"ALTER ROLE lease RESET role", ""},
		{`ALTER USER lease IN DATABASE postgres SET "Role" TO 'service'`, "{role=service}"},
		{"ALTER ROLE lease IN DATABASE postgres RESET ALL", ""},
		{"CREATE FUNCTION as_service(role int) RETURNS name SET ROLE service SET work_mem = 99 RETURN current_user", "{role=service,work_mem=99}"},
		{"ALTER FUNCTION as_service RESET role", "{work_mem=99}"},
		{"ALTER FUNCTION as_service(int) SET role = service", "{work_mem=99,role=service}"},
		{"ALTER FUNCTION as_service RESET ALL", ""},
		{"DO 'BEGIN CREATE OR REPLACE FUNCTION as_service(role int) RETURNS name SET role TO service RETURN current_user; END'", "{role=service}"},
	} {
		sendEach(t, db, step[0])
		requireOnAll(t, c, step[1], stored)
	}
}

func databaseLimitCountsMtmd(t *testing.T, c *testcluster.Cluster) {
	admin := c.Node(1).Connect()
	execSQL(t, admin, "CREATE ROLE landlord LOGIN")
	owner := one[string](t, admin, "SELECT datdba::regrole::text FROM pg_database WHERE datname = 'postgres'")
	execSQL(t, admin, "ALTER DATABASE postgres OWNER TO landlord")
	defer execAll(t, admin, "ALTER DATABASE postgres CONNECTION LIMIT -1", "ALTER DATABASE postgres OWNER TO "+owner)
	var warnings []string
	db := connectAs(t, c.Node(2), "landlord", nil, func(n *pgconn.Notice) { warnings = append(warnings, n.Message) })
	execAll(t, db, "ALTER DATABASE postgres CONNECTION LIMIT 100000", "ALTER DATABASE postgres CONNECTION LIMIT 15", "ALTER DATABASE postgres RESET work_mem")
	require.Equal(t, []string{`mtmd's own sessions count against the connection limit of database "postgres"`}, warnings)
	awaitCheck(t, c, "use up the connection limit of database postgres, which is 15")
	status, _ := mtmctl(t, "status", "--output", "json", "--dev", c.Dev().Dir())
	require.Regexp(t, `"code": ?"configuration",\s*"cause": ?"connection_limit"`, status)
	execSQL(t, db, "ALTER DATABASE postgres CONNECTION LIMIT -1")
	await(t, c, "the end of the warning", func() error {
		if checkMatches(t, c, "connection limit") == nil {
			return errors.New("check still warns")
		}
		return nil
	})
}

// blockKeepsRecreatedRole: mtm compares the roles before and after a DO, and a role that is missing does not show who has dropped it.
func blockKeepsRecreatedRole(t *testing.T, c *testcluster.Cluster) {
	admin, block := c.Node(1).Connect(), c.Node(1).Connect()
	const create = "CREATE ROLE reborn; GRANT CREATE ON DATABASE postgres TO reborn"
	execAll(t, admin, create, "SELECT pg_advisory_lock(80)")
	done := make(chan error, 1)
	go func() {
		_, err := block.Exec(t.Context(), "DO 'BEGIN PERFORM pg_advisory_xact_lock(80); CREATE ROLE bystander_of_reborn; END'")
		done <- err
	}()
	await(t, c, "the block to wait", func() error {
		var pid int
		return admin.QueryRow(t.Context(), "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND objid = 80 AND NOT granted").Scan(&pid)
	})
	execAll(t, admin, "DROP OWNED BY reborn; DROP ROLE reborn", create, "SELECT pg_advisory_unlock(80)")
	require.NoError(t, <-done)
	requireOnAll(t, c, "reborn true", "SELECT coalesce(min(rolname || ' ' || has_database_privilege(oid, 'postgres', 'CREATE')), '') FROM pg_roles WHERE rolname = 'reborn'")
	execSQL(t, admin, "DO 'BEGIN DROP OWNED BY reborn; DROP ROLE reborn, bystander_of_reborn; END'")
	requireOnAll(t, c, "0", "SELECT count(*)::text FROM pg_roles WHERE rolname ~ 'reborn'")
}
