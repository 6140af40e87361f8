package schema

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

func TestNoteJournal(t *testing.T) {
	testsize.Long(t)
	ctx := testContext(t)
	conn := newNode(t, 1)
	known := func() JournalMark {
		t.Helper()
		m, err := ReadJournal(ctx, conn)
		require.NoError(t, err)
		return m
	}
	require.Zero(t, known())
	for _, m := range []JournalMark{{"a", 1, 0}, {"a", 1797858600, 1 << 40}} {
		require.NoError(t, NoteJournal(ctx, conn, m))
		require.Equal(t, m, known())
	}

	other := connectAs(t, conn.Config().Database, "postgres")
	mustExec(t, other, `BEGIN; SELECT * FROM mtm.journal FOR UPDATE`)
	began := time.Now()
	require.ErrorContains(t, NoteJournal(ctx, conn, JournalMark{ID: "b"}), "55P03")
	require.Less(t, time.Since(began), 30*time.Second)
	mustExec(t, other, `ROLLBACK`)
	require.Equal(t, "a", known().ID)

	mustExec(t, conn, `DROP TABLE mtm.journal; UPDATE mtm.version SET functions = 'earlier'`)
	require.Zero(t, known())
	require.NoError(t, NoteJournal(ctx, conn, JournalMark{ID: "b"}))
	require.NoError(t, Upgrade(ctx, conn))
	require.NoError(t, NoteJournal(ctx, conn, JournalMark{ID: "b"}))
	require.Equal(t, "b", known().ID)
}
