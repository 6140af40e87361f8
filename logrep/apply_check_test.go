package logrep_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

const family = `CREATE TYPE "Mood" AS ENUM ('sad', 'o"k');
	CREATE TABLE parent (id int PRIMARY KEY, "K y" varchar(9), c char(3), m "Mood", n numeric, UNIQUE ("K y", c), UNIQUE (m), UNIQUE (n));
	CREATE TABLE child (id int PRIMARY KEY, p bigint REFERENCES parent ON DELETE CASCADE, k text, c char(3), m "Mood" REFERENCES parent (m), n int REFERENCES parent (n),
		self int REFERENCES child, FOREIGN KEY (k, c) REFERENCES parent ("K y", c));
	CREATE TABLE late (id int PRIMARY KEY, p int REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
	CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id);
	CREATE TABLE part1 PARTITION OF parts FOR VALUES FROM (0) TO (100);
	CREATE TABLE ofparts (id int, p int REFERENCES parts, PRIMARY KEY (id)) PARTITION BY LIST (id);
	CREATE TABLE ofparts1 PARTITION OF ofparts FOR VALUES IN (1);
	INSERT INTO parts VALUES (1), (2);
	INSERT INTO parent SELECT g, 'k' || g, g::text, NULL, g FROM generate_series(1, 10) g;
	INSERT INTO parent VALUES (11, E'q"\\u', 'a', 'o"k', 11.0)`

// refuses asserts that c, if it comes early, is not applied for the lack of a parent.
func (p *pair) refuses(c pgtest.Captured, constraint string) {
	p.T.Helper()
	c.Payload.Flags |= mtm.PayloadEarly
	err := p.Apply(c)
	require.NotNil(p.T, err)
	require.Equal(p.T, mtm.CodeSerialization, err.Code, err.Error())
	require.Contains(p.T, err.Detail, `"`+constraint+`"`)
	p.Finish(c.GID, false)
}

func TestReferencesAreCheckedAgain(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, family)
	for _, c := range []struct{ gone, sql, constraint string }{
		{"DELETE FROM parent WHERE id = 5", "INSERT INTO child (id, p) VALUES (1, 5)", "child_p_fkey"},
		{"DELETE FROM parent WHERE id = 11", `INSERT INTO child (id, k, c) VALUES (1, E'q"\\u', 'a')`, "child_k_c_fkey"},
		{"DELETE FROM parent WHERE id = 11", `INSERT INTO child (id, m) VALUES (1, 'o"k')`, "child_m_fkey"},
		{"UPDATE parent SET n = 5.5 WHERE id = 5", "INSERT INTO child (id, n) VALUES (1, 5)", "child_n_fkey"},
		{"DELETE FROM parent WHERE id = 5", "INSERT INTO late VALUES (1, 5)", "late_p_fkey"},
		{"DELETE FROM parts WHERE id = 2", "INSERT INTO ofparts VALUES (1, 2)", "ofparts_p_fkey"},
		{"DELETE FROM parent WHERE id = 5", "INSERT INTO child (id, p) SELECT g, g % 10 + 1 FROM generate_series(1, 60) g", "child_p_fkey"},
	} {
		before := p.B.Rows("SELECT * FROM parent ORDER BY id")
		p.B.Exec(c.gone)
		p.refuses(p.Prepare(c.sql), c.constraint)
		p.B.Exec("SET session_replication_role = replica; DELETE FROM parent; DELETE FROM parts")
		p.B.Exec(`INSERT INTO parent SELECT g, 'k' || g, g::text, NULL, g FROM generate_series(1, 10) g;
			INSERT INTO parent VALUES (11, E'q"\\u', 'a', 'o"k', 11.0); INSERT INTO parts VALUES (1), (2); RESET session_replication_role`)
		require.Equal(t, before, p.B.Rows("SELECT * FROM parent ORDER BY id"))
		p.Commit(c.sql) // with its parent there it is applied
		p.Commit("DELETE FROM child; DELETE FROM late; DELETE FROM ofparts")
	}
	// Whatever order PostgreSQL allows.
	p.Commit("INSERT INTO child (id, self) VALUES (2, 1), (1, NULL), (3, 3)")
	p.Commit("INSERT INTO late VALUES (7, 70)", "INSERT INTO parent (id) VALUES (70)")
	p.Commit("UPDATE child SET self = NULL", "DELETE FROM child WHERE id = 1")
	p.Commit("DELETE FROM late; DELETE FROM parent WHERE id = 70")
	p.Same("parent", "child", "late", "ofparts")
}

func TestManyReferences(t *testing.T) {
	testsize.Long(t)
	const n = 3 * executor.FkMost
	p := newPair(t, "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (id int PRIMARY KEY, p int REFERENCES parent DEFERRABLE INITIALLY DEFERRED)")
	rows := fmt.Sprintf("INSERT INTO child SELECT g, g FROM generate_series(1, %d) g", n)
	p.Commit(rows, "INSERT INTO parent SELECT p FROM child", "UPDATE child SET id = -id") // parents come last
	p.B.Exec("SET session_replication_role = replica; DELETE FROM parent WHERE id = 5000; RESET session_replication_role")
	p.Commit("DELETE FROM child")
	p.refuses(p.Prepare(rows), "child_p_fkey")
}

// A parent and its child meet at a lock of the parent's row, on every node.
func TestAChildHoldsItsParent(t *testing.T) {
	p := newPair(t, family)
	c := p.Prepare("INSERT INTO child (id, p) VALUES (1, 5)")
	require.Nil(t, p.Apply(c))
	require.Equal(t, "55P03", pgpool.SQLState(postgres.Run(t.Context(), p.B.Conn, "SELECT FROM parent WHERE id = 5 FOR UPDATE NOWAIT")))
	p.B.Exec("UPDATE parent SET c = c WHERE id = 5") // it may change otherwise
	p.Finish(c.GID, true)
	p.B.Exec("BEGIN; DELETE FROM parent WHERE id = 6; PREPARE TRANSACTION 'mtm-2-1-77'")
	c = p.Prepare("INSERT INTO child (id, p) VALUES (2, 6)")
	p.Applier.Apply(c.GID, 0, c.Payload)
	require.Equal(t, [2]mtm.GID{c.GID, {Origin: 2, Gen: 1, Seq: 77}}, pgtest.Wait(t, p.Sink.Blocks, "Blocked"))
	p.B.Exec("COMMIT PREPARED 'mtm-2-1-77'")
	require.Equal(t, mtm.CodeSerialization, pgtest.Wait(t, p.Sink.Applies, "Applied").Err.Code)
	p.Finish(c.GID, false)
}

// TestConstraintsThatComeLater: what is known of a table is asked for again after DDL of either node.
func TestConstraintsThatComeLater(t *testing.T) {
	p := newPair(t, "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (id int PRIMARY KEY, p int); INSERT INTO parent VALUES (1), (2)")
	p.Commit("INSERT INTO child VALUES (1, 7)", "DELETE FROM child")
	c := p.Prepare(pgtest.Text("ALTER TABLE child ADD FOREIGN KEY (p) REFERENCES parent")...)
	require.Nil(t, p.Apply(c))
	p.Finish(c.GID, true)
	p.B.Exec("DELETE FROM parent WHERE id = 2")
	p.refuses(p.Prepare("INSERT INTO child VALUES (1, 2)"), "child_p_fkey")
	p.B.Exec("ALTER TABLE child DROP CONSTRAINT child_p_fkey")
	p.B.Cfg.Catalog.Prepared(mtm.GID{Origin: 2, Gen: 1, Seq: 9}) // as capture does for what this node's own clients change
	p.B.Cfg.Catalog.Finished(mtm.GID{Origin: 2, Gen: 1, Seq: 9})
	p.Commit("INSERT INTO child VALUES (1, 2)")
}

func TestDeferrableKeysAreCheckedAtPrepare(t *testing.T) {
	p := newPair(t, `CREATE TABLE t (id int PRIMARY KEY, x int UNIQUE DEFERRABLE, y int, EXCLUDE (y WITH =) DEFERRABLE INITIALLY DEFERRED); INSERT INTO t VALUES (1, 1, 1), (2, 2, 2);
		UPDATE pg_trigger SET tgenabled = 'A' WHERE tgfoid = 'unique_key_recheck'::regproc; UPDATE pg_class SET relname = relname WHERE oid = 't'::regclass`)
	p.Commit("UPDATE t SET x = 3 - x, y = 3 - y")
	p.Commit(pgtest.Join([]string{"UPDATE t SET x = x - 1"}, pgtest.Text("ALTER TABLE t ADD z int"), []string{"UPDATE t SET y = 3 - y, z = 1"})...)
	p.Commit("UPDATE t SET x = 1 - x", "TRUNCATE t", "INSERT INTO t VALUES (1, 1, 1), (2, 2, 2)")
	require.Equal(t, 2, p.Same("t"))
	for i, column := range []string{"x", "y"} {
		p.B.Exec(fmt.Sprintf("BEGIN; INSERT INTO t (id, %s) VALUES (9, 5); PREPARE TRANSACTION 'mtm-2-1-77'", column))
		c := p.Prepare(fmt.Sprintf("INSERT INTO t (id, %s) VALUES (3, 5)", column))
		p.Applier.Apply(c.GID, 0, c.Payload)
		require.Equal(t, [2]mtm.GID{c.GID, {Origin: 2, Gen: 1, Seq: 77}}, pgtest.Wait(t, p.Sink.Blocks, "Blocked"))
		p.B.Exec("COMMIT PREPARED 'mtm-2-1-77'")
		require.Equal(t, []string{"23505", "23P01"}[i], pgtest.Wait(t, p.Sink.Applies, "Applied").Err.Code)
		p.Finish(c.GID, false)
		p.B.Exec("DELETE FROM t WHERE id = 9")
		for len(p.Sink.Blocks) > 0 {
			<-p.Sink.Blocks
		}
	}
}

func TestAForeignKeyThatGoesIsNotChecked(t *testing.T) {
	p := newPair(t, "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (id int PRIMARY KEY REFERENCES parent INITIALLY DEFERRED)")
	p.Commit(pgtest.Join([]string{"INSERT INTO child VALUES (1)"}, pgtest.Text("DROP TABLE parent CASCADE"))...)
	p.Same("child")
}
