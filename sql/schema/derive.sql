-- Each node computes index entries, generated columns and partition keys itself, and PostgreSQL lets them depend on settings. So a table
-- where they may has a hidden trigger, which tells the other nodes the settings under which each row is written (executor/derive.go).

-- The settings on which what a relation derives may depend; NULL: none. coming is the text of an index that it is about to get.
-- PostgreSQL lists no application's settings, so they are looked for in all functions that may be called. '?' stands for a computed name.
CREATE OR REPLACE FUNCTION mtm.derived_with(rel oid, coming text DEFAULT NULL) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    common CONSTANT text[] := '{timezone,datestyle,intervalstyle,extra_float_digits,bytea_output,lc_monetary,lc_numeric,lc_time,default_text_search_config,
        timezone_abbreviations,xmlbinary,xmloption,array_nulls,quote_all_identifiers,standard_conforming_strings,transform_null_equals,search_path}';
    gap CONSTANT text := E'(?:\\s|--[^\\n]*\\n|/\\*(?:[^*]|\\*(?!/))*\\*/)*';
    trees text;
    bodies text;
BEGIN
    SELECT string_agg(tree, ' ') INTO trees FROM (
        SELECT concat(indexprs, indpred) FROM pg_index WHERE indrelid = rel AND (indexprs IS NOT NULL OR indpred IS NOT NULL)
        UNION ALL SELECT adbin::text FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE adrelid = rel AND attgenerated <> ''
        UNION ALL SELECT partexprs::text FROM pg_partitioned_table WHERE partrelid = ANY (ARRAY(SELECT pg_partition_ancestors(rel)::oid))
        UNION ALL SELECT ':funcid ' || amproc::oid FROM pg_index, unnest(indclass) class, pg_opclass c JOIN pg_amproc ON amprocfamily = opcfamily
            WHERE indrelid = rel AND class >= 16384 AND c.oid = class) t (tree);
    IF trees IS NULL AND coming IS NULL THEN
        RETURN NULL;
    END IF;
    WITH RECURSIVE called (id, body) AS (
        SELECT 0::oid, concat(trees, ' ', coming) COLLATE "C"
        UNION SELECT p.oid, coalesce(pg_get_function_sqlbody(p.oid), p.prosrc) FROM called c, pg_proc p JOIN pg_language l ON l.oid = p.prolang
        WHERE p.oid = ANY (ARRAY(SELECT m[1]::oid FROM regexp_matches(c.body, E'funcid (\\d+)', 'g') m WHERE c.id = 0
                UNION SELECT f.oid FROM regexp_matches(CASE c.id WHEN 0 THEN coming ELSE c.body END, E'"(?=([^"]+)")|(\\w[\\w$]*|[-+*/<>=~!@#%^&|`?]+)', 'g') m,
                    LATERAL (SELECT oid FROM pg_proc WHERE proname = coalesce(m[1], lower(m[2]))::name UNION ALL SELECT oprcode FROM pg_operator WHERE oprname = m[2]::name) f))
            AND p.oid >= 16384 AND p.pronamespace <> 'mtm'::regnamespace
            AND NOT (l.lanname IN ('c', 'internal') AND EXISTS (SELECT FROM pg_depend WHERE classid = p.tableoid AND objid = p.oid AND deptype = 'e')))
    SELECT string_agg(body, E'\n') INTO bodies FROM called WHERE id <> 0;
    -- Of PostgreSQL's own, these count as immutable and are not: XML, quote_ident, and the text of bytea, floats and shapes.
    IF bodies IS NULL AND (trees ~ 'XMLEXPR|:funcid 1282 ' OR trees ~ 'COERCEVIAIO' AND trees ~ 'type (17|70[01]|60[0-4]|628|718) ') IS NOT TRUE THEN
        RETURN NULL;
    END IF;
    RETURN common || ARRAY(SELECT DISTINCT n
        FROM regexp_matches(bodies, format(E'\\mcurrent_setting"?%1$s\\(%1$s(?:(?:e?''+|\\$\\w*\\$)([\\w.]+)(?:''+|\\$\\w*\\$)(?:::\\w+)?%1$s[,)])?|\\mshow\\M%1$s"?(\\w+\\.[\\w.]+)', gap), 'gi') m,
            lower(coalesce(m[1], m[2], '?')) n
        WHERE n <> ALL (common) AND n !~ '^(mtm[.]|[^.]*(client_|application_name|transaction|_timeout|row_security|exit_on_error|temp_|commit|debug_)[^.]*$)' -- a worker's own
            AND coalesce((SELECT context = 'user' FROM pg_settings WHERE lower(name COLLATE "C") = n), n ~ '[.?]') ORDER BY 1);
END $$;

-- The trigger; its arguments are the settings. It runs under the writer's search_path, and looks nothing up in that.
-- In a worker it takes on those settings that would have changed how the row's values were read.
CREATE OR REPLACE FUNCTION mtm.tell_settings() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET enable_seqscan = off AS $$
DECLARE
    late CONSTANT pg_catalog.text[] := pg_catalog.string_to_array(pg_catalog.current_setting('mtm.late_settings', true), '|');
    name pg_catalog.text;
    settings pg_catalog.text[];
    told pg_catalog.text;
BEGIN
    IF late[1] IS NOT NULL THEN
        told := pg_catalog.concat(pg_catalog.set_config('array_nulls', late[1], true), pg_catalog.set_config('xmloption', late[2], true),
            pg_catalog.set_config('lc_monetary', late[3], true));
        RETURN coalesce(NEW, OLD);
    ELSIF '?' OPERATOR(pg_catalog.=) ANY (TG_ARGV) AND TG_OP OPERATOR(pg_catalog.<>) 'DELETE' AND pg_catalog.current_setting('mtm.gateway', true) OPERATOR(pg_catalog.=) 'on' THEN
        RAISE EXCEPTION 'an index, generated column or partition key of table % reads a setting that other nodes cannot be given', TG_RELID::pg_catalog.regclass
            USING ERRCODE = 'feature_not_supported', HINT = 'In its functions, call current_setting with a constant name.';
    END IF;
    settings := ARRAY['login', session_user::pg_catalog.text, 'role', pg_catalog.current_setting('role')];
    FOREACH name IN ARRAY TG_ARGV LOOP
        settings := pg_catalog.array_cat(settings, ARRAY[name, pg_catalog.current_setting(name, true)]);
    END LOOP;
    told := pg_catalog.json_object(settings);
    IF (told OPERATOR(pg_catalog.=) pg_catalog.current_setting('mtm.told_settings', true)) IS NOT TRUE THEN
        told := mtm.say('mtm.derive', pg_catalog.set_config('mtm.told_settings', told, true)); -- a rollback to a savepoint takes both back
    END IF;
    RETURN coalesce(NEW, OLD);
END $$;

-- Gives a table the trigger that it needs, or none. Not by CREATE TRIGGER, which blocks writers and fires event triggers.
-- The argument 'building' says that it has a hidden index (index.sql), of which workers know nothing.
CREATE OR REPLACE FUNCTION mtm.watch_settings(rel oid, coming text DEFAULT NULL) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    names text[] := (SELECT mtm.derived_with(rel, coming) FROM pg_class WHERE oid = rel AND relkind = 'r' AND relpersistence = 'p');
    args bytea;
    id oid;
BEGIN
    IF names IS NOT NULL THEN
        names := names || ARRAY(SELECT 'building' WHERE coming IS NOT NULL
            OR EXISTS (SELECT FROM pg_index JOIN pg_class ON oid = indexrelid WHERE indrelid = rel AND starts_with(relname, '_mtm_')));
        args := (SELECT string_agg(convert_to(n, getdatabaseencoding()) || decode('00', 'hex'), '') FROM unnest(names) n);
    END IF;
    IF args IS NOT DISTINCT FROM (SELECT CASE tgenabled WHEN 'A' THEN tgargs ELSE '' END FROM pg_trigger WHERE tgrelid = rel AND tgfoid = 'mtm.tell_settings'::regproc) THEN
        RETURN;
    END IF;
    UPDATE pg_class SET relhastriggers = true WHERE oid = rel; -- one maker at a time
    DELETE FROM pg_trigger WHERE tgrelid = rel AND tgfoid = 'mtm.tell_settings'::regproc RETURNING oid INTO id;
    DELETE FROM pg_depend WHERE classid = 'pg_trigger'::regclass AND objid = id;
    IF args IS NOT NULL THEN -- BEFORE INSERT OR UPDATE OR DELETE FOR EACH ROW, after the user's triggers
        id := pg_nextoid('pg_trigger', 'oid', 'pg_trigger_oid_index');
        INSERT INTO pg_trigger VALUES (id, rel, 0, '~mtm_settings', 'mtm.tell_settings'::regproc, 31, 'A', true, 0, 0, 0, false, false, cardinality(names), '', args);
        INSERT INTO pg_depend VALUES ('pg_trigger'::regclass, id, 0, 'pg_class'::regclass, rel, 0, 'a'),
            ('pg_trigger'::regclass, id, 0, 'pg_proc'::regclass, 'mtm.tell_settings'::regproc, 0, 'n');
    END IF;
    UPDATE pg_class SET relhastriggers = true WHERE oid = rel; -- last: a table that is new or rewritten is read again at once
END $$;

-- Looks at the tables that a command has touched, or at all that have the trigger if it does not name them.
CREATE OR REPLACE FUNCTION mtm.on_derive() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    IF tg_tag IN ('CREATE FUNCTION', 'ALTER FUNCTION', 'ALTER ROUTINE', 'DROP FUNCTION', 'DROP ROUTINE', 'DROP INDEX') THEN
        PERFORM mtm.watch_settings(tgrelid) FROM pg_depend JOIN pg_trigger t ON (t.tableoid, t.oid) = (classid, objid)
        WHERE refclassid = 'pg_proc'::regclass AND refobjid = to_regproc('mtm.tell_settings')
            AND NOT EXISTS (SELECT FROM pg_event_trigger_ddl_commands() WHERE schema_name IN ('mtm', 'pg_temp'));
    ELSIF EXISTS (SELECT FROM pg_event_trigger_ddl_commands(), LATERAL (SELECT * FROM pg_class WHERE oid = objid OFFSET 0) c -- most tables plainly need none
        WHERE relhastriggers AND tg_tag = 'ALTER TABLE' OR relhassubclass OR relispartition OR tg_tag = 'ALTER INDEX'
            OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = objid AND attnum > 0 AND attgenerated <> '' OFFSET 0)
            OR EXISTS (SELECT FROM pg_index WHERE (indrelid = objid OR indexrelid = objid) AND (coalesce(indexprs, indpred) IS NOT NULL OR 16384 <= ANY (indclass)) OFFSET 0)) THEN
        PERFORM mtm.watch_settings(rel) FROM (WITH RECURSIVE family (rel) AS (
            SELECT coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = objid), objid) FROM pg_event_trigger_ddl_commands() WHERE classid = 'pg_class'::regclass
            UNION SELECT inhrelid FROM family, LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = rel OFFSET 0) i) TABLE family) f;
    END IF;
END $$;

-- A value as logical decoding writes it, whatever the settings.
CREATE OR REPLACE FUNCTION mtm.text_of(value anyelement) RETURNS text LANGUAGE plpgsql STABLE
    SET search_path = '' SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC' SET bytea_output = 'hex'
    SET extra_float_digits = 3 SET lc_monetary = 'C' SET quote_all_identifiers = off AS 'BEGIN RETURN concat(value); END';

GRANT EXECUTE ON FUNCTION mtm.text_of TO public;
REVOKE ALL ON FUNCTION mtm.derived_with, mtm.tell_settings, mtm.watch_settings, mtm.on_derive FROM public;

DROP EVENT TRIGGER IF EXISTS "!mtm_derive";
CREATE EVENT TRIGGER "!mtm_derive" ON ddl_command_end WHEN TAG IN ('CREATE TABLE', 'ALTER TABLE', 'CREATE SCHEMA', 'CREATE INDEX', 'ALTER INDEX', 'DROP INDEX',
    'CREATE FUNCTION', 'ALTER FUNCTION', 'ALTER ROUTINE', 'DROP FUNCTION', 'DROP ROUTINE') EXECUTE FUNCTION mtm.on_derive();
ALTER EVENT TRIGGER "!mtm_derive" ENABLE ALWAYS;
SELECT count(mtm.watch_settings(oid)) FROM pg_class WHERE oid >= 16384 AND relkind = 'r';
