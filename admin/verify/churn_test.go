package verify_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/verify"
	"mtm/internal/testutil/testsize"
)

// TestTablesThatChangeUnderway runs DDL on all nodes just before a table's rows are read.
func TestTablesThatChangeUnderway(t *testing.T) {
	testsize.Long(t)
	w := newWorld(t)
	before := func(ddl map[string]string) verify.Options {
		return verify.Options{Progress: func(format string, args ...any) {
			step := fmt.Sprintf(format, args...)
			if sql, due := ddl[step]; due {
				delete(ddl, step)
				w.on("abc", sql)
			}
		}}
	}

	w.on("abc", "CREATE TABLE brief0 (id int)")
	churn := map[string]string{}
	for i := range 20 {
		churn[fmt.Sprint("comparing public.brief", i)] = fmt.Sprintf("DROP TABLE brief%d; CREATE TABLE brief%d (id int)", i, i+1)
	}
	require.Empty(t, w.found(before(churn)), "tables that come and go")

	w.on("abc", "CREATE TABLE renamed (id int PRIMARY KEY); CREATE TABLE replaced (old int); CREATE TABLE successor (id int PRIMARY KEY)")
	w.on("abc", "ALTER TABLE successor SET UNLOGGED") // not compared so far
	w.on("c", "INSERT INTO renamed VALUES (1); INSERT INTO successor VALUES (2)")
	found := w.found(before(map[string]string{
		"comparing public.renamed":  "ALTER TABLE renamed RENAME TO second",
		"comparing public.second":   "ALTER TABLE second RENAME TO third",
		"comparing public.replaced": "DROP TABLE replaced; ALTER TABLE successor SET LOGGED; ALTER TABLE successor RENAME TO replaced",
	}))
	require.Len(t, found, 2)
	require.Contains(t, found[0], "public.replaced")
	require.Contains(t, found[1], "public.third")
}
