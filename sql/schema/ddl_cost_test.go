package schema

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

var tableShapes = []string{`(id int PRIMARY KEY, v text)`, `(id int)`, `(id serial PRIMARY KEY)`}

// A session that loses its plans makes those of all event triggers again, which takes longer than the statement.
func TestCreateTableKeepsTheSessionsPlans(t *testing.T) {
	node := newNode(t, 1)
	mustExec(t, node, `CREATE FUNCTION planned() RETURNS timestamptz IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN clock_timestamp(); END'`)
	conn := gatewaySession(t, node, "postgres")
	mustExec(t, conn, `PREPARE probe AS SELECT planned()`)
	for _, shape := range tableShapes {
		// Autovacuum, or an overflow of the invalidation queue, may drop the plans as well.
		kept := false
		for try := 0; try < 5 && !kept; try++ {
			before := query(t, conn, `EXECUTE probe`)
			require.NoError(t, tryCommit(t, conn, topLevel(`CREATE TABLE t `+shape)))
			kept = before[0] == query(t, conn, `EXECUTE probe`)[0]
		}
		require.True(t, kept, shape)
	}
}

// catalogRowsRead counts the rows and index entries that sql reads, by relation. It runs twice: the first run makes plans.
func catalogRowsRead(t *testing.T, conn *pgx.Conn, sql string) map[string]int {
	const counts = `SELECT pg_stat_get_xact_tuples_returned(id), id::regclass::text FROM unnest('%s'::oid[]) id`
	ids := query(t, conn, `SELECT array_agg(oid) FROM pg_class WHERE relnamespace IN ('pg_catalog'::regnamespace, 'mtm'::regnamespace)`)[0]
	mustExec(t, conn, `BEGIN; `+fmt.Sprintf(counts, ids)+`; `+sql+`; ROLLBACK`)
	read := map[string]int{}
	add := func(sign int) {
		rows, _ := conn.Query(testContext(t), fmt.Sprintf(counts, ids))
		var n int
		var name string
		_, err := pgx.ForEachRow(rows, []any{&n, &name}, func() error { read[name] += sign * n; return nil })
		require.NoError(t, err)
	}
	mustExec(t, conn, `BEGIN`)
	add(-1)
	mustExec(t, conn, sql)
	add(1)
	mustExec(t, conn, `ROLLBACK`)
	return read
}

func TestCreateTableDoesNotReadOtherTables(t *testing.T) {
	testsize.Long(t)
	const others = 200
	used := free
	free = nil // a new database: the counts must not depend on what earlier tests left in the catalogs
	node := newNode(t, 1)
	free = used
	origin := gatewaySession(t, node, "postgres")
	worker := connectWith(t, node.Config().Database, "postgres", "default_transaction_read_only=off", "session_replication_role=replica", "enable_seqscan=off", "jit=off")
	measure := func() (all []map[string]int) {
		for _, shape := range tableShapes {
			create := `CREATE TABLE t ` + shape
			all = append(all, catalogRowsRead(t, origin, topLevel(create)+`; SELECT mtm.check_commit()`))
			all = append(all, catalogRowsRead(t, worker, `SELECT mtm.begin_replay(false); `+create+
				`; SELECT mtm.end_replay('{"major": 0, "tag": "CREATE TABLE", "effects": [], "parts": [{"class": "pg_class", "name": "public.t", "alike": true}]}')`))
		}
		return all
	}
	few := measure()
	mustExec(t, node, `DO $$ BEGIN FOR i IN 1..`+strconv.Itoa(others)+` LOOP EXECUTE format('CREATE TABLE other%s (id serial)', i); END LOOP; END $$`)
	for _, first := range []string{`SELECT`, `ANALYZE`} {
		mustExec(t, node, first)
		for i, many := range measure() {
			for relation, n := range many {
				assert.Less(t, n-few[i][relation], others*3/4, "%s, %s, after %s, session %d", relation, tableShapes[i/2], first, i%2)
			}
		}
	}
}

// A restore adds keys in a session whose plans were made while the catalogs were small.
func TestAddingKeysDoesNotReadOtherTables(t *testing.T) {
	const others = 100
	node := newNode(t, 1)
	mustExec(t, node, `CREATE TABLE t (id int, parent int); CREATE TABLE parent (id int PRIMARY KEY)`)
	origin, add := gatewaySession(t, node, "postgres"), topLevel(`ALTER TABLE t ADD PRIMARY KEY (id), ADD FOREIGN KEY (parent) REFERENCES parent`)
	few := catalogRowsRead(t, origin, add)
	mustExec(t, node, `DO $$ BEGIN FOR i IN 1..`+strconv.Itoa(others)+` LOOP
		EXECUTE format('CREATE TABLE other%1$s (id int PRIMARY KEY REFERENCES other%1$s)', i); END LOOP; END $$`)
	for relation, n := range catalogRowsRead(t, origin, add) {
		if strings.HasPrefix(relation, "pg_index") || strings.HasPrefix(relation, "pg_trigger") {
			assert.Less(t, n-few[relation], others*3/4, relation)
		}
	}
}
