package scenario

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// placesSQL lists the columns of the catalogs that can hold code, each with a query for whether it holds a probe. A column that names
// functions must name one of schema probe. A column of expressions must have both a call of one and a constant of that schema's types,
// but for partition bounds, which are constants only.
const placesSQL = `SELECT c.relname || '.' || a.attname, format(CASE
		WHEN a.atttypid <> 'pg_node_tree'::regtype THEN 'SELECT EXISTS (SELECT FROM %1$I c, pg_proc p WHERE %3$s AND c.%2$I::oid = p.oid)'
		ELSE $$SELECT EXISTS (SELECT FROM %1$I c, pg_type y WHERE y.typnamespace = 'probe'::regnamespace AND strpos(c.%2$I, ':consttype ' || y.oid || ' ') > 0)
			AND (%2$L = 'relpartbound' OR EXISTS (SELECT FROM %1$I c, pg_proc p WHERE %3$s AND strpos(c.%2$I, ':funcid ' || p.oid || ' ') > 0))$$ END,
		c.relname, a.attname, $$p.pronamespace = 'probe'::regnamespace$$)
	FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
	WHERE c.relnamespace = 'pg_catalog'::regnamespace AND c.relkind = 'r' AND (a.atttypid = ANY ('{regproc,regprocedure,pg_node_tree}'::regtype[])
		OR EXISTS (SELECT FROM pg_get_catalog_foreign_keys() k WHERE k.fktable = c.oid AND k.pktable = 'pg_proc'::regclass AND a.attname = ANY (k.fkcols)))`

// closedPlaces are those into which an ordinary role cannot put its code. The reason is the error with which PostgreSQL refuses each attempt.
var closedPlaces = []struct {
	places, reason string
	attempts       []string
}{
	{"pg_am.amhandler", "superuser", []string{"CREATE ACCESS METHOD m TYPE TABLE HANDLER heap_tableam_handler"}},
	{"pg_foreign_data_wrapper.fdwhandler", "superuser", []string{"CREATE FOREIGN DATA WRAPPER w", "ALTER FOREIGN DATA WRAPPER wrapper NO HANDLER"}},
	{"pg_language.lanplcallfoid pg_language.laninline", "superuser", []string{"CREATE TRUSTED LANGUAGE l HANDLER plpgsql_call_handler"}},
	{"pg_proc.prosupport", "superuser", []string{"ALTER FUNCTION probe.at SUPPORT textlike_support"}},
	{
		"pg_ts_parser.prsstart pg_ts_parser.prstoken pg_ts_parser.prsend pg_ts_parser.prsheadline pg_ts_parser.prslextype", "superuser",
		[]string{"CREATE TEXT SEARCH PARSER p (start = prsd_start, gettoken = prsd_nexttoken, end = prsd_end, lextypes = prsd_lextype)"},
	},
	{"pg_ts_template.tmplinit pg_ts_template.tmpllexize", "superuser", []string{"CREATE TEXT SEARCH TEMPLATE t (lexize = dsimple_lexize)"}},
	{
		`pg_type.typinput pg_type.typoutput pg_type.typreceive pg_type.typsend pg_type.typmodin pg_type.typmodout pg_type.typanalyze
		pg_type.typsubscript`, "superuser",
		[]string{"CREATE TYPE t (input = textin, output = textout)", "ALTER TYPE probe.color SET (send = NONE)"},
	},
	{"pg_range.rngcanonical", "superuser", []string{"CREATE TYPE shell"}}, // the function takes the range while that is a shell
	{
		// The functions of these places take the type internal.
		`pg_aggregate.aggserialfn pg_aggregate.aggdeserialfn pg_conversion.conproc pg_operator.oprrest pg_operator.oprjoin
		pg_transform.trffromsql pg_transform.trftosql`, "type internal|permission denied for language",
		[]string{
			"CREATE FUNCTION f(internal) RETURNS int LANGUAGE sql AS 'SELECT 1'",
			"CREATE FUNCTION f(internal) RETURNS int LANGUAGE plpgsql AS 'BEGIN END'",
			"CREATE FUNCTION f(internal) RETURNS int LANGUAGE internal AS 'eqsel'",
		},
	},
	{"pg_publication_rel.prqual", "User-defined", []string{
		"CREATE PUBLICATION p FOR TABLE own.plain WHERE (id > probe.at('publication'))",
		"CREATE PUBLICATION p FOR TABLE own.plain WHERE ('{publication}'::probe.tag[] IS NULL)",
	}},
}

// requireEveryPlace fails if a version of PostgreSQL has a place that has no probe and is not known to be closed.
func (w *tripwire) requireEveryPlace(t *testing.T) {
	root, alice := openSession(t, w.c.Node(1).PgURL(), "postgres"), openSession(t, w.c.Node(1).PgURL(), "alice")
	rows, _ := root.Query(t.Context(), placesSQL)
	places, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Column, Probed string }])
	require.NoError(t, err)
	var unprobed, closed []string
	for _, place := range places {
		if !one[bool](t, root, place.Probed) {
			unprobed = append(unprobed, place.Column)
		}
	}
	for _, c := range closedPlaces {
		closed = append(closed, strings.Fields(c.places)...)
		for _, attempt := range c.attempts {
			var refusal *pgconn.PgError
			require.ErrorAs(t, sendOnce(t, alice, attempt), &refusal, attempt)
			assert.Regexp(t, c.reason, refusal.Message+refusal.Detail+refusal.Hint, attempt)
		}
	}
	require.ElementsMatch(t, closed, unprobed)
}
