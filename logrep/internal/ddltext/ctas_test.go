package ddltext

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWithoutRows(t *testing.T) {
	for in, want := range map[string]string{
		"create table a as select 1":                            "create table a as select 1 WITH NO DATA",
		"CREATE UNLOGGED TABLE a AS TABLE b WITH DATA":          "CREATE UNLOGGED TABLE a AS TABLE b  WITH NO DATA",
		"CREATE TABLE a AS SELECT 1 -- x":                       "CREATE TABLE a AS SELECT 1 WITH NO DATA",
		"CREATE TABLE a (b int GENERATED ALWAYS AS (1) STORED)": "",
		"CREATE TEMP TABLE a AS SELECT 1":                       "",
		"CREATE VIEW a AS SELECT 1":                             "",
		"CREATE MATERIALIZED VIEW a AS SELECT 1 WITH DATA;":     "CREATE MATERIALIZED VIEW a AS SELECT 1  WITH NO DATA",
		"refresh materialized view concurrently a.b with data":  "refresh materialized view              a.b  WITH NO DATA",
		"CREATE TABLE a PARTITION OF b FOR VALUES IN (1)":       "",
		"SELECT 1":                                         "",
		"SELECT (SELECT 1 AS into_) FROM a":                "",
		"SELECT 1 INTO a; SELECT 2":                        "",
		"SELECT 1 AS x INTO UNLOGGED TABLE \"A\".b FROM c": "CREATE UNLOGGED TABLE \"A\".b AS SELECT 1 AS x  FROM c WITH NO DATA",
		"'unterminated":                                    "",
		"":                                                 "",
	} {
		got, ok := WithoutRows(in, false)
		require.Equal(t, want != "", ok, in)
		if ok {
			require.Equal(t, want, got)
		}
	}
	for in, nothing := range map[string]bool{
		"ALTER TABLE ONLY a.b /* x */ ATTACH PARTITION c DEFAULT": true, `ALTER TABLE "attach" ADD attach int`: false, "ALTER TABLE a DETACH PARTITION b": false,
	} {
		got, ok := WithoutRows(in, false)
		require.False(t, ok)
		require.Equal(t, nothing, got == "", in)
	}
	for in, want := range map[string]string{ // where a backslash is an escape
		`CREATE TABLE a AS SELECT 'it\'s', 'x\\' AS "a\\b", $$\$$`: `CREATE TABLE a AS SELECT 'it\'s', 'x\\' AS "a\\b", $$\$$ WITH NO DATA`,
		`CREATE TABLE a AS SELECT 'it\'s' AS x;`:                   `CREATE TABLE a AS SELECT 'it\'s' AS x WITH NO DATA`,
		`CREATE TABLE a AS SELECT 'a\'--b' WITH DATA`:              `CREATE TABLE a AS SELECT 'a\'--b'  WITH NO DATA`,
		`SELECT 'a\'--b' AS x INTO t; -- c`:                        `CREATE TABLE t AS SELECT 'a\'--b' AS x  WITH NO DATA`,
	} {
		got, ok := WithoutRows(in, true)
		require.True(t, ok, in)
		require.Equal(t, want, got)
	}
}
