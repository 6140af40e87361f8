package scenario

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/testcluster"
)

// publishedBy is what the slot secrets_binary has for a publication, with messages.
func publishedBy(t *testing.T, pg *pgx.Conn, publication string) string {
	return one[string](t, pg, `SELECT string_agg(encode(data, 'escape'), ' ') FROM pg_logical_slot_peek_binary_changes('secrets_binary', NULL, NULL,
		'proto_version', '1', 'messages', 'on', 'publication_names', '`+publication+`')`)
}

// feedsShowNoSecret reads slots on the origin, on a peer, and on a node that recovers.
func feedsShowNoSecret(t *testing.T, c *testcluster.Cluster) {
	db := c.Node(1).Connect()
	execAll(t, db, "CREATE PUBLICATION everything FOR ALL TABLES", "CREATE FOREIGN DATA WRAPPER vault")
	require.True(t, one[bool](t, db, "SELECT puballtables AND NOT EXISTS (TABLE pg_publication_namespace) FROM pg_publication WHERE pubname = 'everything'"))
	var consumers []*pgx.Conn
	for _, n := range c.Nodes() {
		consumers = append(consumers, n.ConnectPg())
		execAll(t, consumers[n.ID-1], "SELECT pg_create_logical_replication_slot('secrets_binary', 'pgoutput', true)",
			"SELECT pg_create_logical_replication_slot('secrets_text', 'test_decoding', true)")
	}
	c.Node(3).StopMtmd()
	execAll(t, db,
		"CREATE ROLE keeper PASSWORD 'open-sesame'", "DO $$ BEGIN ALTER ROLE keeper PASSWORD 'open-sesame'; END $$",
		"ALTER ROLE keeper SET app.key = 'open-sesame'", "CREATE SERVER vault FOREIGN DATA WRAPPER vault OPTIONS (key 'open-sesame')",
		"DO $$ BEGIN CREATE USER MAPPING FOR keeper SERVER vault OPTIONS (password 'open-sesame'); END $$",
		"ALTER PUBLICATION everything SET (publish = 'insert')", "SET app.key = 'open-sesame'",
		"CREATE SCHEMA vault CREATE TABLE doors (v text CHECK (v <> current_setting('app.key', true)))",
		"INSERT INTO vault.doors VALUES ('a-public-row'); NOTIFY vault")
	c.Node(3).StartMtmd()
	c.WaitOnline()
	for _, pg := range consumers {
		execSQL(t, pg, "CHECKPOINT")
		everything := publishedBy(t, pg, "everything")
		require.NotContains(t, everything, `mtm\000said`)
		for _, feed := range []string{
			everything, publishedBy(t, pg, "mtm"),
			one[string](t, pg, "SELECT string_agg(data, ' ') FROM pg_logical_slot_peek_changes('secrets_text', NULL, NULL)"),
		} {
			require.Contains(t, feed, "a-public-row")
			require.Empty(t, regexp.MustCompile(`open-sesame|SCRAM-SHA-256\$`).FindString(feed))
		}
	}

	proof := regexp.MustCompile(mtm.TokenPrefix + `\S+`).FindString(publishedBy(t, consumers[0], "everything"))
	require.NotEmpty(t, proof)
	execAll(t, db, "BEGIN", "INSERT INTO vault.doors VALUES ('a proof holds in no other transaction')",
		`SELECT pg_logical_emit_message(true, prefix, '`+proof+` malformed') FROM unnest('{mtm.ddl,mtm.objects}'::text[]) prefix`,
		"COMMIT")
	c.RequireEqual()
	execAll(t, db, "DROP PUBLICATION everything", "DROP SCHEMA vault CASCADE", "DROP FOREIGN DATA WRAPPER vault CASCADE", "DROP ROLE keeper")
}

// publicationIsNamed runs in database shop, beside the home.
func publicationIsNamed(t *testing.T, c *testcluster.Cluster) {
	db, pg := c.Node(1).Connect(), c.Node(1).ConnectPg()
	awaitNamed := func(want bool) {
		await(t, c, "the warning to change", func() error {
			if out, _ := mtmctl(t, "status", "--dev", c.Dev().Dir()); strings.Contains(out, `in database "shop", publication whole`) != want {
				return errors.New(out)
			}
			return nil
		})
	}
	execAll(t, db, "BEGIN ISOLATION LEVEL REPEATABLE READ", "CREATE PUBLICATION whole FOR ALL TABLES", "COMMIT")
	execSQL(t, pg, "SELECT pg_create_logical_replication_slot('whole', 'pgoutput', true)")
	awaitNamed(true)
	execSQL(t, db, "ALTER PUBLICATION whole OWNER TO CURRENT_USER")
	awaitNamed(false)
	execSQL(t, pg, "SELECT pg_drop_replication_slot('whole')")

	execAll(t, db, "GRANT CREATE ON DATABASE shop TO guest", "SET ROLE guest", "CREATE SCHEMA guests CREATE TABLE t ()", "RESET ROLE")
	requireOnAll(t, c, "whole", "SELECT pubname::text FROM pg_publication_tables WHERE schemaname = 'guests'")
	execAll(t, db, "DROP SCHEMA guests CASCADE", "DROP PUBLICATION whole", "REVOKE CREATE ON DATABASE shop FROM guest")
}
