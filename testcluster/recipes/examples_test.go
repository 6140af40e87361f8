package recipes

import (
	"errors"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/pg/sqltoken"
	"mtm/testcluster"
)

// sqlPages are the pages whose sql blocks are run. Each page has a database of its own, in which its blocks run from top to bottom.
var sqlPages = strings.Fields(`applications change-feeds databases ddl functions locks one-writer retries roles sequences sessions
	sql-functions tables transactions`)

// Three comments in a block have a meaning:
//
//	-- on node 2        on a line of its own: the next statements run in the page's session on that node. A block begins on node 1.
//	-- returns a | b, c | d      after a statement: its rows, with NULL for a null value
//	-- fails with 40001          after a statement: its SQLSTATE. Any other statement must succeed.
var (
	sqlBlock  = regexp.MustCompile("(?ms)^```sql\n(.*?)^```")
	nodeLine  = regexp.MustCompile(`(?m)^-- on node (\d)\b`)
	returns   = regexp.MustCompile(`^;\s*-- returns (.*)`)
	failsWith = regexp.MustCompile(`^;\s*-- fails with (\w{5})`)
)

// example is one statement of a block.
type example struct {
	node       int
	sql        string
	rows, code []string // the matches of returns and failsWith, or nil
}

func examplesOf(t *testing.T, block string) (all []example) {
	text, ok := sqltoken.Lex(block)
	require.True(t, ok, "PostgreSQL cannot read this block:\n%s", block)
	for statement := range text.Statements() {
		start, end := statement.Tokens[0].Start, statement.Tokens[len(statement.Tokens)-1].End
		e := example{node: 1, sql: block[start:end], rows: returns.FindStringSubmatch(block[end:]), code: failsWith.FindStringSubmatch(block[end:])}
		if before := nodeLine.FindAllStringSubmatch(block[:start], -1); before != nil {
			e.node, _ = strconv.Atoi(before[len(before)-1][1])
		}
		all = append(all, e)
	}
	return all
}

func (e example) run(t *testing.T, session *pgx.Conn) {
	results, err := session.PgConn().Exec(t.Context(), e.sql).ReadAll()
	if e.code != nil {
		failure, failed := errors.AsType[*pgconn.PgError](err)
		require.True(t, failed, "%s\nmust fail, but: %v", e.sql, err)
		require.Equal(t, e.code[1], failure.Code, "%s\n%v", e.sql, err)
		return
	}
	require.NoError(t, err, e.sql)
	if e.rows != nil {
		require.Equal(t, strings.TrimSpace(e.rows[1]), printed(results[0].Rows), e.sql)
	}
}

func printed(rows [][][]byte) string {
	if len(rows) == 0 {
		return "no row"
	}
	var lines []string
	for _, row := range rows {
		var values []string
		for _, value := range row {
			if value == nil {
				value = []byte("NULL")
			}
			values = append(values, string(value))
		}
		lines = append(lines, strings.Join(values, " | "))
	}
	return strings.Join(lines, ", ")
}

func TestSQLExamples(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, AllDatabases: true})
	for _, page := range sqlPages {
		t.Run(page, func(t *testing.T) {
			text, err := os.ReadFile("../../docs/" + page + ".md")
			require.NoError(t, err)
			blocks := sqlBlock.FindAllStringSubmatch(string(text), -1)
			require.NotEmpty(t, blocks, "a page about SQL has an example")
			database := strings.ReplaceAll(page, "-", "_") + "_page"
			_, err = c.For(t).Node(1).Connect().Exec(t.Context(), "CREATE DATABASE "+database)
			require.NoError(t, err)
			sessions := map[int]*pgx.Conn{}
			for _, block := range blocks {
				for _, e := range examplesOf(t, block[1]) {
					if sessions[e.node] == nil {
						sessions[e.node] = c.For(t).In(database).Node(e.node).Connect()
					}
					e.run(t, sessions[e.node])
				}
			}
		})
	}
}
