package scenario

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// auditedItems has event triggers that log all that they can see of a statement and of its index, and that use the indexed table.
const auditedItems = `CREATE ROLE builder LOGIN; CREATE SCHEMA "Shop" AUTHORIZATION builder;
	CREATE TABLE items (gone int, id int PRIMARY KEY, v int, note text DEFAULT 'x');
	ALTER TABLE items DROP gone, ADD late int DEFAULT 5, OWNER TO builder; GRANT CREATE ON SCHEMA public TO builder;
	INSERT INTO items SELECT g, g FROM generate_series(1, 100) g;
	CREATE FUNCTION twice(items) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1.v * 2';
	CREATE TABLE "Shop"."A b" (id int PRIMARY KEY); CREATE MATERIALIZED VIEW "Shop".ids AS SELECT id FROM items;
	ALTER TABLE "Shop"."A b" OWNER TO builder; ALTER TABLE "Shop".ids OWNER TO builder;
	CREATE TABLE seen (n serial PRIMARY KEY, what text);
	CREATE FUNCTION audit() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql AS $$
	BEGIN
		INSERT INTO seen (what) SELECT concat_ws(' ', tg_event, tg_tag, session_user, regexp_replace(current_query(), ' (CONCURRENTLY| )*', ' ', 'g'),
			(SELECT count(*) FROM items WHERE v = 7), to_regclass('items_v'));
		IF tg_event = 'sql_drop' THEN
			INSERT INTO seen (what) SELECT concat_ws(' ', original, object_type, schema_name, object_name, object_identity) FROM pg_event_trigger_dropped_objects();
		ELSIF tg_event = 'ddl_command_end' THEN
			INSERT INTO seen (what) SELECT concat_ws(' ', command_tag, object_type, object_identity, pg_get_indexdef(objid), indrelid::regclass, indisvalid)
			FROM pg_event_trigger_ddl_commands() JOIN pg_index ON indexrelid = objid;
			INSERT INTO items SELECT min(id) - 1, min(id) - 1 FROM items;
			NOTIFY schema_changed;
		END IF;
		IF current_query() LIKE '%forbidden%' AND tg_event = 'ddl_command_end' THEN
			RAISE 'not this one';
		ELSIF current_query() LIKE '%described%' AND tg_event = 'ddl_command_end' THEN
			COMMENT ON INDEX described IS 'by the trigger';
		END IF;
	END $$;
	CREATE EVENT TRIGGER audit_start ON ddl_command_start WHEN TAG IN ('CREATE INDEX') EXECUTE FUNCTION audit();
	CREATE EVENT TRIGGER audit_drop ON sql_drop EXECUTE FUNCTION audit();
	CREATE EVENT TRIGGER audit_end ON ddl_command_end WHEN TAG IN ('CREATE INDEX', 'DROP INDEX') EXECUTE FUNCTION audit()`

// indexBuilder is a session of the tables' owner, with the warnings that it has got.
type indexBuilder struct {
	*pgx.Conn
	warnings []string
}

func connectBuilder(t *testing.T, url string) *indexBuilder {
	config, err := pgx.ParseConfig(url)
	require.NoError(t, err)
	b := &indexBuilder{}
	config.User, config.OnNotice = "builder", func(_ *pgconn.PgConn, n *pgconn.Notice) { b.warnings = append(b.warnings, n.Detail) }
	b.Conn, err = pgx.ConnectConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close(t.Context()) })
	return b
}

func TestConcurrentIndexesWithEventTriggers(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	plain := testcluster.Start(t, testcluster.Options{Nodes: 1, PostgresOnly: true}).Node(1)
	admin, model := c.Node(1).Connect(), plain.ConnectPg()
	execSQL(t, admin, auditedItems)
	execSQL(t, model, auditedItems)
	builder, modelBuilder := connectBuilder(t, c.Node(2).URL()), connectBuilder(t, plain.PgURL())
	requireAsOnOneServer := func(statements ...string) {
		t.Helper()
		for _, sql := range statements {
			require.NoError(t, runDDL(t.Context(), modelBuilder.Conn, sql, false))
		}
		const all = `SELECT concat_ws(E'\n', (SELECT string_agg(what, E'\n' ORDER BY n) FROM seen), (SELECT string_agg(concat(indexdef, obj_description(
			format('%I.%I', schemaname, indexname)::regclass)), E'\n' ORDER BY indexdef) FROM pg_indexes
			WHERE schemaname IN ('public', 'Shop') AND (tablename = 'items' OR indexname !~ '^_mtm_')))` // a node that returns drops those later
		for _, n := range c.Nodes() {
			require.Equal(t, one[string](t, model, all), one[string](t, n.Connect(), all), "node %d", n.ID)
		}
	}

	listener := c.Node(3).Connect()
	execSQL(t, listener, "LISTEN schema_changed")
	const create, drop = "CREATE UNIQUE INDEX CONCURRENTLY items_v ON items ((v + 1)) INCLUDE (late)", "DROP INDEX CONCURRENTLY items_v"
	release := holdIndexes(t, c.Node(3))
	wait := startDDL(t, builder.Conn, create, false)
	awaitIndexes(t, c, "_mtm_ready!", 1, 2)
	for _, n := range c.Nodes() {
		execSQL(t, n.Connect(), "UPDATE items SET note = note || 'y' WHERE id = 1")
	}
	release()
	require.NoError(t, wait())
	requireAsOnOneServer(create)
	_, err := listener.WaitForNotification(t.Context())
	require.NoError(t, err)
	for _, n := range c.Nodes() {
		db := n.Connect()
		execSQL(t, db, "SET enable_seqscan = off")
		require.Equal(t, 101, one[int](t, db, "SELECT count(*) FROM items WHERE v + 1 > 0"), "the index has the trigger's row too")
	}

	release = holdIndexes(t, c.Node(2)) // a plain DROP INDEX would wait for it, and the writers behind that
	wait = startDDL(t, builder.Conn, drop, true)
	awaitIndexes(t, c, "_mtm_stale!", 2)
	execSQL(t, c.Node(2).Connect(), "UPDATE items SET note = 'z' WHERE id = 1")
	release()
	require.NoError(t, wait())
	requireAsOnOneServer(drop)

	c.Node(3).StopMtmd()
	c.Node(2).WaitFor("a generation without node 3", func(st testcluster.Status) bool { return st.Status == "online" && len(st.GenMembers) == 2 })
	missed := []string{
		"CREATE INDEX CONCURRENTLY ON public.items (twice(items)) WHERE items.note IN ('a', 'b')",
		`CREATE INDEX CONCURRENTLY ON "Shop"."A b" USING hash (id) WITH (fillfactor = 50)`,
		`CREATE INDEX CONCURRENTLY IF NOT EXISTS "I d" ON "Shop".ids (id DESC)`, `DROP INDEX CONCURRENTLY "Shop"."I d"`,
	}
	execAll(t, builder.Conn, missed...)
	c.Node(3).StartMtmd()
	c.WaitOnline()
	requireAsOnOneServer(missed...)
	require.Empty(t, builder.warnings)

	const described, always = "CREATE INDEX CONCURRENTLY described ON items (v)", "CREATE INDEX CONCURRENTLY ON items (late)"
	execAll(t, builder.Conn, described)
	execAll(t, admin, "ALTER EVENT TRIGGER audit_end ENABLE ALWAYS")
	execAll(t, builder.Conn, always)
	execAll(t, admin, "ALTER EVENT TRIGGER audit_end ENABLE")
	requireAsOnOneServer(described, always)
	require.Equal(t, []string{"An event trigger has run DDL.", "An event trigger is enabled ALWAYS or REPLICA."}, builder.warnings)

	require.ErrorContains(t, runDDL(t.Context(), builder.Conn, "CREATE INDEX CONCURRENTLY forbidden ON items (v)", false), "not this one")
	awaitIndexes(t, c, "described items_late_idx items_twice_idx", 1, 2, 3)
	requireAsOnOneServer()
	c.RequireEqual()
}
