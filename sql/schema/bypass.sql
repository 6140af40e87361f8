-- Refuses, at commit, what logical decoding does not see and no announced statement has carried to the other nodes: direct writes to
-- catalogs, and what functions do to roles, event triggers, the database and large objects.
--
-- Such changes leave traces that last until the transaction ends, and that a rollback to a savepoint removes: locks, and rows with the
-- transaction's xmin. DDL leaves some of the same. So the traces that appear while DDL runs are collected in mtm.explained, and any other is
-- a bypass. Settings of the transaction:
--   mtm.watch_depth   how many DDL statements are running, one inside the other
--   mtm.explained     the traces that DDL and our own functions have left; {*} if it is not known
--   mtm.watched_rows  mtm.catalog_rows_written() when the last DDL statement ended
--   mtm.bypassed      the first trace that was found before a DDL statement

-- How many rows of a catalog this session has written lately. PostgreSQL counts the running transaction, what it has rolled back, and up to
-- some seconds of earlier ones: so only 0 tells anything.
CREATE OR REPLACE FUNCTION mtm.rows_written(catalog regclass) RETURNS bigint LANGUAGE sql VOLATILE
RETURN CASE WHEN current_setting('track_counts') = 'off' THEN 1
    ELSE pg_stat_get_xact_tuples_inserted(catalog) + pg_stat_get_xact_tuples_updated(catalog) + pg_stat_get_xact_tuples_deleted(catalog) END;

-- mtm.common_catalogs() are those that must be the same on all nodes, as a constant. The others are about one server, or are statistics.
DO $$
BEGIN
    EXECUTE format('CREATE OR REPLACE FUNCTION mtm.common_catalogs() RETURNS oid[] LANGUAGE sql IMMUTABLE RETURN %L::oid[]', ARRAY(
        SELECT oid FROM pg_class WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r'
            AND relname <> ALL ('{pg_statistic,pg_statistic_ext_data,pg_subscription,pg_subscription_rel,pg_replication_origin,pg_tablespace}') ORDER BY oid));
END $$;

-- The sum of mtm.rows_written over them; NULL if PostgreSQL does not count. Every commit calls this: it looks nothing up in
-- search_path, since a SET clause takes time.
CREATE OR REPLACE FUNCTION mtm.catalog_rows_written() RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT pg_catalog.sum(pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c)
            OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c))
        FROM (SELECT pg_catalog.unnest(mtm.common_catalogs())) x (c) WHERE pg_catalog.current_setting('track_counts') OPERATOR(pg_catalog.=) 'on');
END $$;

-- The same for our own functions. A function that is called under two search paths in turn is planned each time.
CREATE OR REPLACE FUNCTION mtm.watched_rows() RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT sum(pg_stat_get_xact_tuples_inserted(c) + pg_stat_get_xact_tuples_updated(c) + pg_stat_get_xact_tuples_deleted(c))
        FROM (SELECT unnest(mtm.common_catalogs())) x (c) WHERE current_setting('track_counts') = 'on');
END $$;

CREATE OR REPLACE FUNCTION mtm.explained() RETURNS text[] LANGUAGE sql VOLATILE
RETURN coalesce(nullif(current_setting('mtm.explained', true), ''), '{}')::text[];

-- The traces in shared and small catalogs: rows that this transaction has written. Here and below each query stands behind a test that
-- is mostly false, because planning it would take longer than the DDL.
CREATE OR REPLACE FUNCTION mtm.row_traces(known text[], database_locks int) RETURNS SETOF text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    catalog regclass;
BEGIN
    FOREACH catalog IN ARRAY '{pg_authid,pg_auth_members,pg_db_role_setting,pg_parameter_acl,pg_event_trigger,pg_largeobject_metadata,pg_namespace}'::regclass[] LOOP
        CONTINUE WHEN mtm.rows_written(catalog) = 0;
        RETURN QUERY EXECUTE format('SELECT $1 || ctid FROM %s WHERE CASE WHEN age(xmin) <= 0 AND $1 || ctid <> ALL ($2) THEN mtm.is_own(xmin) END %s', catalog,
            CASE catalog::text WHEN 'pg_db_role_setting' THEN 'AND setrole <> 0' WHEN 'pg_namespace' THEN 'AND nspname !~ ''^pg_''' END)
        USING CASE catalog::text WHEN 'pg_parameter_acl' THEN 'catalog' WHEN 'pg_event_trigger' THEN 'event trigger' WHEN 'pg_namespace' THEN 'schema'
            WHEN 'pg_largeobject_metadata' THEN 'large object' ELSE 'role' END || ':' || catalog::oid || ':', known;
    END LOOP;
    IF mtm.rows_written('pg_database') > 0 THEN
        -- ALTER DATABASE keeps the lock on the table alone, and is one node's own but for the owner; GRANT keeps none.
        RETURN QUERY SELECT t.trace FROM pg_database d, LATERAL (
            SELECT format('%s:%s:%s', CASE database_locks WHEN 0 THEN 'role' ELSE 'catalog' END, d.tableoid, d.ctid), d.xmin WHERE database_locks <> 1
            UNION ALL SELECT format('role:%s:%s', s.tableoid, s.ctid), s.xmin FROM pg_shdepend s WHERE (s.dbid, s.classid, s.objid) = (0, d.tableoid, d.oid)
        ) t (trace, wrote) WHERE d.datname = current_database() AND t.trace <> ALL (known) AND mtm.is_own(t.wrote);
    END IF;
END $$;

-- The traces that are not explained, each as "kind:catalog:detail".
--
-- Of a catalog's locks, PostgreSQL's commands keep at most that on the table; UPDATE, DELETE and MERGE also keep those on its indexes. That
-- tells them apart in a transaction that has both. Reading the locks takes time in proportion to their number, so a transaction that has
-- more than 2,000 is watched no further: the trace "*". Nor is one that has run DDL and then lost our settings to RESET ALL.
CREATE OR REPLACE FUNCTION mtm.new_traces() RETURNS SETOF text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    known text[] := mtm.explained();
    traces text[] := '{}';
    locks bigint;
    writing oid[];
    exclusive oid[];
    dropped text[];
    locked oid;
    catalog regclass;
    database_locks int := 0;
    wrote xid;
BEGIN
    IF '*' = ANY (known) THEN
        RETURN;
    END IF;
    SELECT count(*), array_agg(relation) FILTER (WHERE mode = 'RowExclusiveLock' AND (relation < 12000 OR relation = 'mtm.said'::regclass)),
        array_agg(relation) FILTER (WHERE mode = 'AccessExclusiveLock' AND relation IS NOT NULL),
        array_agg(format('%s:%s:%s', CASE classid WHEN 'pg_authid'::regclass THEN 'role' WHEN 'pg_event_trigger'::regclass THEN 'event trigger' ELSE 'large object' END,
            CASE classid WHEN 'pg_largeobject'::regclass THEN 'pg_largeobject_metadata'::regclass::oid ELSE classid END, objid))
            FILTER (WHERE mode = 'AccessExclusiveLock' AND classid = ANY ('{pg_authid,pg_event_trigger,pg_largeobject}'::regclass[]))
    INTO locks, writing, exclusive, dropped FROM pg_lock_status() WHERE pid = pg_backend_pid();
    IF locks > 2000 OR concat(current_setting('mtm.watch_depth', true), current_setting('mtm.ddl_nested', true)) = ''
        AND writing && ARRAY['mtm.said'::regclass, 'pg_default_acl'::regclass]::oid[] THEN
        RETURN NEXT '*';
        RETURN;
    END IF;
    FOREACH locked IN ARRAY coalesce(writing, '{}') LOOP
        CONTINUE WHEN locked >= 12000 OR locked = ANY ('{pg_default_acl,pg_db_role_setting,pg_shdepend}'::regclass[]);
        catalog := coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = locked), locked);
        IF catalog = 'pg_database'::regclass THEN
            database_locks := database_locks + 1;
        ELSIF catalog = ANY (mtm.common_catalogs()) THEN
            traces := traces || format('%s:%s:%s', CASE WHEN catalog = 'pg_largeobject'::regclass THEN 'large object'
                WHEN locked = ANY ('{pg_authid,pg_auth_members,pg_shdescription}'::regclass[]) THEN 'role' ELSE 'catalog' END, catalog::oid, locked);
        END IF;
    END LOOP;
    IF mtm.rows_written('pg_type') > 0 THEN -- a table that is new, or has a new owner
        FOREACH locked IN ARRAY coalesce(exclusive, '{}') LOOP
            CONTINUE WHEN format('table:%s:%s', 'pg_type'::regclass::oid, locked) = ANY (known);
            wrote := (SELECT xmin FROM pg_type WHERE oid = (SELECT reltype FROM pg_class WHERE oid = locked AND relpersistence <> 't'));
            IF wrote IS NOT NULL AND mtm.is_own(wrote) THEN
                traces := traces || format('table:%s:%s', 'pg_type'::regclass::oid, locked);
            END IF;
        END LOOP;
    END IF;
    RETURN QUERY SELECT t FROM unnest(traces || dropped) t WHERE t <> ALL (known) UNION ALL SELECT mtm.row_traces(known, database_locks);
END $$;

CREATE OR REPLACE FUNCTION mtm.explain_traces(traces text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM set_config('mtm.explained', (mtm.explained() || traces)::text, true);
END $$;

-- For our functions that write a catalog outside of DDL.
CREATE OR REPLACE FUNCTION mtm.allow_writes(catalog regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('mtm.gateway', true) = 'on' THEN
        PERFORM mtm.explain_traces(ARRAY(SELECT format('catalog:%s:%s', catalog::oid, relation)
            FROM (SELECT catalog::oid UNION ALL SELECT indexrelid FROM pg_index WHERE indrelid = catalog) r (relation)
            EXCEPT SELECT unnest(mtm.explained())));
    END IF;
END $$;

-- The gateway adds this 0 to the values of a statement that sets nothing but planner statistics in pg_class: they are each node's own.
CREATE OR REPLACE FUNCTION mtm.planner_statistics() RETURNS numeric
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT 0 FROM mtm.allow_writes('pg_class')
$$;

-- Keeps the first trace that nothing explains for mtm.check_commit, before a statement adds its own. While the roles are noted, what
-- happens to them is sent (roles.sql).
CREATE OR REPLACE FUNCTION mtm.note_bypass() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    traces text[];
BEGIN
    IF coalesce(current_setting('mtm.watch_depth', true), '') NOT IN ('', '0') OR current_setting('mtm.bypassed', true) <> '' THEN
        RETURN;
    ELSIF pg_current_xact_id_if_assigned() IS NOT NULL
        AND mtm.watched_rows() IS DISTINCT FROM coalesce(nullif(current_setting('mtm.watched_rows', true), ''), '0')::bigint THEN
        traces := ARRAY(SELECT mtm.new_traces());
    END IF;
    IF '*' = ANY (traces) THEN
        PERFORM mtm.explain_traces('{*}');
    ELSIF traces <> '{}' AND NOT mtm.explain_reassignments() THEN
        PERFORM set_config('mtm.bypassed', coalesce(min(t) FILTER (WHERE t ~ '^table:'), min(t), ''), true) FROM unnest(traces) t
        WHERE mtm.rows_written(split_part(t, ':', 2)::oid) > 0 -- else it is only a lock
            AND NOT (starts_with(t, 'role:') AND current_setting('mtm.roles_noted', true) IS NOT DISTINCT FROM 'on');
    END IF;
    PERFORM set_config('mtm.watch_depth', '0', true);
END $$;

-- With event_triggers = off (17) ours do not fire: DDL in functions is not sent, and tables and sequences are not adapted. Event triggers
-- and roles may be changed all the same.
CREATE OR REPLACE FUNCTION mtm.refuse_unwatched_ddl() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    catalog regclass;
    changed boolean;
BEGIN
    IF current_setting('event_triggers', true) IS DISTINCT FROM 'off' THEN
        RETURN;
    END IF;
    changed := EXISTS (SELECT FROM pg_lock_status() l WHERE l.pid = pg_backend_pid() AND l.mode = 'AccessExclusiveLock' -- dropped
        AND (l.locktype = 'object' AND l.database <> 0 AND l.classid <> 'pg_event_trigger'::regclass
            OR l.locktype = 'relation' AND mtm.rows_written('pg_depend') > 0 AND NOT EXISTS (SELECT FROM pg_class WHERE oid = l.relation)));
    FOR catalog IN SELECT oid FROM pg_class WHERE oid = ANY (mtm.common_catalogs()) AND NOT relisshared
        AND relname NOT IN ('pg_event_trigger', 'pg_depend') AND mtm.rows_written(oid) > 0
    LOOP
        EXIT WHEN changed;
        EXECUTE format('SELECT EXISTS (SELECT FROM %s WHERE age(xmin) <= 0 AND mtm.is_own(xmin))', catalog) INTO changed;
    END LOOP;
    IF changed THEN
        RAISE EXCEPTION 'definitions cannot be changed while event_triggers is off' USING ERRCODE = 'feature_not_supported',
            DETAIL = 'Replication of DDL depends on mtm''s own event triggers.',
            HINT = 'Leave event_triggers on, and disable yours with ALTER EVENT TRIGGER ... DISABLE.';
    END IF;
END $$;

-- A DDL statement begins (depth 1) or ends (depth 0), or one inside it.
CREATE OR REPLACE FUNCTION mtm.set_watch_depth(depth int) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF depth = 1 THEN
        PERFORM mtm.note_bypass();
    ELSIF depth = 0 THEN
        PERFORM mtm.explain_traces(ARRAY(SELECT mtm.new_traces()));
        IF current_setting('mtm.roles_noted', true) = 'on' THEN
            PERFORM mtm.note_owners();
        END IF;
        PERFORM set_config('mtm.watched_rows', coalesce(mtm.watched_rows(), 0)::text, true);
    END IF;
    PERFORM set_config('mtm.watch_depth', depth::text, true);
END $$;

CREATE OR REPLACE FUNCTION mtm.watch_ddl_start() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('mtm.gateway', true) <> 'on' THEN -- a client may have set it: the value at login counts
        PERFORM set_config('mtm.gateway', NULL, true);
    END IF;
    IF current_setting('mtm.gateway', true) = 'on' THEN
        PERFORM mtm.set_watch_depth(coalesce(nullif(current_setting('mtm.watch_depth', true), '')::int, 0) + 1);
    ELSIF current_setting('mtm.index_build', true) <> '' THEN
        PERFORM mtm.on_index_build(tg_event);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION mtm.watch_ddl_end() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('mtm.gateway', true) = 'on' THEN
        PERFORM mtm.set_watch_depth(coalesce(nullif(current_setting('mtm.watch_depth', true), '')::int, 1) - 1);
    ELSIF current_setting('mtm.index_build', true) <> '' THEN
        PERFORM mtm.on_index_build(tg_event);
    END IF;
END $$;

-- mtm.announce calls these two around a statement that the gateway sends to the other nodes; it may be one without event triggers.
CREATE OR REPLACE FUNCTION mtm.on_ddl_begin() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.set_watch_depth(1);
END $$;

CREATE OR REPLACE FUNCTION mtm.on_ddl_end() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.protect_without_events(), mtm.refuse_unwatched_ddl();
    PERFORM mtm.set_watch_depth(0);
END $$;

-- mtm.check_commit, for a transaction that may have written a catalog.
CREATE OR REPLACE FUNCTION mtm.refuse_bypass() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    trace text;
    kind text;
    message text;
    hint text;
BEGIN
    PERFORM mtm.protect_without_events(), mtm.note_bypass();
    trace := coalesce(current_setting('mtm.bypassed', true), '');
    IF trace = '' THEN
        PERFORM mtm.refuse_unwatched_ddl();
        RETURN;
    END IF;
    kind := split_part(trace, ':', 1);
    IF kind = 'catalog' THEN
        message := format('a direct change of system catalog %s cannot be replicated', split_part(trace, ':', 2)::oid::regclass);
        hint := 'Use the DDL statement that has this effect, or make the change on a direct connection to each node.';
    ELSIF kind IN ('table', 'schema') THEN
        message := format('the way in which %s was created or changed cannot be replicated',
            CASE kind WHEN 'table' THEN 'table ' || split_part(trace, ':', 3)::oid::regclass ELSE 'a schema' END);
        hint := 'Run EXPLAIN ANALYZE of SELECT INTO or CREATE TABLE AS by itself, and REASSIGN OWNED by itself or in DO. Leave event_triggers on.';
    ELSIF kind = 'large object' THEN
        message := 'a change of a large object cannot be replicated';
        hint := 'Use bytea.';
    ELSIF kind = 'role' THEN
        message := 'a change of roles, or of the database''s owner or privileges, in a function cannot be replicated';
        hint := 'Run the statement by itself, or directly in a DO block.';
    ELSE
        message := 'a change of an event trigger in a function or DO cannot be replicated';
        hint := 'Run the statement by itself.';
    END IF;
    RAISE EXCEPTION USING ERRCODE = 'feature_not_supported', MESSAGE = message, HINT = hint,
        DETAIL = 'The change would apply to this node only, so the transaction is rolled back.';
END $$;

-- Those of mtm.common_catalogs() that may have no page: all but those in which PostgreSQL keeps rows that cannot be dropped.
DO $$
BEGIN
    EXECUTE format('CREATE OR REPLACE FUNCTION mtm.sparse_catalogs() RETURNS oid[] LANGUAGE sql IMMUTABLE RETURN %L::oid[]', ARRAY(
        SELECT oid FROM pg_class WHERE oid = ANY (mtm.common_catalogs()) AND relname <> ALL (
            '{pg_aggregate,pg_am,pg_amop,pg_amproc,pg_attribute,pg_authid,pg_cast,pg_class,pg_collation,pg_constraint,pg_conversion,pg_database,pg_depend,'
            'pg_description,pg_index,pg_language,pg_namespace,pg_opclass,pg_operator,pg_opfamily,pg_proc,pg_range,pg_rewrite,pg_ts_config,'
            'pg_ts_config_map,pg_ts_dict,pg_ts_parser,pg_ts_template,pg_type}') ORDER BY oid));
END $$;

-- The gateway calls this before the end of each transaction that has an id. It calls mtm.refuse_bypass unless mtm.catalog_rows_written() is 0,
-- and finds that out sooner: it runs no query, and reads few counters. A catalog of which no page was fetched has not been
-- written, except by an insert that gave it its first page (16 and later do not count that as a fetch).
CREATE OR REPLACE FUNCTION mtm.check_commit() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    c pg_catalog.oid;
BEGIN
    <<unwritten>>
    BEGIN
        EXIT unwritten WHEN pg_catalog.current_setting('track_counts') OPERATOR(pg_catalog.<>) 'on';
        FOREACH c IN ARRAY mtm.common_catalogs() LOOP
            IF pg_catalog.pg_stat_get_xact_blocks_fetched(c) OPERATOR(pg_catalog.<>) 0 THEN
                EXIT unwritten WHEN (pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c)
                    OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c)) OPERATOR(pg_catalog.<>) 0;
            END IF;
        END LOOP;
        FOREACH c IN ARRAY mtm.sparse_catalogs() LOOP
            EXIT unwritten WHEN pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.<>) 0;
        END LOOP;
        RETURN;
    END;
    PERFORM mtm.refuse_bypass();
END $$;

REVOKE ALL ON FUNCTION mtm.rows_written, mtm.watched_rows, mtm.explained, mtm.row_traces, mtm.new_traces, mtm.explain_traces, mtm.allow_writes, mtm.note_bypass, mtm.refuse_unwatched_ddl,
    mtm.set_watch_depth, mtm.watch_ddl_start, mtm.watch_ddl_end, mtm.on_ddl_begin, mtm.on_ddl_end FROM public;
