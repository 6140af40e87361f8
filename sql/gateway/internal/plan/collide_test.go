package plan_test

import (
	"context"
	_ "embed"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testpg"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

//go:embed collide_test.sql
var collideSchema string

// collisions says of the last statement of each text whether it may collide. The earlier ones run before it, in the same block.
var collisions = map[string]bool{
	// Changes and locks.
	"UPDATE bare SET n = 1": true,
	"DELETE FROM serials":   true,
	"MERGE INTO bare USING keyed ON true WHEN MATCHED THEN DELETE":                            true,
	"WITH d AS (DELETE FROM bare RETURNING n) SELECT * FROM d":                                true,
	"COPY (DELETE FROM bare RETURNING n) TO STDOUT":                                           true,
	"EXPLAIN ANALYZE UPDATE bare SET n = 1":                                                   true,
	"EXPLAIN UPDATE child SET n = 1":                                                          false,
	"EXPLAIN INSERT INTO keyed VALUES (1)":                                                    false,
	"EXPLAIN SELECT FROM keyed FOR UPDATE":                                                    false,
	"INSERT INTO keyed VALUES (1) ON CONFLICT DO NOTHING":                                     true,
	"INSERT INTO serials (n) VALUES (1) ON CONFLICT (id) DO UPDATE SET n = 2":                 true,
	"SELECT FROM keyed FOR KEY SHARE":                                                         true,
	"SELECT FROM keyed FOR UPDATE SKIP LOCKED":                                                true,
	"SELECT FROM keyed k, bare b FOR NO KEY UPDATE OF k, b NOWAIT":                            true,
	"SELECT FROM keyed k, bare b FOR UPDATE OF k NOWAIT FOR SHARE OF b":                       true,
	"SELECT FROM (SELECT FROM bare FOR SHARE) b, keyed FOR UPDATE OF keyed NOWAIT":            true,
	"DELETE FROM keyed WHERE id = (SELECT id FROM keyed LIMIT 1 FOR UPDATE SKIP LOCKED)":      true,
	"SELECT FROM over_locking":                                                                true,
	"SELECT FROM skipping":                                                                    true,
	"DECLARE c CURSOR FOR SELECT FROM keyed FOR UPDATE":                                       true,
	"DECLARE c CURSOR FOR SELECT FROM keyed FOR UPDATE; FETCH c":                              true,
	"DECLARE c CURSOR FOR SELECT FROM keyed FOR UPDATE SKIP LOCKED; FETCH c":                  true,
	"DECLARE c CURSOR FOR SELECT FROM keyed; UPDATE bare SET n = 1; MOVE FORWARD 2 IN c":      false,
	"PREPARE p AS UPDATE bare SET n = 1":                                                      false,
	"PREPARE p AS UPDATE bare SET n = 1; PREPARE q AS SELECT FROM bare; EXECUTE p":            true,
	"PREPARE p1 AS UPDATE bare SET n = 1; PREPARE p2 AS SELECT FROM bare; EXECUTE p2":         false,
	"PREPARE p AS INSERT INTO serials (n) VALUES ($1); EXECUTE p (1)":                         false,
	"PREPARE p AS SELECT FROM keyed FOR UPDATE; CREATE TEMP TABLE copied AS EXECUTE p":        true,
	"CREATE TEMP TABLE copied AS WITH d AS (DELETE FROM bare RETURNING n) SELECT * FROM d":    true,
	"SELECT lo_put(1, 0, 'x')":                                                                true,
	"SELECT lo_unlink(1)":                                                                     true,
	"SELECT lo_from_bytea(0, 'x'), lo_get(1)":                                                 false,
	"SELECT nextval('serials_id_seq'), pg_advisory_xact_lock(1), pg_notify('a', 'b'), idle()": false,

	// Inserts.
	"INSERT INTO bare VALUES (1)":                                              false,
	"INSERT INTO keyed (n) VALUES (1)":                                         true,
	"INSERT INTO serials (n) VALUES (1), (2) RETURNING id":                     false,
	"INSERT INTO public.serials AS s (n) SELECT id FROM keyed":                 false,
	"WITH i AS (INSERT INTO serials (n) VALUES (1) RETURNING id) TABLE i":      false,
	"INSERT INTO serials DEFAULT VALUES":                                       false,
	"INSERT INTO serials VALUES (1, 1)":                                        true,
	"INSERT INTO serials (SELECT 1)":                                           true,
	`INSERT INTO serials (n, "id") VALUES (1, 1)`:                              true,
	"INSERT INTO serials (n, id) VALUES (coalesce(1, 2), DEFAULT)":             false,
	"INSERT INTO serials (id, n) VALUES (DEFAULT, 1), (DEFAULT, 2)":            false,
	"INSERT INTO serials (id, n) VALUES (DEFAULT, 1), (7, DEFAULT)":            true,
	"INSERT INTO serials (n) SELECT id FROM keyed FOR SHARE":                   true,
	"WITH i AS (INSERT INTO serials (id) VALUES (1)) INSERT INTO bare TABLE i": true,
	"INSERT INTO identities (n) VALUES (1)":                                    false,
	"INSERT INTO identities (id) OVERRIDING SYSTEM VALUE VALUES (1)":           true,
	"INSERT INTO uuids (n) VALUES (1)":                                         false,
	"INSERT INTO uuids (as_text) VALUES ('a')":                                 true,
	"INSERT INTO two_keys (n) VALUES (1)":                                      true,
	"INSERT INTO included (n) VALUES (1)":                                      true,
	"INSERT INTO computed (n) VALUES (1)":                                      true,
	"INSERT INTO wrapping (n) VALUES (1)":                                      true,
	"INSERT INTO excluding VALUES ('[1,2)')":                                   true,
	"INSERT INTO alike (n) VALUES (1)":                                         true,
	"INSERT INTO child (n) VALUES (1)":                                         true,
	"INSERT INTO parent (n) VALUES (1)":                                        false,
	"INSERT INTO parted (n) VALUES (1)":                                        false,
	"INSERT INTO parted (id, n) VALUES (1, 1)":                                 true,
	"INSERT INTO parted_unevenly (n) VALUES (1)":                               true,
	"INSERT INTO of_keyed VALUES (1)":                                          true,
	"INSERT INTO ruled VALUES (1)":                                             true,
	"INSERT INTO renumbered (n) VALUES (1)":                                    true,
	"INSERT INTO audited (n) VALUES (1)":                                       false,
	"INSERT INTO counted VALUES (1)":                                           true,
	"INSERT INTO mysterious VALUES (1)":                                        true,
	"INSERT INTO missing VALUES (1)":                                           true,
	"COPY bare FROM STDIN":                                                     false,
	"COPY public.serials (n) FROM STDIN":                                       false,
	"COPY serials (id, n) FROM STDIN":                                          true,
	"COPY serials FROM STDIN":                                                  true,
	"COPY child (n) FROM STDIN":                                                true,
	"COPY keyed TO STDOUT":                                                     false,

	// Routines.
	"SELECT count(*), k.update FROM keyed k, child, counted": false,
	"SELECT changes()":                                true,
	"SELECT calls_changes()":                          true,
	"SELECT changes_atomic()":                         true,
	"SELECT locks()":                                  true,
	"SELECT skips()":                                  true,
	"SELECT logs()":                                   false,
	"SELECT adds_key()":                               true,
	"SELECT fires_mystery()":                          true,
	"SELECT changes_any('bare')":                      true,
	"SELECT runs('SELECT 1')":                         true,
	"SELECT reads('SELECT 1')":                        false,
	"SELECT uses_scratch()":                           false,
	"SELECT pg_temp.unheard_of()":                     true,
	"SELECT query_to_xml('SELECT 1', true, true, '')": false,
	"INSERT INTO bare VALUES (reads('SELECT 1'))":     true,
	"CALL changing()":                                 true,
	"CALL logging()":                                  false,
	"CALL unheard_of()":                               true,
	"EXECUTE unheard_of":                              true,
	"DO 'BEGIN PERFORM logs(); END'":                  false,
	"DO 'BEGIN UPDATE bare SET n = 1; END'":           true,
	"DO 'BEGIN EXECUTE q; END'":                       true,
	"what is this":                                    true,

	// Rows that stay on one node, and objects that the cached catalog lacks.
	"UPDATE unlogged SET id = 1":                                                            false,
	"INSERT INTO unlogged VALUES (1)":                                                       false,
	"INSERT INTO unlogged_child VALUES (1)":                                                 true,
	"CREATE TEMP TABLE tmp (n int UNIQUE); INSERT INTO tmp SELECT n FROM keyed":             false,
	"CREATE TEMP TABLE tmp (n int); UPDATE tmp SET n = 1":                                   false,
	"CREATE TEMP TABLE tmp (n int); UPDATE bare SET n = 1":                                  true,
	"CREATE TEMP VIEW tmp AS TABLE bare; UPDATE tmp SET n = 1":                              true,
	"CREATE TEMP VIEW tmp AS TABLE bare; TABLE tmp":                                         false,
	"CREATE TABLE made (n int REFERENCES keyed); INSERT INTO made VALUES (1)":               true,
	"ALTER TABLE bare ADD UNIQUE (n); INSERT INTO bare VALUES (1)":                          true,
	"CREATE TABLE made (); TABLE made":                                                      false,
	"CREATE FUNCTION made() RETURNS void LANGUAGE sql AS 'DELETE FROM bare'; SELECT made()": true,

	// Statements with table locks, or without rows.
	"TRUNCATE child":                  false,
	"LOCK TABLE locking":              false,
	"ALTER TABLE keyed ADD m int":     false,
	"CREATE TABLE made AS TABLE bare": false,
	"VACUUM keyed":                    false,
	"NOTIFY a":                        false,
	"SET work_mem = 100":              false,
	"SAVEPOINT a":                     false,
	"COMMIT":                          false,
}

func TestWhichStatementsMayCollide(t *testing.T) {
	known := catalogOf(t, collideSchema)
	for text, want := range collisions {
		for _, status := range []plan.Status{plan.Idle, plan.InBlock} {
			pl := &plan.Planner{State: plan.State{Status: status, Node: plan.Node{Catalog: known}}}
			stmts, _ := pl.Read(nil, text, statement.Split)
			pl.Way(plan.Query, pl.PlanAll(nil, plan.Query, stmts, len(stmts) == 1), true) // it marks reads as writes
			last := stmts[len(stmts)-1]
			for _, st := range stmts[:len(stmts)-1] {
				pl.Runs(st)
				pl.Block.DDL = pl.Block.DDL || st.Kind == statement.DDL
			}
			assert.Equal(t, want, pl.MayCollide(last), "%s, in status %c", text, status)
			pl.Block.ReadOnly = true
			assert.False(t, pl.MayCollide(last), "%s, in a read-only block", text)
		}
	}

	pl := &plan.Planner{State: plan.State{Node: plan.Node{Catalog: known}}}
	stmts, _ := pl.Read(nil, "SELECT created_just_now()", statement.Split)
	require.False(t, pl.MayCollide(stmts[0]))
	stmts[0].MarkWrote()
	require.True(t, pl.MayCollide(stmts[0]), "a read that has turned out to write")

	const loread, lowrite, other = 954, 955, 20000
	require.False(t, pl.MayCollide(plan.FastPath(loread)))
	require.True(t, pl.MayCollide(plan.FastPath(lowrite)))
	require.True(t, pl.MayCollide(plan.FastPath(other)))
}

func BenchmarkMayCollide(b *testing.B) {
	pl := &plan.Planner{State: plan.State{Node: plan.Node{Catalog: catalogOf(b, collideSchema)}}}
	stmts, _ := pl.Read(nil, "SELECT id, n FROM keyed WHERE id = $1; INSERT INTO audited (n) VALUES ($1); UPDATE keyed SET n = $1 WHERE id = $2", statement.Split)
	for _, st := range stmts {
		verb, _, _ := strings.Cut(st.Own(), " ")
		b.Run(verb, func(b *testing.B) {
			for b.Loop() {
				pl.MayCollide(st)
			}
		})
		b.Run(verb+"/facts", func(b *testing.B) {
			for b.Loop() {
				pl.Facts(st.Statement)
			}
		})
	}
}

// catalogOf returns the cached catalog of a new database with that schema.
func catalogOf(t testing.TB, schema string) *catalog.Snapshot {
	dsn := testpg.New(t).DSN("postgres")
	conn := own.New(func(ctx context.Context) (*pgx.Conn, error) { return pgx.Connect(ctx, dsn) })
	t.Cleanup(conn.Close)
	require.NoError(t, conn.Use(t.Context(), func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "SET LOCAL search_path = public; "+schema)
		return err
	}))
	cache := catalog.NewCache(conn, func() catalog.Version { return 1 }, quietLog{}, slog.Default())
	require.Eventually(t, func() bool { return cache.Settle().Follows() }, time.Minute, time.Millisecond) // a read times out on a busy machine
	return cache.Known()
}

// quietLog is the log of a catalog that does not change.
type quietLog struct{}

func (quietLog) Flush(context.Context) error { return nil }
func (quietLog) Mark() mtm.CatalogMark       { return 0 }
func (quietLog) Settling() bool              { return false }

func (quietLog) Since(mtm.CatalogMark) ([]mtm.CatalogChange, mtm.CatalogMark, bool) {
	return nil, 0, true
}
