package setup

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testpg"
)

func TestSecretsAreThoseOfPostgreSQL(t *testing.T) {
	conn, err := pgx.Connect(t.Context(), testpg.New(t).DSN("postgres"))
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close(t.Context())) }()
	for i, password := range []string{
		"plain 'text'", "tab\tand \ufb01", "Ärzte", "A\u0308rzte", "\ufb01ne", "\uff50\uff57", "soft\u00adhyphen", "no\u00a0break", "zero\u200bwidth", "\u00ad",
		"\ufb01\U0001f511", "\ufb01\u0340", "\u05d0\ufb01", "\u05d0\u00a0\u05d1",
	} {
		role := fmt.Sprint("role", i)
		_, err := conn.Exec(t.Context(), "CREATE ROLE "+role+" PASSWORD "+mtm.QuoteLiteral(password))
		require.NoError(t, err)
		var stored string
		require.NoError(t, conn.QueryRow(t.Context(), "SELECT rolpassword FROM pg_authid WHERE rolname = $1", role).Scan(&stored))
		assert.True(t, isPassword(stored, password), "%+q", password)
		assert.False(t, isPassword(stored, password+"x"), "%+q", password)
	}
}
