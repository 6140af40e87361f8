package executor

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/base/pgpool"
	"mtm/internal/base/testpg"
	"mtm/logrep/internal/postgres"
)

func TestOnlyARunnerLimitsTheStatementsOfASession(t *testing.T) {
	cfg := postgres.Config{DSN: testpg.New(t).DSN("postgres")}.WithDefaults()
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
