package gateway

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
)

// A token without a secret must reach logrep.Config.Proves as it was given.
func TestOnlyASecretIsReplacedByAProof(t *testing.T) {
	conn, err := pgx.Connect(t.Context(), directURL("postgres"))
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close(t.Context())) }()
	for token, want := range map[string]string{"1-plain": "1-plain", "1- secret": "1-[0-9a-f]{64}"} {
		var written string
		require.NoError(t, conn.QueryRow(t.Context(), plan.Declare("token", "SELECT $token").Text, mtm.TokenPrefix+token).Scan(&written))
		require.Regexp(t, "^"+mtm.TokenPrefix+want+"$", written)
	}
}
