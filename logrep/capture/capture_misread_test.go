package capture

import (
	"errors"
	"fmt"
	"io"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/payload"
)

func TestDDLThatIsRolledBackAndRepeatedInAStreamedTransaction(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text); CREATE TABLE u (v text)", nil)
	const (
		undone = "SAVEPOINT s; ALTER TABLE u ADD CHECK (v <> ''); " + streamed + "; ROLLBACK TO s; "
		rows   = "INSERT INTO u SELECT repeat('x', 200) FROM generate_series(1, 2000); "
	)
	open := o.A.Session()
	require.NoError(t, postgres.Run(t.Context(), open, "BEGIN; CREATE TABLE first ()"))
	o.goesOn()
	for _, column := range []string{"a", "b"} {
		var pid int
		pgtest.Until(t, "a walsender streams", func() bool {
			pid = int(o.capture.walsender.Load())
			return len(o.A.Rows(fmt.Sprintf("SELECT FROM pg_stat_activity WHERE pid = %d AND query LIKE '%%streaming ''true''%%'", pid))) > 0
		})
		require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP)) // so that it is behind the last statement
		err := postgres.Run(t.Context(), open, undone+rows+"ALTER TABLE u ADD "+column+" int")
		require.NoError(t, errors.Join(err, syscall.Kill(pid, syscall.SIGCONT)))
		o.goesOn()
	}
	require.NoError(t, postgres.Run(t.Context(), open, "INSERT INTO u VALUES ('last')"))
	gid := o.GID()
	require.NoError(t, postgres.Run(t.Context(), open, gid.SQL("PREPARE TRANSACTION")))
	c := pgtest.Wait(t, o.Sink.Captures, "Captured")
	require.Equal(t, gid, c.GID)
	o.A.Exec(gid.SQL("COMMIT PREPARED"))
	in, err := payload.Open(c.Payload, o.A.Cfg.Spills)
	require.NoError(t, err)
	defer in.Close()
	inserts := 0
	for f, err := in.Next(); !errors.Is(err, io.EOF); f, err = in.Next() {
		require.NoError(t, err)
		if f.Kind == 'I' {
			inserts++
		}
	}
	require.Equal(t, 2*2000+1, inserts)
	require.Empty(t, o.aborted)
}
