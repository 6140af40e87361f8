package advisory

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/contract/standin"
	"mtm/internal/mtm"
	"mtm/internal/testutil/testpg"
	"mtm/sql/gateway/internal/own"
)

func TestAKeyThatAnApplierHasPassedIsNotUsed(t *testing.T) {
	server := testpg.New(t)
	connect := func(ctx context.Context) (*pgx.Conn, error) { return pgx.Connect(ctx, server.DSN("postgres")) }
	o := &Occupier{Conn: own.New(connect)}
	defer o.Conn.Close()
	applier, err := connect(t.Context())
	require.NoError(t, err)
	defer func() { _ = applier.Close(t.Context()) }()
	holds := func(sql string, args ...any) (is bool) {
		require.NoError(t, applier.QueryRow(t.Context(), sql, args...).Scan(&is))
		return is
	}
	const free = "SELECT count(*) = 0 FROM pg_locks WHERE locktype = 'advisory' AND pid <> pg_backend_pid()"
	denied := mtm.AdvisoryLock{AdvisoryKey: mtm.AdvisoryKey{ObjID: 7, ObjSubID: 1}, Mode: mtm.LockShare}
	wanted := []mtm.AdvisoryLock{denied}
	gate, sign := standin.Keys(opposite(denied))
	run := &occupation{}

	require.True(t, o.occupy(run, setOf(wanted), true))
	require.True(t, o.occupy(run, setOf(wanted), true))
	o.vacate(run, nil)
	require.True(t, holds(free))

	require.True(t, o.occupy(run, setOf(wanted), true))
	require.True(t, holds("SELECT pg_try_advisory_lock_shared($1)", gate))
	require.False(t, holds("SELECT pg_try_advisory_xact_lock_shared($1)", sign), "the applier passes")
	o.mu.Lock()
	o.call("SELECT 1 / 0"+namedSQL, o.held.list())
	o.mu.Unlock()
	o.vacate(run, nil)
	began := time.Now()
	require.Empty(t, o.exposed(wanted, began))
	require.False(t, holds("SELECT pg_try_advisory_xact_lock_shared(7)"), "a failed query frees no key")

	require.True(t, holds("SELECT pg_terminate_backend(pid, 60000) FROM pg_locks WHERE locktype = 'advisory' AND objid = 7"))
	_, err = Signals{Conn: o.Conn}.backendLocks(0)
	require.NoError(t, err)
	require.Equal(t, wanted, o.exposed(wanted, time.Now()), "the end of the session does")
	brief, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	o.awaitFree(brief, denied)
	require.Error(t, brief.Err())

	require.True(t, holds("SELECT pg_advisory_unlock_shared($1)", gate))
	o.awaitFree(t.Context(), denied)
	require.Equal(t, wanted, o.exposed(wanted, began), "the run may have missed the applier's commit")
	require.Empty(t, o.exposed(wanted, time.Now()))
}
