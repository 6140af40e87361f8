package executor

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/pg/pgpool"
	"mtm/internal/testutil/testpg"
	"mtm/logrep"
)

func TestOnlyARunnerLimitsTheStatementsOfASession(t *testing.T) {
	cfg := logrep.Config{DSN: testpg.New(t).DSN("postgres")}.WithDefaults()
	s, err := NewSession(t.Context(), &cfg, pgpool.Apply, nil, nil)
	require.NoError(t, err)
	defer s.Close()
	kept := func() bool {
		s.settled()
		s.nstmt = runnerStmts + 1
		require.NoError(t, s.Cleanse())
		return s.nstmt > 0
	}
	require.True(t, kept())
	s.textFor(actor{}, &applyStmt{}, nil)
	require.False(t, kept())
	require.True(t, kept(), "no runner has been called since the statements were dropped")
}
