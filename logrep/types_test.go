package logrep_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

// survivors are expressions by type, separated by " ; ". Their values must print alike on all nodes.
var survivors = map[string]string{
	"bool": "true ; false", "bytea": `'' ; '\x00ff5c27'`, "char": `0 ; 92 ; -56 ; -128 ; '"'`, "name": "repeat('é', 40) ; ''",
	"int2": "-32768", "int4": "-2147483648", "int8": "-9223372036854775808", "oid": "4294967295", "tid": "'(4294967295,65535)'",
	"xid": "'4294967295'", "xid8": "'18446744073709551615'", "cid": "'4294967295'", "pg_lsn": "'FFFFFFFF/FFFFFFFF'",
	"int2vector": "'' ; '-32768 1'", "oidvector": "'' ; '4294967295 0'", "uuid": "'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'",
	"text": `'' ; 'NULL' ; E'\n\n"\n\\N\t{(,;' ; '\.'`, "varchar": "'a  '", "bpchar": "'a  ' ; ''", "refcursor": "' c'",
	"float4":  "'-0' ; 'NaN' ; '1e-45' ; '3.4028235e38' ; '-Infinity' ; '7.038531e-26'",
	"float8":  "'-0' ; '-NaN' ; '4.9e-324' ; '2.2250738585072011e-308' ; '1.7976931348623157e308' ; 0.1::float8 + 0.2",
	"numeric": "'NaN' ; '-Infinity' ; '1.500' ; '1e-300' ; '-0.00'", "money": "'-92233720368547758.08' ; '92233720368547758.07'",
	"date": "'4714-11-24 BC' ; '5874897-12-31' ; 'infinity'", "time": "'24:00' ; '23:59:59.999999'", "timetz": "'24:00-15:59:59' ; '00:00+15:59:59'",
	"timestamp": "'294276-12-31 23:59:59.999999' ; '-infinity'", "timestamptz": "'4714-11-24 00:00+00 BC' ; '1800-01-01 Europe/Amsterdam'",
	"interval": "'-1 mon 1 day -1 us' ; '2147483647 months 2147483647 days 9223372036854775806 us' ; '-2147483648 months' ; '25 hours'",
	"point":    "'(-0,NaN)' ; '(1e-320,Infinity)'", "lseg": "'[(1,1),(1,1)]'", "path": "'[(0,0)]' ; '((0,0),(1,1e-300))'",
	"box": "'(0,1),(1,0)' ; '(NaN,0),(0,NaN)'", "polygon": "polygon(circle '<(0,0),1>') ; '((0,NaN))'", "circle": "'<(0,0),NaN>' ; '<(0,0),-0>'",
	"line": "line(point(0, 0), point(1e-300, 1)) ; line(point(0, 0), point(1e7, 1)) ; '{NaN,NaN,NaN}'",
	"inet": "'::ffff:1.2.3.4' ; '::1.2.3.4/100' ; '10.1.2.3/8'", "cidr": "'::/0' ; '0:0:1::/48' ; '10/8'",
	"macaddr": "'08:00:2b:01:02:03'", "macaddr8": "'08:00:2b:01:02:03'", "bit": "B'' ; B'101'", "varbit": "B'' ; B'000000001'",
	"json": `E' {"a" :\t1, "a": "\\u0000"}\n' ; E'\n\n1'`, "jsonb": `'[1e40, -0, 1.10, "\n"]' ; 'null'`,
	"jsonpath": `'$.a + (1 + 2)' ; '(-1).a' ; '($ > 1).type()' ; 'strict $.**{2 to last}."a\u0001"[last]' ; '$ ? (@ like_regex "a\\b" flag "qi")'`,
	"tsvector": `'' ; array_to_tsvector(ARRAY['a b', 'c\', '''']) ; 'a:16383'::tsvector || 'a:16383A b:5'`,
	"tsquery":  `'a & (b & c)' ; 'a <-> (b <-> c)' ; '!!a:*AB <0> b' ; '!(a | (b | !!c:*D)) & (''d''''\\\\é'' & (e <300> f <-> g & h))' ; tsquery_phrase('a', 'b', 16384) ; ''`,
	"xml": `'' ; E'\n' ; E'\n\n' ; E'\n<a/>' ; E'\n\n\n<a b="\\">,;(){}</a>\n' ; E'\r\n\n<a/>' ; E'<?xml version="1.0"?>\n\n<a/>' ; ` +
		`E'<?xml version="1.0" encoding="LATIN1"?>\n\n\n<a>é</a>' ; E'<?xml version=''1.0'' standalone=''yes''?>\n\n<a/>' ; E'<?xml version="1.1"?>\n\n<a/>' ; ` +
		`E'<?xml   version = ''1.0''   ?>\n<a/>' ; XMLPARSE(DOCUMENT E'\n\n<!DOCTYPE a [<!ENTITY e "x">]><a>&e;</a>') ; E'\n\ntext<a/><b/>' ; 'NULL' ; (xpath('/a/text()', E'<a>\n\nx</a>'))[1]`,
	"aclitem": "makeaclitem(0, 10, 'SELECT', false)", "pg_snapshot": "'10:20:10,10,14'", "txid_snapshot": "'10:20:'",
	"regclass": "0 ; 'pg_class'", "regcollation": `'"C"'`, "regconfig": "'english'", "regdictionary": "'simple'", "regnamespace": "'public'",
	"regoper": "0 ; '||/'", "regoperator": "'+(int,int)'", "regproc": "0 ; 'now' ; 16000", "regprocedure": "'abs(int)'", "regrole": "10",
	"regtype":   `'bpchar' ; '"bit"' ; '"char"' ; '"any"'`,
	"int4range": "'empty' ; '(,)'", "int8range": "'(1,5]'", "numrange": "'[NaN,NaN]' ; '[1.0,1.00]'", "daterange": "'[-infinity,infinity]'",
	"tsrange": "'(0044-03-15 BC,)'", "tstzrange": "'[2020-01-01 00:00+05:30,infinity)'",
	"int4multirange": "'{}' ; '{[1,3),[7,9)}'", "int8multirange": "'{(,)}'", "nummultirange": "'{[1.0,1.00],(2,NaN]}'",
	"datemultirange": "'{[-infinity,2000-01-01]}'", "tsmultirange": "'{(,2000-01-01)}'", "tstzmultirange": "'{(2000-01-01,)}'",
}

// survivorsOf19 are those of the types that PostgreSQL 19 has added.
var survivorsOf19 = map[string]string{"oid8": "'18446744073709551615'", "regdatabase": "0 ; 'template1'"}

// withoutInput are the types whose input function rejects every text. Only catalogs and indexes have their values.
var withoutInput = []string{"gtsvector", "pg_brin_bloom_summary", "pg_brin_minmax_multi_summary", "pg_dependencies", "pg_mcv_list", "pg_ndistinct", "pg_node_tree"}

// casualties are values whose text gives no value, or another one.
var casualties = map[string]string{
	"xml":      `xmlelement(name a, E'\x01') ; xmlconcat('<a/>', XMLPARSE(DOCUMENT '<!DOCTYPE a><a/>')) ; xmlroot('<a/>', version '1.0"?><?xml version="1.0')`,
	"box":      "box '(1,1),(0,0)' # box '(2,2),(1.0000001,1.0000001)' ; box(circle(point(0, 0), -1))",
	"circle":   "circle(point(0, 0), -1)",
	"interval": "interval '-9223372036854775807 us' - interval '1 us'",
	"timetz":   "timetz '12:00+00' AT TIME ZONE 'UTC+100' ; timetz '12:00+00' AT TIME ZONE interval '20 hours'",
	"tsquery":  "to_tsquery('english', 'a <-> cat <16384> the <16384> dog')",
	"jsonpath": "'(exists($)).type()'",
	"regproc":  "'abs(int)'::regprocedure",
	"regoper":  "'+(int,int)'::regoperator",
	"aclitem":  "makeaclitem(99999, 10, 'SELECT', true)",
}

// nestedSQL makes table t_TYPE, whose columns have the type by itself and within others, and the function that makes its row of a value.
const nestedSQL = `CREATE DOMAIN d_# AS pg_catalog."#"; CREATE TYPE c_# AS (gone int, s text, v d_#, a d_#[]); ALTER TYPE c_# DROP ATTRIBUTE gone;
	CREATE TABLE t_# (n int, plain pg_catalog."#", list d_#[], one c_#, many c_#[]); ALTER TABLE t_# REPLICA IDENTITY FULL;
	CREATE FUNCTION row_#(n int, v d_#) RETURNS t_# LANGUAGE sql RETURN (SELECT (n, v, a, c, ARRAY[c, NULL, ROW(NULL, NULL, NULL)::c_#, c])::t_#
		FROM array_fill(v, '{2,2}', '{0,-3}') a, LATERAL (SELECT ROW(E'\n"\n', v, ARRAY[NULL, v])::c_#) x (c))`

func samples(typ, list string) (values []string) {
	for value := range strings.SplitSeq(list, " ; ") {
		values = append(values, fmt.Sprintf(`CAST(%s AS pg_catalog."%s")`, value, typ))
	}
	return values
}

func TestEveryBuiltInTypeSurvives(t *testing.T) {
	var setup, tables []string
	var steps [5][]string
	survivors := maps.Clone(survivors)
	if pgtest.ServerA.Exec("postgres", "SELECT NULL::oid8") == nil {
		maps.Copy(survivors, survivorsOf19)
	}
	for typ, list := range survivors {
		setup, tables = append(setup, strings.ReplaceAll(nestedSQL, "#", typ)), append(tables, "t_"+typ)
		insert := "INSERT INTO t_# SELECT r.* FROM (VALUES (" + strings.Join(samples(typ, list), "), (") + ")) s (v), generate_series(%s) n, row_#(n, v) r"
		for i, sql := range []string{
			strings.Replace(insert, "%s", "1, 1", 1), strings.Replace(insert, "%s", "2, 51", 1), // by INSERT, and by COPY
			"UPDATE t_# SET (plain, list, one, many) = (NULL, NULL, NULL, NULL), n = 0 WHERE n = 2",
			"UPDATE t_# SET (n, plain, list, one, many) = (SELECT * FROM row_#(-1, " + samples(typ, list)[len(samples(typ, list))-1] + ")) WHERE n = 0",
			"DELETE FROM t_# WHERE n > 3",
		} {
			steps[i] = append(steps[i], strings.ReplaceAll(sql, "#", typ))
		}
	}
	p := newPair(t, strings.Join(setup, "; "))
	var known []string
	for _, typ := range slices.Concat(slices.Collect(maps.Keys(survivors)), withoutInput) {
		known = append(known, "|"+typ)
	}
	require.ElementsMatch(t, known, p.A.Rows(`SELECT typname FROM pg_type t WHERE typnamespace = 'pg_catalog'::regnamespace AND typtype NOT IN ('p', 'c')
		AND NOT EXISTS (SELECT FROM pg_type WHERE typarray = t.oid)`), "every built-in type needs samples")
	var all []pgtest.Captured
	for _, step := range steps {
		all = append(all, p.Commit(step...))
		require.Greater(t, p.Same(tables...), len(tables))
		p.sameUnprinted()
	}

	p.B.Exec("TRUNCATE " + strings.Join(tables, ", "))
	r, sink := p.Recovery()
	for i, c := range all {
		r.Apply(c.GID, uint64(i+1), c.Payload)
	}
	sink.Reach(uint64(len(all)))
	require.Greater(t, p.Same(tables...), len(tables))
	p.sameUnprinted()
}

// sameUnprinted compares what the output of xml and tsquery leaves out, in the tables of nestedSQL.
func (p *pair) sameUnprinted() {
	p.T.Helper()
	for typ, stored := range map[string]string{"xml": "v::text", "tsquery": "tsquerysend(v)::text"} {
		p.sameRows(fmt.Sprintf(`SELECT concat(n, ARRAY(SELECT %s FROM unnest(ARRAY[plain::d_%s, (one).v, (many[4]).a[2], list[0][-3], list[1][-2]]) v)) COLLATE "C"
			FROM t_%[2]s ORDER BY 1`, stored, typ))
	}
}

func (p *pair) sameRows(query string) []string {
	p.T.Helper()
	rows := p.A.Rows(query)
	require.Equal(p.T, rows, p.B.Rows(query))
	return rows
}

// Rows that print alike are told apart, and a change that does not show in print arrives.
func TestWhatIsNotPrintedArrives(t *testing.T) {
	const declared, long = `'<?xml version="1.0"?>'`, `'<a>' || (SELECT string_agg(md5(g::text), 'é') FROM generate_series(1, 300) g) || '</a>'`
	setup := `CREATE TABLE keyed (n int PRIMARY KEY, x xml, size int GENERATED ALWAYS AS (length(x::text)) STORED);
		CREATE TABLE keyless (n int, x xml); ALTER TABLE keyless OWNER TO weak, REPLICA IDENTITY FULL`
	bothWays(t, []string{weakRole, setup}, func(t *testing.T, p *pair, commit func(...string)) {
		for _, table := range []string{"keyed", "keyless"} {
			for _, sql := range []string{
				"INSERT INTO # (n, x) VALUES (1, (" + declared + " || '<a/>')::xml), (2, (" + declared + " || " + long + ")::xml), (3, (chr(10) || " + long + ")::xml)",
				"UPDATE # SET n = n + 10",
				"UPDATE # SET x = concat(x)::xml WHERE n < 13",
				`UPDATE # SET x = ('<?xml version=''1.0''  standalone="no"?>' || x::text)::xml`,
				"UPDATE # SET x = NULL WHERE n = 11",
			} {
				commit(strings.ReplaceAll(sql, "#", table))
				require.Len(t, p.sameRows("SELECT concat(t, x::text) FROM "+table+" t ORDER BY n"), 3, sql)
			}
		}
		commit("TRUNCATE keyless", "INSERT INTO keyless VALUES (1, '<a/>'), (1, ("+declared+" || '<a/>')::xml), (1, E'\n<a/>')")
		commit("DELETE FROM keyless WHERE x::text LIKE '<?%'")
		require.Equal(t, []string{"|4", "|5"}, p.sameRows("SELECT length(x::text) FROM keyless ORDER BY 1"))
	})
}

// refusalOf prepares a transaction on the origin, and returns capture's refusal of it.
func (p *pair) refusalOf(sql string) *mtm.Error {
	p.T.Helper()
	gid := p.GID()
	p.A.Exec("BEGIN; " + sql + "; " + gid.SQL("PREPARE TRANSACTION"))
	p.capture.Expect(gid)
	defer p.A.Exec(gid.SQL("ROLLBACK PREPARED"))
	select {
	case refused := <-p.Sink.Refusals:
		return refused.Err
	case <-p.Sink.Captures:
		require.Fail(p.T, "it was not refused", sql)
	}
	return nil
}

func TestOriginRefusesValuesThatDoNotSurvive(t *testing.T) {
	setup := []string{"CREATE TYPE zones AS RANGE (subtype = timetz); CREATE TABLE spans (r zones, m zones_multirange); CREATE TABLE boxes (b box[])"}
	for typ := range casualties {
		setup = append(setup, strings.ReplaceAll(nestedSQL, "#", typ))
	}
	p := newPair(t, strings.Join(setup, "; "))
	for typ, list := range casualties {
		for _, value := range samples(typ, list) {
			for _, column := range []string{"plain", "list", "one", "many"} {
				err := p.refusalOf(fmt.Sprintf("INSERT INTO t_%[1]s (%[2]s) SELECT %[2]s FROM row_%[1]s(1, %[3]s)", typ, column, value))
				require.Equal(t, mtm.CodeNotSupported, err.Code, "%v", err)
				require.Equal(t, fmt.Sprintf("cannot replicate a value of type %[1]s in column %[2]s of table public.t_%[1]s", typ, postgres.QuoteIdent(column)), err.Msg)
			}
		}
	}
	const zone, swapped = "timetz '12:00+00' AT TIME ZONE 'UTC+100'", "box(circle(point(0, 0), -1))"
	const many = "INSERT INTO boxes SELECT ARRAY[box(point(g, 1))] FROM generate_series(1, 60000) g"
	for _, sql := range []string{
		"INSERT INTO spans (r) VALUES (zones(NULL, " + zone + "))",
		"INSERT INTO spans (m) VALUES (zones_multirange(zones('01:00+00', '02:00+00'), zones(" + zone + ", NULL)))",
		"INSERT INTO t_box (n) VALUES (1); UPDATE t_box SET plain = " + swapped,
		"INSERT INTO boxes VALUES (ARRAY[NULL, box '(0,0),(1,1)', " + swapped + "]); " + many,
	} {
		require.Equal(t, mtm.CodeNotSupported, p.refusalOf(sql).Code, sql)
	}

	p.Commit("INSERT INTO spans VALUES (zones(NULL, '02:00+00'), '{}'), ('empty', zones_multirange(zones('01:00+00', '02:00+00'), zones('03:00+00', NULL)))",
		"SAVEPOINT s", "INSERT INTO boxes VALUES (ARRAY["+swapped+"])", many, "INSERT INTO boxes VALUES (ARRAY["+swapped+"])", "ROLLBACK TO s")
	require.Equal(t, 2, p.Same("spans", "boxes"))
}

// The text of a & (b & c) is read as another value, so that "=" does not find the row by it.
func TestKeyThatItsTextDoesNotEqual(t *testing.T) {
	p := newPair(t, "CREATE TABLE k (q tsquery PRIMARY KEY, v int); INSERT INTO k VALUES ('a & (b & c)', 1), ('a | (b | c)', 1)")
	p.Commit("UPDATE k SET v = 2", "DELETE FROM k WHERE q = 'a | (b | c)'")
	require.Equal(t, 1, p.Same("k"))
}
