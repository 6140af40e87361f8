package capture

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

func TestRowsNamedTooEarlyMayBeRepeated(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int)")
	// A rename that is not announced has the effect of one that decoding sees too early.
	c := p.Prepare(pgtest.Join(pgtest.Text("CREATE TABLE other ()"), []string{"ALTER TABLE t RENAME TO later", "INSERT INTO later VALUES (1)"})...)
	err := p.Apply(c)
	require.Equal(t, mtm.CodeSerialization, err.Code)
	require.Contains(t, err.Detail, `later" does not exist`)
	p.Finish(c.GID, false)

	p.B.Exec("DROP TABLE t")
	c = p.Prepare(pgtest.Text("ALTER TABLE t ADD v int")...)
	require.Equal(t, "42P01", p.Apply(c).Code, "the statement's own error stays")
	p.Finish(c.GID, false)

	duplicate := &pgconn.PgError{Code: "XX000", Message: "unexpected duplicate for tablespace 0, relfilenode 19891"}
	require.Equal(t, mtm.CodeSerialization, p.capture.undecodable(duplicate).Code)
}

func TestASwapOfNamesThatDecodingSeesTooEarlyIsRefused(t *testing.T) {
	// Of two versions that it sees, decoding takes the one in the lower place. The dropped objects leave such places.
	o := newOrigin(t, `CREATE TYPE gone AS ENUM ('1', '2', '3'); CREATE TABLE x (x gone); CREATE TABLE y (); CREATE TABLE z ();
		CREATE TYPE e AS ENUM ('a', 'b'); CREATE TABLE a (a e, b e); CREATE TABLE b (LIKE a); DROP TABLE x, y, z; DROP TYPE gone`, nil)
	vacuum := o.A.Session()
	for catalog, rename := range map[string]string{
		"pg_class": "ALTER TABLE %s RENAME TO %s;",
		"pg_enum":  "ALTER TYPE e RENAME VALUE '%s' TO '%s';",
	} {
		swap := fmt.Sprintf(rename, "b", "c") + fmt.Sprintf(rename, "a", "b") + fmt.Sprintf(rename, "c", "a")
		gid, prune := o.GID(), "VACUUM (INDEX_CLEANUP on) "+catalog
		o.A.Exec(prune)
		o.A.Exec("BEGIN; SAVEPOINT s;" + swap + "ROLLBACK TO s; COMMENT ON SCHEMA public IS 'a later command'; INSERT INTO a (a) VALUES ('a')")
		require.NoError(t, postgres.Run(t.Context(), vacuum, prune))
		o.A.Exec(swap + gid.SQL("PREPARE TRANSACTION"))
		require.Equal(t, mtm.CodeSerialization, o.refusal(gid).Code, catalog)
	}
}
