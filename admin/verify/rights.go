package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/printed"
)

// Even the plan for a table evaluates what its owner wrote. So a superuser reads it through mtm.read_as, with the rights of the role that
// controls it, or on a server without that function hides its expressions. Any other user reads with its own rights.

// withRights runs f, in which query may be called.
func (v *verifier) withRights(ctx context.Context, f func() error) error {
	err := v.each(func(i int) (err error) {
		if v.readers[i] == nil {
			v.readers[i], err = printed.NewReader(ctx, v.conns[i])
		}
		if err == nil {
			_, err = v.conns[i].Exec(ctx, v.readers[i].Begin()+"; SET LOCAL enable_indexonlyscan = off") // an index has rows that its table has lost
		}
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(f(), v.each(func(i int) error {
		_, err := v.conns[i].Exec(ctx, "ROLLBACK")
		return err
	}))
}

// query runs sql on node i. It calls the table t, and its columns have these types.
func (v *verifier) query(ctx context.Context, i int, t table, types []string, sql string) (pgx.Rows, error) {
	return v.queryAfter(ctx, i, "", t, types, sql)
}

// queryAfter is query with a prefix, such as the declaration of a cursor.
func (v *verifier) queryAfter(ctx context.Context, i int, prefix string, t table, types []string, sql string) (pgx.Rows, error) {
	if t.Range != "" {
		sql = "SELECT * FROM (WITH t AS NOT MATERIALIZED (SELECT * FROM t WHERE " + t.Range + ") " + sql + ") ranged"
	}
	if !v.readers[i].Lends() || t.Catalog != "" {
		if t.Catalog == "" { // no ordinary role can put an expression on a catalog
			if err := v.readers[i].Table(t.Name).Disarm(ctx); err != nil {
				return nil, err
			}
		}
		return v.conns[i].Query(ctx, prefix+"WITH t AS NOT MATERIALIZED (SELECT "+cmp.Or(t.Catalog, "ctid, *")+" FROM ONLY "+t.Name+" t) "+sql)
	}
	names, texts, values := make([]string, len(types)), make([]string, len(types)), make([]string, len(types))
	for c, typ := range types {
		names[c], texts[c], values[c] = fmt.Sprintf("c%d", c), fmt.Sprintf(`c%d::text COLLATE "C"`, c), fmt.Sprintf("r[%d]::%s", c+1, typ)
	}
	return v.conns[i].Query(ctx, prefix+"SELECT "+strings.Join(values, ", ")+" FROM (SELECT one::text[] AS r FROM mtm.read_as($1::text::regclass, $2) one OFFSET 0) s",
		t.Name, fmt.Sprintf("SELECT ARRAY[%s]::text FROM (%s) q (%s)", strings.Join(texts, ", "), sql, strings.Join(names, ", ")))
}
