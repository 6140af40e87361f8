package scenario

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

func TestWrongDataIsNotServed(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, AllDatabases: true, QuickRejoin: true})
	c.ExcuseIncidents("")
	execAll(t, c.Node(1).Connect(), "CREATE ROLE shop LOGIN", "CREATE DATABASE bank OWNER shop")
	runAsShop(t, c.In("bank").Node(1), "CREATE TABLE account (id int PRIMARY KEY, balance int); INSERT INTO account VALUES (1, 100)")
	for _, step := range []struct {
		name string
		run  func(t *testing.T, c, bank *testcluster.Cluster)
	}{
		{"a write bypasses the gateway", aBypassedNodeRefuses},
		{"all nodes are wrong", theLastNodeServes},
		{"recovered DDL has another effect", aDivergedNodeRefuses},
	} {
		require.True(t, t.Run(step.name, func(t *testing.T) {
			c := c.For(t)
			step.run(t, c, c.In("bank"))
			await(t, c, "that all nodes serve again", func() error { return servedBy3(t, c.In("bank"), "100 100 100") })
		}))
	}
}

// servedBy3 compares what each gateway gives the ordinary role: its balance, or the SQLSTATE of the login.
func servedBy3(t *testing.T, bank *testcluster.Cluster, want string) error {
	var got []string
	for _, n := range bank.Nodes() {
		var balance string
		err := asOwner(t.Context(), n.URL(), func(db *pgx.Conn) error {
			return db.QueryRow(t.Context(), "SELECT balance::text FROM account").Scan(&balance)
		})
		got = append(got, balance+sqlState(err))
	}
	if text := strings.Join(got, " "); text != want {
		return fmt.Errorf("got %s, want %s", text, want)
	}
	return nil
}

func aBypassedNodeRefuses(t *testing.T, c, bank *testcluster.Cluster) {
	open, elsewhere := connectAs(t, bank.Node(1), "shop", nil, nil), connectAs(t, c.Node(1), "shop", nil, nil)
	execAll(t, open, "BEGIN", "CREATE TABLE pending ()")
	execSQL(t, writableDirectly(t, bank.Node(1)), "UPDATE account SET balance = 999")
	require.Equal(t, "57P03", sqlState(open.PgConn().WaitForNotification(t.Context())))
	require.NoError(t, servedBy3(t, bank, "57P03 100 100"))
	require.Equal(t, 1, one[int](t, elsewhere, "SELECT count(*) FROM (VALUES (1)) v"), "another database")
	require.Equal(t, "999", bank.AsOperator().Node(1).Psql("SELECT balance FROM account"))

	hosts, err := pgx.ParseConfig(bank.Node(1).URL())
	require.NoError(t, err)
	second, err := pgx.ParseConfig(bank.Node(2).URL())
	require.NoError(t, err)
	hosts.User, hosts.Fallbacks = "shop", []*pgconn.FallbackConfig{{Host: second.Host, Port: second.Port}}
	db, err := pgx.ConnectConfig(t.Context(), hosts)
	require.NoError(t, err)
	require.Equal(t, 100, one[int](t, db, "UPDATE account SET balance = balance RETURNING balance"), "a driver goes on to the next host")
	require.NoError(t, db.Close(t.Context()))

	execSQL(t, writableDirectly(t, bank.Node(1)), "UPDATE account SET balance = 999")
	c.Node(1).KillMtmd()
	c.Node(1).StartMtmd()
	c.WaitOnline()
	require.NoError(t, servedBy3(t, bank, "57P03 100 100"), "after a restart")

	login := []string{"PGUSER=" + second.User, "PGPASSWORD=" + second.Password}
	out, code := mtmctlWith(t, login, "repair", "--yes", "--settle", "100ms", "--cert-dir", filepath.Join(c.Dev().Dir(), "certs"), "--node", "2="+c.Node(2).Info().Peer)
	require.Zero(t, code, "a repair through the gateways: %s", out)
}

func theLastNodeServes(t *testing.T, c, bank *testcluster.Cluster) {
	for i, want := range []string{"57P03 100 100", "57P03 57P03 100", "100 100 100"} {
		execSQL(t, writableDirectly(t, bank.Node(i+1)), "UPDATE account SET balance = balance")
		await(t, c, want, func() error { return servedBy3(t, bank, want) })
	}
	repairing(t, c, 0, "repair")
}

// An ordinary role's function writes on node 3 only, which would refuse the DDL if it were a member.
func aDivergedNodeRefuses(t *testing.T, c, bank *testcluster.Cluster) {
	runAsShop(t, bank.Node(1), `CREATE TABLE witness (a int);
		CREATE FUNCTION writes() RETURNS int LANGUAGE plpgsql AS 'BEGIN
			IF (SELECT my_node_id FROM mtm.status()) = 3 THEN INSERT INTO public.witness VALUES (1); END IF; RETURN 1; END';
		CREATE FUNCTION pure() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.writes(); END'`)
	c.Node(3).StopMtmd()
	awaitWithout(c.Node(1), c.Node(3))
	runAsShop(t, bank.Node(1), "ALTER TABLE account ADD extra int DEFAULT pure()")
	c.Node(3).StartMtmd()
	c.WaitOnline()
	require.NoError(t, servedBy3(t, bank, "100 100 57P03"))
	awaitCheck(t, c, "^MTM CRITICAL.*node 3: its recovery has found.*ALTER TABLE had another effect")
	repairing(t, c, 0, "repair")
	requireOnAll(t, bank, "0", "SELECT count(*)::text FROM witness")
}
