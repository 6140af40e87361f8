package scenario

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

const rowLockTables = `
	CREATE TABLE done (id uuid PRIMARY KEY DEFAULT gen_random_uuid());
	CREATE TABLE account (id int PRIMARY KEY, rank int, note text);
	INSERT INTO account SELECT i, -i, repeat('x', 100000 / i) FROM generate_series(1, 3) i;
	CREATE TABLE large (id int PRIMARY KEY, note char(1000) DEFAULT '') WITH (fillfactor = 10);
	INSERT INTO large (id) SELECT generate_series(1, 200);
	CREATE TABLE small (id int PRIMARY KEY);
	INSERT INTO small VALUES (1);
	CREATE TABLE many (id int PRIMARY KEY);
	INSERT INTO many SELECT generate_series(0, 25000);
	CREATE TABLE entry (id serial PRIMARY KEY, large int REFERENCES large, small int REFERENCES small);
	CREATE TABLE "Odd" ("a b" text, at timestamptz, PRIMARY KEY ("a b", at)) PARTITION BY LIST ("a b");
	CREATE TABLE odd1 PARTITION OF "Odd" DEFAULT;
	INSERT INTO "Odd" VALUES ('', '2001-02-03'), ('"ü''', '2001-02-03');
	CREATE TABLE keyless AS SELECT 1 AS n;
	CREATE TABLE audit (id serial PRIMARY KEY);
	CREATE TABLE named (a text UNIQUE, b text UNIQUE);
	INSERT INTO named VALUES ('a', NULL), (NULL, 'b'), (NULL, NULL);
	CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
	CREATE TABLE cased (id text COLLATE caseless);
	CREATE UNIQUE INDEX ON cased (id COLLATE "C");
	INSERT INTO cased VALUES ('a'), ('A');
	CREATE TYPE label AS ENUM ('a', 'b');
	CREATE TABLE labelled (id label PRIMARY KEY);
	CREATE SCHEMA moving;
	CREATE TABLE moving.t AS SELECT 1 AS id;
	ALTER TABLE moving.t ADD PRIMARY KEY (id);
	CREATE VIEW accounts AS SELECT id FROM account;
	CREATE SCHEMA api;
	CREATE VIEW api.large AS SELECT id FROM account;
	CREATE FUNCTION guard(int) RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM FROM account WHERE id = $1 FOR UPDATE; EXCEPTION WHEN no_data_found THEN END';
	CREATE FUNCTION guard_first() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM guard(1); RETURN NEW; END';
	CREATE TRIGGER guard BEFORE INSERT ON audit FOR EACH ROW EXECUTE FUNCTION guard_first();
	CREATE VIEW guarding AS SELECT guard(1)::text;
	CREATE ROLE narrow;
	GRANT SELECT (id), UPDATE (rank) ON account TO narrow;
	GRANT INSERT ON done TO narrow;
	CREATE ROLE keeper;
	CREATE DOMAIN positive AS int CHECK (VALUE > 0);
	CREATE TYPE pair AS (a positive, b text);
	CREATE TABLE owned (id pair PRIMARY KEY);
	ALTER TABLE owned OWNER TO keeper;
	GRANT INSERT ON done TO keeper;
	CREATE FUNCTION planned() RETURNS int IMMUTABLE LANGUAGE plpgsql AS
		'BEGIN ASSERT current_setting(''role'') IN (''none'', current_user), ''ran as '' || current_user; RETURN 0; END';
	CREATE TABLE tenant (id int PRIMARY KEY) PARTITION BY RANGE (id);
	CREATE TABLE tenant1 PARTITION OF tenant DEFAULT;
	CREATE STATISTICS planned ON (id + public.planned()) FROM tenant1;
	INSERT INTO tenant VALUES (1), (2);
	ALTER TABLE tenant OWNER TO keeper;
	ALTER TABLE tenant1 OWNER TO keeper;
	ALTER TABLE tenant ENABLE ROW LEVEL SECURITY;
	CREATE POLICY shown ON tenant USING (current_setting('application_name') <> 'hide');
	GRANT SELECT, UPDATE ON tenant TO narrow`

// rowLockCase is a transaction on node 1, and a row lock on node 2 that it must conflict with, or must not.
type rowLockCase struct{ name, locks, conflicts, spares string }

func accountLock(id, strength string) string {
	return "SELECT FROM account WHERE id = " + id + " FOR " + strength
}

var (
	firstAccount, secondAccount = accountLock("1", "SHARE"), accountLock("2", "UPDATE")
	firstTenant, secondTenant   = "SELECT FROM tenant WHERE id = 1 FOR SHARE", "SELECT FROM tenant WHERE id = 2 FOR UPDATE"

	rowLockCases = []rowLockCase{
		{"empty select list", accountLock("1", "UPDATE"), accountLock("1", "KEY SHARE"), secondAccount},
		{"NO KEY UPDATE", accountLock("1", "NO KEY UPDATE"), firstAccount, accountLock("1", "KEY SHARE")},
		{"SHARE", firstAccount, accountLock("1", "NO KEY UPDATE"), firstAccount},
		{"KEY SHARE", accountLock("1", "KEY SHARE"), accountLock("1", "UPDATE"), accountLock("1", "NO KEY UPDATE")},
		{"sort and LIMIT", "SELECT * FROM account ORDER BY rank DESC LIMIT 1 FOR UPDATE", firstAccount, secondAccount},
		{"join with OF", "SELECT 1 FROM account a JOIN public.large l ON l.id = 2 WHERE a.id = 1 FOR UPDATE OF l",
			"SELECT FROM large WHERE id = 2 FOR SHARE", firstAccount},
		{"parent locked, then updated", "SELECT FROM small FOR UPDATE; UPDATE small SET id = id", "INSERT INTO entry (small) VALUES (1)", secondAccount},
		{"two locked, one updated", "SELECT FROM account WHERE id < 3 FOR UPDATE; UPDATE account SET rank = rank WHERE id = 2", firstAccount, accountLock("3", "UPDATE")},
		{"locked, then updated", accountLock("1", "UPDATE") + "; UPDATE account SET rank = rank WHERE id = 1", accountLock("1", "KEY SHARE"), secondAccount},
		{"updated, then locked", "UPDATE account SET rank = rank WHERE id = 1; " + accountLock("1", "UPDATE"), accountLock("1", "KEY SHARE"), secondAccount},
		{"table that has a view's name", "SELECT FROM large WHERE id = 1 FOR SHARE", "SELECT FROM large WHERE id = 1 FOR UPDATE", "SELECT FROM large FOR SHARE"},
		{"partition, and the session's formats", `SET LOCAL DateStyle = 'SQL, DMY'; SELECT FROM "Odd" WHERE "a b" = '' FOR UPDATE`,
			`SELECT FROM odd1 WHERE "a b" = '' FOR SHARE`, `SELECT FROM odd1 WHERE "a b" <> '' FOR UPDATE`},
		{"composite key of another owner", "SELECT FROM owned WHERE (id).a = 1 FOR UPDATE", "SELECT FROM owned WHERE (id).a = 1 FOR SHARE",
			"SELECT FROM owned WHERE (id).a = 2 FOR UPDATE"},
		{"the owner's code keeps the owner's rights", "SET LOCAL ROLE keeper; SELECT FROM tenant WHERE id = 1 FOR UPDATE", firstTenant, secondTenant},
		{"in parentheses", "SET LOCAL ROLE keeper; (SELECT FROM tenant WHERE id = 1 FOR UPDATE)", firstTenant, secondTenant},
		{"rights on the parent only", "SET LOCAL ROLE narrow; SELECT FROM tenant WHERE id = 1 FOR UPDATE", firstTenant, secondTenant},
		{"row that a policy hides at the end", "SET LOCAL ROLE narrow; SELECT FROM tenant WHERE id = 1 FOR UPDATE; SET LOCAL application_name = hide",
			firstTenant, secondTenant},
		{"no key", "SELECT FROM keyless FOR UPDATE", "SELECT FROM keyless FOR SHARE", firstAccount},
		{"view", "SELECT id FROM accounts WHERE id = 1 FOR UPDATE", firstAccount, secondAccount},
		{"view that has a table's name", "SET LOCAL search_path = api, public; SELECT FROM large WHERE id = 1 FOR UPDATE", firstAccount, secondAccount},
		{"subquery", "SELECT count(*) FROM (" + accountLock("1", "UPDATE") + ") a", firstAccount, secondAccount},
		{"cursor", "DECLARE c CURSOR FOR " + accountLock("1", "UPDATE") + "; FETCH c", firstAccount, secondAccount},
		{"function with a subtransaction", "SELECT guard(1)", firstAccount, secondAccount},
		{"multixact", firstAccount + "; SELECT guard(1)", firstAccount, secondAccount},
		{"function beside a foreign key", "SELECT guard(1); INSERT INTO entry (small) VALUES (1)", firstAccount, "SELECT FROM small FOR SHARE"},
		{"subquery on the parent of a new row", "INSERT INTO entry (large) SELECT id FROM large WHERE id = 1 FOR UPDATE",
			"SELECT FROM large WHERE id = 1 FOR SHARE", "SELECT FROM large WHERE id = 2 FOR UPDATE"},
		{"claim of a job", "UPDATE account SET rank = rank WHERE id = (SELECT min(id) FROM (SELECT id FROM account ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) j)",
			firstAccount, secondAccount},
		{"more rows than one footprint has", "SELECT FROM many WHERE id > 0 FOR SHARE", "SELECT FROM many WHERE id = 25000 FOR NO KEY UPDATE",
			"SELECT FROM many WHERE id = 0 FOR UPDATE"},
		{"upsert that changes nothing", "INSERT INTO account VALUES (1) ON CONFLICT (id) DO UPDATE SET rank = 0 WHERE false", firstAccount, secondAccount},
		{"function behind a view", "INSERT INTO done SELECT FROM guarding WHERE guard = ''", firstAccount, secondAccount},
		{"trigger", "INSERT INTO audit DEFAULT VALUES", firstAccount, secondAccount},
		{"rolled back to a savepoint", firstAccount + "; SAVEPOINT s; " + secondAccount + "; ROLLBACK TO s", accountLock("1", "UPDATE"), secondAccount},
		{"beside DDL on another schema", accountLock("1", "UPDATE") + "; GRANT USAGE ON SCHEMA api TO narrow", firstAccount, secondAccount},
		{"held open", accountLock("1", "UPDATE") + "; NOTIFY locked", firstAccount, secondAccount},
		{"second of two keys with NULLs", "SELECT FROM named WHERE b = 'b' FOR UPDATE", "SELECT FROM named WHERE b = 'b' FOR SHARE",
			"SELECT FROM named WHERE a = 'a' FOR UPDATE"},
		{"no key, locked, then updated", "SELECT FROM keyless FOR UPDATE; UPDATE keyless SET n = n", "SELECT FROM keyless FOR KEY SHARE", firstAccount},
		{"update of a row that is found by its content", "UPDATE named SET a = a WHERE a = 'a'", "SELECT FROM named WHERE a = 'a' FOR SHARE",
			"SELECT FROM named WHERE a = 'a' FOR KEY SHARE"},
		{"all keys NULL", "SELECT FROM named WHERE a IS NULL AND b IS NULL FOR UPDATE", "SELECT FROM named WHERE a IS NULL AND b IS NULL FOR SHARE", firstAccount},
		{"behind a locked index", "REINDEX TABLE small; SELECT FROM small FOR UPDATE", "SELECT FROM small FOR KEY SHARE", firstAccount},
		{"key with a collation of its own", `SELECT FROM cased WHERE id COLLATE "C" = 'a' FOR UPDATE`, `SELECT FROM cased WHERE id COLLATE "C" = 'a' FOR SHARE`,
			`SELECT FROM cased WHERE id COLLATE "C" = 'A' FOR UPDATE`},
		{"column privileges", "SET LOCAL ROLE narrow; " + accountLock("1", "UPDATE"), firstAccount, secondAccount},
	}
)

// TestRowLocksHoldAcrossNodes checks that a transaction takes its row locks, and no others, on the other nodes.
func TestRowLocksHoldAcrossNodes(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	first, second := c.Node(1).Connect(), withoutTurns(t, c.Node(2).Connect())
	execAll(t, first, rowLockTables, impliedLockTables)
	execSQL(t, first, "INSERT INTO owned VALUES ('(1,a)'), ('(2,b)'); INSERT INTO labelled VALUES ('a'), ('b')")
	execSQL(t, first, "INSERT INTO shades VALUES ('a'), ('b'), ('c')") // a new type cannot be decoded in its own transaction
	t.Run("results are unchanged", func(t *testing.T) { sameResults(t, c.For(t).Node(1).Connect().PgConn()) })
	for i, tc := range slices.Concat(rowLockCases, impliedLockCases) {
		mode := []pgx.QueryExecMode{pgx.QueryExecModeSimpleProtocol, pgx.QueryExecModeExec}[i%2]
		t.Run(tc.name, func(t *testing.T) {
			locks := func() {
				for sql := range strings.SplitSeq(tc.locks, "; ") {
					execSQL(t, first, sql, mode)
				}
			}
			require.False(t, bothCommit(t, first, second, locks, tc.conflicts), "both committed beside %s", tc.conflicts)
			require.True(t, bothCommit(t, first, second, locks, tc.spares), "conflict with %s", tc.spares)
		})
	}
	t.Run("in a file of the transaction's own", func(t *testing.T) { lockInOwnFile(t, c.For(t), first, second) })
	t.Run("reads of keys wait for no table", func(t *testing.T) { readsWaitForNoTable(t, c.For(t)) })
	t.Run("keys are read aside", func(t *testing.T) { keysAreReadAside(t, c.For(t)) })
	t.Run("skipped rows stay behind", func(t *testing.T) {
		holder := c.For(t).Node(1).Connect()
		claim := func() {
			execSQL(t, holder, "BEGIN; "+firstAccount)
			defer execSQL(t, holder, "ROLLBACK")
			require.Equal(t, 2, one[int](t, first, "SELECT id FROM account ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED", 1))
		}
		require.True(t, bothCommit(t, first, second, claim, firstAccount))
		require.False(t, bothCommit(t, first, second, claim, secondAccount))
	})
	t.Run("KEY SHARE on a row that others keep updating", func(t *testing.T) {
		updater := c.For(t).Node(1).Connect()
		share := func() {
			execSQL(t, first, accountLock("1", "KEY SHARE"))
			for range 3 {
				execSQL(t, updater, "UPDATE account SET rank = rank WHERE id = 1")
			}
		}
		require.False(t, bothCommit(t, first, second, share, accountLock("1", "UPDATE")))
		require.True(t, bothCommit(t, first, second, share, accountLock("1", "NO KEY UPDATE")))
	})
	t.Run("key that a domain no longer admits", func(t *testing.T) {
		execSQL(t, first, "ALTER DOMAIN positive ADD CONSTRAINT large CHECK (VALUE > 1) NOT VALID")
		defer execSQL(t, first, "ALTER DOMAIN positive DROP CONSTRAINT large")
		const lock = "SELECT FROM owned WHERE (id).a = 1 FOR UPDATE"
		require.True(t, bothCommit(t, first, second, func() { execSQL(t, first, lock) }, firstAccount))
		require.False(t, bothCommit(t, first, second, func() { execSQL(t, first, lock) }, lock))
	})
	for name, tc := range map[string]struct{ lock, rename string }{
		"schema":     {"SELECT FROM moving.t FOR UPDATE", "ALTER SCHEMA moving RENAME TO moved"},
		"enum label": {"SELECT FROM labelled WHERE id = 'a' FOR UPDATE", "ALTER TYPE label RENAME VALUE 'a' TO 'c'; ALTER TYPE label RENAME VALUE 'b' TO 'a'"},
	} {
		t.Run("locked, then renamed: "+name, func(t *testing.T) {
			sql := tc.lock + "; " + tc.rename
			committed := commitInTurn(t, first, second, func() { execSQL(t, first, sql) }, tc.lock)
			require.False(t, committed[0] && committed[1])
			if !committed[0] { // the second may have lost too, against the remains of the DDL
				execSQL(t, first, sql)
			}
		})
	}
}

// lockInOwnFile is no rowLockCase, because a commit after CLUSTER waits for the table's readers on other nodes.
func lockInOwnFile(t *testing.T, c *testcluster.Cluster, first, second *pgx.Conn) {
	locks := func() { execAll(t, first, "CLUSTER small USING small_pkey", "SELECT FROM small FOR UPDATE") }
	require.True(t, bothCommit(t, first, second, locks, firstAccount))

	execSQL(t, first, "BEGIN")
	locks()
	execSQL(t, first, "INSERT INTO done DEFAULT VALUES")
	execSQL(t, second, "BEGIN; "+unseen("SELECT FROM small FOR KEY SHARE")+"; INSERT INTO done DEFAULT VALUES")
	done := sendAside(t, first, "COMMIT")
	awaitRows(t, c, c.Node(2).ConnectPg(), "SELECT mode FROM pg_locks WHERE relation = 'small'::regclass AND NOT granted", "AccessExclusiveLock")
	require.Equal(t, "40001", stateOf(t, second, "COMMIT"))
	require.NoError(t, <-done)
}

// bothCommit reports whether both transactions of commitInTurn commit. One must.
func bothCommit(t *testing.T, first, second *pgx.Conn, locks func(), other string) bool {
	t.Helper()
	committed := commitInTurn(t, first, second, locks, other)
	require.True(t, committed[0] || committed[1], "neither committed")
	return committed[0] && committed[1]
}

// commitInTurn runs locks in a transaction on first, and commits it while second holds the lock other. Both also write.
func commitInTurn(t *testing.T, first, second *pgx.Conn, locks func(), other string) (committed [2]bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	const write = "INSERT INTO public.done DEFAULT VALUES"
	execSQL(t, first, "ROLLBACK; BEGIN")
	locks()
	execSQL(t, first, write)
	execSQL(t, second, "ROLLBACK; BEGIN; "+unseen(other)+"; "+write)
	for i, db := range []*pgx.Conn{first, second} {
		_, err := db.Exec(ctx, "COMMIT")
		if committed[i] = err == nil; err != nil {
			require.Equal(t, "40001", sqlState(err), "%v", err)
		}
	}
	return committed
}

// unseen runs sql in code that the gateway cannot read. In a session without turns, its locks then wait for no other node.
func unseen(sql string) string {
	return "DO $$ BEGIN EXECUTE convert_from(decode('" + hex.EncodeToString([]byte(sql)) + "', 'hex'), 'UTF8'); END $$"
}

// sameResults checks that a locking clause changes nothing in a result.
func sameResults(t *testing.T, db *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	const query, locking = "SELECT id, note, NULL FROM account WHERE $1 <> '' ORDER BY 1", " FOR UPDATE"
	for _, formats := range [][]int16{nil, {1}, {1, 0, 1}} {
		for _, param := range []string{"short", strings.Repeat("long", 50_000)} {
			params := [][]byte{[]byte(param)}
			want := db.ExecParams(ctx, query, params, nil, nil, formats).Read()
			require.NoError(t, want.Err)
			require.Equal(t, want, db.ExecParams(ctx, query+locking, params, nil, nil, formats).Read())
		}
	}
	plain, err := db.Prepare(ctx, "plain", query, nil)
	require.NoError(t, err)
	described, err := db.Prepare(ctx, "locking", query+locking, nil)
	require.NoError(t, err)
	require.Equal(t, plain.Fields, described.Fields)

	want, err := db.Exec(ctx, "SELECT * FROM account; SELECT 1, 2; SELECT FROM account").ReadAll()
	require.NoError(t, err)
	got, err := db.Exec(ctx, "SELECT * FROM account FOR SHARE; SELECT 1, 2; SELECT FROM account FOR UPDATE").ReadAll()
	require.NoError(t, err)
	require.Equal(t, want, got)

	const wrong = "SELECT id FROM account WHERE nothing FOR UPDATE"
	_, err = db.Exec(ctx, wrong).ReadAll()
	var pg *pgconn.PgError
	require.ErrorAs(t, err, &pg)
	require.EqualValues(t, strings.Index(wrong, "nothing")+1, pg.Position)
}
