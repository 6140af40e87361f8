package wal_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/pg/pgpool"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
	"mtm/logrep/slots"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// lab is a database with a slot, a reader, and table t, whose row n is at (0,n).
type lab struct {
	t      *testing.T
	node   *pgtest.Node
	conn   *pgconn.PgConn // the reader's
	reader *wal.Reader
}

func newLab(t *testing.T) *lab {
	l := &lab{t: t, node: pgtest.NewNode(t, pgtest.ServerA, 1)}
	_, err := slots.CreateSlot(t.Context(), l.node.Cfg)
	require.NoError(t, err)
	l.open()
	l.fill()
	return l
}

func (l *lab) open() {
	l.conn = l.session()
	require.NoError(l.t, wal.Prepare(l.t.Context(), l.conn))
	var err error
	l.reader, err = wal.NewReader(l.t.Context(), l.conn, l.node.Cfg.Slot, func() {})
	require.NoError(l.t, err)
}

func (l *lab) fill() {
	l.run(l.conn, `DROP TABLE IF EXISTS public.t; CREATE TABLE public.t (id int PRIMARY KEY, v int, pad text);
		ALTER TABLE public.t ALTER pad SET STORAGE PLAIN; INSERT INTO public.t SELECT generate_series(1, 5)`)
}

func (l *lab) session() *pgconn.PgConn {
	conn, err := l.node.Cfg.Connect(l.t.Context(), pgpool.Question, map[string]string{"search_path": "public"})
	require.NoError(l.t, err)
	l.t.Cleanup(func() { postgres.CloseConn(conn) })
	return conn
}

func (l *lab) run(conn *pgconn.PgConn, sql string) {
	l.t.Helper()
	require.NoError(l.t, postgres.Run(l.t.Context(), conn, sql))
}

func (l *lab) number(conn *pgconn.PgConn, sql string) uint32 {
	rows, err := postgres.Query(l.t.Context(), conn, sql)
	require.NoError(l.t, err)
	n, err := strconv.ParseUint(string(rows[0][0]), 10, 32)
	require.NoError(l.t, err)
	return uint32(n)
}

// begin runs sql in a transaction that stays open, and gives its id.
func (l *lab) begin(conn *pgconn.PgConn, sql string) uint32 {
	l.run(conn, "BEGIN; "+sql)
	return l.number(conn, "SELECT pg_current_xact_id()::xid")
}

// read flushes and reads the whole log.
func (l *lab) read(xid uint32) *wal.Transaction {
	rows, err := postgres.Query(l.t.Context(), l.conn, "SELECT "+postgres.EmitFlush)
	require.NoError(l.t, err)
	end, err := postgres.ParseLSN(rows[0][0])
	require.NoError(l.t, err)
	require.NoError(l.t, l.reader.CatchUp(l.t.Context(), end))
	return l.reader.Transaction(xid)
}

func (l *lab) locks(xid uint32) (all []string) {
	for _, file := range l.read(xid).RowLocks() {
		for _, row := range file.Rows {
			all = append(all, fmt.Sprint(row.TID, " ", [...]string{"key share", "share", "no key update", "update"}[row.Strength]))
		}
	}
	return all
}

func TestRowLocks(t *testing.T) {
	l := newLab(t)
	conn := l.session()
	const one = "SELECT FROM t WHERE id = 1 "
	for sql, want := range map[string][]string{
		one + "FOR KEY SHARE":                   {"(0,1) key share"},
		one + "FOR SHARE":                       {"(0,1) share"},
		one + "FOR NO KEY UPDATE":               {"(0,1) no key update"},
		one + "FOR SHARE;" + one + "FOR UPDATE": {"(0,1) update"},
		"SELECT FROM t WHERE id > 3 FOR UPDATE": {"(0,4) update", "(0,5) update"},

		"INSERT INTO t VALUES (2) ON CONFLICT (id) DO UPDATE SET v = 1 WHERE false": {"(0,2) no key update"},
		"INSERT INTO t VALUES (2) ON CONFLICT (id) DO UPDATE SET v = 1":             nil,

		"UPDATE t SET v = 1": nil,
		"UPDATE t SET id = id + 10, pad = repeat('x', 8100)":                       nil,
		one + "FOR UPDATE; DELETE FROM t":                                          nil,
		one + "FOR UPDATE; SAVEPOINT s; DELETE FROM t":                             nil,
		one + "FOR NO KEY UPDATE; UPDATE t SET v = 1":                              nil,
		one + "FOR UPDATE; UPDATE t SET v = 1":                                     {"(0,1) update"},
		one + "FOR UPDATE; UPDATE t SET pad = repeat('x', 8100) WHERE id = 1":      {"(0,1) update"},
		"UPDATE t SET v = 1; UPDATE t SET v = 2;" + one + "FOR UPDATE":             {"(0,1) update"},
		"UPDATE t SET v = 1;" + one + "FOR SHARE":                                  nil,
		"INSERT INTO t VALUES (9); SELECT FROM t WHERE id = 9 FOR UPDATE":          nil,
		one + "FOR SHARE; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s":               {"(0,1) share"},
		one + "FOR SHARE; SAVEPOINT s;" + one + "FOR UPDATE; ROLLBACK TO s":        {"(0,1) share"},
		"SAVEPOINT s; SAVEPOINT u;" + one + "FOR UPDATE; RELEASE s":                {"(0,1) update"},
		"SAVEPOINT s; SAVEPOINT u;" + one + "FOR UPDATE; RELEASE u; ROLLBACK TO s": nil,
	} {
		l.fill()
		l.run(conn, "CHECKPOINT") // the records have page images
		xid := l.begin(conn, sql)
		require.Equal(t, want, l.locks(xid), sql)
		l.run(conn, "ROLLBACK")
		require.Nil(t, l.read(xid), sql)
	}
}

func TestLockBesideOthersKeepsItsStrength(t *testing.T) {
	l := newLab(t)
	strong := l.begin(l.session(), "SELECT FROM t WHERE id < 3 FOR NO KEY UPDATE")
	weak := l.begin(l.session(), "SELECT FROM t WHERE id < 3 FOR KEY SHARE")
	require.Equal(t, []string{"(0,1) no key update", "(0,2) no key update"}, l.locks(strong))
	require.Equal(t, []string{"(0,1) key share", "(0,2) key share"}, l.locks(weak))
}

func TestKeyShareFollowsUpdates(t *testing.T) {
	l := newLab(t)
	other := l.session()
	l.begin(other, "UPDATE t SET v = 1 WHERE id = 1")
	xid := l.begin(l.session(), "SELECT FROM t WHERE id = 1 FOR KEY SHARE")
	l.run(other, "COMMIT; UPDATE t SET pad = repeat('x', 8100) WHERE id = 1")
	require.Equal(t, []string{"(0,1) key share", "(0,6) key share", "(1,1) key share"}, l.locks(xid))
}

func TestTooManyLocksLeaveTheirFile(t *testing.T) {
	testsize.Long(t)
	l := newLab(t)
	l.run(l.conn, fmt.Sprintf("CREATE TABLE many AS SELECT generate_series(1, %d)", wal.MaxRowLocks+1))
	files := l.read(l.begin(l.session(), "SELECT count(*) FROM (SELECT FROM many FOR SHARE) m")).RowLocks()
	require.Len(t, files, 1)
	require.True(t, files[0].Partial)
	require.Equal(t, wal.MaxRowLocks, len(files[0].Rows))
}

func TestCatalogWritesAndExclusiveLocks(t *testing.T) {
	l := newLab(t)
	txn := l.read(l.begin(l.session(), "SAVEPOINT s; CREATE TABLE u (); ROLLBACK TO s; LOCK TABLE t; UPDATE pg_am SET amname = amname WHERE amname = 'gin'"))
	require.Equal(t, []uint32{l.number(l.conn, "SELECT 't'::regclass::oid")}, txn.Exclusive())
	writes, whole := txn.CatalogLog()
	require.True(t, whole)
	require.Len(t, writes, 1)
	require.Equal(t, l.number(l.conn, "SELECT pg_relation_filenode('pg_am')"), writes[0].File.Node)
	require.Equal(t, wal.Updated, writes[0].Op)
	l.run(l.conn, "SELECT 1 / count(*) FROM pg_am WHERE amname = 'gin' AND ctid = '"+writes[0].Old.String()+"'")
}

func TestMarksOfEveryLengthAreRead(t *testing.T) {
	l := newLab(t)
	l.run(l.conn, "CREATE TABLE said (id uuid DEFAULT gen_random_uuid(), prefix text, content text); CHECKPOINT")
	txn := l.read(l.begin(l.session(), "INSERT INTO said (prefix, content) SELECT p, repeat('x', n) FROM generate_series(1, 900) n, unnest('{mtm.mark,mtm.ddl}'::text[]) p ORDER BY n"))
	marks, _ := txn.CatalogLog()
	require.Len(t, marks, 900)
	for i, m := range marks {
		require.Equal(t, strings.Repeat("x", i+1), m.Mark)
	}
}

// The id follows lists of subtransactions, files, statistics and invalidations.
func TestPreparedTransactionsEnd(t *testing.T) {
	l := newLab(t)
	conn := l.session()
	for _, end := range []string{"ROLLBACK", "COMMIT"} {
		xid := l.begin(conn, "SAVEPOINT s; CREATE TABLE u (a text); DROP TABLE t")
		l.run(conn, "PREPARE TRANSACTION 'x'")
		require.NotNil(t, l.read(xid))
		l.run(conn, end+" PREPARED 'x'")
		require.Nil(t, l.read(xid))
	}
}

func TestReaderFollowsTimelines(t *testing.T) {
	l := newLab(t)
	l.run(l.conn, "ALTER SYSTEM SET restore_command = 'false'")
	l.run(l.conn, "ALTER SYSTEM SET hot_standby = off") // Start returns after the recovery
	var xids []uint32
	for id := 1; id <= 2; id++ {
		conn := l.session()
		xids = append(xids, l.begin(conn, fmt.Sprintf("SELECT FROM t WHERE id = %d FOR UPDATE; SELECT pg_switch_wal()", id)))
		l.run(conn, fmt.Sprintf("PREPARE TRANSACTION '%d'", id))
		pgtest.ServerA.Stop()
		require.NoError(t, os.WriteFile(filepath.Join(pgtest.ServerA.Dir, "data", "recovery.signal"), nil, 0o644))
		require.NoError(t, pgtest.ServerA.Start())
		l.open()
	}
	require.EqualValues(t, 3, l.number(l.conn, "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)"))
	for i, xid := range xids {
		require.Equal(t, []string{fmt.Sprintf("(0,%d) update", i+1)}, l.locks(xid))
		l.run(l.conn, fmt.Sprintf("COMMIT PREPARED '%d'", i+1))
		require.Nil(t, l.read(xid))
	}
}

func TestLargeRecordsSegmentsAndACrash(t *testing.T) {
	testsize.Long(t)
	l := newLab(t)
	conn := l.session()
	xid := l.begin(conn, `SELECT FROM t WHERE id = 1 FOR UPDATE; SELECT pg_switch_wal(); SELECT pg_logical_emit_message(true, 'x', repeat('x', 40000000));
		SELECT FROM t WHERE id = 2 FOR SHARE`)
	want := []string{"(0,1) update", "(0,2) share"}
	require.Equal(t, want, l.locks(xid))
	l.run(conn, "PREPARE TRANSACTION 'x'")
	// Of the message, only what did not fit into wal_buffers is written: after the crash, its record has no end.
	lost := l.begin(conn, "SELECT FROM t WHERE id = 3 FOR UPDATE; SELECT pg_logical_emit_message(true, 'x', repeat('x', 40000000))")
	pgtest.ServerA.Stop()
	require.NoError(t, pgtest.ServerA.Start())
	l.open()
	l.run(l.conn, "CHECKPOINT")
	require.Equal(t, want, l.locks(xid))
	l.run(l.conn, "COMMIT PREPARED 'x'")
	l.run(l.conn, "CHECKPOINT")
	require.Nil(t, l.read(lost))
}
