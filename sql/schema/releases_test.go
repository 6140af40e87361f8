package schema

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/releases"
	"mtm/internal/testutil/testsize"
)

// definitionsSQL describes each object that Install makes by a name and a definition, without OIDs.
const definitionsSQL = `
	WITH rels AS (SELECT * FROM pg_class WHERE relnamespace = 'mtm'::regnamespace)
	SELECT 'routine ' || p.oid::regprocedure, concat_ws(' ', pg_get_function_arguments(p.oid), pg_get_function_result(p.oid), prolang, prokind, provolatile,
			proparallel, proisstrict, prosecdef, proleakproof, procost, prorows, ARRAY(SELECT unnest(proconfig) ORDER BY 1),
			ARRAY(SELECT unnest(coalesce(proacl, acldefault('f', proowner)))::text ORDER BY 1), md5(coalesce(pg_get_function_sqlbody(p.oid), prosrc)))
		FROM pg_proc p WHERE pronamespace = 'mtm'::regnamespace
	UNION ALL SELECT 'relation ' || relname, concat_ws(' ', relkind, relpersistence, relreplident, relrowsecurity, reloptions,
			ARRAY(SELECT unnest(coalesce(relacl, acldefault('r', relowner)))::text ORDER BY 1), pg_get_indexdef(r.oid), pg_get_viewdef(r.oid),
			ARRAY(SELECT concat_ws(' ', attname, format_type(atttypid, atttypmod), attnotnull, attacl, pg_get_expr(adbin, adrelid))
				FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum) WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum),
			ARRAY(SELECT pg_get_constraintdef(c.oid) FROM pg_constraint c WHERE conrelid = r.oid ORDER BY 1)) FROM rels r
	UNION ALL SELECT 'type ' || typname, typtype::text FROM pg_type WHERE typnamespace = 'mtm'::regnamespace
	UNION ALL SELECT format('trigger %s on %s', tgname, relname), concat_ws(' ', pg_get_triggerdef(t.oid), tgenabled, tgisinternal) FROM pg_trigger t JOIN rels r ON r.oid = tgrelid
	UNION ALL SELECT 'event trigger ' || evtname, concat_ws(' ', evtevent, evtfoid::regproc, evtenabled, evttags) FROM pg_event_trigger
	UNION ALL SELECT 'publication ' || pubname, (to_jsonb(p) - 'oid')::text FROM pg_publication p
	UNION ALL SELECT 'schema', nspacl::text FROM pg_namespace WHERE nspname = 'mtm'
	UNION ALL SELECT 'version', concat_ws(' ', version, functions) FROM mtm.version`

// rowsSQL describes the rows of each of the users' tables, and of those in schema mtm that every release has filled.
const rowsSQL = `SELECT oid::regclass, relreplident::text || ' ' || array_to_string(xpath('//v/text()',
		query_to_xml(format('SELECT t::text AS v FROM %s t ORDER BY 1', oid::regclass), false, false, '')), ' ')
	FROM pg_class WHERE relkind = 'r' AND (relnamespace = 'public'::regnamespace
		OR relnamespace = 'mtm'::regnamespace AND relname IN ('node', 'peers', 'blocks', 'full_identity', 'local_tables'))`

// sequenceStatesSQL describes all that decides about each sequence's next values.
const sequenceStatesSQL = `SELECT seqrelid::regclass, concat_ws(' ', p, m, (xpath('//v/text()',
		query_to_xml(format('SELECT last_value || '' '' || is_called AS v FROM %s', seqrelid::regclass), false, false, '')))[1])
	FROM pg_sequence p LEFT JOIN mtm.sequences m ON seqid = seqrelid`

// described maps the first column of a query to the rest.
func described(t *testing.T, conn *pgx.Conn, sql string) map[string]string {
	all := map[string]string{}
	for _, row := range query(t, conn, sql) {
		name, description, _ := strings.Cut(row, "|")
		all[name] = description
	}
	return all
}

// differing lists the names for which two descriptions differ.
func differing(a, b map[string]string) (names []string) {
	for _, name := range slices.Concat(slices.Collect(maps.Keys(a)), slices.Collect(maps.Keys(b))) {
		if a[name] != b[name] {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// newNodeOf makes a database what a release has left in its fixture.
func newNodeOf(t *testing.T, r releases.Release) *pgx.Conn {
	db := newDatabase(t)
	maker := connectAs(t, db, "postgres")
	mustExec(t, maker, r.Read(t, releases.InstallSQL))
	for statement := range strings.Lines(r.Read(t, releases.ObjectsSQL)) {
		if strings.Contains(statement, "mtm.make_table_local") { // which refuses a direct connection
			statement = `SET LOCAL mtm.gateway = on; ` + statement
		}
		mustExec(t, maker, statement)
	}
	mustExec(t, maker, r.Read(t, releases.StoredSQL))
	return connectAs(t, db, "postgres")
}

// movedSequences gives the next value of each sequence that the upgrade from r must move.
func movedSequences(r releases.Release) map[string]string {
	switch {
	case r.Schema < 7: // after ALTER SEQUENCE ... INCREMENT 50 the nodes were one value apart; node 1 now returns 1 + n * 816
		return map[string]string{"pools": "817"}
	case r.Schema == 7: // likewise, but in ascending mode, so it had passed the value of node 2
		return map[string]string{"pools": "2449"}
	case r.Name == "0.7.0": // node 1 owns these heads, and is parked behind them
		return map[string]string{"unused": "2065", "ascending_1_id_seq": "2065"}
	}
	return nil
}

func TestSchemaOfTheNewestReleaseOpensWhole(t *testing.T) {
	requireUpgrade(t, releases.Previous(), described(t, newNode(t, 1), definitionsSQL))
}

func TestSchemasOfOlderReleasesOpenWhole(t *testing.T) {
	testsize.Long(t)
	fresh := described(t, newNode(t, 1), definitionsSQL)
	for _, r := range releases.All[:len(releases.All)-1] {
		t.Run(string(r.Name), func(t *testing.T) { requireUpgrade(t, r, fresh) })
	}
}

// requireUpgrade upgrades the schema of r. It must then have the definitions of a fresh one, and what it had stored.
func requireUpgrade(t *testing.T, r releases.Release, fresh map[string]string) {
	conn := newNodeOf(t, r)
	require.Equal(t, []string{strconv.Itoa(r.Schema)}, query(t, conn, `SELECT version FROM mtm.version`))
	require.ElementsMatch(t, r.SequenceModes(), query(t, conn, `SELECT DISTINCT coalesce(mode, 'off') FROM pg_sequence LEFT JOIN mtm.sequences ON seqid = seqrelid`))
	rows, sequences := described(t, conn, rowsSQL), described(t, conn, sequenceStatesSQL)
	settings, err := ReadSettings(testContext(t), conn)
	require.NoError(t, err)

	require.NoError(t, Upgrade(testContext(t), conn))
	upgraded := described(t, conn, definitionsSQL)
	for _, name := range differing(fresh, upgraded) {
		t.Errorf("%s\ninstalled: %s\nupgraded:  %s", name, fresh[name], upgraded[name])
	}
	require.Empty(t, query(t, conn, `SELECT mtm.user_objects()`))
	require.Equal(t, rows, described(t, conn, rowsSQL))
	kept, err := ReadSettings(testContext(t), conn)
	require.NoError(t, err)
	require.True(t, maps.Equal(settings, kept), "settings were %v, and are %v", settings, kept)

	moved := movedSequences(r)
	require.Equal(t, slices.Sorted(maps.Keys(moved)), differing(sequences, described(t, conn, sequenceStatesSQL)))
	for sequence, next := range moved {
		require.Equal(t, []string{next}, query(t, conn, `SELECT nextval('`+sequence+`')`), sequence)
	}
	requireNewIDs(t, conn)
}

// requireNewIDs draws from each serial column's sequence that node 1 may use without mtmd.
func requireNewIDs(t *testing.T, conn *pgx.Conn) {
	for _, table := range query(t, conn, `SELECT relname FROM pg_class WHERE relname ~ '^(ascending|step|monotonic|block)_[12]$'`) {
		mustExec(t, conn, `INSERT INTO `+table+` SELECT FROM generate_series(1, 5)`)
		require.Equal(t, []string{"0"}, query(t, conn, `SELECT count(*) - count(DISTINCT id) FROM `+table), table)
	}
}

// TestSchemasOfReleasesAreRemoved: mtmctl uninstall --url meets a schema that no mtmd has upgraded.
func TestSchemasOfReleasesAreRemoved(t *testing.T) {
	testsize.Long(t)
	releases.Each(t, func(t *testing.T, r releases.Release) {
		conn := newNodeOf(t, r)
		const rows = `SELECT count(*), max(id) FROM step_1`
		require.Equal(t, []string{"6|34"}, query(t, conn, rows))
		removeFrom(t, false, conn)
		require.Equal(t, []string{"|0|0"}, query(t, conn, `SELECT to_regnamespace('mtm'), (SELECT count(*) FROM pg_event_trigger), (SELECT count(*) FROM pg_publication)`))
		require.Equal(t, []string{"8|36"}, query(t, conn, `INSERT INTO step_1 SELECT FROM generate_series(1, 2); `+rows))
	})
}
