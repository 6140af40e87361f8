package statement

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// describeRowLocks is "schema.name=reference:strength" for each table, then "partial" and "hidden" if they apply.
func describeRowLocks(s *Statement) string {
	var parts []string
	if s.Select != nil {
		for _, t := range s.Select.Tables {
			parts = append(parts, fmt.Sprintf("%s.%s=%s:%d", t.Schema, t.Name, t.Reference, t.Strength))
		}
		if s.Select.Partial {
			parts = append(parts, "partial")
		}
	}
	if s.Body.Effects&LocksRows != 0 {
		parts = append(parts, "hidden")
	}
	return strings.Join(parts, " ")
}

var rowLockTexts = []struct{ text, want string }{
	{`SELECT FROM a FOR UPDATE`, `.a=a:4`},
	{`select * from ONLY S."B c" for no key update nowait`, `s.B c=S."B c":3`},
	{`SELECT a.from, 1 AS for, x IS DISTINCT FROM y, extract(day FROM d) FROM a FOR SHARE`, `.a=a:2`},
	{`SELECT 1 FROM a x, b AS "Y" (c, d) JOIN c ON f(1, 2) = ARRAY[1, 2] LEFT JOIN Ünï USING (i, j) FOR KEY SHARE`, `.a=x:1 .b="Y":1 .c=c:1 .Ünï=Ünï:1`},
	{`SELECT 1 FROM ((a JOIN b ON true) JOIN c ON true) ORDER BY 1, 2 FOR SHARE OF a, c FOR UPDATE OF C LIMIT 1`, `.a=a:2 .c=c:4`},
	{`WITH q AS (SELECT 1), r (n) AS MATERIALIZED (SELECT 2) SELECT 1 FROM q, r, s.q FOR UPDATE`, `s.q=s.q:4`},
	{`SELECT 1 FROM a, LATERAL unnest(a.b) u, (VALUES (1)) v, ROWS FROM (f()) w FOR UPDATE`, `.a=a:4`},
	{`SELECT 1 FROM a, (SELECT 1 FROM b) s FOR UPDATE`, `.a=a:4 partial`},
	{`SELECT 1 FROM a, (SELECT 1 FROM b) s FOR UPDATE OF a`, `.a=a:4`},
	{`SELECT 1 FROM (a JOIN b ON true) j FOR UPDATE`, `partial`},
	{`SELECT 1 FROM a WHERE i IN (SELECT i FROM b FOR SHARE) FOR UPDATE`, `.a=a:4 hidden`},
	{`(SELECT 1 FROM a FOR UPDATE)`, `hidden`},
	{`TABLE a FOR UPDATE`, `hidden`},
	{`SELECT 1 FROM a UNION SELECT 1 FROM b FOR UPDATE`, `hidden`},
	{`INSERT INTO b SELECT 1 FROM a FOR UPDATE`, `hidden`},
	{`WITH i AS (INSERT INTO b DEFAULT VALUES) SELECT 1 FROM a FOR UPDATE`, `hidden`},
	{`EXPLAIN ANALYZE SELECT 1 FROM a FOR UPDATE`, `hidden`},
	{`DECLARE c CURSOR FOR SELECT 1 FROM a FOR UPDATE`, `hidden`},
	{`PREPARE p AS SELECT 1 FROM a FOR UPDATE`, `hidden`},
	{`DO 'BEGIN PERFORM FROM a FOR KEY SHARE; END'`, `hidden`},
	{`UPDATE job SET n = 1 WHERE i = (SELECT i FROM job LIMIT 1 FOR UPDATE SKIP LOCKED)`, ``},
	{`WITH j AS (SELECT i FROM job FOR UPDATE OF job SKIP LOCKED) DELETE FROM ONLY s.job USING j`, ``},
	{`UPDATE job SET n = 1 WHERE i = (SELECT i FROM job FOR UPDATE)`, `hidden`},
	{`UPDATE job SET n = 1 WHERE i = (SELECT i FROM guard FOR UPDATE SKIP LOCKED)`, `hidden`},
	{`SELECT substring(a FROM 1 FOR 2), 'for update' FROM a`, ``},
}

func TestRowLocksOfAStatement(t *testing.T) {
	for _, tc := range rowLockTexts {
		stmts, ok := Split(tc.text)
		require.True(t, ok, tc.text)
		require.Equal(t, tc.want, describeRowLocks(stmts[0]), tc.text)
	}
}

// A statement with a locking clause keeps its own names and positions in the cache.
func TestLockingSelectsAreNotFolded(t *testing.T) {
	cache := NewCache(1 << 20)
	for _, table := range []string{"t1", "t22"} {
		stmts, _ := cache.Split("SELECT FROM " + table + " FOR UPDATE")
		require.Equal(t, table, stmts[0].Select.Tables[0].Name)
	}
}

func TestNamesInLockingStatements(t *testing.T) {
	for source, want := range map[string][]string{
		"PERFORM FROM Acc2 FOR SHARE; DELETE FROM other": {"acc", "for", "from", "perform", "share"},
		"EXECUTE 'SELECT FROM ' || t || ' FOR UPDATE'":   {AnyTable},
		"DELETE FROM other":                              nil,
	} {
		require.Equal(t, want, ReadCode(source).Locked, source)
	}
}

func FuzzRowLocks(f *testing.F) {
	for _, tc := range rowLockTexts {
		f.Add(tc.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		stmts, _ := Split(text)
		for _, s := range stmts {
			if s.Select != nil {
				require.True(t, strings.EqualFold(text[s.Select.ListEnd:s.Select.ListEnd+4], "from"))
			}
		}
	})
}

func TestQueryOfAStatement(t *testing.T) {
	uses := func(names ...string) []string {
		for i := range names {
			names[i] = QueryName(names[i])
		}
		return names
	}
	for sql, want := range map[string]*Query{
		"select from t for update":                                                                  {Clauses: Clauses{ForUpdate, false}, Uses: uses("t")},
		"select from t for share skip locked":                                                       {Clauses: Clauses{ForShare, true}, Uses: uses("t")},
		"select from a, b for update of x, y for key share of b nowait":                             {Clauses: Clauses{ForKeyShare, true}, Uses: uses("a", "b")},
		`select v, w from s."A b" x, (only c join (table d) e on f(g, h)), i where j order by k, l`: {Uses: uses("a b", "c", "d", "i")},
		"update u set v = 1, w = 2 from a returning x, y":                                           {Uses: uses("a", "u")},
		"insert into a (v, w) select 1, 2":                                                          {Uses: uses("a")},
		"create table x as select from t for no key update":                                         {Clauses: Clauses{ForNoKeyUpdate, false}, Uses: uses("t", "x")},
		"prepare p1 as select from t for update":                                                    {Clauses: Clauses{ForUpdate, false}, Uses: uses("t"), Stored: QueryName("p1")},
		"declare c cursor for select from v":                                                        {Uses: uses("v"), Stored: QueryName("c")},
		"create or replace temp view s.v as table t":                                                {Uses: uses("t"), Stored: QueryName("v")},
		"alter view s.a rename to b":                                                                {Uses: uses("a"), Stored: QueryName("b")},
		"fetch 2 from c":                                                                            {Uses: uses("c")},
		"execute p(1)":                                                                              {Uses: uses("p"), Executes: "p"},
		"select 1":                                                                                  nil,
		"select substring('a' for 2)":                                                               nil,
		"explain select from t for update":                                                          nil,
		"create policy p on t for update using (true)":                                              nil,
		"prepare transaction 'x'":                                                                   nil,
		"call p()":                                                                                  nil,
	} {
		found, ok := Split(sql)
		require.True(t, ok)
		require.Equal(t, want, found[0].Query, sql)
	}
}
