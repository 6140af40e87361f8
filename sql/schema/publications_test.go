package schema

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

const publishedTables = `SELECT pubname, schemaname, tablename FROM pg_publication_tables WHERE pubname <> 'mtm' ORDER BY 1, 2, 3`

func requireFails(t *testing.T, conn *pgx.Conn, code, sql string) {
	t.Helper()
	_, err := conn.PgConn().Exec(testContext(t), sql).ReadAll()
	require.Equal(t, code, sqlState(err), "%s: %v", sql, err)
	mustExec(t, conn, `ROLLBACK`)
}

func TestAllTablesFeedsASubscriberWithoutSchemaMtm(t *testing.T) {
	node, subscriber := connectAs(t, newDatabase(t), "postgres"), connectAs(t, newDatabase(t), "postgres")
	const table, later = `CREATE TABLE t (id serial PRIMARY KEY);`, `CREATE SCHEMA later CREATE TABLE u (id int);`
	mustExec(t, node, table+`CREATE PUBLICATION feed FOR ALL TABLES; CREATE PUBLICATION other FOR TABLE t`)
	mustExec(t, node, `SELECT pg_create_logical_replication_slot('feed', 'pgoutput')`)
	require.NoError(t, Install(testContext(t), node, threeNodes(1)))
	mustExec(t, node, `SET LOCAL mtm.gateway = on;`+later+`INSERT INTO later.u VALUES (1);
		ALTER PUBLICATION other DROP TABLE t; ALTER PUBLICATION feed SET (publish = 'insert'); INSERT INTO t VALUES (1)`)

	mustExec(t, subscriber, table+later+fmt.Sprintf(`CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1 port=%d user=postgres dbname=%s'
		PUBLICATION feed WITH (create_slot = false, copy_data = false)`, server.Port, node.Config().Database))
	defer mustExec(t, subscriber, `DROP SUBSCRIPTION feed`)
	require.Eventually(t, func() bool { return len(query(t, subscriber, `SELECT FROM t, later.u`)) == 1 }, time.Minute, 20*time.Millisecond)
}

func TestUpgradeAwaitsAReplayedSchema(t *testing.T) {
	node := newNode(t, 1)
	worker := connectAs(t, node.Config().Database, "postgres")
	mustExec(t, node, `UPDATE pg_event_trigger SET evtenabled = 'D' WHERE evtname ~ '_feed'; UPDATE mtm.version SET functions = ''`)
	mustExec(t, node, `CREATE PUBLICATION feed FOR ALL TABLES`)
	mustExec(t, worker, `BEGIN; SET LOCAL session_replication_role = replica; LOCK pg_default_acl IN ROW EXCLUSIVE MODE; CREATE SCHEMA late`)

	ctx, upgraded := testContext(t), make(chan error, 1)
	go func() { upgraded <- Upgrade(ctx, node) }()
	require.Eventually(t, func() bool {
		return len(upgraded) > 0 || len(query(t, worker, `SELECT FROM pg_locks WHERE NOT granted`)) > 0
	}, time.Minute, 20*time.Millisecond)
	mustExec(t, worker, `COMMIT`)
	require.NoError(t, <-upgraded)
	mustExec(t, node, `CREATE TABLE late.t ()`)
	require.Contains(t, query(t, node, publishedTables), "feed|late|t")
}

func TestRunningFeedGetsAMissedSchema(t *testing.T) {
	node := newNode(t, 1)
	for _, sql := range []string{
		`CREATE TABLE t (v text); CREATE PUBLICATION feed FOR ALL TABLES; DELETE FROM pg_publication_namespace`,
		`SELECT pg_create_logical_replication_slot('missed', 'pgoutput', true)`,
		`INSERT INTO t VALUES ('before')`, `ALTER PUBLICATION feed OWNER TO postgres`, `SET synchronous_commit = on; INSERT INTO t VALUES ('after')`,
	} {
		mustExec(t, node, sql)
	}
	defer mustExec(t, node, `SELECT pg_drop_replication_slot('missed')`)
	require.Contains(t, fmt.Sprint(query(t, node, `SELECT encode(data, 'escape')
		FROM pg_logical_slot_get_binary_changes('missed', NULL, NULL, 'proto_version', '1', 'publication_names', 'feed')`)), "after")
}

func TestARootThatPeersCannotTruncateIsNamed(t *testing.T) {
	node := newNode(t, 1)
	mustExec(t, node, `CREATE TABLE root (id int) PARTITION BY LIST (id); CREATE TABLE one PARTITION OF root DEFAULT;
		CREATE FOREIGN DATA WRAPPER w; CREATE SERVER s FOREIGN DATA WRAPPER w`)
	for _, step := range []struct{ sql, want string }{
		{`CREATE PUBLICATION feed FOR TABLE root WITH (publish_via_partition_root)`, `^\[]$`},
		{`CREATE UNLOGGED TABLE two PARTITION OF root FOR VALUES IN (2)`, `feed misses a TRUNCATE of root .* two `},
		{`ALTER PUBLICATION feed SET (publish = 'insert')`, `^\[]$`},
		{`DROP TABLE two; CREATE FOREIGN TABLE far PARTITION OF root FOR VALUES IN (2) SERVER s; CREATE PUBLICATION whole FOR ALL TABLES`, `^\[]$`},
		{`ALTER PUBLICATION whole SET (publish_via_partition_root)`, `whole misses a TRUNCATE of root .* far `},
	} {
		mustExec(t, node, step.sql)
		warnings, err := PublicationWarnings(testContext(t), node)
		require.NoError(t, err)
		require.Regexp(t, step.want, fmt.Sprint(warnings), step.sql)
	}
}

func TestAllTablesFollowsDDL(t *testing.T) {
	node := newNode(t, 1)
	other := connectAs(t, node.Config().Database, "postgres")
	mustExec(t, node, `SET mtm.gateway = on; CREATE TABLE t (id int)`)

	mustExec(t, other, `BEGIN; CREATE SCHEMA open CREATE TABLE u ()`)
	requireFails(t, node, "55P03", `SET LOCAL lock_timeout = 10; CREATE PUBLICATION first FOR ALL TABLES`)
	mustExec(t, other, `COMMIT; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT`)
	mustExec(t, node, `CREATE PUBLICATION first FOR ALL TABLES`)
	requireFails(t, other, "40001", `CREATE SCHEMA unseen`)

	mustExec(t, node, `ALTER PUBLICATION first RENAME TO feed; CREATE PUBLICATION first; CREATE SCHEMA later CREATE TABLE v ()`)
	require.Equal(t, []string{"feed|later|v", "feed|open|u", "feed|public|t"}, query(t, node, publishedTables))
	requireFails(t, node, "55000", `ALTER PUBLICATION feed DROP TABLES IN SCHEMA later`)
	requireFails(t, node, "42501", `ALTER PUBLICATION first ADD TABLE mtm.said`)
	requireFails(t, node, "42501", `CREATE PUBLICATION ours FOR TABLES IN SCHEMA mtm`)
	mustExec(t, node, `DROP SCHEMA later, open CASCADE; DROP PUBLICATION feed`)
	require.Empty(t, query(t, node, `TABLE pg_publication_namespace; SELECT unnest(publications) FROM mtm.all_tables`))

	const fix = `ALTER PUBLICATION feed OWNER TO postgres`
	for _, harm := range []string{`BEGIN ISOLATION LEVEL SERIALIZABLE; CREATE PUBLICATION feed FOR ALL TABLES; COMMIT`, `DELETE FROM pg_publication_namespace`} {
		mustExec(t, node, harm)
		warnings, err := PublicationWarnings(testContext(t), node)
		require.NoError(t, err)
		require.Contains(t, fmt.Sprint(warnings), fix)
		mustExec(t, node, fix)
		warnings, err = PublicationWarnings(testContext(t), node)
		require.NoError(t, err)
		require.Empty(t, warnings)
		require.Equal(t, []string{"feed|public|t"}, query(t, node, publishedTables))
	}

	require.NoError(t, Uninstall(testContext(t), other))
	require.Equal(t, []string{"feed"}, query(t, other, `SELECT pubname FROM pg_publication WHERE puballtables; TABLE pg_publication_namespace`))
}

func TestPublicationsAreNeverWidened(t *testing.T) {
	node, allButSecret := connectAs(t, newDatabase(t), "postgres"), "TABLE t"
	if server.Version >= 19 {
		allButSecret = "ALL TABLES EXCEPT (TABLE secret)"
	}
	mustExec(t, node, `CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE secret (id int PRIMARY KEY);
		CREATE PUBLICATION feed FOR ALL TABLES; CREATE PUBLICATION empty; CREATE PUBLICATION older FOR `+allButSecret)
	require.NoError(t, Install(testContext(t), node, threeNodes(1)))
	if server.Version >= 19 {
		requireNoMoreThanAllTables(t, node)
	}
	require.Equal(t, query(t, node, `VALUES ('feed secret'), ('feed t'), ('older t')`),
		query(t, node, `SELECT pubname || ' ' || tablename FROM pg_publication_tables WHERE pubname <> 'mtm' AND schemaname = 'public' ORDER BY 1`))
}

func requireNoMoreThanAllTables(t *testing.T, node *pgx.Conn) {
	mustExec(t, node, `SET mtm.gateway = on; CREATE PUBLICATION numbers FOR ALL SEQUENCES`)
	for _, sql := range []string{
		`CREATE PUBLICATION p FOR ALL TABLES EXCEPT (TABLE secret)`, `CREATE PUBLICATION p FOR ALL TABLES, ALL SEQUENCES`,
		`ALTER PUBLICATION empty SET ALL TABLES EXCEPT (TABLE secret)`, `ALTER PUBLICATION numbers SET ALL TABLES, ALL SEQUENCES`,
	} {
		requireFails(t, node, "0A000", sql)
	}
	requireFails(t, node, "55000", `ALTER PUBLICATION feed SET ALL TABLES EXCEPT (TABLE secret)`) // PostgreSQL finds its schemas
	requireFails(t, node, "55000", `ALTER PUBLICATION feed SET ALL SEQUENCES`)
}
