-- Above READ COMMITTED, the event triggers read the catalogs through the transaction's snapshot, and other nodes read them as they are. So DDL
-- is refused if that snapshot lacks the present definition of anything that it has changed or built upon.

-- The objects of the command that ends, the parts that this transaction has given them, and all that those depend on. A rule only reads.
CREATE OR REPLACE FUNCTION mtm.objects_used(OUT class oid, OUT id oid) RETURNS SETOF record LANGUAGE sql AS $$
    WITH RECURSIVE made (class, id) AS (
        SELECT classid, objid FROM pg_event_trigger_ddl_commands() WHERE schema_name IS DISTINCT FROM 'pg_temp'
        UNION SELECT part.* FROM made, LATERAL (SELECT classid, objid FROM pg_depend
            WHERE (refclassid, refobjid) = (class, id) AND deptype <> 'n' AND classid <> 'pg_rewrite'::regclass AND mtm.is_own(xmin) OFFSET 0) part
    ), used (class, id) AS (
        TABLE made
        UNION SELECT needed.* FROM used, LATERAL (SELECT refclassid, refobjid FROM pg_depend WHERE (classid, objid) = (class, id)
            UNION ALL SELECT 'pg_class'::regclass, typrelid FROM pg_type WHERE (tableoid, oid) = (class, id) AND typrelid <> 0 OFFSET 0) needed
    )
    SELECT * FROM used WHERE id >= 16384 AND class <> 'pg_largeobject'::regclass
$$;

-- Whether the snapshot has an object as it is now. currtid2 and the pg_get_... functions ignore the snapshot. A table that it lacks shows
-- once this transaction has altered it, but the dependency of its row type does not.
CREATE OR REPLACE FUNCTION mtm.is_current(class regclass, id oid, OUT yes boolean) LANGUAGE plpgsql AS $$
BEGIN
    IF class <> 'pg_class'::regclass THEN
        EXECUTE format('SELECT bool_and(currtid2(%L, ctid) = ctid) IS TRUE FROM %1$s WHERE oid = $1', class) INTO yes USING id;
        RETURN;
    END IF;
    yes := (SELECT bool_and(currtid2('pg_class', ctid) = ctid) FROM pg_class
            WHERE oid = id AND (reltype = 0 OR EXISTS (SELECT FROM pg_depend WHERE (classid, objid) = ('pg_type'::regclass, reltype)))) IS TRUE
        AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = id HAVING bool_or(currtid2('pg_attribute', ctid) <> ctid))
        AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = id AND indisunique
            HAVING bool_or(currtid2('pg_index', ctid) <> ctid OR (indisprimary OR indisreplident) AND pg_get_indexdef(indexrelid) IS NULL))
        AND (SELECT pg_get_replica_identity_index(id) <> ALL (SELECT indexrelid FROM pg_index WHERE indrelid = id UNION ALL SELECT 0)
            FROM pg_class WHERE oid = id AND relkind IN ('r', 'p') LIMIT 1) IS NOT TRUE;
END $$;

-- Nothing tells which hidden objects use a function or type. So this is any table that the snapshot hides, or one that runs users' code and has
-- a hidden index; NULL: none. The publication's tables and pg_indexes_size ignore the snapshot, but they open tables that others may be altering.
CREATE OR REPLACE FUNCTION mtm.hidden_table() RETURNS text LANGUAGE plpgsql SET lock_timeout = '500ms' AS $$
BEGIN
    RETURN (SELECT 'table ' || relid::regclass FROM pg_get_publication_tables('mtm')
        WHERE (SELECT bool_and(currtid2('pg_class', ctid) = ctid) FROM pg_class WHERE oid = relid) IS NOT TRUE
            OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = relid AND tgname = '~mtm_settings')
                AND pg_indexes_size(relid) <> (SELECT coalesce(sum(pg_table_size(indexrelid)), 0) FROM pg_index WHERE indrelid = relid AND indislive) LIMIT 1);
EXCEPTION WHEN lock_not_available OR internal_error THEN
    RETURN 'a table';
END $$;

-- Whether the snapshot hides a function that one of these words may name. to_regproc ignores it, and gives NULL for several.
CREATE OR REPLACE FUNCTION mtm.hides_function(words text) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT EXISTS (SELECT FROM (SELECT DISTINCT coalesce(m[1], lower(m[2]))::name FROM regexp_matches(words, E'"(?=([^"]+)")|(\\w[\\w$]*)', 'g') m) w (word),
        (SELECT * FROM pg_namespace WHERE NOT starts_with(nspname, 'pg_') OFFSET 0) n
        WHERE to_regproc(format('%I.%I', nspname, word))::oid IS DISTINCT FROM (SELECT min(oid) FROM pg_proc WHERE (proname, pronamespace) = (word, n.oid) HAVING count(*) = 1))
$$;

-- For mtm.on_ddl. Only its locks tell which tables a command has reached by inheritance or CASCADE.
CREATE OR REPLACE FUNCTION mtm.check_snapshot(tag text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    state CONSTANT mtm.ddl_state := mtm.state();
    hidden text;
BEGIN
    IF state.own OR state.scope IN ('temporary', 'nothing') OR split_part(tag, ' ', 1) NOT IN ('CREATE', 'ALTER', 'DROP', 'SELECT') THEN
        RETURN;
    END IF;
    SELECT pg_describe_object(class, id, 0) INTO hidden FROM (SELECT * FROM mtm.objects_used()
        UNION SELECT 'pg_class'::regclass, relation FROM pg_lock_status(), pg_identify_object('pg_class'::regclass, relation, 0) o
        WHERE (tag IN ('ALTER TABLE', 'ALTER TYPE') OR starts_with(tag, 'DROP ')) AND pid = pg_backend_pid() AND relation >= 16384
            AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock', 'SIReadLock') AND o.type = 'table' AND o.schema <> 'mtm' OFFSET 0) reached
    WHERE NOT mtm.is_current(class, id) LIMIT 1;
    IF NOT FOUND AND (tag IN ('ALTER FUNCTION', 'ALTER ROUTINE') OR starts_with(tag, 'ALTER TEXT SEARCH')
        OR tag = 'CREATE FUNCTION' AND (pg_stat_get_xact_tuples_updated('pg_proc'::regclass) > 0 OR current_setting('track_counts') = 'off')
        OR tag = 'ALTER TYPE' AND mtm.rows_written('pg_attribute') > 0) THEN
        SELECT t INTO hidden FROM mtm.hidden_table() t WHERE t IS NOT NULL;
    END IF;
    IF FOUND THEN
        RAISE EXCEPTION '% was created or altered after the snapshot of this transaction', coalesce(hidden, 'an object')
            USING ERRCODE = 'serialization_failure', HINT = 'Retry the transaction.';
    END IF;
END $$;

-- Whether this serializable transaction has read what another wrote, which was prepared before the gateway's open read-only transaction
-- read mtm.committing. PostgreSQL refuses the write of such a pivot without dooming it.
CREATE OR REPLACE FUNCTION mtm.is_pivot() RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO mtm.committing VALUES (0, 0);
    RAISE EXCEPTION USING ERRCODE = 'MTM00';
EXCEPTION WHEN OTHERS THEN
    RETURN SQLSTATE <> 'MTM00';
END $$;
