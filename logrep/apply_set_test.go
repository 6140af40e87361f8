package logrep_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

// soleWorker applies in one session and never tries again, so that a set which fails is not hidden by single rows.
type soleWorker struct {
	*pair
	session *executor.Session
}

func newSoleWorker(p *pair) soleWorker {
	s, err := executor.OpenSession(p.T.Context(), &p.B.Cfg, 99, pgpool.Repair.Named("sole worker"), nil)
	require.NoError(p.T, err)
	p.T.Cleanup(s.Close)
	return soleWorker{p, s}
}

// prepare applies c on the member.
func (w soleWorker) prepare(c pgtest.Captured) {
	w.T.Helper()
	require.NoError(w.T, w.session.Apply(&executor.Job{GID: c.GID, Payload: c.Payload}))
	require.NoError(w.T, w.session.Cleanse())
}

// commit runs a transaction on both nodes.
func (w soleWorker) commit(sql ...string) {
	w.T.Helper()
	c := w.Prepare(sql...)
	w.prepare(c)
	w.Finish(c.GID, true)
}

func (p *pair) number(sql string) int {
	p.T.Helper()
	n, err := strconv.Atoi(strings.TrimPrefix(p.B.Rows(sql)[0], "|"))
	require.NoError(p.T, err)
	return n
}

// statements is how many statements wrote the rows that a table has on the member.
func (p *pair) statements(table string) int {
	return p.number("SELECT count(DISTINCT (xmin::text, cmin::text)) FROM " + table)
}

// joined is the payloads of parts, one after the other, under a new GID.
func (p *pair) joined(parts []pgtest.Captured) pgtest.Captured {
	const tail = 8 // the end marker, and no aborted sub-transactions
	data := []byte{1}
	for _, c := range parts {
		data = append(data, c.Payload.Data[1:len(c.Payload.Data)-tail]...)
	}
	data = append(data, make([]byte, tail)...)
	return pgtest.Captured{GID: p.GID(), Payload: mtm.Payload{Data: data, Size: int64(len(data))}}
}

func TestSetsCarryEveryType(t *testing.T) {
	defs, values := typeColumns()
	var columns, row, sets []string
	for i, def := range defs {
		rowByRow := strings.HasSuffix(def, " mood[]") || strings.HasSuffix(def, " pair_t[]")
		lossy := strings.Contains(def, " xml") || strings.Contains(def, " tsquery") // beside these, arrays go row by row too
		if !rowByRow && !lossy {
			columns, row = append(columns, def), append(row, values[i])
			sets = append(sets, fmt.Sprintf("c%d = %s", i, values[i]))
		}
	}
	w := newSoleWorker(newPair(t, typeSetup, "CREATE TABLE ty (id int PRIMARY KEY, "+strings.Join(columns, ", ")+")",
		"CREATE TABLE whole (LIKE ty INCLUDING ALL); CREATE TABLE keyless (LIKE ty); CREATE TABLE rows (id int PRIMARY KEY, m mood[], p pair_t[])",
		"ALTER TABLE whole REPLICA IDENTITY FULL; ALTER TABLE keyless REPLICA IDENTITY FULL",
		"CREATE TABLE odd (m mood, e email, n posint, v int, PRIMARY KEY (e, n, m))", "CREATE TABLE lossy (id int PRIMARY KEY, x xml, q tsquery)"))
	for _, table := range []string{"ty", "whole", "keyless"} {
		for _, sql := range []string{
			"INSERT INTO " + table + " SELECT g, " + strings.Join(row, ", ") + " FROM generate_series(1, 10) g",
			"UPDATE " + table + " SET id = -id",
			"DELETE FROM " + table + "; INSERT INTO " + table + " SELECT g FROM generate_series(1, 10) g",
			"UPDATE " + table + " SET " + strings.Join(sets, ", "),
		} {
			w.commit(sql)
			require.Equal(t, 10, w.Same(table))
			require.Equal(t, 1, w.statements(table), "%.40s", sql)
		}
	}
	w.commit(`INSERT INTO rows SELECT g, '{sad}', ARRAY[ROW(g, '"')::pair_t] FROM generate_series(1, 10) g`, "UPDATE rows SET m = m || m")
	w.commit("INSERT INTO odd SELECT 'sad', 'A@' || g, g, 0 FROM generate_series(1, 10) g", "UPDATE odd SET v = n")
	require.Equal(t, 20, w.Same("rows", "odd"))
	require.Equal(t, 1, w.statements("odd"))
	w.commit(`INSERT INTO lossy SELECT g, '<?xml version="1.0"?><a/>', 'a & (b & c)' FROM generate_series(1, 10) g`)
	require.Equal(t, 10, w.Same("lossy"))
	require.Equal(t, 1, w.statements("lossy"))
}

// Random statements that change many rows, of tables on which a set could go wrong.
func TestSetsGiveTheSameRows(t *testing.T) {
	testsize.Long(t)
	w := newSoleWorker(newPair(t, `CREATE TABLE plain (id int PRIMARY KEY, u int UNIQUE, v text); ALTER TABLE plain ALTER v SET STORAGE EXTERNAL;
		CREATE TABLE whole (LIKE plain INCLUDING ALL); ALTER TABLE whole REPLICA IDENTITY FULL;
		CREATE TABLE keyless (LIKE plain INCLUDING STORAGE); ALTER TABLE keyless REPLICA IDENTITY FULL;
		CREATE TABLE part (id int PRIMARY KEY, u int, v text) PARTITION BY HASH (id);
		CREATE TABLE part0 PARTITION OF part FOR VALUES WITH (MODULUS 2, REMAINDER 0);
		CREATE TABLE part1 PARTITION OF part FOR VALUES WITH (MODULUS 2, REMAINDER 1);
		CREATE TABLE gen (LIKE plain INCLUDING ALL, d int GENERATED ALWAYS AS (u * 2) STORED, s int GENERATED ALWAYS AS IDENTITY);
		CREATE TABLE two (id numeric NOT NULL, u int, v text, k text NOT NULL DEFAULT 'k'); CREATE UNIQUE INDEX two_key ON two (k, id);
		ALTER TABLE two REPLICA IDENTITY USING INDEX two_key;
		DO $$ BEGIN CREATE ROLE set_owner; EXCEPTION WHEN duplicate_object THEN END $$; GRANT USAGE ON SCHEMA mtm TO PUBLIC;
		CREATE FUNCTION fine(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN true; END';
		CREATE TABLE owned (LIKE plain INCLUDING ALL, CHECK (fine(u))); ALTER TABLE owned OWNER TO set_owner`))
	tables := []string{"plain", "whole", "keyless", "part", "gen", "two", "owned"}
	rng := rand.New(rand.NewPCG(3, 5))
	next := 0
	one := func(table string) string {
		next++
		from := rng.IntN(40)
		some := fmt.Sprintf("id BETWEEN %d AND %d", from, from+rng.IntN(40))
		each := func(order, body string) string { // one statement for each row, in this order
			return "DO $$ DECLARE r record; BEGIN FOR r IN SELECT DISTINCT id, u FROM @ WHERE " + some + " ORDER BY " + order + " LOOP " + body + "; END LOOP; END $$"
		}
		free := func(column, value string) string {
			return " AND NOT EXISTS (SELECT FROM @ WHERE " + column + " = " + value + ")"
		}
		insert := fmt.Sprintf(`INSERT INTO @ (id, u, v) SELECT g, %d + g, CASE WHEN g %% 13 = 0 THEN repeat('t', 3000) WHEN g %% 5 > 0 THEN E'"\\{,}' END
			FROM generate_series(%d, %d) g ON CONFLICT DO NOTHING`, 1000*next, from, from+rng.IntN(70))
		return strings.ReplaceAll([]string{
			insert, insert,
			fmt.Sprintf("UPDATE @ SET v = 'v%d' WHERE %s", next, some),
			fmt.Sprintf("UPDATE @ SET u = %d + id WHERE %s", 1000*next, some),
			"DELETE FROM @ WHERE " + some,
			each("id DESC", "UPDATE @ SET id = id + 1 WHERE id = r.id"+free("id", "r.id + 1")),
			each("u DESC", "UPDATE @ SET u = u + 1 WHERE id = r.id"+free("u", "r.u + 1")),
			each("id", "DELETE FROM @ WHERE id = r.id; INSERT INTO @ (id, u, v) VALUES (r.id, r.u, 'again')"),
			each("id", "UPDATE @ SET v = 'once' WHERE id = r.id; UPDATE @ SET v = 'twice' WHERE id = r.id - 5"),
		}[rng.IntN(9)], "@", table)
	}
	const rounds = 20
	for round := range rounds {
		var sql []string
		for _, table := range append(tables, tables[rng.IntN(len(tables))]) {
			sql = append(sql, one(table), one(table), one(table))
		}
		c := w.Prepare(sql...)
		if round%2 == 0 {
			c.Payload.Flags |= mtm.PayloadDDL // the rows are counted by the worker, not in SQL
		}
		w.prepare(c)
		w.Finish(c.GID, true)
		w.Same(tables...)
	}
	for _, table := range tables {
		w.commit("DELETE FROM "+table, "INSERT INTO "+table+" (id, u) SELECT g, g FROM generate_series(1, 60) g")
		require.LessOrEqual(t, w.statements(table), 2, table)
		w.commit("UPDATE " + table + " SET v = 'all'")
		require.LessOrEqual(t, w.statements(table), 2, table)
		require.Equal(t, 60, w.Same(table))
	}
}

func TestSetsOfALargeTransaction(t *testing.T) {
	testsize.Long(t)
	const n = 4000
	w := newSoleWorker(newPair(t, `CREATE TABLE t (a int, id int, u int UNIQUE, PRIMARY KEY (a, id)) WITH (autovacuum_enabled = off); CREATE INDEX ON t (id);
		INSERT INTO t SELECT 0, g, g FROM generate_series(1, 5) g; ANALYZE t`))
	reads := func() int {
		require.NoError(t, postgres.Run(t.Context(), w.session.Conn, "SELECT pg_stat_force_next_flush()"))
		return w.number("SELECT seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relname = 't') FROM pg_stat_user_tables WHERE relname = 't'")
	}
	update := func(sql string) {
		c := w.Prepare(sql)
		c.Payload.Flags |= mtm.PayloadDDL // the same statement for a payload of any size
		w.prepare(c)
		w.Finish(c.GID, true)
	}
	for range 7 { // PostgreSQL settles on a plan while the table is tiny
		update("UPDATE t SET u = -u")
	}
	w.commit(fmt.Sprintf("INSERT INTO t SELECT 0, g, g FROM generate_series(6, %d) g", n))
	before := reads()
	// Each row takes the unique value that the one before has given up, against the order of the key.
	update(fmt.Sprintf("SET LOCAL enable_seqscan = off; DO $$ BEGIN FOR i IN REVERSE %d..6 LOOP UPDATE t SET u = i + 1 WHERE u = i; END LOOP; END $$", n))
	require.InDelta(t, n, reads()-before, n/2, "one index entry for each row")
	require.Less(t, w.statements("t"), 20)
	require.Equal(t, n, w.Same("t"))

	w.B.Exec("DELETE FROM t WHERE id = 77")
	for _, sql := range []string{
		// Each change of a row sends the one before by itself: more than are checked in SQL, and the missing row is the last.
		"DO $$ BEGIN FOR i IN 1..40 LOOP UPDATE t SET u = u WHERE id = 1; END LOOP; END $$; UPDATE t SET u = u WHERE id = 77",
		"UPDATE t SET u = u", "UPDATE t SET u = u WHERE id < 99", "DELETE FROM t", "DELETE FROM t WHERE id < 99",
	} {
		c := w.Prepare(sql)
		err := w.Apply(c)
		require.NotNil(t, err, sql)
		require.Contains(t, err.Detail, "the row to change was not found")
		w.Finish(c.GID, false)
	}
}

// A function that reads its own table sees other rows in a set than in a statement for one row.
func TestASetThatFailsIsRepeatedRowByRow(t *testing.T) {
	p := newPair(t, `CREATE TABLE t (id int PRIMARY KEY, v int);
		CREATE FUNCTION follows(int, int) RETURNS bool IMMUTABLE LANGUAGE sql AS 'SELECT $2 <= COALESCE((SELECT v FROM public.t WHERE id = $1 - 1), $2)';
		CREATE INDEX ON t ((1 / follows(id, v)::int)); INSERT INTO t SELECT g, 0 FROM generate_series(1, 9) g`)
	p.Commit("DO $$ BEGIN FOR i IN 1..9 LOOP UPDATE t SET v = 1 WHERE id = i; END LOOP; END $$")
	require.Equal(t, 9, p.Same("t"))
	require.Equal(t, 9, p.statements("t"))
}

// The payload of a group repeats its relation messages.
func TestConcatenatedPayloads(t *testing.T) {
	w := newSoleWorker(newPair(t, `CREATE TABLE a (id int PRIMARY KEY, v int); INSERT INTO a SELECT g, 0 FROM generate_series(1, 64) g;
		CREATE TABLE b (id int PRIMARY KEY, a int REFERENCES a)`))
	group := func(v int) pgtest.Captured {
		var parts []pgtest.Captured
		for id := 1; id <= 64; id++ {
			parts = append(parts, w.Committed(fmt.Sprintf("UPDATE a SET v = %d WHERE id = %d; DELETE FROM b WHERE id = %[2]d; INSERT INTO b VALUES (%[2]d, %[2]d)", v, id)))
		}
		return w.joined(parts)
	}
	c := group(1)
	w.prepare(c)
	w.B.Exec(c.GID.SQL("COMMIT PREPARED"))
	require.Equal(t, 128, w.Same("a", "b"))
	require.Equal(t, []int{1, 1}, []int{w.statements("a"), w.statements("b")})

	require.Zero(t, w.recoverAll([]pgtest.Captured{group(2)}))
	require.Equal(t, 128, w.Same("a", "b"))
	require.Equal(t, []int{1, 1}, []int{w.statements("a"), w.statements("b")})
}

func TestAnUpdateThatChangesNothingLeavesTheKeyUnlocked(t *testing.T) {
	p := newPair(t, `CREATE TABLE t (id int UNIQUE, v int); CREATE INDEX ON t (v); ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 0);
		CREATE TRIGGER never BEFORE UPDATE ON t FOR EACH ROW WHEN (false) EXECUTE FUNCTION suppress_redundant_updates_trigger()`)
	c := p.Prepare("UPDATE t SET v = 0")
	require.Nil(t, p.Apply(c))
	require.Len(t, p.B.Rows("SELECT id FROM t FOR KEY SHARE SKIP LOCKED"), 1)
	p.Finish(c.GID, true)
}
