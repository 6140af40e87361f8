package scenario

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// tenantSchema is made for each of 20 tenants, so that a commit looks for their sequences on its search_path.
const tenantSchema = `CREATE SCHEMA tenant%[1]d AUTHORIZATION tenant1 CREATE SEQUENCE s CREATE TABLE drawn (id bigint DEFAULT nextval('s'), n int)
	CREATE TABLE logged (n int) CREATE TABLE borrowing (id bigint DEFAULT nextval('tenant1.s'), n int);
	CREATE TRIGGER log AFTER INSERT ON tenant%[1]d.logged EXECUTE FUNCTION public.log_first();`

const tenantFunctions = `CREATE ROLE tenant1; CREATE ROLE tenant2;
	CREATE FUNCTION log_first() RETURNS trigger LANGUAGE plpgsql SET search_path = tenant1 AS 'BEGIN INSERT INTO drawn (n)` + tenRows + `; RETURN NULL; END';
	CREATE FUNCTION leave() RETURNS void LANGUAGE plpgsql AS 'BEGIN SET LOCAL search_path = tenant2; END';
	CREATE VIEW leaving AS SELECT set_config('search_path', 'tenant2', true);`

const drawTen = "INSERT INTO drawn (n)" + tenRows

// waysToATenant all draw from tenant1.s, in a session whose search_path is tenant2.
var waysToATenant = []string{
	"SET search_path = tenant1|" + drawTen,
	"BEGIN|SET LOCAL search_path = public, tenant1, tenant2|" + drawTen + "|COMMIT",
	"SET search_path = pg_temp, tenant1|BEGIN|" + drawTen + "|COMMIT",
	"SET search_path = pg_temp|BEGIN|INSERT INTO tenant1.drawn (n)" + tenRows + "|COMMIT",
	"INSERT INTO tenant1.drawn (n)" + tenRows,
	"COPY tenant1.drawn (n) FROM PROGRAM 'seq 10'",
	"INSERT INTO borrowing (n)" + tenRows,
	"INSERT INTO logged VALUES (1)",
	"BEGIN|SET LOCAL search_path = tenant1|" + drawTen + "|SET LOCAL search_path = tenant2|COMMIT",
	"BEGIN|SET LOCAL search_path = tenant1|" + drawTen + "|SET LOCAL SCHEMA 'tenant2'|COMMIT",
	"BEGIN|SET LOCAL search_path = tenant1|" + drawTen + "|SELECT set_config('search_path', 'tenant2', true)|COMMIT",
	"BEGIN|SET LOCAL search_path = tenant1|" + drawTen + "|SELECT public.leave()|COMMIT",
	"BEGIN|SET LOCAL search_path = tenant1|" + drawTen + "|TABLE public.leaving|COMMIT",
	`BEGIN|SET LOCAL search_path = "$user"|SET LOCAL ROLE tenant1|` + drawTen + "|SET LOCAL ROLE tenant2|COMMIT",
	"BEGIN|INSERT INTO public.settled VALUES (1)|SAVEPOINT s|SET LOCAL search_path = tenant1|" + drawTen + "|ROLLBACK TO s|COMMIT",
}

func idsOfTenants(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	var define strings.Builder
	for i := 1; i <= 20; i++ {
		_, _ = fmt.Fprintf(&define, tenantSchema, i)
	}
	r := reached{t, c, c.Node(1).Connect(), "tenant1"}
	r.run(tenantFunctions + "CREATE TABLE settled (n int)|" + define.String())
	r.run("SELECT setval('tenant1.s', 1601)") // beyond the first values, which the other nodes need not follow
	for _, way := range waysToATenant {
		r.run("SET search_path = tenant2")
		r.requireFollowed(way, func() { r.run(way) })
	}

	// A sequence that the session has used before still has counts, but is not on the path.
	const third = "SELECT last_value FROM tenant3.s"
	r.run("SELECT setval('tenant3.s', 1601)")
	before := one[int](t, c.Node(2).ConnectPg(), third)
	r.run("SET search_path = tenant2|BEGIN|SELECT nextval('tenant3.s')|ROLLBACK|" + drawTen)
	require.Equal(t, before, one[int](t, c.Node(2).ConnectPg(), third), "another tenant's sequence was looked at")

	other := c.Node(2).Connect()
	for _, first := range []string{"SET search_path = tenant4; INSERT INTO drawn", "SET search_path = tenant5; INSERT INTO drawn", "INSERT INTO tenant6.drawn"} {
		execSQL(t, other, first+" DEFAULT VALUES")
	}
	require.Equal(t, []int{1, 1, 1}, one[[]int](t, other, "SELECT ARRAY[(SELECT id FROM tenant4.drawn), (SELECT id FROM tenant5.drawn), (SELECT id FROM tenant6.drawn)]"))
	require.Equal(t, 1, one[int](t, c.Node(1).ConnectPg(), "SELECT last_value FROM tenant7.s"), "another tenant's first values were asked for")
}
