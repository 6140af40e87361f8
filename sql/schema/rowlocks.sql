-- Row locks travel with their transaction: before it is prepared, the gateway calls mtm.send_row_locks(), which writes the keys of the
-- locked rows into footprint messages. Strengths are numbered 1 to 4: KEY SHARE, SHARE, NO KEY UPDATE, UPDATE.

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

-- The footprint for rows of one table; NULL if they need none. Without "places", or without a key, it locks the table.
CREATE OR REPLACE FUNCTION mtm.row_footprint(rel regclass, strength int, places tid[]) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    names text[] := (pg_identify_object_as_address('pg_class'::regclass, rel, 0)).object_names;
    target jsonb := jsonb_build_object('schema', names[1], 'name', names[2]);
    key text[] := mtm.row_key(rel);
    pages int8 := pg_relation_size(rel) / current_setting('block_size')::int;
    keys jsonb;
    unchanged boolean := true;
BEGIN
    IF places IS NOT NULL AND key IS NOT NULL THEN
        -- An update has moved the row: this transaction's, or another's beside KEY SHARE. After ROLLBACK TO, its page may be gone.
        places := places || ARRAY(SELECT currtid2(rel::text, p) FROM unnest(places) p WHERE p < format('(%s,0)', pages)::tid);
        EXECUTE format('SELECT jsonb_agg(ARRAY[%s]) FROM ONLY %s WHERE ctid = ANY ($1)',
            (SELECT string_agg(format('concat(%I)', c), ', ') FROM unnest(key) c), rel) INTO keys USING places;
        RETURN CASE WHEN keys IS NOT NULL THEN jsonb_build_object('rows', jsonb_build_array(target || jsonb_build_object(
            'mode', (ARRAY['KEY SHARE', 'SHARE', 'NO KEY UPDATE', 'UPDATE'])[strength], 'columns', key, 'keys', keys))) END;
    ELSIF places IS NOT NULL THEN
        EXECUTE format('SELECT EXISTS (SELECT FROM ONLY %s WHERE ctid = ANY ($1))', rel) INTO unchanged USING places;
    END IF;
    RETURN CASE WHEN unchanged THEN jsonb_build_object('tables', jsonb_build_array(target || '{"mode": "ExclusiveLock"}')) END;
END $$;

-- Whether the transaction has changed all of these rows, which it has locked against changes of others, in a table that no foreign key
-- refers to. Then a lock would only add a conflict with FOR KEY SHARE. This is the short way for queues.
CREATE OR REPLACE FUNCTION mtm.changes_suffice(rel regclass, places tid[]) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    on_delete CONSTANT int := 8; -- in tgtype
    changed boolean := false;
BEGIN
    IF EXISTS (SELECT FROM pg_class WHERE oid = rel AND relkind = 'r' AND has_table_privilege(session_user, oid, 'SELECT')
        AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = rel AND tgconstrrelid <> 0 AND tgtype & on_delete <> 0))
    THEN
        EXECUTE format('SELECT NOT EXISTS (SELECT FROM ONLY %s WHERE ctid = ANY ($1))', rel) INTO changed USING places;
    END IF;
    RETURN changed;
END $$;

CREATE OR REPLACE FUNCTION mtm.send_footprint_part(token text, footprint jsonb) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM pg_logical_emit_message(true, 'mtm.footprint', convert_to(token || ' ' || footprint::text, 'UTF8'));
END $$;

-- "tables", "places" and "strengths" list the rows that the gateway saw, and "whole" the tables with too many. If the transaction may have
-- locked others ("unseen", or it wrote one of "triggering"), small tables are searched. "named" has the words, without digits, of the
-- statements that may have locked them, or an asterisk.
--
-- Anyone may call it: it returns nothing, reads only tables that the caller may read or has locked rows in, and capture ignores a message
-- without the gateway's token. The settings are those with which keys are read on the other nodes.
CREATE OR REPLACE FUNCTION mtm.send_row_locks(token text, tables oid[], places tid[], strengths int[], whole oid[], unseen boolean, triggering oid[],
    named text[])
RETURNS void LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC' SET bytea_output = 'hex'
SET extra_float_digits = 3 SET lc_monetary = 'C' SET quote_all_identifiers = off SET enable_seqscan = off SET enable_tidscan = on SET jit = off
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    most_rows CONSTANT int := 100000;
    locked oid[];
    written oid[];
    exclusive oid[];
    rel regclass;
    changed boolean;
    search boolean;
BEGIN
    IF NOT unseen AND whole = '{}' AND triggering = '{}' AND 1 <> ALL (strengths) AND tables[1] = ALL (tables) THEN
        IF mtm.changes_suffice(tables[1], places) THEN
            RETURN;
        END IF;
    END IF;
    SELECT array_agg(relation) FILTER (WHERE mode = 'RowShareLock'), array_agg(relation) FILTER (WHERE mode = 'RowExclusiveLock'),
        array_agg(relation) FILTER (WHERE mode = 'AccessExclusiveLock')
    INTO locked, written, exclusive FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation';
    unseen := unseen OR coalesce(written && triggering, false);
    whole := whole || exclusive; -- the transaction may have rewritten them
    FOR rel IN SELECT c.oid FROM pg_class c
        WHERE c.oid = ANY (locked) AND (unseen OR c.oid = ANY (tables || whole))
            AND c.relkind = 'r' AND pg_relation_is_publishable(c.oid) AND c.relnamespace <> 'mtm'::regnamespace
            AND NOT EXISTS (SELECT FROM mtm.local_tables l WHERE l.relid = c.oid)
        ORDER BY c.relname
    LOOP
        IF rel = ANY (whole) THEN
            PERFORM mtm.send_footprint_part(token, mtm.row_footprint(rel, NULL, NULL));
            CONTINUE;
        END IF;
        search := false;
        IF unseen AND NOT mtm.locked_by_foreign_key(rel, written, named) THEN
            changed := coalesce(rel = ANY (written), false); -- a queue changes the rows that it locks, and must not be slowed down
            search := pg_relation_size(rel) <= CASE WHEN changed THEN 1 ELSE 16 END * 1024 * 1024;
            IF NOT search AND NOT changed AND rel <> ALL (tables) THEN
                RAISE WARNING 'row locks on table % were not sent to the other nodes', rel
                    USING DETAIL = 'They were not taken by a top-level SELECT, and the table is too large to search for them.',
                    HINT = 'Lock the rows with a top-level SELECT on the table, or update them.';
            END IF;
        END IF;
        PERFORM mtm.send_footprint_part(token, mtm.row_footprint(rel, strength, CASE WHEN count(*) <= most_rows THEN array_agg(place) END))
        FROM (SELECT place, strength FROM unnest(tables, places, strengths) seen (id, place, strength) WHERE id = rel
            UNION SELECT * FROM mtm.find_row_locks(rel) WHERE search) r
        GROUP BY strength;
    END LOOP;
END $$;
REVOKE ALL ON FUNCTION mtm.is_running, mtm.find_row_locks, mtm.locked_by_foreign_key, mtm.row_key, mtm.row_footprint, mtm.changes_suffice,
    mtm.send_footprint_part FROM public;
