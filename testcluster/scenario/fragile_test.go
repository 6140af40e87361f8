package scenario

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

const xmlTypes = "CREATE DOMAIN page AS xml; CREATE TYPE leaf AS (title text, body page); CREATE TYPE leaves AS RANGE (subtype = leaf)"

// xmlTables has xml that loses a newline whenever it is printed, in every place from which values travel.
const xmlTables = `CREATE FUNCTION blank(n int) RETURNS xml IMMUTABLE RETURN XMLPARSE(DOCUMENT '<?xml version="1.0"?>' || repeat(chr(10), n) || E'<a b="\t\\"/>');
	CREATE FUNCTION zoned(n int) RETURNS xml IMMUTABLE LANGUAGE plpgsql SET search_path FROM CURRENT AS 'BEGIN RETURN blank(n); END';
	CREATE TABLE docs (id int PRIMARY KEY, note text, "Bo,dy" xml, book leaf[], span leaves_multirange,
		made xml GENERATED ALWAYS AS (zoned(id % 4)) STORED, bound page[] GENERATED ALWAYS AS (ARRAY[zoned(id % 4)::page]) STORED);
	INSERT INTO docs SELECT g, E'\n\n', blank(g % 4), ARRAY[l, l], leaves_multirange(leaves(l, NULL))
		FROM generate_series(1, 60) g, LATERAL (SELECT (E'\n', blank(g % 5))::leaf) x (l);
	UPDATE docs SET "Bo,dy" = blank(7) WHERE id < 9;
	ALTER TABLE docs ADD added page DEFAULT blank(3), ADD nested leaf DEFAULT ('', E'\n<a/>'), ADD words tsquery DEFAULT 'a & (b & c)';
	CREATE TABLE copies AS TABLE docs; CREATE MATERIALIZED VIEW shown AS TABLE docs; DELETE FROM copies WHERE id < 4;
	UPDATE copies SET added = blank(0) WHERE id < 9`

func requireSameXML(t *testing.T, c *testcluster.Cluster, schema string) {
	t.Helper()
	for _, table := range []string{"docs", "copies", "shown"} {
		query := `SELECT array_agg(concat(d, "Bo,dy"::text, (book[2]).body::text, (lower(span)).body::text, made::text, bound[1]::text, added::text,
			(nested).body::text, tsquerysend(words)) ORDER BY id) FROM ` + schema + "." + table + " d"
		for _, n := range c.Nodes() {
			require.Equal(t, one[[]string](t, c.Node(1).Connect(), query), one[[]string](t, n.Connect(), query), table)
		}
	}
}

func fragileValues(t *testing.T, c *testcluster.Cluster) {
	execAll(t, c.Node(1).Connect(), "CREATE ROLE fragile LOGIN", "CREATE SCHEMA AUTHORIZATION fragile")
	db := connectAs(t, c.Node(1), "fragile", nil, nil)
	execAll(t, db, xmlTypes, xmlTables)
	requireSameXML(t, c, "fragile")

	execAll(t, db, "CREATE TYPE plain AS (n int)", "CREATE TABLE plains (p plain[])", "ALTER TYPE plain ADD ATTRIBUTE x xml",
		"INSERT INTO plains VALUES (ARRAY[(1, blank(0))::plain])", "CREATE TABLE texts AS SELECT blank(0)::text x", "ALTER TABLE texts ALTER x TYPE xml USING x::xml",
		"EXPLAIN ANALYZE CREATE TABLE explained AS SELECT blank(0) e")
	for _, n := range c.Nodes() {
		require.Equal(t, []string{"<?", "<?", "<?"}, one[[]string](t, n.Connect(),
			"SELECT ARRAY[left(p[1].x::text, 2), left(x::text, 2), left(e::text, 2)] FROM fragile.plains, fragile.texts, fragile.explained"))
	}

	const swapped = "box(circle(point(0, 0), -1))"
	execAll(t, db, "CREATE TYPE shape AS (n int)", "CREATE TABLE shapes (s shape, b box)", "INSERT INTO shapes VALUES (ROW(1))", "ALTER TYPE shape ADD ATTRIBUTE b box",
		"CREATE TABLE circles (r float8, b box GENERATED ALWAYS AS (box(circle(point(0, 0), r))) STORED)", "INSERT INTO circles VALUES (1)")
	for _, sql := range []string{
		"INSERT INTO shapes VALUES (ROW(1, " + swapped + "))",
		"UPDATE circles SET r = -1",
		"CREATE DOMAIN frame AS box; CREATE TABLE frames (f frame); INSERT INTO frames VALUES (" + swapped + ")",
		"CREATE TABLE computed AS SELECT " + swapped,
		"ALTER TABLE shapes ADD c box DEFAULT " + swapped,
		"DO $$BEGIN FOR i IN 1..200 LOOP BEGIN INSERT INTO shapes (b) VALUES (CASE i WHEN 77 THEN " + swapped + " ELSE '(1,1),(0,0)' END); " +
			"EXCEPTION WHEN unique_violation THEN END; END LOOP; END$$",
		"BEGIN; NOTIFY held; UPDATE shapes SET b = " + swapped + "; COMMIT",
		"BEGIN; UPDATE shapes SET b = " + swapped + "; PREPARE TRANSACTION 'fragile'",
	} {
		_, err := db.Exec(t.Context(), sql)
		require.ErrorContains(t, err, "cannot replicate a value of type box", sql)
		require.Equal(t, "0A000", sqlState(err))
	}
	execAll(t, db, "ALTER TYPE shape DROP ATTRIBUTE b, ADD ATTRIBUTE s text", "INSERT INTO shapes VALUES (ROW(1, 'no box'))")
	execSQL(t, db, "DROP SCHEMA fragile CASCADE")
}

func xmlIsRepairedAndCopied(t *testing.T, c *testcluster.Cluster) {
	runAsShop(t, c.Node(1), xmlTypes)
	runAsShop(t, c.Node(1), xmlTables)
	execSQL(t, writableDirectly(t, c.Node(3)), "DELETE FROM docs WHERE id < 30; DELETE FROM copies WHERE id < 30")
	repairing(t, c, 0, "repair")
	requireSameXML(t, c, "public")
	operate(t, c, "reinit", "3", "--yes")
	requireSameXML(t, c, "public")
	repairing(t, c, 0, "verify")
}
