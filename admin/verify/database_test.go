package verify_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/verify"
	"mtm/internal/testutil/testsize"
)

func TestDatabaseItself(t *testing.T) {
	testsize.Long(t)
	w := newWorld(t)
	w.on("a", `CREATE ROLE clerk; ALTER DATABASE a OWNER TO clerk; ALTER DATABASE a SET work_mem = '5MB';
		ALTER DATABASE b SET work_mem = '6MB'; ALTER ROLE clerk IN DATABASE c SET search_path = x, y`)
	require.ElementsMatch(t, []string{
		"database owner: clerk / postgres / postgres",
		"database setting work_mem: 5MB / 6MB / ",
		"database setting search_path of role clerk:  /  / x, y",
	}, w.found(verify.Options{}))
	w.on("a", `ALTER DATABASE a OWNER TO postgres; ALTER DATABASE a RESET ALL; ALTER DATABASE b RESET ALL; ALTER ROLE clerk IN DATABASE c RESET ALL`)

	w.on("a", `COMMENT ON DATABASE b IS 'noted'; ALTER DATABASE b CONNECTION LIMIT 9; REVOKE TEMPORARY ON DATABASE c FROM PUBLIC`)
	require.ElementsMatch(t, []string{
		"database comment:  / noted / ", "database connection limit:  / 9 / ",
		"database privileges: CONNECT to PUBLIC, TEMPORARY to PUBLIC / CONNECT to PUBLIC, TEMPORARY to PUBLIC / CONNECT to PUBLIC",
	}, w.found(verify.Options{}))
	w.on("a", `COMMENT ON DATABASE b IS NULL; ALTER DATABASE b CONNECTION LIMIT -1; GRANT TEMPORARY ON DATABASE c TO PUBLIC`)

	// a and b stand for nodes, c for a plain PostgreSQL.
	w.on("ab", `CREATE SCHEMA mtm CREATE TABLE node ()`)
	w.on("a", `ALTER DATABASE a SET default_transaction_read_only = on`)
	require.Equal(t, []string{"database setting default_transaction_read_only:  / not set: direct connections can write / "}, w.found(verify.Options{}))
	w.on("a", `ALTER DATABASE b SET default_transaction_read_only = on`)
	require.Empty(t, w.found(verify.Options{}))
}

func TestLargeObjects(t *testing.T) {
	testsize.Long(t)
	w := newWorld(t)
	w.on("a", `CREATE ROLE keeper`)
	w.on("abc", `SELECT lo_from_bytea(g, 'same') FROM generate_series(1, 5) g`)
	require.Empty(t, w.found(verify.Options{}))
	w.on("b", `SELECT lo_put(1, 0, 'else'), lo_create(6); ALTER LARGE OBJECT 2 OWNER TO keeper; GRANT SELECT ON LARGE OBJECT 3 TO keeper;
		COMMENT ON LARGE OBJECT 4 IS 'note'`)
	var differing []string
	for _, line := range w.found(verify.Options{}) {
		row, _, _ := strings.Cut(strings.TrimPrefix(line, "pg_catalog.pg_largeobject"), ":")
		differing = append(differing, row)
	}
	require.ElementsMatch(t, []string{
		" (loid, pageno) = (1, 0)", "_metadata (oid) = (2)", "_metadata (oid) = (3)", "_metadata (oid) = (4)", "_metadata (oid) = (6)",
	}, differing)
}
