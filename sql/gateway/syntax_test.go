package gateway

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

// heard sends the query strings that | separates in a new session. It returns all that a client can tell from the answers to the last one.
func heard(t *testing.T, url, script string) (answers []string) {
	config, err := pgconn.ParseConfig(url)
	require.NoError(t, err)
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { answers = append(answers, n.Message) }
	conn, err := pgconn.ConnectConfig(bg, config)
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close(bg)) }()
	for sql := range strings.SplitSeq(script, "|") {
		answers = nil
		results, err := conn.Exec(bg, sql).ReadAll()
		for _, r := range results {
			answers = append(answers, fmt.Sprintf("%s %s", r.CommandTag, r.Rows))
		}
		if e, failed := errors.AsType[*pgconn.PgError](err); failed {
			answers = append(answers, fmt.Sprint(e.Code, " ", e.Message, " at ", e.Position))
		}
	}
	return append(answers, string(conn.TxStatus()))
}

func TestSyntaxErrorRunsNothingOfItsQueryString(t *testing.T) {
	h := start(t)
	fresh(t, h)
	const commits = "begin; insert into t values (1, 'é'); commit; "
	for _, script := range []string{
		commits + "insert into t values (1) (2)",
		commits + "select 1 +",
		commits + "select 1 +; select 2",
		commits + "begin quickly",
		commits + "end it",
		commits + "return 1",
		commits + "select 'open",
		commits + "/* open",
		commits + `select ';\', e'\u00'`,
		commits + "select 1 limit 1, 2",
		commits + "create function f() returns int begin atomic select 1; commit",
		"insert into t values (1, 'x'); commit; selec",
		"select 1/0; create table n (a int); selec",
		"begin|insert into t values (1, 'x')|commit; selec",
		"begin|insert into t values (1, 'x')|savepoint s; selec",
		"begin|select 1/0|rollback; " + commits + "selec",
	} {
		want := heard(t, directURL("postgres"), script)
		require.Len(t, want, 2, "an error and a status: %s", script)
		require.Equal(t, want, heard(t, h.url("postgres"), script), script)
		require.Zero(t, h.direct(t, "select count(*) from t"), script)
	}
}

func TestSyntaxCheckLeavesNoTrace(t *testing.T) {
	h := start(t)
	for _, script := range []string{
		"begin work; create table n (a int); select * from n; rollback -- the end",
		"begin; create function f() returns int begin atomic return 1; end; select f(); abort; start transaction; end",
		"begin|set transaction isolation level repeatable read; savepoint s; show transaction_isolation",
		"begin|select 1/0|rollback; select 1",
		"begin; select 1 as " + strings.Repeat("long", 20) + "; commit",
	} {
		require.ElementsMatch(t, heard(t, directURL("postgres"), script), heard(t, h.url("postgres"), script), script)
	}
}

func TestQueryStringThatChangesItsOwnEncoding(t *testing.T) {
	h := start(t)
	fresh(t, h)
	answers := heard(t, h.url("postgres"), "begin; set client_encoding = latin1; insert into t values (1, 'é'); commit")
	require.Contains(t, answers, "0A000 this query string has changed how the rest of it is read at 0")
	require.Zero(t, h.direct(t, "select count(*) from t"))
}
