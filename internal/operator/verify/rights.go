package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Even the plan for a table evaluates what its owner wrote. So a superuser reads it through mtm.read_as, with the rights of the role that
// controls it. Any other user reads with its own, and so does a superuser on a server without that function.

// lendsRights reports whether the session is a superuser's, and has mtm.read_as.
const lendsRights = `SELECT current_setting('is_superuser')::boolean AND EXISTS (SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
	JOIN pg_roles o ON o.oid = p.proowner WHERE n.nspname = 'mtm' AND p.proname = 'read_as' AND o.rolsuper)`

// withRights runs f, in which query may be called. mtm.read_as needs a transaction that may write; it leaves no lock there.
func (v *verifier) withRights(ctx context.Context, f func() error) error {
	err := v.each(func(i int) error {
		if err := v.conns[i].QueryRow(ctx, lendsRights).Scan(&v.lends[i]); err != nil || !v.lends[i] {
			return err
		}
		begin := "BEGIN ISOLATION LEVEL READ COMMITTED"
		if v.conns[i].PgConn().ParameterStatus("in_hot_standby") != "on" {
			begin += ", READ WRITE"
		}
		_, err := v.conns[i].Exec(ctx, begin)
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(f(), v.each(func(i int) (err error) {
		if v.lends[i] {
			_, err = v.conns[i].Exec(ctx, "ROLLBACK")
		}
		return err
	}))
}

// query runs sql on node i. It calls the table t, and its columns have these types.
func (v *verifier) query(ctx context.Context, i int, t table, types []string, sql string) (pgx.Rows, error) {
	if t.Range != "" {
		sql = "SELECT * FROM (WITH t AS NOT MATERIALIZED (SELECT * FROM t WHERE " + t.Range + ") " + sql + ") ranged"
	}
	if !v.lends[i] || t.Catalog != "" {
		return v.conns[i].Query(ctx, "WITH t AS NOT MATERIALIZED (SELECT "+cmp.Or(t.Catalog, "*")+" FROM ONLY "+t.Name+" t) "+sql)
	}
	names, texts, values := make([]string, len(types)), make([]string, len(types)), make([]string, len(types))
	for c, typ := range types {
		names[c], texts[c], values[c] = fmt.Sprintf("c%d", c), fmt.Sprintf(`c%d::text COLLATE "C"`, c), fmt.Sprintf("r[%d]::%s", c+1, typ)
	}
	return v.conns[i].Query(ctx, "SELECT "+strings.Join(values, ", ")+" FROM (SELECT one::text[] AS r FROM mtm.read_as($1::text::regclass, $2) one OFFSET 0) s",
		t.Name, fmt.Sprintf("SELECT ARRAY[%s]::text FROM (%s) q (%s)", strings.Join(texts, ", "), sql, strings.Join(names, ", ")))
}
