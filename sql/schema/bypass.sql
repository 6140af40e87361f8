-- Logical decoding does not see catalogs, so capture audits a transaction's writes to them in the write-ahead log (logrep/internal/audit).
-- This script puts marks between those writes, which say who is responsible for them. A mark is a row of mtm.said: no client can write
-- one, and a rollback to a savepoint takes it back.
--
-- Our event triggers keep their state in settings (state.sql), which any role can change. So each mark also has a digest of that state, and the audit
-- refuses a transaction in which it changed while no code of ours ran.

-- mtm.common_catalogs() are those that must be the same on all nodes, as a constant. The others hold statistics, or the state of one server's own
-- logical replication.
DO $$
BEGIN
    EXECUTE format('CREATE OR REPLACE FUNCTION mtm.common_catalogs() RETURNS oid[] LANGUAGE sql IMMUTABLE RETURN %L::oid[]', ARRAY(
        SELECT oid FROM pg_class WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r'
            AND relname <> ALL ('{pg_statistic,pg_statistic_ext_data,pg_subscription,pg_subscription_rel,pg_replication_origin}') ORDER BY oid));
    -- Those of mtm.common_catalogs() that may have no page: all but those in which PostgreSQL keeps rows that cannot be dropped.
    EXECUTE format('CREATE OR REPLACE FUNCTION mtm.sparse_catalogs() RETURNS oid[] LANGUAGE sql IMMUTABLE RETURN %L::oid[]', ARRAY(
        SELECT oid FROM pg_class WHERE oid = ANY (mtm.common_catalogs()) AND relname <> ALL (
            '{pg_aggregate,pg_am,pg_amop,pg_amproc,pg_attribute,pg_authid,pg_cast,pg_class,pg_collation,pg_constraint,pg_conversion,pg_database,pg_depend,'
            'pg_description,pg_index,pg_language,pg_namespace,pg_opclass,pg_operator,pg_opfamily,pg_proc,pg_range,pg_rewrite,pg_tablespace,pg_ts_config,'
            'pg_ts_config_map,pg_ts_dict,pg_ts_parser,pg_ts_template,pg_type}') ORDER BY oid));
END $$;

-- Whether the session is the gateway's. A client may have changed mtm.gateway: this restores its value at login.
CREATE OR REPLACE FUNCTION mtm.restore_gateway() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('mtm.gateway', true) <> 'on' THEN
        PERFORM set_config('mtm.gateway', NULL, true);
    END IF;
    RETURN current_setting('mtm.gateway', true) IS NOT DISTINCT FROM 'on';
END $$;

-- Writes a mark in a session of the gateway. Package audit explains the words.
CREATE OR REPLACE FUNCTION mtm.mark(words text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    name text;
    state text;
BEGIN
    IF mtm.restore_gateway() AND current_setting('transaction_read_only') = 'off' THEN
        FOREACH name IN ARRAY mtm.state_settings() LOOP
            state := nullif(concat_ws(' ', state,
                name || '=' || left(encode(sha256(convert_to(nullif(current_setting(name, true), ''), getdatabaseencoding())), 'base64'), 16)), '');
        END LOOP;
        state := mtm.say('mtm.mark', concat(words, '|', state)); -- PERFORM would start an executor
    END IF;
END $$;

-- The word that ends the running statement or command: whether the other nodes replay it.
CREATE OR REPLACE FUNCTION mtm.closing_word() RETURNS text LANGUAGE sql STABLE
RETURN CASE WHEN (mtm.state()).scope IN ('temporary', 'nothing') THEN 'local'
    WHEN current_setting('event_triggers', true) = 'off' THEN 'unwatched' ELSE 'sent' END;

-- The transaction must be committed on all nodes. The setting tells the gateway; if a client clears it, the audit does.
CREATE OR REPLACE FUNCTION mtm.must_send() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM set_config('mtm.ddl_nested', 'on', true), mtm.mark('send');
END $$;

-- For our functions that write a catalog outside of DDL: it covers the next row.
CREATE OR REPLACE FUNCTION mtm.allow_writes(catalog regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    done text;
BEGIN
    done := mtm.mark('next:' || translate(catalog::text, '"', ''));
END $$;

-- The gateway adds this 0 to the values of a statement that sets nothing but planner statistics in pg_class: they are each node's own.
CREATE OR REPLACE FUNCTION mtm.planner_statistics() RETURNS numeric
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT 0 FROM mtm.allow_writes('pg_class')
$$;

-- At each event, these two run before and after those of our event triggers that keep state. REINDEX fires them from 17 on; by itself it may have to run in
-- a transaction without an id.
CREATE OR REPLACE FUNCTION mtm.mark_first() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    done text;
BEGIN
    IF NOT mtm.restore_gateway() OR mtm.is_light() OR tg_tag = 'REINDEX' AND (mtm.state()).announcer IS NULL THEN
        RETURN;
    END IF;
    done := mtm.mark(CASE WHEN tg_event <> 'ddl_command_start' THEN 'enter'
        WHEN tg_tag IN ('CREATE TABLE AS', 'SELECT INTO', 'CREATE MATERIALIZED VIEW', 'REFRESH MATERIALIZED VIEW') THEN 'enter query'
        WHEN tg_tag ~ '^(CREATE|ALTER) (TABLE|FOREIGN TABLE|INDEX|DOMAIN|TYPE)$' THEN 'enter code'
        WHEN tg_tag = 'DROP OWNED' THEN 'enter owned' ELSE 'enter command' END);
    IF tg_event = 'ddl_command_start' AND tg_tag ~ '^(DROP |ALTER TABLE)' AND pg_my_temp_schema() <> 0 THEN
        PERFORM mtm.note_local_functions();
    END IF;
    IF tg_event = 'ddl_command_start' AND (mtm.state()).announcer = 'gateway' AND (mtm.state()).depth = 0
        AND current_setting('session_replication_role') <> 'replica' AND mtm.others_fire(tg_event) THEN
        PERFORM mtm.change_state('{"preceded": true}'), mtm.say('mtm.ddlbefore', '');
    END IF;
END $$;

CREATE OR REPLACE FUNCTION mtm.mark_last() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    state CONSTANT mtm.ddl_state := mtm.state();
    outermost CONSTANT boolean := state.announcer IS NULL;
    done text;
BEGIN
    IF NOT mtm.restore_gateway() OR mtm.is_light() OR tg_tag = 'REINDEX' AND outermost THEN
        RETURN;
    ELSIF tg_event = 'ddl_command_end' AND outermost AND state.roles_noted THEN
        PERFORM mtm.note_owners();
    END IF;
    done := mtm.mark(concat_ws(' ', CASE tg_event WHEN 'ddl_command_end' THEN mtm.closing_word() END,
        CASE WHEN tg_event <> 'ddl_command_start' AND current_setting('mtm.ddl_nested', true) = 'on' THEN 'send' END, 'leave')); -- for mtm.note_ddl
END $$;

-- Marks the new rows that are this node's own, in catalogs where only their content tells: no other session can read them yet.
CREATE OR REPLACE FUNCTION mtm.mark_own_rows() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF mtm.rows_written('pg_namespace') > 0 AND pg_my_temp_schema() <> 0 THEN
        PERFORM mtm.mark('row:pg_namespace:' || ctid) FROM pg_namespace
        WHERE nspname IN (pg_my_temp_schema()::regnamespace::text, replace(pg_my_temp_schema()::regnamespace::text, 'pg_', 'pg_toast_')) AND mtm.is_own(xmin);
    END IF;
    IF mtm.rows_written('pg_db_role_setting') > 0 THEN
        PERFORM mtm.mark('row:pg_db_role_setting:' || ctid) FROM pg_db_role_setting
        WHERE setrole = 0 AND mtm.is_own(xmin)
            AND setdatabase IN (SELECT oid FROM pg_database WHERE datname <> current_database() AND oid NOT IN (SELECT mtm.replicated_databases()));
    END IF;
END $$;

-- CLUSTER ... USING marks its index in the table's definition, but fires no event trigger. So the other nodes are sent the final mark of each table
-- that the transaction may have clustered. Such a table is locked, has a new file, and has an index whose row was written. CLUSTER also keeps its lock on the
-- transient table that it has dropped.
CREATE OR REPLACE FUNCTION mtm.tell_clustered() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    locked oid[];
    rel regclass;
BEGIN
    IF current_setting('track_counts') = 'on' AND pg_stat_get_xact_tuples_updated('pg_index'::regclass) = 0
        OR current_setting('transaction_read_only') = 'on' OR NOT mtm.restore_gateway() THEN
        RETURN;
    END IF;
    locked := ARRAY(SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode = 'AccessExclusiveLock');
    FOR rel IN SELECT c.oid FROM pg_class c
        WHERE c.oid = ANY (locked) AND c.oid >= 16384 AND c.relkind IN ('r', 'm') AND c.relpersistence <> 't' AND c.relnamespace <> 'mtm'::regnamespace
            AND c.relfilenode <> c.oid AND EXISTS (SELECT FROM pg_index x WHERE x.indrelid = c.oid AND mtm.is_own(x.xmin) OFFSET 0)
            AND EXISTS (SELECT FROM unnest(locked) transient WHERE pg_relation_filenode(transient) IS NULL)
    LOOP
        PERFORM mtm.say_ddl(format('ALTER TABLE ONLY %s %s', rel, coalesce(
            (SELECT 'CLUSTER ON ' || quote_ident(relname) FROM pg_class WHERE oid = (SELECT indexrelid FROM pg_index WHERE indrelid = rel AND indisclustered)),
            'SET WITHOUT CLUSTER'))), mtm.must_send();
        PERFORM mtm.mark('clustered:' || ctid) FROM pg_index WHERE indrelid = rel;
    END LOOP;
END $$;

-- Shared catalogs keep the bytes of whichever database wrote them, and a database in UTF8 cannot read those of another encoding.
CREATE OR REPLACE FUNCTION mtm.check_shared_text() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    written text;
BEGIN
    IF getdatabaseencoding() = 'UTF8' THEN
        RETURN;
    ELSIF NOT EXISTS (SELECT FROM pg_database WHERE datallowconn AND pg_encoding_to_char(encoding) <> getdatabaseencoding()) THEN
        RETURN;
    END IF;
    SELECT string_agg(words, ' ') INTO written FROM (SELECT xmin, rolname::text FROM pg_authid UNION ALL SELECT xmin, setconfig::text FROM pg_db_role_setting
        UNION ALL SELECT xmin, description FROM pg_shdescription) shared (wrote, words) WHERE mtm.is_own(wrote) AND words !~ '^[[:ascii:]]*$';
    IF written IS NOT NULL
        AND EXISTS (SELECT FROM pg_database WHERE oid IN (SELECT mtm.replicated_databases()) AND pg_encoding_to_char(encoding) <> getdatabaseencoding())
    THEN
        RAISE EXCEPTION 'names, settings and comments of roles and databases must be ASCII in a database with encoding %', getdatabaseencoding()
            USING ERRCODE = 'feature_not_supported', DETAIL = 'Another replicated database has another encoding.', HINT = 'Run the statement in a database with encoding UTF8.';
    END IF;
    PERFORM convert_to(written, 'UTF8'); -- fails for other bytes, which a copy of the node could not write through such a database
END $$;

-- mtm.check_commit, for a transaction that may have written a catalog or a mark.
CREATE OR REPLACE FUNCTION mtm.prepare_audit() RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
BEGIN
    PERFORM mtm.protect_without_events(), mtm.refuse_temporary_defaults(), mtm.mark_own_rows(), mtm.tell_clustered();
    PERFORM pg_stat_force_next_flush(); -- so that the session's next transaction starts with no counts
    RETURN pg_current_xact_id_if_assigned()::xid;
END $$;

-- The gateway calls this before a commit on this node alone, and before any other whose transaction did more than read and write rows.
-- It returns the transaction's id if that needs an audit, and else NULL, for which it runs no query and reads few counters. A catalog of
-- which no page was fetched has not been written, except by an insert that gave it its first page (16 and later do not count that as a fetch).
CREATE OR REPLACE FUNCTION mtm.check_commit() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    c pg_catalog.oid;
BEGIN
    <<unwritten>>
    BEGIN
        EXIT unwritten WHEN pg_catalog.current_setting('track_counts') OPERATOR(pg_catalog.<>) 'on'
            OR pg_catalog.pg_stat_get_xact_tuples_inserted('mtm.said'::pg_catalog.regclass::pg_catalog.oid) OPERATOR(pg_catalog.<>) 0;
        FOREACH c IN ARRAY mtm.common_catalogs() LOOP
            IF pg_catalog.pg_stat_get_xact_blocks_fetched(c) OPERATOR(pg_catalog.<>) 0 THEN
                EXIT unwritten WHEN (pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c)
                    OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c)) OPERATOR(pg_catalog.<>) 0;
            END IF;
        END LOOP;
        FOREACH c IN ARRAY mtm.sparse_catalogs() LOOP
            EXIT unwritten WHEN pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.<>) 0;
        END LOOP;
        RETURN NULL;
    END;
    RETURN mtm.prepare_audit();
END $$;
