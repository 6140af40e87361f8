-- Row locks travel with their transaction: before it is prepared, the keys of the locked rows go into footprint messages.
-- Strengths are numbered 1 to 4: KEY SHARE, SHARE, NO KEY UPDATE, UPDATE.
--
-- Planning a query on a table can run its owner's code, such as an index expression. So the gateway calls mtm.row_footprints() with the
-- client's rights, and without its token. Then mtm.send_row_locks() emits the result, and reads only superusers' tables itself.

-- Whether the transaction with this id has not ended. NULL if the id has not been assigned.
CREATE OR REPLACE FUNCTION mtm.is_running(id int8) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN pg_xact_status(id::text::xid8) = 'in progress';
EXCEPTION WHEN invalid_parameter_value THEN
    RETURN NULL;
END $$;

-- Searches a table for rows that this transaction has locked. It errs towards too many: SQL does not show whether an xmax is a
-- transaction or a multixact, so it is tried as both; and a released subtransaction does not show whose it is. Only a multixact
-- tells the strength; the others count as UPDATE.
CREATE OR REPLACE FUNCTION mtm.find_row_locks(rel regclass) RETURNS TABLE (place tid, strength int)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    me xid8 := pg_current_xact_id_if_assigned();
    oldest_multi int := (SELECT mxid_age(relminmxid) FROM pg_class WHERE oid = rel);
    marks xid[];
    others xid[];
    found_lock record;
BEGIN
    EXECUTE format('SELECT ARRAY(SELECT DISTINCT xmax FROM ONLY %s WHERE xmax <> ''0'')', rel) INTO marks;
    -- In this order: a transaction that marked a row before now, and still runs below, is in this list.
    others := ARRAY(SELECT transactionid FROM pg_locks
        WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock' AND pid IS DISTINCT FROM pg_backend_pid());
    FOR found_lock IN
        SELECT l.strength, array_agg(mark) AS marks
        FROM unnest(marks) mark, LATERAL (
            SELECT mark, 4
            UNION ALL
            SELECT m.xid, CASE m.mode WHEN 'keysh' THEN 1 WHEN 'sh' THEN 2 WHEN 'fornokeyupd' THEN 3 WHEN 'nokeyupd' THEN 3 ELSE 4 END
            FROM pg_get_multixact_members(CASE WHEN mxid_age(mark) BETWEEN 1 AND oldest_multi THEN mark END) m) l (locker, strength)
        WHERE CASE WHEN age(locker) <= age(me::xid) AND locker <> ALL (others)
            THEN mtm.is_running(me::text::int8 + age(me::xid) - age(locker)) END
        GROUP BY l.strength
    LOOP
        -- A row that this transaction has written is protected by that change.
        RETURN QUERY EXECUTE format('SELECT ctid, $2 FROM ONLY %s WHERE xmax = ANY ($1) AND xmin <> $3', rel)
            USING found_lock.marks, found_lock.strength, me::xid;
    END LOOP;
END $$;

-- Whether the locks in a table are taken for those of foreign key checks, which appliers repeat by themselves: a key joins it to one of the
-- tables "written", and neither it nor a table above it is "named".
CREATE OR REPLACE FUNCTION mtm.locked_by_foreign_key(rel regclass, written oid[], named text[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    family oid[] := ARRAY(SELECT relid::oid FROM pg_partition_ancestors(rel)) || rel::oid;
BEGIN
    RETURN '*' <> ALL (named)
        AND NOT EXISTS (SELECT FROM pg_class WHERE oid = ANY (family) AND (relname !~ '^[A-Za-z_0-9]+$'
            OR translate(lower(relname), '0123456789', '') = ANY (named)))
        AND EXISTS (SELECT FROM pg_trigger WHERE tgrelid = ANY (family) AND (tgconstrrelid = ANY (written)
            OR tgconstrrelid IN (SELECT pg_partition_root(w) FROM unnest(written) w)));
END $$;

-- The columns of a unique index that identifies every row of a table; NULL if there is none. Their names come from PostgreSQL's caches:
-- the snapshot may be older.
CREATE OR REPLACE FUNCTION mtm.row_key(rel regclass) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT ARRAY(SELECT (pg_identify_object_as_address('pg_class'::regclass, rel, n)).object_names[3] FROM unnest(k.numbers) n)
        FROM pg_index x, LATERAL (SELECT (x.indkey::int2[])[0:x.indnkeyatts - 1]) k (numbers)
        WHERE x.indrelid = rel AND x.indisunique AND x.indimmediate AND x.indisvalid AND x.indpred IS NULL AND x.indexprs IS NULL
            AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = rel AND attnum = ANY (k.numbers) AND NOT attnotnull)
        ORDER BY x.indisreplident DESC, x.indisprimary DESC LIMIT 1);
END $$;

-- The table through which the current role can read the rows of rel: rel, or the root of its partition tree. NULL if there is none.
CREATE OR REPLACE FUNCTION mtm.readable_source(rel regclass) RETURNS regclass
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT oid FROM pg_class WHERE oid IN (rel, pg_partition_root(rel))
        AND has_table_privilege(oid, 'SELECT') AND has_schema_privilege(relnamespace, 'USAGE') ORDER BY oid = rel DESC LIMIT 1);
END $$;

-- The footprint for rows of one table; NULL if they need none. It locks the table if there are no "places", or if their keys cannot be read.
CREATE OR REPLACE FUNCTION mtm.row_footprint(rel regclass, strength int, places tid[]) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    names text[] := (pg_identify_object_as_address('pg_class'::regclass, rel, 0)).object_names;
    target jsonb := jsonb_build_object('schema', names[1], 'name', names[2]);
    key text[] := mtm.row_key(rel);
    source regclass := mtm.readable_source(rel);
    pages int8 := pg_relation_size(rel) / current_setting('block_size')::int;
    wanted int := cardinality(places);
    keys jsonb;
BEGIN
    IF places IS NOT NULL AND source IS NOT NULL THEN
        IF key IS NOT NULL AND source = rel THEN
            -- An update has moved the row: this transaction's, or another's beside KEY SHARE. After ROLLBACK TO, its page may be gone.
            places := places || ARRAY(SELECT currtid2(rel::text, p) FROM unnest(places) p WHERE p < format('(%s,0)', pages)::tid);
        END IF;
        EXECUTE format('SELECT jsonb_agg(ARRAY[%s]::text[]) FROM %s %s WHERE ctid = ANY ($1) AND tableoid = $2',
            (SELECT string_agg(format('concat(%I)', c), ', ') FROM unnest(key) c), CASE WHEN source = rel THEN 'ONLY' END, source)
        INTO keys USING places, rel::oid;
        IF row_security_active(source) AND coalesce(jsonb_array_length(keys), 0) < wanted THEN
            NULL; -- a policy may hide a row that was not changed
        ELSIF keys IS NULL THEN
            RETURN NULL;
        ELSIF key IS NOT NULL THEN
            RETURN jsonb_build_object('rows', jsonb_build_array(target || jsonb_build_object(
                'mode', (ARRAY['KEY SHARE', 'SHARE', 'NO KEY UPDATE', 'UPDATE'])[strength], 'columns', key, 'keys', keys)));
        END IF;
    END IF;
    RETURN jsonb_build_object('tables', jsonb_build_array(target || '{"mode": "ExclusiveLock"}'));
END $$;

-- Whether the current role sees every row of a table.
CREATE OR REPLACE FUNCTION mtm.sees_all_rows(rel regclass) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN mtm.readable_source(rel) IS NOT DISTINCT FROM rel AND NOT row_security_active(rel);
END $$;

-- Whether the transaction has changed all of these rows, which it has locked against changes of others, in a table that no foreign key
-- refers to. Then a lock would only add a conflict with FOR KEY SHARE. This is the short way for queues.
-- It takes the parameters of mtm.row_footprints(), and runs with the client's rights.
CREATE OR REPLACE FUNCTION mtm.changes_suffice(tables oid[], places tid[], strengths int[], whole oid[], unseen boolean, triggering oid[], named text[])
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_tidscan = on SET jit = off AS $$
DECLARE
    rel CONSTANT regclass := tables[1];
    on_delete CONSTANT int := 8; -- in tgtype
    changed boolean := false;
BEGIN
    IF unseen OR triggering <> '{}' OR whole <> '{}' OR 1 = ANY (strengths) OR rel IS NULL OR rel::oid <> ANY (tables) THEN
        RETURN false;
    END IF;
    IF EXISTS (SELECT FROM pg_class WHERE oid = rel AND relkind = 'r' AND has_table_privilege(oid, 'SELECT')
        AND has_schema_privilege(relnamespace, 'USAGE') AND NOT row_security_active(oid)
        AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = rel AND tgconstrrelid <> 0 AND tgtype & on_delete <> 0))
    THEN
        EXECUTE format('SELECT NOT EXISTS (SELECT FROM ONLY %s WHERE ctid = ANY ($1))', rel) INTO changed USING places;
    END IF;
    RETURN changed;
END $$;

-- Those of rels that are replicated tables, and that a superuser owns, or not, as "trusted" says.
CREATE OR REPLACE FUNCTION mtm.replicated_tables(rels oid[], trusted boolean) RETURNS oid[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN ARRAY(SELECT c.oid FROM pg_class c
        WHERE c.oid = ANY (rels) AND c.relkind = 'r' AND pg_relation_is_publishable(c.oid) AND c.relnamespace <> 'mtm'::regnamespace
            AND trusted = EXISTS (SELECT FROM pg_authid o WHERE o.oid = c.relowner AND o.rolsuper)
            AND NOT EXISTS (SELECT FROM mtm.local_tables l WHERE l.relid = c.oid)
        ORDER BY c.relname);
END $$;

-- The footprints for the transaction's row locks in superusers' tables, or in the others, as "trusted" says. Some may be NULL.
--
-- "tables", "places" and "strengths" list the rows that the gateway saw, and "whole" the tables with too many. If the transaction may have
-- locked others ("unseen", or it wrote one of "triggering"), small tables are searched. "named" has the words, without digits, of the
-- statements that may have locked them, or an asterisk. The settings are those with which keys are read on the other nodes.
CREATE OR REPLACE FUNCTION mtm.row_footprints(trusted boolean, tables oid[], places tid[], strengths int[], whole oid[], unseen boolean,
    triggering oid[], named text[])
RETURNS SETOF jsonb LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC' SET bytea_output = 'hex'
SET extra_float_digits = 3 SET lc_monetary = 'C' SET quote_all_identifiers = off SET enable_seqscan = off SET enable_tidscan = on SET jit = off
SET plan_cache_mode = force_generic_plan SET constraint_exclusion = off SET row_security = on
AS $$
DECLARE
    most_rows CONSTANT int := 100000;
    megabyte CONSTANT int8 := 1024 * 1024;
    budget int8 := 32 * megabyte; -- for all searches
    seen oid[] := mtm.replicated_tables(tables || whole, trusted);
    locked oid[];
    written oid[];
    exclusive oid[];
    rel regclass;
    changed boolean;
    search boolean;
BEGIN
    IF NOT unseen AND triggering = '{}' AND seen = '{}' THEN
        RETURN;
    END IF;
    SELECT array_agg(relation) FILTER (WHERE mode = 'RowShareLock'), array_agg(relation) FILTER (WHERE mode = 'RowExclusiveLock'),
        array_agg(relation) FILTER (WHERE mode = 'AccessExclusiveLock')
    INTO locked, written, exclusive FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation';
    unseen := unseen OR coalesce(written && triggering, false);
    whole := whole || exclusive; -- the transaction may have rewritten them
    FOREACH rel IN ARRAY mtm.replicated_tables(locked, trusted) LOOP
        CONTINUE WHEN NOT unseen AND rel <> ALL (seen);
        IF rel = ANY (whole) THEN
            RETURN NEXT mtm.row_footprint(rel, NULL, NULL);
            CONTINUE;
        END IF;
        search := false;
        IF unseen AND NOT mtm.locked_by_foreign_key(rel, written, named) THEN
            changed := coalesce(rel = ANY (written), false); -- a queue changes the rows that it locks, and must not be slowed down
            search := pg_relation_size(rel) <= least(budget, CASE WHEN changed THEN 1 ELSE 16 END * megabyte) AND mtm.sees_all_rows(rel);
            IF search THEN
                budget := budget - pg_relation_size(rel);
            ELSIF NOT changed AND rel <> ALL (seen) THEN
                RAISE WARNING 'row locks on table % were not sent to the other nodes', rel
                    USING DETAIL = 'They were not taken by a top-level SELECT, and the table is too large to search, or the role cannot read all of it.',
                    HINT = 'Lock the rows with a top-level SELECT on the table, or update them.';
            END IF;
        END IF;
        RETURN QUERY SELECT mtm.row_footprint(rel, strength, CASE WHEN count(*) <= most_rows THEN array_agg(place) END)
        FROM (SELECT place, strength FROM unnest(tables, places, strengths) listed (id, place, strength) WHERE id = rel
            UNION SELECT * FROM mtm.find_row_locks(rel) WHERE search) r
        GROUP BY strength;
    END LOOP;
END $$;

-- Emits the footprints for superusers' tables, and those in the setting mtm.row_footprints. A table owner's code may have changed the
-- latter, so they are kept to tables in which the transaction has locked rows.
--
-- Anyone may call it: it returns nothing, and capture ignores a message without the gateway's token.
CREATE OR REPLACE FUNCTION mtm.send_row_locks(token text, tables oid[], places tid[], strengths int[], whole oid[], unseen boolean, triggering oid[],
    named text[])
RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    given jsonb := nullif(current_setting('mtm.row_footprints', true), '');
    footprints jsonb[] := ARRAY(SELECT mtm.row_footprints(true, tables, places, strengths, whole, unseen, triggering, named));
BEGIN
    IF given IS NOT NULL THEN
        footprints := footprints || ARRAY(SELECT jsonb_build_object(kind, jsonb_build_array(part))
            FROM jsonb_array_elements(given) f, unnest('{rows,tables}'::text[]) kind, LATERAL (SELECT f -> kind -> 0) p (part)
            WHERE ARRAY[part ->> 'schema', part ->> 'name'] IN (
                    SELECT (pg_identify_object_as_address('pg_class'::regclass, relation, 0)).object_names
                    FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode = 'RowShareLock')
                AND part - '{schema,name,mode,columns,keys}'::text[] = '{}' AND (kind = 'rows' OR part ->> 'mode' = 'ExclusiveLock'));
    END IF;
    PERFORM pg_logical_emit_message(true, 'mtm.footprint', convert_to(token || ' ' || f::text, 'UTF8')) FROM unnest(footprints) f WHERE f IS NOT NULL;
END $$;
