package capture

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm"
	"mtm/logrep/internal/pgtest"
)

func TestRowsNamedTooEarlyMayBeRepeated(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int)")
	// A rename that is not announced has the effect of one that decoding sees too early.
	c := p.Prepare(pgtest.Join(pgtest.Text("CREATE TABLE other ()"), []string{"ALTER TABLE t RENAME TO later", "INSERT INTO later VALUES (1)"})...)
	err := p.Apply(c)
	require.Equal(t, mtm.CodeSerialization, err.Code)
	require.Contains(t, err.Detail, `"public.later" does not exist`)
	p.Finish(c.GID, false)

	p.B.Exec("DROP TABLE t")
	c = p.Prepare(pgtest.Text("ALTER TABLE t ADD v int")...)
	require.Equal(t, "42P01", p.Apply(c).Code, "the statement's own error stays")
	p.Finish(c.GID, false)

	duplicate := &pgconn.PgError{Code: "XX000", Message: "unexpected duplicate for tablespace 0, relfilenode 19891"}
	require.Equal(t, mtm.CodeSerialization, p.capture.undecodable(duplicate).Code)
}
