package scenario

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// notUTF8 replaces each section sign by the byte of é in Latin-1.
func notUTF8(text string) string { return strings.ReplaceAll(text, "§", "\xe9") }

// TestAnyBytes: a database in SQL_ASCII stores any bytes, in values, keys, names and definitions, by each way in which they reach a node.
func TestAnyBytes(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	var o testcluster.Options
	o.Encoding, o.AllDatabases, o.NoProxy, o.QuickRejoin = "SQL_ASCII", true, true, true
	c := testcluster.Start(t, o)
	c.ExcuseIncidents("")
	script, err := os.ReadFile("testdata/bytes/statements.sql")
	require.NoError(t, err)
	execSQL(t, c.Node(1).Connect(), "CREATE DATABASE catalog")
	other := c.In("catalog")

	c.Node(3).KillMtmd()
	awaitWithout(c.Node(2), c.Node(3))
	listener := c.Node(2).Connect()
	execSQL(t, listener, notUTF8("LISTEN c§"))
	for _, database := range []*testcluster.Cluster{c, other} {
		database.Node(1).Psql(notUTF8(string(script)))
	}
	c.Node(1).Psql(notUTF8(`CREATE ROLE r§ PASSWORD '§'; COMMENT ON ROLE r§ IS '§'; ALTER ROLE r§ SET app.x = '§'; ALTER TABLE s§.made§ OWNER TO r§;
		GRANT USAGE ON SCHEMA s§ TO r§; INSERT INTO s§.made§ VALUES ('§')`))
	heard, err := listener.WaitForNotification(t.Context())
	require.NoError(t, err)
	require.Equal(t, notUTF8("c§ §"), heard.Channel+" "+heard.Payload)

	c.Node(3).StartMtmd()
	c.WaitOnline()
	requireSameBytes(t, c, other)

	// PostgreSQL converts nothing for a client in another encoding, and only checks the bytes.
	require.Equal(t, "\xfc", c.Node(2).Psql(notUTF8("SET client_encoding = LATIN1; INSERT INTO s§.t§ (k§) VALUES ('\xfc') RETURNING k§")))
	db := c.Node(3).Connect()
	execSQL(t, db, "SET client_encoding = UTF8")
	execSQL(t, db, "CREATE TABLE plain (v text PRIMARY KEY); INSERT INTO plain VALUES (chr(233)); DELETE FROM plain; INSERT INTO plain VALUES (chr(234))")
	require.Equal(t, "22021", stateOf(t, db, "TABLE plain"))

	execSQL(t, writableDirectly(t, c.Node(2)), notUTF8(`DELETE FROM s§.t§ WHERE k§ = 'moved§'; UPDATE s§.t§ SET note = '§§' WHERE k§ = 'k§';
		DELETE FROM s§.kid§; DELETE FROM s§.renamed§; COMMENT ON TABLE s§.t§ IS '§§'; CREATE OR REPLACE VIEW s§.v§ AS SELECT '§§'::text AS c§`))
	repairing(t, c, 0, "repair")
	c.WaitOnline()
	_, err = c.Dev().AddNode(t.Context(), devcluster.AddOptions{})
	require.NoError(t, err)
	c.WaitOnline()
	requireSameBytes(t, c, other)
	require.NotContains(t, repairing(t, c, 0, "verify"), "not checked")

	operate(t, c, "scrub", "pace", "--percent", "100")
	operate(t, c, "scrub", "start")
	awaitScrub(t, c, "the end of a pass", func(s overview.Scrub) bool { return s.State == overview.ScrubIdle })
	awaitCheck(t, c, "^MTM OK")
}

// requireSameBytes compares the nodes by pg_dump, which shares no code with mtm.
func requireSameBytes(t *testing.T, databases ...*testcluster.Cluster) {
	t.Helper()
	for _, c := range databases {
		var first []string
		for _, n := range c.Nodes() {
			out, err := exec.CommandContext(t.Context(), testcluster.Program(n.Info().PgBin, "pg_dump"), "-n", notUTF8("s§"), "-d", n.URL()).CombinedOutput()
			require.NoError(t, err, string(out))
			lines := slices.DeleteFunc(strings.Split(string(out), "\n"), func(line string) bool {
				return strings.Contains(line, "setval") || strings.Contains(line, "restrict ")
			})
			if slices.Sort(lines); first == nil {
				first = lines
			}
			require.Contains(t, lines, notUTF8(`COMMENT ON TABLE "s§"."t§" IS 'comment §';`))
			require.Equal(t, first, lines, "node %d", n.ID)
		}
	}
}
