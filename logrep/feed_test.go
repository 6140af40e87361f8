package logrep_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

// The name of the slot is close to those of mtm's own.
const (
	createFeed = "SELECT pg_create_logical_replication_slot('mtm_feed', 'test_decoding', true)"
	dropFeed   = "SELECT pg_drop_replication_slot('mtm_feed')"
	readFeed   = `SELECT left(data, 200) FROM pg_logical_slot_get_changes('mtm_feed', NULL, NULL) WHERE data ~ '^table public|prefix: outbox'`
)

const feedTables = `CREATE TABLE plain (id int PRIMARY KEY, v int);
	CREATE TABLE child (id int PRIMARY KEY, v int, parent int REFERENCES plain ON DELETE SET NULL ON UPDATE CASCADE);
	CREATE TABLE keyless (id int, v int); ALTER TABLE keyless REPLICA IDENTITY FULL;
	CREATE TABLE two (id int, v int, k int DEFAULT 0, PRIMARY KEY (k, id)); CREATE INDEX ON two (id); ANALYZE two;
	CREATE TABLE numbered (id int PRIMARY KEY, v int, n int GENERATED ALWAYS AS IDENTITY);
	CREATE TABLE part (id int PRIMARY KEY, v int) PARTITION BY HASH (id);
	CREATE TABLE part0 PARTITION OF part FOR VALUES WITH (MODULUS 2, REMAINDER 0);
	CREATE TABLE part1 PARTITION OF part FOR VALUES WITH (MODULUS 2, REMAINDER 1);
	CREATE TABLE wide (v text);
	CREATE TABLE made (g int GENERATED ALWAYS AS (1) STORED); ALTER TABLE made REPLICA IDENTITY FULL;
	CREATE TABLE counted (id int PRIMARY KEY GENERATED ALWAYS AS IDENTITY, g int GENERATED ALWAYS AS (id) STORED);
	DO $$ BEGIN CREATE ROLE feed_owner; EXCEPTION WHEN duplicate_object THEN END $$;
	CREATE TABLE owned (LIKE numbered INCLUDING ALL); ALTER TABLE owned OWNER TO feed_owner`

// feedTransactions has each way to depart from the origin's changes as the first of its transaction, and then random ones.
func feedTransactions() []string {
	tables := []string{"plain", "child", "keyless", "two", "numbered", "part", "owned"}
	const fill = "INSERT INTO @ SELECT g, 0 FROM generate_series(1, 60) g ORDER BY md5(g::text) ON CONFLICT DO NOTHING;"
	all := []string{"TRUNCATE plain CASCADE; TRUNCATE part; TRUNCATE keyless, two, numbered, owned"}
	for _, table := range tables {
		all = append(all, strings.ReplaceAll(fill, "@", table))
	}
	all = append(all,
		"INSERT INTO plain VALUES (100); INSERT INTO child VALUES (100); INSERT INTO plain VALUES (101)",
		"INSERT INTO plain VALUES (102); UPDATE plain SET v = 1 WHERE id = 1",
		"UPDATE plain SET v = 2 WHERE id = 1; DELETE FROM plain WHERE id = 2",
		"INSERT INTO two VALUES (100); UPDATE plain SET v = 3 WHERE id = 1; UPDATE plain SET v = 4 WHERE id = 1",
		"INSERT INTO two VALUES (101); INSERT INTO plain VALUES (103); UPDATE child SET parent = 103 WHERE id < 9",
		"INSERT INTO two VALUES (102); INSERT INTO wide SELECT repeat('w', 100000) FROM generate_series(1, 7)",
		"INSERT INTO two VALUES (103); UPDATE keyless SET v = v WHERE id = 1",
		"INSERT INTO made SELECT FROM generate_series(1, 9); UPDATE made SET g = DEFAULT",
		"INSERT INTO counted DEFAULT VALUES; UPDATE counted SET g = DEFAULT",
		"UPDATE two SET v = 1", "UPDATE keyless SET v = 1", "DELETE FROM keyless WHERE id > 30",
		"UPDATE numbered SET n = DEFAULT WHERE id < 3; UPDATE numbered SET v = 1 WHERE id = 3", "UPDATE owned SET n = DEFAULT WHERE id < 3")
	statements := []string{
		fill, "UPDATE @ SET v = v + 1 WHERE id % 5 = #;", "UPDATE @ SET v = v WHERE id = #;", "DELETE FROM @ WHERE id % 5 = #;",
		"INSERT INTO @ VALUES (200); UPDATE @ SET id = 201 + # WHERE id = 200; DELETE FROM @ WHERE id > 200;",
		"SELECT pg_logical_emit_message(true, 'outbox', '@');",
	}
	rng := rand.New(rand.NewPCG(5, 8))
	for range 12 {
		var sql strings.Builder
		for range 12 {
			at := strings.NewReplacer("@", tables[rng.IntN(len(tables))], "#", fmt.Sprint(rng.IntN(5)))
			sql.WriteString(at.Replace(statements[rng.IntN(len(statements))]))
		}
		all = append(all, sql.String())
	}
	return all
}

func TestAFeedShowsWhatTheOriginDid(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, feedTables)
	if p.A.Rows("SHOW server_version_num")[0] >= "|180000" {
		p.A.Exec("ALTER PUBLICATION mtm SET (publish_generated_columns = stored)")
	}
	p.A.Exec(createFeed)
	p.B.Exec(createFeed)
	began := p.B.Rows("SELECT now()")[0][1:]
	requireSameFeeds := func(what string) {
		require.Empty(t, p.B.Rows(`SELECT data FROM pg_logical_slot_peek_changes('mtm_feed', NULL, NULL, 'include-timestamp', 'on', 'skip-empty-xacts', 'on')
			WHERE substring(data FROM '^COMMIT .*at (.*)\)')::timestamptz < '`+began+"'"), what)
		want := p.A.Rows(readFeed)
		require.NotEmpty(t, want, what)
		require.Equal(t, want, p.B.Rows(readFeed), what)
		began = p.B.Rows("SELECT now()")[0][1:]
	}
	for _, sql := range feedTransactions() {
		p.Commit(sql)
		requireSameFeeds(sql)
	}
	var missed []pgtest.Captured
	for _, sql := range feedTransactions() {
		missed = append(missed, p.Committed(sql))
	}
	require.Zero(t, p.recoverAll(missed))
	requireSameFeeds("recovered")
	require.Equal(t, 2, p.number("SELECT count(*) FROM pg_attribute WHERE attname = 'n' AND attidentity = 'a'"))

	p.A.Exec(dropFeed)
	p.B.Exec(dropFeed)
}

// The payload does not tell whether the unlogged partition was truncated too, so the peer cannot truncate the root.
func TestATruncateThatAFeedWouldMissIsRefused(t *testing.T) {
	p := newPair(t, `CREATE TABLE root (id int) PARTITION BY LIST (id); CREATE TABLE one PARTITION OF root FOR VALUES IN (1);
		CREATE TABLE two PARTITION OF root FOR VALUES IN (2); CREATE UNLOGGED TABLE rest PARTITION OF root DEFAULT;
		CREATE PUBLICATION feed FOR TABLE root WITH (publish_via_partition_root)`)
	p.Commit("TRUNCATE root") // nobody reads the publication
	p.B.Exec(createFeed)
	defer p.B.Exec(dropFeed)
	p.Commit("TRUNCATE one") // one server would not send that either

	missed := p.Prepare("TRUNCATE root")
	refusal := p.Apply(missed)
	require.NotNil(t, refusal)
	require.Contains(t, refusal.Msg, "publication feed would miss the TRUNCATE of public.root")
	p.Finish(missed.GID, false)

	p.B.Exec("ALTER PUBLICATION feed SET (publish_via_partition_root = false)")
	p.Commit("TRUNCATE root")
}

func TestOrderIsKeptOnlyWhileThereIsAFeed(t *testing.T) {
	p := newPair(t, "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (LIKE a INCLUDING ALL)")
	const alternate = "DELETE FROM a; DELETE FROM b; DO $$ BEGIN FOR i IN 1..8 LOOP INSERT INTO a VALUES (i); INSERT INTO b VALUES (i); END LOOP; END $$"
	statements := func() int {
		p.Commit(alternate)
		return p.statements("a")
	}
	elsewhere := pgtest.NewNode(t, p.B.PG, 3)
	elsewhere.Exec(createFeed)
	p.B.Exec("SELECT pg_create_logical_replication_slot('" + p.B.Cfg.Slot + "_2', 'pgoutput')")
	require.Equal(t, 1, statements(), "neither mtm's slot nor that of another database counts")
	elsewhere.Exec(dropFeed)
	p.B.Exec(createFeed)
	require.Equal(t, 8, statements())
	p.B.Exec(dropFeed)
	require.Equal(t, 1, statements())
}

// Recovery has merged two updates, and has written neither, when the slot is created. The slot must begin behind them.
func TestAFeedThatBeginsDuringARecovery(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)")
	const twice = "UPDATE t SET v = v + 1; UPDATE t SET v = v + 1"
	first, second := p.Committed(twice), p.Committed(twice)
	holder, consumer := p.B.Session(), p.B.Session()
	require.NoError(t, postgres.Run(t.Context(), holder, "BEGIN; LOCK t IN SHARE MODE; PREPARE TRANSACTION 'holder'"))
	r, sink := p.Recovery()
	r.Apply(first.GID, 1, first.Payload)
	awaitWaiters := func(n int) {
		pgtest.Until(t, "lock waits", func() bool { return p.number("SELECT count(*) FROM pg_locks WHERE NOT granted") == n })
	}
	awaitWaiters(1)
	require.Equal(t, 1, p.number("SELECT count(backend_xid) FROM pg_stat_activity JOIN pg_locks USING (pid) WHERE NOT granted"), "a new slot must wait for it")
	created := make(chan error, 1)
	go func() { created <- postgres.Run(t.Context(), consumer, createFeed) }()
	awaitWaiters(2)
	p.B.Exec("ROLLBACK PREPARED 'holder'")
	require.NoError(t, pgtest.Wait(t, created, "the slot"))
	r.Apply(second.GID, 2, second.Payload)
	sink.Reach(2)
	rows, err := postgres.Query(t.Context(), consumer, "SELECT string_agg(right(data, 1), ' ') FROM ("+readFeed+") f (data)")
	require.NoError(t, err)
	require.Equal(t, "3 4", string(rows[0][0]))
	require.NoError(t, postgres.Run(t.Context(), consumer, dropFeed))
}
