package verify_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/admin/verify"
	"mtm/internal/testutil/testsize"
)

// findings gives one line for each, with the nodes that it is on.
func (w *world) findings() (lines []string, r *verify.Result) {
	w.t.Helper()
	r, err := verify.Run(w.t.Context(), w.sources, verify.Options{Settle: 50 * time.Millisecond})
	require.NoError(w.t, err)
	for _, f := range r.Findings {
		var nodes []string
		for i, on := range f.On {
			if on != "" {
				nodes = append(nodes, r.Nodes[i])
			}
		}
		line := fmt.Sprintf("%s %s: %s", f.Kind, f.Name, cmp.Or(strings.Join(nodes, ""), f.Repair))
		if f.Warning {
			line += "?"
		}
		lines = append(lines, line)
	}
	return lines, r
}

// unindexed runs sql while the indexes of table t take no entries.
func unindexed(sql string) string {
	const ready = "UPDATE pg_index SET indisready = %t WHERE indrelid = 't'::regclass;"
	return fmt.Sprintf(ready+"%s;"+ready, false, sql, true)
}

const (
	byDay = `CREATE FUNCTION day_of(t timestamptz) RETURNS date LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN t::date; END';
		CREATE TABLE t (at timestamptz); CREATE INDEX i ON t (day_of(at));`
	hours   = "INSERT INTO t SELECT generate_series(timestamptz '2020-01-01 00:00Z', '2020-01-02 00:00Z', '10 min')"
	farEast = "SET LOCAL TimeZone = 'Pacific/Kiritimati';"
	ids     = "CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t SELECT FROM generate_series(1, 5);"
	modes   = "CREATE SCHEMA mtm; CREATE TABLE mtm.sequences AS SELECT 't_id_seq'::regclass::oid AS seqid, "

	manyIndexes = `CREATE TYPE e AS ENUM ('x', 'y'); CREATE DOMAIN d AS e; CREATE TYPE c AS (a int, b text);
		CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY (INCREMENT -1), v varchar(9), b char(4), d d, c c, a int[], f float8, r regclass, "k0" bool, places cidr, n int)
			PARTITION BY HASH (id);
		CREATE TABLE "t 0" PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 0); CREATE TABLE t1 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 1);
		CREATE TABLE gone (); INSERT INTO t (v, b, d, c, a, f, r, k0, places)
			SELECT g, g % 7, 'x', ROW(g % 3, NULL)::c, ARRAY[g % 5, NULL], 'NaN', 'gone', g > 9, '10/8' FROM generate_series(1, 50) g; DROP TABLE gone;
		CREATE UNIQUE INDEX ON t (id DESC, b) INCLUDE (f); CREATE UNIQUE INDEX ON t1 (n); CREATE INDEX ON t1 (v COLLATE "POSIX" text_pattern_ops);
		CREATE INDEX ON t1 (d, c, a, f, r, k0, places); CREATE INDEX ON t1 USING hash (lower(v)) WHERE v LIKE '1%'; CREATE INDEX ON t1 USING gin (a);
		CREATE INDEX ON t1 (c record_image_ops); CREATE INDEX ON t1 ((1), (t1 IS NULL));
		CREATE TABLE whole AS SELECT 1 AS n; CREATE INDEX ON whole ((whole))`
)

var findingCases = []struct {
	name       string
	all, a, bc string   // run on these nodes
	want       []string // a warning ends with "?"
	repairable bool     // by the statement at the end of the finding
}{
	{name: "healthy", all: manyIndexes},
	{name: "healthy with amcheck", all: manyIndexes + "; CREATE EXTENSION amcheck"},
	{
		name: "missing entry", all: ids + `CREATE INDEX i ON t USING hash ((id::text COLLATE "POSIX")) WHERE id % 2 = 0`,
		a: unindexed("INSERT INTO t VALUES (0)"), bc: "INSERT INTO t VALUES (0)", want: []string{"index public.i: a", "index public.t_pkey: a"}, repairable: true,
	},
	{
		name: "missing NULL", all: "CREATE EXTENSION amcheck; CREATE TABLE t (n int); CREATE INDEX i ON t (n);" + unindexed("INSERT INTO t VALUES (NULL)"),
		want: []string{"index public.i: abc"}, repairable: true,
	},
	{name: "duplicate", all: ids + unindexed("INSERT INTO t VALUES (1)"), want: []string{"duplicate keys public.t_pkey: abc"}},
	{name: "other zone on one node", all: byDay, a: farEast + hours, bc: hours, want: []string{"index public.i: a"}, repairable: true},
	{
		name: "GIN and GiST", all: byDay + "DROP INDEX i; CREATE INDEX j ON t USING gin ((ARRAY[day_of(at)])); CREATE INDEX k ON t USING gist (daterange(day_of(at), NULL))",
		a: farEast + hours, bc: hours, want: []string{"index public.j: a", "index public.k: a"},
	},
	{
		name: "no equality", all: `CREATE FUNCTION words(text) RETURNS tsvector IMMUTABLE RETURN to_tsvector($1); CREATE TABLE t AS SELECT 'cats' AS s;
			CREATE INDEX i ON t USING gin (words(s)); CREATE INDEX ON t USING gin (to_tsvector('english', s))`, want: []string{"not checked public.i: abc?"},
	},
	{name: "other zone on all nodes", all: byDay + farEast + hours, want: []string{"index public.i: abc?"}},
	{name: "zone of the owner", all: byDay + farEast + hours + "; ALTER TABLE t OWNER TO eastern"},
	{
		name: "replaced function", all: byDay + hours + "; CREATE OR REPLACE FUNCTION day_of(t timestamptz) RETURNS date LANGUAGE plpgsql IMMUTABLE AS $$BEGIN RETURN 'epoch'; END$$",
		want: []string{"index public.i: abc"}, repairable: true,
	},
	{
		name: "partition", all: `CREATE FUNCTION f(int) RETURNS int IMMUTABLE RETURN $1; CREATE TABLE t (n int) PARTITION BY LIST (f(n));
			CREATE TABLE p PARTITION OF t FOR VALUES IN (1); INSERT INTO t VALUES (1); CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE RETURN -$1`,
		want: []string{"partition public.p: abc"},
	},
	{name: "OIDs", all: "CREATE TABLE t (r regclass) PARTITION BY HASH (r)", want: []string{"definition partition key of table public.t: abc?"}},
	{name: "columns", a: "CREATE TABLE t (x int, y int)", bc: "CREATE TABLE t (y int, x int)", want: []string{"column order public.t: abc"}},
	{name: "next id taken", all: ids, a: "SELECT setval('t_id_seq', 2)", want: []string{"sequence public.t_id_seq of public.t.id: a"}, repairable: true},
	{name: "own ids", all: ids + "INSERT INTO t VALUES (100)", want: []string{"sequence public.t_id_seq of public.t.id: abc?"}, repairable: true},
	{name: "sentinel", all: ids + "INSERT INTO t VALUES (2147483647)"},
	{
		name: "numbers for each year", all: ids + "ALTER TABLE t ADD year int DEFAULT 1, DROP CONSTRAINT t_pkey, ADD UNIQUE (year, id); SELECT setval('t_id_seq', 2)",
		want: []string{"sequence public.t_id_seq of public.t.id: abc?"},
	},
	{name: "follower", all: ids + modes + "'dense' AS mode", bc: "ALTER SEQUENCE t_id_seq RESTART", want: []string{"sequence public.t_id_seq of public.t.id: bc"}},
	{name: "other class", all: ids + modes + "'step' AS mode; ALTER SEQUENCE t_id_seq INCREMENT 16; INSERT INTO t VALUES (100)"},
}

func TestFindings(t *testing.T) {
	testsize.Long(t)
	shared := newWorld(t)
	shared.on("a", "CREATE ROLE eastern; ALTER ROLE eastern SET TimeZone = 'Pacific/Kiritimati'")
	for _, c := range findingCases {
		t.Run(c.name, func(t *testing.T) {
			w := &world{t: t, sources: shared.sources, dbs: shared.dbs}
			w.on("abc", "DROP SCHEMA IF EXISTS public, mtm CASCADE; CREATE SCHEMA public;"+c.all)
			w.on("a", c.a)
			w.on("bc", c.bc)
			lines, r := w.findings()
			require.Equal(t, c.want, lines)
			require.Equal(t, !slices.ContainsFunc(lines, func(line string) bool { return !strings.HasSuffix(line, "?") }), r.Equal, "%+v", r)
			if c.repairable {
				for _, f := range r.Findings {
					_, sql, _ := strings.Cut(f.Repair, ": ")
					w.on("abc", sql)
				}
				lines, _ = w.findings()
				require.Empty(t, lines)
			}
		})
	}
	t.Run("a zone whose abbreviation is another's", func(t *testing.T) {
		w := &world{t: t, sources: shared.sources, dbs: shared.dbs}
		w.on("abc", `DROP SCHEMA IF EXISTS public, mtm CASCADE; CREATE SCHEMA public; ALTER ROLE ALL SET TimeZone = 'Asia/Manila'; ALTER ROLE ALL SET DateStyle = 'SQL, DMY';
			CREATE TABLE t (at timestamptz, k int) PARTITION BY RANGE (at); CREATE TABLE p PARTITION OF t FOR VALUES FROM ('2020-01-01') TO (MAXVALUE);
			CREATE UNIQUE INDEX ON p (k) WHERE at < '2020-01-01'; INSERT INTO t VALUES ('2020-01-01', 1), ('2020-01-01', 1)`)
		defer w.on("abc", "ALTER ROLE ALL RESET ALL")
		lines, _ := w.findings()
		require.Empty(t, lines)
	})
}
