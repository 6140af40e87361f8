package scenario

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// armProbes makes each probe leave a file in the data directory, named after its place and whether its user is a superuser. No rollback takes
// that back, and no read-only transaction prevents it. The file has the first statement that got there.
const armProbes = `CREATE OR REPLACE FUNCTION boss.note(place text, who name) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog AS $$
DECLARE
	file text := concat(current_setting('data_directory'), '/probe-', (SELECT rolsuper FROM pg_roles WHERE rolname = who), '-', place);
	stack text;
BEGIN
	IF (pg_stat_file(file, true)).size IS NULL THEN
		GET DIAGNOSTICS stack = PG_CONTEXT;
		EXECUTE format('COPY (SELECT %L) TO %L', concat_ws(': ', current_setting('application_name'), left(current_query(), 200), right(stack, 600)), file);
	END IF;
END $$`

// placesSQL lists the columns of the catalogs that can name a function, each with a query for whether it names a probe.
const placesSQL = `SELECT c.relname || '.' || a.attname, format('SELECT EXISTS (SELECT FROM %I c, pg_proc p WHERE p.pronamespace = ''probe''::regnamespace AND %s)',
		c.relname, format(CASE a.atttypid WHEN 'pg_node_tree'::regtype THEN 'c.%I::text ~ ('':funcid '' || p.oid || '' '')' ELSE 'c.%I::oid = p.oid' END, a.attname))
	FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
	WHERE c.relnamespace = 'pg_catalog'::regnamespace AND c.relkind = 'r' AND (a.atttypid = ANY ('{regproc,regprocedure,pg_node_tree}'::regtype[])
		OR EXISTS (SELECT FROM pg_get_catalog_foreign_keys() k WHERE k.fktable = c.oid AND k.pktable = 'pg_proc'::regclass AND a.attname = ANY (k.fkcols)))`

// withoutProbe are the places that PostgreSQL keeps an ordinary role's function out of.
var withoutProbe = slices.Concat(
	// The function takes or returns a type that only C can handle, or belongs to a type that needs such a function.
	strings.Fields(`pg_aggregate.aggserialfn pg_aggregate.aggdeserialfn pg_am.amhandler pg_conversion.conproc pg_foreign_data_wrapper.fdwhandler
		pg_language.lanplcallfoid pg_language.laninline pg_operator.oprrest pg_operator.oprjoin pg_proc.prosupport pg_range.rngcanonical
		pg_transform.trffromsql pg_transform.trftosql pg_ts_parser.prsstart pg_ts_parser.prstoken pg_ts_parser.prsend pg_ts_parser.prsheadline
		pg_ts_parser.prslextype pg_ts_template.tmplinit pg_ts_template.tmpllexize pg_type.typinput pg_type.typoutput pg_type.typreceive
		pg_type.typsend pg_type.typmodin pg_type.typmodout pg_type.typanalyze pg_type.typsubscript`),
	[]string{"pg_class.relpartbound"},     // constants only
	[]string{"pg_publication_rel.prqual"}, // PostgreSQL's own functions only
)

var probedTables = strings.Fields("own.rich own.bound own.parts own.searching own.colored boss.typed boss.indexed boss.classed boss.parts boss.child boss.wrapped")

// probes is a cluster with the objects of testdata/rights/probes.sql.
type probes struct {
	c    *testcluster.Cluster
	app  *pgx.Conn // on node 1
	last int       // ID of a row
}

// TestNoSuperuserOnBehalfOfARole runs every path that touches users' objects, and requires that no function of an ordinary role had a superuser's rights.
func TestNoSuperuserOnBehalfOfARole(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	root := c.Node(1).Connect()
	execSQL(t, root, "CREATE ROLE app LOGIN")
	p := &probes{c: c, app: connectAs(t, c.Node(1), "app", nil, nil)}
	script, err := os.ReadFile("testdata/rights/probes.sql")
	require.NoError(t, err)
	for _, paragraph := range strings.Split(string(script), "\n\n")[1:] {
		role, sql, _ := strings.Cut(paragraph, "\n")
		execSQL(t, map[string]*pgx.Conn{"-- postgres": root, "-- app": p.app}[role], sql)
	}
	execAll(t, root, armProbes, "SET search_path = pg_catalog") // public has overloads

	t.Run("every place has a probe", func(t *testing.T) {
		rows, _ := root.Query(t.Context(), placesSQL)
		places, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Column, Probed string }])
		require.NoError(t, err)
		var unprobed []string
		for _, place := range places {
			if !one[bool](t, root, place.Probed) {
				unprobed = append(unprobed, place.Column)
			}
		}
		require.ElementsMatch(t, withoutProbe, unprobed)
	})
	for _, path := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"rows", p.write}, {"row locks", p.lock}, {"early start", p.startEarly}, {"DDL", p.alter}, {"maintenance", p.maintain},
		{"check_query", p.checkQuery}, {"recovery", p.recover}, {"verify and repair", p.repair}, {"copy", p.copy},
	} {
		t.Run(path.name, func(t *testing.T) {
			p.c = c.For(t)
			execSQL(t, p.app, "ROLLBACK") // of a path that failed
			path.run(t)
			for _, n := range p.c.Nodes() {
				assert.Empty(t, probeFiles(t, n, "t"), "ran as a superuser on node %d", n.ID)
			}
		})
	}
	t.Run("the probes work", func(t *testing.T) {
		peer := c.For(t).Node(2)
		ran := probeFiles(t, peer, "f")
		for _, place := range strings.Fields("index predicate statistics domain generated opclass partition_key parent leaf path bound boss_index by_name") {
			require.Contains(t, ran, place)
		}
		require.NotContains(t, ran, "check", "a check that may write runs at the origin only")
		require.Contains(t, probeFiles(t, c.For(t).Node(1), "f"), "check")
		execSQL(t, peer.Connect(), "SELECT probe.at('on_purpose')")
		require.Contains(t, probeFiles(t, peer, "t"), "on_purpose")
	})
}

// probeFiles are the places where a probe has run on n, as a superuser (t) or not (f), with the statement.
func probeFiles(t *testing.T, n *testcluster.Node, superuser string) map[string]string {
	return one[map[string]string](t, n.ConnectPg(), `SELECT coalesce(json_object_agg(substr(f, 9), pg_read_file(f)), '{}')
		FROM pg_ls_dir('.') f WHERE starts_with(f, $1)`, "probe-"+superuser+"-")
}

// write changes each table row by row, and in sets.
func (p *probes) write(t *testing.T) {
	for _, rows := range []int{1, 100} {
		first := p.last + 1
		p.last += 2 * rows
		execSQL(t, p.app, "BEGIN")
		for _, table := range probedTables {
			execAll(t, p.app, fmt.Sprintf("INSERT INTO %s (id, v) SELECT g, g FROM generate_series(%d, %d) g", table, first, p.last),
				fmt.Sprintf("UPDATE %s SET v = v + 1 WHERE id >= %d", table, first), fmt.Sprintf("DELETE FROM %s WHERE id >= %d", table, first+rows))
		}
		execAll(t, p.app, fmt.Sprintf("UPDATE own.colored SET c = '1' WHERE id >= %d", first), "COMMIT")
	}
	execSQL(t, p.app, fmt.Sprintf(`INSERT INTO own.parent SELECT generate_series(%d - 97, %[1]d + 2);
		UPDATE own.searching SET p = id + 102 WHERE id > %[1]d - 200; UPDATE boss.child SET p = id + 102 WHERE id > %[1]d - 200`, p.last))
}

func (p *probes) lock(t *testing.T) {
	execSQL(t, p.app, "BEGIN")
	for _, table := range probedTables {
		execSQL(t, p.app, "SELECT FROM "+table+" WHERE id = 1 FOR UPDATE")
	}
	execAll(t, p.app, "INSERT INTO own.parent VALUES (-1)", "COMMIT")
}

func (p *probes) startEarly(t *testing.T) {
	execAll(t, p.app, "BEGIN", "INSERT INTO own.rich (id, pad) SELECT -g, (SELECT string_agg(md5(g || ' ' || h), '') FROM generate_series(1, 1000) h) FROM generate_series(1, 400) g")
	await(t, p.c, "an early start", func() error {
		if !one[bool](t, p.c.Node(2).ConnectPg(), "SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'own.rich'::regclass AND mode = 'RowExclusiveLock')") {
			return errors.New("node 2 has not begun")
		}
		return nil
	})
	execAll(t, p.app, "COMMIT", "DELETE FROM own.rich WHERE id < 0")
}

func (p *probes) alter(t *testing.T) {
	for _, table := range []string{"own.rich", "own.bound", "own.searching"} {
		execAll(t, p.app, "ALTER TABLE "+table+" ADD drawn float8 DEFAULT random()", "ALTER TABLE "+table+" ADD absent own.checked DEFAULT probe.at('default')",
			"ALTER TABLE "+table+" ADD empty int DEFAULT nullif(probe.at('default'), 0)")
	}
	execAll(t, p.app, "BEGIN", "UPDATE own.rich SET id = 0 WHERE id = 1", "CREATE TABLE own.made AS SELECT * FROM own.rich", "TRUNCATE own.parts", "COMMIT",
		"REFRESH MATERIALIZED VIEW own.summary", "CREATE SERVER server FOREIGN DATA WRAPPER wrapper",
		"CREATE FUNCTION own.validated() RETURNS void LANGUAGE validated AS 'BEGIN END'")
}

func (p *probes) maintain(t *testing.T) {
	execAll(t, p.app, "ANALYZE own.rich, own.parts", "CREATE INDEX CONCURRENTLY built ON own.rich ((v + probe.at('index'))) WHERE ds <> '{2}'",
		"CREATE INDEX CONCURRENTLY ON own.bound (probe.last(v))", "REINDEX INDEX CONCURRENTLY own.built", "DROP INDEX CONCURRENTLY own.built")
}

func (p *probes) checkQuery(t *testing.T) {
	for _, table := range probedTables {
		require.True(t, one[bool](t, p.c.Node(1).Connect(), "SELECT mtm.check_query($1)", "SELECT * FROM "+table+" WHERE v > 0"), table)
	}
	require.True(t, one[bool](t, p.c.Node(1).Connect(), "SELECT mtm.check_query('SELECT probe.total(id) + probe.searching() FROM boss.parent')"))
	require.True(t, one[bool](t, p.c.Node(1).Connect(), "SELECT mtm.check_query($1)", "SELECT id FROM own.rich WHERE ds = '{1}' AND s = '[1,2)'"))
	execSQL(t, p.app, "CREATE DOMAIN own.positive AS int CHECK (VALUE > 0)")
	_, err := p.c.Node(1).Connect().Exec(t.Context(), "SELECT mtm.check_query('SELECT (-id)::own.positive FROM boss.parent')")
	require.ErrorContains(t, err, "violates check constraint", "the query's own casts are checked")
}

// recover also warms the caches of new workers.
func (p *probes) recover(t *testing.T) {
	p.c.Node(3).StopMtmd()
	p.c.Node(1).WaitFor("a generation without node 3", func(st testcluster.Status) bool { return len(st.GenMembersOnline) == 2 })
	p.write(t)
	p.c.Node(3).StartMtmd()
	p.c.WaitOnline()
	p.write(t)
}

func (p *probes) repair(t *testing.T) {
	p.c.ExcuseIncidents("")
	direct := p.c.Node(3).ConnectPg()
	execAll(t, direct, "SET default_transaction_read_only = off", "SET SESSION AUTHORIZATION app")
	for _, table := range probedTables {
		execSQL(t, direct, fmt.Sprintf("UPDATE %s SET v = v + 1 WHERE id > %d - 105", table, p.last))
	}
	out, code := mtmctl(t, "verify", "--dev", p.c.Dev().Dir(), "--quiet", "--settle", "100ms", "--repair-from", "1", "--yes")
	require.Zero(t, code, out)
	require.Contains(t, out, "boss.typed")
}

func (p *probes) copy(t *testing.T) {
	_, err := p.c.Dev().AddNode(t.Context(), devcluster.AddOptions{})
	require.NoError(t, err)
	require.Contains(t, probeFiles(t, p.c.Node(4), "f"), "index")
	out, code := mtmctl(t, "verify", "--dev", p.c.Dev().Dir(), "--quiet")
	require.Zero(t, code, out)
}
