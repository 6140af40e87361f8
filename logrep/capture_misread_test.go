package logrep

import (
	"errors"
	"fmt"
	"io"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDDLThatIsRolledBackAndRepeatedInAStreamedTransaction(t *testing.T) {
	o := newOrigin(t, "CREATE TABLE t (v text); CREATE TABLE u (v text)", nil)
	const (
		undone = "SAVEPOINT s; ALTER TABLE u ADD CHECK (v <> ''); " + streamed + "; ROLLBACK TO s; "
		rows   = "INSERT INTO u SELECT repeat('x', 200) FROM generate_series(1, 2000); "
	)
	open := o.a.session()
	require.NoError(t, run(t.Context(), open, "BEGIN; CREATE TABLE first ()"))
	o.goesOn()
	for _, column := range []string{"a", "b"} {
		var pid int
		until(t, "a walsender streams", func() bool {
			pid = int(o.capture.walsender.Load())
			return len(o.a.rows(fmt.Sprintf("SELECT FROM pg_stat_activity WHERE pid = %d AND query LIKE '%%streaming ''true''%%'", pid))) > 0
		})
		require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP)) // so that it is behind the last statement
		err := run(t.Context(), open, undone+rows+"ALTER TABLE u ADD "+column+" int")
		require.NoError(t, errors.Join(err, syscall.Kill(pid, syscall.SIGCONT)))
		o.goesOn()
	}
	require.NoError(t, run(t.Context(), open, "INSERT INTO u VALUES ('last')"))
	gid := o.gid()
	require.NoError(t, run(t.Context(), open, gid.SQL("PREPARE TRANSACTION")))
	c := wait(t, o.sink.captured, "Captured")
	require.Equal(t, gid, c.gid)
	o.a.exec(gid.SQL("COMMIT PREPARED"))
	in, err := openPayload(c.p, o.a.cfg.Spills)
	require.NoError(t, err)
	defer in.close()
	inserts := 0
	for f, err := in.next(); !errors.Is(err, io.EOF); f, err = in.next() {
		require.NoError(t, err)
		if f.kind == 'I' {
			inserts++
		}
	}
	require.Equal(t, 2*2000+1, inserts)
	require.Empty(t, o.aborted)
}
