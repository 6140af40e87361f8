package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

func TestARepairGivesNoAccessUnlessTold(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	runDamageSteps(t, testcluster.Options{}, oneNodeHasRevoked, copiesHaveLostTheirGrantors)
}

const givenAccess = `CREATE ROLE staff; CREATE ROLE clerk LOGIN CREATEDB PASSWORD 'x'; CREATE ROLE gone; CREATE ROLE limited; CREATE ROLE locked PASSWORD 'x';
	CREATE ROLE expired; GRANT staff TO clerk; GRANT staff TO limited WITH ADMIN OPTION; CREATE TYPE mood AS ENUM ('sad');
	CREATE TABLE pay (id int PRIMARY KEY); GRANT SELECT ON pay TO staff WITH GRANT OPTION; GRANT UPDATE (id) ON pay TO clerk;
	CREATE TABLE guarded (id int); CREATE POLICY open ON guarded USING (true); CREATE TABLE owned (); ALTER TABLE owned OWNER TO clerk;
	GRANT SET ON PARAMETER log_statement TO staff; GRANT CREATE ON DATABASE postgres TO staff; GRANT EXECUTE ON FUNCTION pg_reload_conf TO staff;
	ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT, INSERT ON TABLES TO staff; SELECT lo_create(7); GRANT SELECT ON LARGE OBJECT 7 TO staff`

// revocations has, by the subject of the repair's refusal, a statement that takes access away.
var revocations = map[string]string{
	"role clerk":                       "ALTER ROLE clerk NOCREATEDB",
	"role gone":                        "DROP ROLE gone",
	"role limited":                     "ALTER ROLE limited CONNECTION LIMIT 0",
	"role expired":                     "ALTER ROLE expired VALID UNTIL '2001-01-01'",
	"role password locked":             "ALTER ROLE locked PASSWORD NULL",
	"role membership clerk in staff":   "REVOKE staff FROM clerk",
	"role membership limited in staff": "REVOKE ADMIN OPTION FOR staff FROM limited",
	"table public.pay":                 "REVOKE GRANT OPTION FOR SELECT ON pay FROM staff",
	"column public.pay.id":             "REVOKE UPDATE (id) ON pay FROM clerk",
	"table public.guarded":             "ALTER TABLE guarded ENABLE ROW LEVEL SECURITY",
	"policy public.guarded.open":       "DROP POLICY open ON guarded",
	"table public.owned":               "ALTER TABLE owned OWNER TO postgres",
	"database privileges":              "REVOKE CREATE ON DATABASE postgres FROM staff",
	"privileges on type public.mood":   "REVOKE USAGE ON TYPE mood FROM PUBLIC",
	"large object (oid) = (7)":         "REVOKE SELECT ON LARGE OBJECT 7 FROM staff",

	"privilege SET on parameter log_statement to staff":        "REVOKE SET ON PARAMETER log_statement FROM staff",
	"privileges on function pg_catalog.pg_reload_conf()":       "REVOKE EXECUTE ON FUNCTION pg_reload_conf FROM staff",
	"default acl for role postgres in schema public on tables": "ALTER DEFAULT PRIVILEGES IN SCHEMA public REVOKE INSERT ON TABLES FROM staff",
	"default acl for role postgres on functions":               "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC",
}

func oneNodeHasRevoked(t *testing.T, c *testcluster.Cluster) {
	execSQL(t, c.Node(1).Connect(), givenAccess)
	direct := writableDirectly(t, c.Node(3))
	for _, sql := range revocations {
		execSQL(t, direct, sql)
	}
	execSQL(t, direct, "GRANT USAGE ON SCHEMA public TO clerk")
	awaitCheck(t, c, "node 3: .*bypassed")
	require.Contains(t, repairing(t, c, 5, "repair"), "node 3, schema public: changed") // what only takes access away is repaired
	out := repairing(t, c, 5, "repair")
	for subject := range revocations {
		require.Contains(t, out, "not repaired: "+subject+": the repair would give access that is missing on node 3")
	}
	require.NotContains(t, followHint(t, c, out), "fresh copy")
	const access = "SELECT concat(pg_has_role('clerk', 'staff', 'MEMBER'), has_type_privilege('clerk', 'mood', 'USAGE'))"
	requireOnAll(t, c, "tt", access)

	execSQL(t, direct, "REVOKE staff FROM clerk; REVOKE USAGE ON TYPE mood FROM PUBLIC")
	mendsInPlace(t, c, "repair", "--trust", "3")
	requireOnAll(t, c, "ff", access)
}

// copiesHaveLostTheirGrantors: nodes 1 and 3 have a membership and privileges as release 0.7.0 has copied them from node 2.
func copiesHaveLostTheirGrantors(t *testing.T, c *testcluster.Cluster) {
	const (
		grant  = "GRANT payroll TO intern; GRANT CREATE ON DATABASE postgres TO intern; GRANT SET ON PARAMETER work_mem TO intern"
		revoke = "SET ROLE manager; REVOKE payroll FROM intern; REVOKE CREATE ON DATABASE postgres FROM intern; REVOKE SET ON PARAMETER work_mem FROM intern; RESET ROLE"
		access = "SELECT concat(pg_has_role('intern', 'payroll', 'MEMBER'), has_database_privilege('intern', 'postgres', 'CREATE'), has_parameter_privilege('intern', 'work_mem', 'SET'))"
	)
	db := c.Node(2).Connect()
	execSQL(t, db, `CREATE ROLE manager; CREATE ROLE payroll ADMIN manager; CREATE ROLE intern; GRANT CREATE ON DATABASE postgres TO manager WITH GRANT OPTION;
		GRANT SET ON PARAMETER work_mem TO manager WITH GRANT OPTION; SET ROLE manager; `+grant+"; RESET ROLE")
	for _, id := range []int{1, 3} {
		execSQL(t, c.In("template1").Node(id).ConnectPg(), revoke+"; "+grant)
	}
	out := repairing(t, c, 5, "verify")
	require.Contains(t, out, "grantors of CREATE on the database to intern\n")
	if c.Node(2).Psql("SHOW server_version_num") >= "160000" {
		require.Contains(t, out, "grantors of intern in payroll\n")
	}
	operate(t, c, "scrub", "start")
	awaitCheck(t, c, "the nodes differ in the grantors of")
	require.NotContains(t, operate(t, c, "status"), "outvote")
	require.Contains(t, mendsInPlace(t, c, "repair"), "roles were changed to match node 2")
	requireOnAll(t, c, "ttt", access)
	execSQL(t, db, revoke)
	requireOnAll(t, c, "fff", access)
}
