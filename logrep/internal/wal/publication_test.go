package wal_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

func TestEveryCommittedChangeOfThePublicationIsSeen(t *testing.T) {
	l := newLab(t)
	conn, elsewhere := l.session(), pgtest.NewNode(t, pgtest.ServerA, 2)
	changes := func(do func()) bool {
		l.read(0)
		require.NoError(t, l.reader.WatchPublication(t.Context(), "watched", 0))
		do()
		l.read(0)
		return l.reader.PublicationChanged()
	}
	const alter = "ALTER PUBLICATION watched SET (publish = 'insert')"
	for _, c := range []struct {
		sql  []string
		seen bool
	}{
		{[]string{"CREATE PUBLICATION watched FOR ALL TABLES"}, true},
		{[]string{alter}, true},
		{[]string{"UPDATE pg_publication SET pubupdate = true"}, true},
		{[]string{"BEGIN; SAVEPOINT s; " + alter + "; RELEASE s; COMMIT"}, true},
		{[]string{"BEGIN; " + alter + "; PREPARE TRANSACTION 'p'", "COMMIT PREPARED 'p'"}, true},
		{[]string{"BEGIN; " + alter + "; PREPARE TRANSACTION 'p'", "ROLLBACK PREPARED 'p'"}, false},
		{[]string{"BEGIN; SAVEPOINT s; " + alter + "; ROLLBACK TO s; CREATE TABLE u (); COMMIT"}, false},
		{[]string{"CREATE PUBLICATION other FOR TABLE t; ALTER PUBLICATION other RENAME TO another; DROP PUBLICATION another"}, false},
		{[]string{"CREATE SCHEMA watched; GRANT USAGE ON SCHEMA watched TO public; CREATE TABLE watched ()"}, false},
		{[]string{"VACUUM FULL ANALYZE pg_publication"}, false},
		{[]string{"ALTER PUBLICATION watched RENAME TO away"}, true},
		{[]string{"ALTER PUBLICATION away RENAME TO watched"}, true},
		{[]string{"DELETE FROM pg_publication"}, true},
		{[]string{"CREATE PUBLICATION watched; DROP PUBLICATION watched"}, true},
	} {
		require.Equal(t, c.seen, changes(func() {
			for _, sql := range c.sql {
				l.run(conn, sql)
			}
		}), c.sql)
	}
	require.False(t, changes(func() { elsewhere.Exec("CREATE PUBLICATION watched") }), "in another database")
	require.False(t, changes(func() {
		l.run(conn, "CREATE PUBLICATION watched")
		require.NoError(t, l.reader.WatchPublication(t.Context(), "watched", l.insertPosition()))
	}), "before the position")
}

func (l *lab) insertPosition() mtm.LSN {
	rows, err := postgres.Query(l.t.Context(), l.conn, "SELECT pg_current_wal_insert_lsn()")
	require.NoError(l.t, err)
	at, err := postgres.ParseLSN(rows[0][0])
	require.NoError(l.t, err)
	return at
}
