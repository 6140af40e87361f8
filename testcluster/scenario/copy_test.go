package scenario

import (
	_ "embed"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

//go:embed testdata/copy/hard_to_copy.sql
var hardToCopy string

// TestEveryDatabaseThatRunsIsCopied: functions need a search_path, a setting or another table, and rows no longer satisfy their constraints.
func TestEveryDatabaseThatRunsIsCopied(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	execAll(t, c.Node(1).Connect(), strings.Split(hardToCopy, "\n\n")...)
	onNode3 := func(sql string) {
		db := c.In("template1").Node(3).ConnectPg()
		execSQL(t, db, sql)
		require.NoError(t, db.Close(t.Context()))
	}
	onNode3("CREATE ROLE dropped LOGIN") // as if the node had been away when the others dropped it

	out := operate(t, c, "reinit", "3", "--yes")
	require.Equal(t, "f", c.Node(3).Psql("SELECT rolcanlogin FROM pg_roles WHERE rolname = 'dropped'"))
	onNode3("DROP ROLE dropped")
	require.Contains(t, out, `copying node 1: warning: the functions of unique index "public"."changed_key" give equal keys`)
	require.Contains(t, out, "copying node 1: warning: rows of table public.parted_orphans violate its foreign key")

	execSQL(t, c.Node(1).Connect(), "ALTER DATABASE postgres SET search_path = public, extensions")
	operate(t, c, "verify", "--skip-indexes", "--settle", "200ms") // the others' index changed_key is stale
	fresh := c.Node(3).Connect()
	execSQL(t, fresh, "SET enable_seqscan = off")
	for query, want := range map[string]int{
		"people WHERE folded_late(name) = 'e'":    1,
		"roots WHERE root_folded(name) = 'e'":     1,
		"things WHERE label(kind) = 'twokg'":      1,
		"changed WHERE key_of(id) = 0":            2,
		"rented.goods WHERE rented.priced(n) = 4": 1,
		"pg_proc WHERE pronamespace::regnamespace::text IN ('public', 'rented', 'extensions') AND (prosecdef OR proconfig IS NOT NULL)": 0,
	} {
		require.Equal(t, want, one[int](t, fresh, "SELECT count(*) FROM "+query), query)
	}
	require.Equal(t, "P0001", stateOf(t, fresh, "DROP SCHEMA rented CASCADE"), "the event trigger fires again")
}

const leftoversSQL = `SELECT concat_ws(' ', (SELECT string_agg(datname, ' ') FROM pg_database WHERE datname ~ '^mtm'),
	(SELECT string_agg(rolname, ' ') FROM pg_roles WHERE rolname = 'latecomer'))`

// TestACopyIsRehearsed: reinit finds an obstacle that only one row shows, and the node keeps its data, in whatever state it is.
func TestACopyIsRehearsed(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, AllDatabases: true})
	home, n := c.Node(1).Connect(), c.Node(3)
	execAll(t, home, "CREATE ROLE app", "CREATE DATABASE shop OWNER app")
	shop := c.In("shop").Node(1).Connect()
	const define = "CREATE OR REPLACE FUNCTION key_of(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN %s; END'"
	execAll(t, shop, "SET ROLE app", "CREATE EXTENSION citext", fmt.Sprintf(define, "$1"), "CREATE TABLE t (id int PRIMARY KEY)", "CREATE INDEX t_key ON t (key_of(id))",
		"INSERT INTO t SELECT generate_series(1, 1000)", fmt.Sprintf(define, "1 / ($1 - 777)"))
	refused := func(cause string, args ...string) {
		t.Helper()
		out, code := mtmctl(t, append(args, "--dev", c.Dev().Dir())...)
		require.Equal(t, 4, code, out)
		require.Regexp(t, "the copy would fail: .*"+cause, out)
		require.Empty(t, one[string](t, n.ConnectPg(), leftoversSQL))
	}
	const obstacle = `database "shop": .*t_key.*22012`

	t.Log("the node serves")
	refused(obstacle, "reinit", "3", "--yes")
	whole(t, c)
	visit(t, c.In("shop").Node(3), func(db *pgx.Conn) { require.Equal(t, 1000, one[int](t, db, "SELECT count(*) FROM t")) })

	t.Log("it is dropped, and lacks a role and a database")
	operate(t, c, "drop-node", "3", "--yes")
	execAll(t, home, "CREATE ROLE latecomer", "CREATE TABLE late ()", "ALTER TABLE late OWNER TO latecomer", "CREATE DATABASE later")
	refused(obstacle, "reinit", "3", "--dry-run")
	execSQL(t, shop, fmt.Sprintf(define, "$1"))
	execAll(t, n.ConnectPg(), "SET default_transaction_read_only = off", "CREATE DATABASE later")
	execSQL(t, c.In("later").Node(3).ConnectPg(), "CREATE TABLE own ()")
	refused(`database "later" of its own`, "reinit", "3", "--dry-run")
	execAll(t, n.ConnectPg(), "SET default_transaction_read_only = off", "DROP DATABASE later WITH (FORCE)")

	t.Log("its mtmd dies in a rehearsal")
	n.StopMtmd()
	require.NoError(t, c.Dev().StartNode(t.Context(), n.ID, devcluster.Mtmd, "MTM_FAIL_AT=rehearsed"))
	_, code := mtmctl(t, "reinit", "3", "--dry-run", "--dev", c.Dev().Dir())
	require.NotZero(t, code)
	n.WaitMtmdGone()
	server := n.ConnectPg()
	require.Regexp(t, `^mtm_rehearsal_\w+ latecomer$`, one[string](t, server, leftoversSQL))
	require.Zero(t, one[int](t, server, "SELECT datconnlimit FROM pg_database WHERE datname ~ '^mtm'"), "no user can enter it")
	n.StartMtmd()
	await(t, c, "the removal", func() error {
		if left := one[string](t, server, leftoversSQL); left != "" {
			return fmt.Errorf("left: %s", left)
		}
		return nil
	})

	require.Contains(t, operate(t, c, "reinit", "3", "--yes"), "rehearsing a copy of")
	requireVerified(t, c)
}
