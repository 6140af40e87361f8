package scenario

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// publicTexts is all that a guest can read of a cluster: events in SQL, and the pages of the HTTP ports.
func publicTexts(t *testing.T, c *testcluster.Cluster, guests []*pgx.Conn) (all string) {
	for i, n := range c.Nodes() {
		all += one[string](t, guests[i], "SELECT string_agg(message, E'\\n') FROM mtm.events")
		for _, path := range []string{"/", "/status", "/cluster", "/primary", "/metrics"} {
			resp, err := http.Get("http://" + strings.TrimPrefix(n.HTTP(), "http://") + path)
			require.NoError(t, err)
			text, err := io.ReadAll(resp.Body)
			require.NoError(t, errors.Join(err, resp.Body.Close()))
			all += string(text)
		}
	}
	return all
}

func TestValuesStayWithThoseWhoMayReadThem(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	c.ExcuseIncidents("committed directly")
	execAll(t, c.Node(1).Connect(), "CREATE ROLE guest LOGIN", "CREATE ROLE clerk LOGIN", "CREATE ROLE tenant LOGIN", "CREATE ROLE boss LOGIN IN ROLE clerk",
		"GRANT CREATE ON SCHEMA public TO boss")
	as := func(role string) *pgx.Conn { return connectAs(t, c.Node(1), role, nil, nil) }
	boss := as("boss")
	execAll(t, boss, "CREATE TABLE people (id int PRIMARY KEY, email text UNIQUE, pin text)", "CREATE TABLE \"odd\x1b[31m\nforged\" (k text PRIMARY KEY)",
		"GRANT INSERT ON people TO clerk", "GRANT SELECT, INSERT ON people TO tenant", "ALTER TABLE people ENABLE ROW LEVEL SECURITY",
		"CREATE POLICY writes ON people FOR INSERT WITH CHECK (true)",
		`CREATE FUNCTION tattle(v text) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT AS $$ BEGIN
			RAISE USING MESSAGE = v, DETAIL = v, HINT = v, ERRCODE = left(v, 5), SCHEMA = v, TABLE = v, CONSTRAINT = v; END $$`)
	var guests []*pgx.Conn
	for _, n := range c.Nodes() {
		guests = append(guests, connectAs(t, n, "guest", map[string]string{"application_name": "mtmctl verify"}, nil)) // which a quarantine lets read
	}
	out, code := mtmctl(t, "pause", "--dev", c.Dev().Dir())
	require.Zero(t, code, out)
	const writable = "SET default_transaction_read_only = off"
	execAll(t, c.Node(2).ConnectPg(), writable, "INSERT INTO people VALUES (9, 'SECRET-mail')")
	execAll(t, c.Node(3).ConnectPg(), writable, "CREATE INDEX ON people (tattle(pin))")

	const duplicate, where = "INSERT INTO people VALUES (1, 'SECRET-mail')", `node 2, table "public"."people"`
	detail := func(db *pgx.Conn, sql string) string {
		t.Helper()
		_, err := db.Exec(t.Context(), sql)
		var refusal *pgconn.PgError
		require.ErrorAs(t, err, &refusal)
		require.ErrorContains(t, err, `violates unique constraint "people_email_key" (SQLSTATE 23505)`)
		require.Equal(t, 1, one[int](t, db, "SELECT 1"), "the session goes on")
		return refusal.Detail
	}
	require.Equal(t, where, detail(as("clerk"), duplicate), "it may not read the table")
	require.Equal(t, where, detail(as("tenant"), duplicate), "row security hides rows from it")
	require.Equal(t, where, detail(as("boss"), "BEGIN; SET LOCAL ROLE clerk; "+duplicate+"; COMMIT"))
	require.Equal(t, where+": Key (email)=(SECRET-mail) already exists.", detail(boss, duplicate))
	awaitEvent := func(node int, text string, provoke func()) {
		t.Helper()
		await(t, c, text, func() error {
			provoke()
			if events := one[string](t, guests[node-1], "SELECT string_agg(message, ' ') FROM mtm.events"); !strings.Contains(events, text) {
				return fmt.Errorf("got %s", events)
			}
			return nil
		})
		require.NotContains(t, publicTexts(t, c, guests), "SECRE")
		log, err := os.ReadFile(c.Node(node).Info().MtmdLog)
		require.NoError(t, err)
		require.Contains(t, string(log), "SECRET-", "the log has the full error")
	}
	awaitEvent(1, `unique_violation (SQLSTATE 23505), table "public"."people", constraint "people_email_key"`, func() { detail(boss, duplicate) })
	execAll(t, boss, "CREATE TABLE orders (id int PRIMARY KEY)", "INSERT INTO orders VALUES (1)")
	execAll(t, c.Node(2).ConnectPg(), writable, "DELETE FROM orders")
	await(t, c, "that the missing row is named", func() error {
		_, err := boss.Exec(t.Context(), "DELETE FROM orders")
		require.Contains(t, detailOf(err), "the row to change was not found")
		if !strings.Contains(publicTexts(t, c, guests), "lacks a row that the transaction has changed") {
			return errors.New("it is not")
		}
		return nil
	})
	require.NotContains(t, publicTexts(t, c, guests), "22P02")
	awaitEvent(3, `user-defined SQLSTATE, table "public"."people"`, func() {
		_, err := boss.Exec(t.Context(), "INSERT INTO people VALUES ($1, NULL, $2)", 2, "SECRET-pin")
		require.ErrorContains(t, err, "SECRET-pin (SQLSTATE SECRE)")
	})

	execAll(t, c.Node(2).ConnectPg(), writable, "INSERT INTO \"odd\x1b[31m\nforged\" VALUES (E'a\\r\\u009b\\nforged')")
	out, code = mtmctl(t, "verify", "--dev", c.Dev().Dir(), "--settle", "100ms", "--skip-indexes")
	require.Equal(t, 5, code, out)
	require.Contains(t, out, "SECRET-mail", "an operator sees rows")
	require.Contains(t, out, `odd\x1b[31m\nforged`)
	require.NotRegexp(t, `[\x00-\x09\x0b-\x1f\x{9b}]|\nforged`, out)
}
