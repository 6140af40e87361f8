package scenario

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

const impliedLockTables = `
	CREATE TABLE parent (id int PRIMARY KEY, code text UNIQUE, n int);
	INSERT INTO parent SELECT i, 'c' || i FROM generate_series(1, 9) i;
	INSERT INTO parent VALUES (0, '');
	CREATE TABLE child (id serial PRIMARY KEY, a int REFERENCES parent, b bigint REFERENCES parent, code text REFERENCES parent (code));
	CREATE TABLE late (id serial PRIMARY KEY, a int REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
	CREATE TABLE computed (id serial PRIMARY KEY, n int, a int GENERATED ALWAYS AS (n + 1) STORED REFERENCES parent);
	CREATE TABLE split (id int PRIMARY KEY) PARTITION BY LIST (id);
	CREATE TABLE split1 PARTITION OF split FOR VALUES IN (1);
	CREATE TABLE split2 PARTITION OF split DEFAULT;
	INSERT INTO split VALUES (1), (2), (3);
	CREATE TABLE part (id serial, a int REFERENCES split) PARTITION BY HASH (id);
	CREATE TABLE part0 PARTITION OF part FOR VALUES WITH (MODULUS 1, REMAINDER 0);
	CREATE TABLE checked (id serial PRIMARY KEY, a int REFERENCES parent);
	CREATE FUNCTION check_second() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM FROM parent WHERE id = 2 FOR KEY SHARE; RETURN NEW; END';
	CREATE TRIGGER check_second BEFORE INSERT ON checked FOR EACH ROW EXECUTE FUNCTION check_second();
	ALTER TABLE checked ENABLE ALWAYS TRIGGER check_second;
	CREATE TYPE shade AS ENUM ('a', 'b', 'c');
	CREATE FUNCTION shade_of(text) RETURNS shade IMMUTABLE LANGUAGE sql AS 'SELECT (enum_range(NULL::public.shade))[$1::int]';
	CREATE CAST (text AS shade) WITH FUNCTION shade_of;
	CREATE TABLE shades (id shade PRIMARY KEY);
	CREATE TABLE shaded (id serial PRIMARY KEY, a shade REFERENCES shades);
	CREATE VIEW second_parent AS SELECT id FROM parent WHERE id = 2 FOR KEY SHARE;
	CREATE FUNCTION share_parsed() RETURNS int LANGUAGE sql BEGIN ATOMIC SELECT id FROM parent WHERE id = 2 FOR KEY SHARE; END;
	CREATE FUNCTION share_computed() RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT FROM parent WHERE id = 2 FOR ' || 'KEY SHARE'; END $$`

func parentLock(id string) string { return "SELECT FROM parent WHERE id = " + id + " FOR UPDATE" }

const (
	firstChild  = "INSERT INTO child (a) VALUES (1)"
	noChecks    = "SET LOCAL session_replication_role = replica; "
	shareSecond = "SELECT FROM parent WHERE id = 2 FOR KEY SHARE"
)

// impliedLockCases are transactions in which capture may take a lock for a foreign key's, or a row's key from the payload.
var impliedLockCases = []rowLockCase{
	{"foreign key", firstChild, parentLock("1"), parentLock("2")},
	{"foreign key spares an update", firstChild, parentLock("1"), "SELECT FROM parent WHERE id = 1 FOR NO KEY UPDATE"},
	{"two foreign keys", "INSERT INTO child (a, b) VALUES (1, 2), (1, NULL)", parentLock("2"), parentLock("3")},
	{"empty string as a key", "INSERT INTO child (code) VALUES ('')", parentLock("0"), parentLock("1")},
	{"deferred foreign key", "INSERT INTO late (a) VALUES (1)", parentLock("1"), parentLock("2")},
	{"partitioned parent and child", "INSERT INTO part (a) VALUES (1), (2)", "SELECT FROM split WHERE id = 2 FOR UPDATE", "SELECT FROM split WHERE id = 3 FOR UPDATE"},
	{"foreign key on a generated column", "INSERT INTO computed (n) VALUES (1); " + firstChild, parentLock("2"), parentLock("3")},
	{"changed foreign key", "UPDATE child SET a = 3 WHERE a = 1; INSERT INTO late (a) VALUES (1)", parentLock("3"), parentLock("4")},
	{"a stronger lock on the parent", "SELECT FROM parent WHERE id = 1 FOR SHARE; " + firstChild,
		"SELECT FROM parent WHERE id = 1 FOR NO KEY UPDATE", parentLock("2")},
	{"parent updated after its child", "INSERT INTO child (a, b) VALUES (1, 3); UPDATE parent SET n = 1 WHERE id = 1", parentLock("3"), parentLock("2")},
	{"child rolled back", "SAVEPOINT s; INSERT INTO child (a) VALUES (3); ROLLBACK TO s; " + firstChild, parentLock("1"), parentLock("3")},
	{"key with a cast from text", "INSERT INTO shaded (a) VALUES ('a'), ('b')", "SELECT FROM shades WHERE id = 'b' FOR UPDATE", "SELECT FROM shades WHERE id = 'c' FOR UPDATE"},
	{"check by a trigger", "INSERT INTO checked (a) VALUES (1)", parentLock("2"), parentLock("3")},

	// The foreign key's own lock is missing, so the count alone would take another for it.
	{"no checks, and a statement's lock", noChecks + firstChild + "; " + shareSecond, parentLock("2"), parentLock("3")},
	{"no checks, and a trigger's lock", noChecks + "INSERT INTO checked (a) VALUES (1)", parentLock("2"), parentLock("3")},
	{"no checks, and a view's lock", noChecks + firstChild + "; SELECT FROM second_parent", parentLock("2"), parentLock("3")},
	{"no checks, and a parsed function's lock", noChecks + firstChild + "; SELECT share_parsed()", parentLock("2"), parentLock("3")},
	{"no checks, and a computed lock", noChecks + firstChild + "; SELECT share_computed()", parentLock("2"), parentLock("3")},
	{"no checks, and a foreign key that no peer checks", "INSERT INTO computed (n) VALUES (1); " + noChecks + firstChild, parentLock("2"), parentLock("3")},

	{"locked, then its key changed", "SELECT FROM parent WHERE id IN (8, 9) FOR UPDATE; UPDATE parent SET code = code || 'x' WHERE id = 9",
		"SELECT FROM parent WHERE id = 8 FOR KEY SHARE", parentLock("7")},
	{"locked, then updated twice, beside another update",
		"UPDATE parent SET n = 0 WHERE id = 6; " + parentLock("7") + "; UPDATE parent SET n = 1 WHERE id = 7; UPDATE parent SET n = 2 WHERE id = 7",
		"SELECT FROM parent WHERE id = 7 FOR KEY SHARE", "SELECT FROM parent WHERE id = 6 FOR KEY SHARE"},
	{"locked, and its update rolled back", parentLock("7") + "; SAVEPOINT s; UPDATE parent SET n = 1 WHERE id = 7; ROLLBACK TO s; UPDATE parent SET n = 1 WHERE id = 6",
		"SELECT FROM parent WHERE id = 7 FOR KEY SHARE", "SELECT FROM parent WHERE id = 6 FOR KEY SHARE"},
}

// keysAreReadAside checks that a commit passes another whose keys capture is still reading. Planning that read waits for an advisory lock.
func keysAreReadAside(t *testing.T, c *testcluster.Cluster) {
	slow, quick, direct := c.Node(1).Connect(), c.Node(1).Connect(), c.Node(1).ConnectPg()
	execSQL(t, slow, `CREATE FUNCTION stall() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
			WHILE current_setting('application_name') = 'mtm_capture_keys' AND NOT pg_try_advisory_xact_lock_shared(7901) LOOP PERFORM pg_sleep(0.01); END LOOP;
			RETURN 0; END $$;
		CREATE TABLE stalling (id int PRIMARY KEY); INSERT INTO stalling VALUES (1); CREATE STATISTICS stall ON (id + public.stall()) FROM stalling`)
	execSQL(t, direct, "SELECT pg_advisory_lock(7901)")
	committed := make(chan error, 1)
	go func() {
		_, err := slow.Exec(t.Context(), "SELECT FROM stalling FOR UPDATE; INSERT INTO done DEFAULT VALUES")
		committed <- err
	}()
	await(t, c, "the read of keys", func() error {
		return direct.QueryRow(t.Context(), "SELECT FROM pg_stat_activity WHERE application_name = 'mtm_capture_keys' AND wait_event = 'PgSleep'").Scan()
	})
	execSQL(t, quick, firstChild)
	require.Equal(t, 1, one[int](t, direct, "SELECT count(*) FROM pg_locks WHERE relation = 'stalling'::regclass AND pid IS NULL"), "the first is still prepared")
	execSQL(t, direct, "SELECT pg_advisory_unlock(7901)")
	require.NoError(t, <-committed)
}

// readsWaitForNoTable checks that capture locks a table as a whole if it cannot read its keys at once, also after it has read another's.
func readsWaitForNoTable(t *testing.T, c *testcluster.Cluster) {
	holder, queued, direct := c.Node(1).Connect(), c.Node(1).ConnectPg(), c.Node(1).ConnectPg()
	execSQL(t, holder, `CREATE TABLE wanted (id int PRIMARY KEY); CREATE INDEX ON wanted ((id + 1)); INSERT INTO wanted VALUES (1)`)
	execAll(t, holder, "BEGIN", "SELECT FROM parent WHERE id = 1 FOR SHARE", "SELECT FROM wanted FOR SHARE", "INSERT INTO done DEFAULT VALUES")
	locked := make(chan error, 1)
	go func() {
		_, err := queued.Exec(t.Context(), "BEGIN; LOCK wanted; COMMIT")
		locked <- err
	}()
	await(t, c, "the queued lock", func() error {
		return direct.QueryRow(t.Context(), "SELECT FROM pg_locks WHERE relation = 'wanted'::regclass AND NOT granted").Scan()
	})
	execSQL(t, holder, "COMMIT")
	require.NoError(t, <-locked)
	log, err := os.ReadFile(c.Dev().Info(t.Context()).Nodes[0].PgLog)
	require.NoError(t, err)
	require.Contains(t, string(log), "mtm_capture_keys ERROR:  canceling statement due to lock timeout")
	require.NotContains(t, string(log), "mtm_capture_keys ERROR:  canceling statement due to statement timeout")
}
