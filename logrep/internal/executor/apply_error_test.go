package executor

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/text/public"
	"mtm/logrep/nodestate"
	"mtm/logrep/pgoutput"
)

var orders = newApplyRel(pgoutput.Relation{Schema: "s", Name: "orders"}, 0)

func TestAProvokedErrorShowsItsCause(t *testing.T) {
	cast := func(text string) *pgconn.PgError {
		return &pgconn.PgError{Code: "22P02", File: "numutils.c", Message: `invalid input syntax for type integer: "` + text + `0"`}
	}
	for cause, err := range map[string]*stmtError{
		`table "s"."orders" lacks a row`:         {rel: orders, err: cast(wrongCount)},
		`several rows of table "s"."orders"`:     {rel: orders, err: &pgconn.PgError{Code: "21000", File: "nodeSubplan.c"}},
		`foreign key "fk" of table "s"."orders"`: {rel: orders, fk: &nodestate.ForeignKey{Name: "fk"}, err: cast(noParent)},
		"a logical slot was created":             {err: cast(feedFoundMessage)},
	} {
		told := ApplyError(2, err)
		for _, text := range []string{err.Error(), public.Text(fmt.Errorf("recovery: %w", err)), public.Text(told)} {
			require.Contains(t, text, cause)
			require.NotContains(t, text, "SQLSTATE")
		}
		require.Equal(t, "40001", told.Code)
		require.NotContains(t, told.Error(), err.err.Code)
	}
	require.Equal(t, `invalid_text_representation (SQLSTATE 22P02), table "s"."orders"`, public.Text(&stmtError{rel: orders, err: cast("secret")}))
	require.Contains(t, public.Text(&stmtError{rel: orders, err: &pgconn.PgError{Code: codeLapsed, File: "pl_exec.c"}}), "was reloaded")
	require.Contains(t, ApplyError(2, &rowError{}).Detail, "system catalog")
}

func TestRowsStayOutOfAnErrorsText(t *testing.T) {
	const secret = "Key (id)=(secret) already exists."
	for name, c := range map[string]struct {
		rel   *applyRel
		err   pgconn.PgError
		table string
	}{
		"PostgreSQL names the table":     {orders, pgconn.PgError{Code: "23505", File: "nbtinsert.c", SchemaName: "s", TableName: "other"}, "other"},
		"a function names another table": {orders, pgconn.PgError{Code: "23505", File: "pl_exec.c", SchemaName: "s", TableName: "mine"}, "orders"},
		"no constraint":                  {orders, pgconn.PgError{Code: "P0001", File: "pl_exec.c"}, "orders"},
		"no table":                       {nil, pgconn.PgError{Code: "23514", File: "domains.c"}, ""},
	} {
		c.err.Detail = secret
		told := ApplyError(2, &stmtError{rel: c.rel, err: &c.err})
		require.NotContains(t, told.Error(), "secret", name)
		require.Equal(t, c.table, told.Rows.Table, name)
		require.Equal(t, told.Detail+": "+secret, told.WithRows().Detail, name)
	}
	told := ApplyError(2, &stmtError{err: &pgconn.PgError{Code: "2BP01", Detail: "view v depends on table t"}})
	require.Equal(t, "node 2: view v depends on table t", told.Detail)
}
