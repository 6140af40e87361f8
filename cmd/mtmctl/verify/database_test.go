package verify_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/cmd/mtmctl/verify"
)

func TestDatabaseItself(t *testing.T) {
	w := newWorld(t)
	w.on("a", `CREATE ROLE clerk; ALTER DATABASE a OWNER TO clerk; ALTER DATABASE a SET work_mem = '5MB';
		ALTER DATABASE b SET work_mem = '6MB'; ALTER ROLE clerk IN DATABASE c SET search_path = x, y`)
	require.ElementsMatch(t, []string{
		"database owner: clerk / postgres / postgres",
		"database setting work_mem: 5MB / 6MB / ",
		"database setting search_path of role clerk:  /  / x, y",
	}, w.found(verify.Options{}))
	w.on("a", `ALTER DATABASE a OWNER TO postgres; ALTER DATABASE a RESET ALL; ALTER DATABASE b RESET ALL; ALTER ROLE clerk IN DATABASE c RESET ALL`)

	w.on("b", `SELECT lo_create(70001), lo_create(70005)`)
	require.Equal(t, []string{verify.LargeObjects + " (not replicated):  / 2 with OIDs 70001 to 70005 / "}, w.found(verify.Options{}))
	w.on("b", `SELECT lo_unlink(oid) FROM pg_largeobject_metadata`)

	// a and b stand for nodes, c for a plain PostgreSQL.
	w.on("ab", `CREATE SCHEMA mtm CREATE TABLE node ()`)
	w.on("a", `ALTER DATABASE a SET default_transaction_read_only = on`)
	require.Equal(t, []string{"database setting default_transaction_read_only:  / not set: direct connections can write / "}, w.found(verify.Options{}))
	w.on("a", `ALTER DATABASE b SET default_transaction_read_only = on`)
	require.Empty(t, w.found(verify.Options{}))
}
