package capture

import (
	"fmt"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

// TestARestartDecodesLittleAgain: though PostgreSQL's background writer writes no running-xacts records, as after a clock that was set back.
func TestARestartDecodesLittleAgain(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	writer, err := strconv.Atoi(p.A.Rows("SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'")[0][1:])
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(writer, syscall.SIGSTOP))
	defer func() { require.NoError(t, syscall.Kill(writer, syscall.SIGCONT)) }()

	last, moves, err := p.capture.tend(t.Context(), "")
	require.NoError(t, err)
	require.True(t, moves, "nobody knows yet that it stands still")
	again := func() string {
		return p.A.Rows(fmt.Sprintf("SELECT confirmed_flush_lsn - restart_lsn > %d FROM pg_replication_slots WHERE slot_name = '%s'", standstillBytes, p.A.Cfg.Slot))[0]
	}
	for i := 0; again() == "|f"; i++ {
		p.Commit(fmt.Sprintf("INSERT INTO t SELECT i, repeat('x', 1000) FROM generate_series(%d, %d) i", i*1000, i*1000+999))
	}
	now, moves, err := p.capture.tend(t.Context(), last)
	require.NoError(t, err)
	require.True(t, moves)
	require.NotEqual(t, last, now)
	require.Equal(t, "|f", again())
}
