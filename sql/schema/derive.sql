-- Each node computes index entries, generated columns and partition keys itself, and PostgreSQL lets them depend on settings. So a table
-- where they may has a hidden trigger, which tells the other nodes the settings under which each row is written (executor/derive.go).
-- Generated values may depend on anything else too, so two more triggers tell the values themselves (executor/derive_values.go).
-- A table with a lossy column (exact.sql) has all three triggers too, for what decoding does not print.

-- A value of pg_node_tree, for who applies rows: they come from a table of that type. Nobody else may: PostgreSQL trusts what is in one.
CREATE OR REPLACE FUNCTION mtm.node_tree(cstring) RETURNS pg_node_tree LANGUAGE internal IMMUTABLE STRICT AS 'textin';

-- Whether a parsed expression is known to give the same value on every node. Whatever is not listed here may not: then its table gets the triggers.
-- With stored, the value must depend on nothing but the row. Else it may depend on the machine, which each node's index must follow anyway,
-- but on no setting. PostgreSQL's functions go by the names of their C code, which tell overloaded ones apart.
CREATE OR REPLACE FUNCTION mtm.is_pure(tree text, stored boolean) RETURNS boolean LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    nodes CONSTANT text := 'VAR|CONST|(FUNC|OP|DISTINCT|NULLIF|SCALARARRAYOP|BOOL|CASETEST|ARRAYCOERCE|NAMEDARG)EXPR|(COLLATE|CASE|COALESCE|ARRAY|ROW)(EXPR)?|(CASE)?WHEN|'
        'NULLTEST|BOOLEANTEST|RELABELTYPE|FIELDSELECT|SUBSCRIPTINGREF|COERCEVIAIO|COERCETODOMAIN' || CASE WHEN stored THEN '' ELSE '|MINMAX(EXPR)?' END;
    plain_text CONSTANT text := '0|16|20|21|23|25|114|1042|1043|1700|2950|3802'; -- types whose text no setting changes
    of_row CONSTANT text := '(int[248]+|float[48]+|bool|bytea|uuid_|enum_|date_|time_|timestamp_|interval_|numeric_)(eq|ne|lt|le|gt|ge)|'
        '(int[248]+|float[48]+)(pl|mi|mul|div|mod|um|abs|and|or|xor|not|shl|shr)|numeric_(add|sub|mul|div|mod|uminus|abs|sign|round|trunc|ceil|floor)|d(round|ceil|floor|trunc)|'
        'i[248]to(i[248]|[fd])|[fd]to([fd]|i[248])|int(28|48|82|84)|(int[248]|float[48])_numeric|numeric(_int[248]|_float[48])?|bool_int4|int4_bool|booltext|'
        'date_(pli|mii|mi|timestamp|pl_interval|mi_interval)|(date)?time_(timestamp|pl_interval|mi_time)|timestamp_(date|time|mi|pl_interval|mi_interval|part|trunc|scale)|'
        'extract_(date|time|timestamp|interval)|interval_(pl|mi|um|mul|div|part)|make_(date|time|timestamp|interval)|'
        'text(cat|len|octetlen|eq|ne|pos|_left|_right|_reverse|_substr|_substr_no_len)|bpchar(eq|ne|len)?|varchar|[lrb]trim1?|[lr]pad|repeat|replace_text|split_part|translate|'
        'bytea(cat|octetlen|_substr)|md5_(text|bytea)|sha(224|256|384|512)_bytea|binary_(en|de)code|array_(length|cardinality|cat|append)|'
        'jsonb?_(object_field|array_element|extract_path)(_text)?|jsonb?_(array_length|typeof)|jsonb_(exists|int[248]|numeric|bool|float[48])|round|trunc';
    of_machine CONSTANT text := 'lower|upper|initcap|casefold|unicode_normalize_func|text_(lt|le|gt|ge|starts_with)|bpchar(lt|le|gt|ge)|text(ic)?(n?like|regexeq|regexne)|'
        'textregex(substr|replace|replace_noopt)|hash(text|int[248])(extended)?|timestamptz_(eq|ne|lt|le|gt|ge)|'
        'to_tsvector_byid|jsonb?(_string)?_to_tsvector_byid|tsvector_(concat|setweight|strip)|range_(constructor[23]|lower|upper)|jsonb_(eq|ne|contains|exists_any|exists_all)|'
        'array(_eq|contains|overlap)|text_to_array|construct_point|points_box';
BEGIN
    RETURN tree !~ ('[{](?!(' || nodes || ') )') AND (tree !~ 'COERCEVIAIO' OR tree !~ ('type (?!(' || plain_text || ') )'))
        AND (NOT stored OR tree !~ ':inputcollid (?!(0|100|950|951) )') -- another collation may take different texts for equal
        AND NOT EXISTS (SELECT FROM regexp_matches(tree, ':(?:op)?funcid ([0-9]+)', 'g') m WHERE m[1] <> '0' AND NOT EXISTS (SELECT FROM pg_proc
            WHERE oid = m[1]::oid AND oid < 16384 AND provolatile = 'i'
                AND CASE prolang WHEN 12 THEN prosrc ELSE proname::text END ~ ('^(' || of_row || CASE WHEN stored THEN '' ELSE '|' || of_machine END || ')$') OFFSET 0));
END $$;

-- The settings on which what a relation derives may depend; NULL: none. coming is the text of an index that it is about to get.
-- PostgreSQL lists no application's settings, so all that stands between quotes in the functions that may be called counts as one.
-- One that ends with a dot or an underscore may be the start of a name, which another constant or the row completes.
CREATE OR REPLACE FUNCTION mtm.derived_with(rel oid, coming text DEFAULT NULL) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off SET work_mem = 64 AS $$
DECLARE
    common CONSTANT text[] := '{timezone,datestyle,intervalstyle,extra_float_digits,bytea_output,lc_monetary,lc_numeric,lc_time,default_text_search_config,
        timezone_abbreviations,xmlbinary,xmloption,array_nulls,quote_all_identifiers,standard_conforming_strings,transform_null_equals,search_path}';
    printed text;
    trees text;
    bodies text;
    replaced boolean;
    pure boolean;
BEGIN
    SELECT string_agg(tree, ' '), string_agg(pg_get_expr(mtm.node_tree(textout(tree)), owner), ' '), bool_and(mtm.is_pure(tree, stored)) FILTER (WHERE tree IS NOT NULL AND stored IS NOT NULL)
    INTO trees, printed, pure FROM (
        SELECT unnest(ARRAY[indexprs::text, indpred::text]), rel, false FROM pg_index WHERE indrelid = rel
        UNION ALL SELECT adbin::text, rel, attgenerated = 's' FROM pg_attrdef,
            LATERAL (SELECT attgenerated FROM pg_attribute WHERE (attrelid, attnum) = (adrelid, adnum) OFFSET 0) a WHERE adrelid = rel AND attgenerated <> ''
        UNION ALL SELECT partexprs::text, NULL, false FROM pg_partitioned_table WHERE partrelid = ANY (ARRAY(SELECT pg_partition_ancestors(rel)::oid))
        UNION ALL SELECT ':funcid ' || amproc::oid, NULL, NULL FROM pg_index, unnest(indclass) class, pg_opclass c JOIN pg_amproc ON amprocfamily = opcfamily
            WHERE indrelid = rel AND class >= 16384 AND c.oid = class) t (tree, owner, stored);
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
    SELECT string_agg(body, E'\n'), bool_or(current_setting('transaction_isolation') NOT LIKE 'read %' AND (NOT mtm.is_current('pg_proc', id) OR mtm.hides_function(body)))
    INTO bodies, replaced FROM called WHERE id <> 0;
    IF replaced OR EXISTS (SELECT FROM regexp_matches(trees, 'funcid ([1-9][0-9]*)', 'g') m WHERE NOT EXISTS (SELECT FROM pg_proc WHERE oid = m[1]::oid OFFSET 0)) THEN
        RAISE EXCEPTION 'table % uses a function that was created or altered after this transaction began', rel::regclass
            USING ERRCODE = 'serialization_failure', HINT = 'Retry the transaction.';
    END IF;
    IF bodies IS NULL AND pure IS NOT FALSE AND (coming IS NULL OR coming ~ '^[^()]*[(][^()]*[)][[:space:];]*$') THEN -- a coming index must have plain columns
        RETURN NULL;
    END IF;
    RETURN common || ARRAY(WITH word (w) AS (SELECT DISTINCT lower(m[1] COLLATE "C")
            FROM regexp_matches(concat(bodies, printed, coming), E'(?:[''"$]|show\\s+)([a-z_][\\w.]*)(?=[''"$%]|\\s+into|;)', 'gi') m WHERE bodies ~* E'current_setting|\\mshow\\M')
        SELECT n FROM (TABLE word UNION SELECT a.w || b.w FROM word a, word b WHERE a.w ~ '[.](.*_)?$') names (n) LEFT JOIN pg_settings s ON lower(s.name COLLATE "C") = n
        WHERE n <> ALL (common) AND n !~ '^(mtm[.]|[^.]*(client_|application_name|transaction|_timeout|row_security|exit_on_error|temp_|commit|debug_)[^.]*$)' -- a worker's own
            AND coalesce(s.context = 'user', n ~ '[.]') ORDER BY 1);
END $$;

-- Tells these settings for row r, unless the transaction has just done so. It runs under the writer's search_path, and looks nothing up in that.
-- A digest of the last message is in backtrace_functions: no ordinary role can set that, and a rollback to a savepoint takes both back.
CREATE OR REPLACE FUNCTION mtm.say_settings(names text[], r anyelement) RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    name pg_catalog.text;
    digest pg_catalog.text;
    settings pg_catalog.text[] := ARRAY[session_user::pg_catalog.text, pg_catalog.current_setting('role')];
BEGIN
    IF pg_catalog.array_to_string(names[18:], ' ') OPERATOR(pg_catalog.~) ('[._]( |$)' COLLATE pg_catalog."C") THEN -- behind the common ones
        names := mtm.complete_names(names, mtm.text_of(r));
    END IF;
    FOREACH name IN ARRAY names LOOP
        settings := pg_catalog.array_append(settings, pg_catalog.current_setting(name, true));
    END LOOP;
    digest := pg_catalog.to_hex(pg_catalog.hash_array_extended(pg_catalog.array_cat(names, settings), 0));
    IF digest OPERATOR(pg_catalog.<>) pg_catalog.current_setting('backtrace_functions') THEN
        PERFORM mtm.say('mtm.derive', pg_catalog.json_object(pg_catalog.array_cat('{login,role}', names), settings)::pg_catalog.text),
            pg_catalog.set_config('backtrace_functions', digest, true);
    END IF;
END $$;

-- names, and those of the session's settings that are one of them followed by a word of a row.
CREATE OR REPLACE FUNCTION mtm.complete_names(names text[], r text) RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    RETURN names || ARRAY(SELECT DISTINCT start || word FROM unnest(names) start, string_to_table(mtm.words(r), ' ') word
        WHERE start ~ '[._]$' AND current_setting(start || word, true) IS NOT NULL ORDER BY 1);
END $$;

-- The triggers' function; its argument is the settings. In a worker it takes on those that would have changed how the row's values were read.
CREATE OR REPLACE FUNCTION mtm.tell_settings() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
    late CONSTANT pg_catalog.text := pg_catalog.current_setting('mtm.late_settings', true);
    done pg_catalog.text;
BEGIN
    IF (late OPERATOR(pg_catalog.<>) '' AND pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica') IS NOT TRUE THEN
        done := mtm.say_settings(TG_ARGV[0]::pg_catalog.text[], coalesce(NEW, OLD));
    ELSIF late OPERATOR(pg_catalog.<>) 'on|content|C' THEN
        done := pg_catalog.concat(pg_catalog.set_config('array_nulls', pg_catalog.split_part(late, '|', 1), true),
            pg_catalog.set_config('xmloption', pg_catalog.split_part(late, '|', 2), true), pg_catalog.set_config('lc_monetary', pg_catalog.split_part(late, '|', 3), true));
    END IF;
    RETURN coalesce(NEW, OLD);
END $$;

-- The message with a row's generated values, and with what its lossy columns do not print. A generated xml goes as it is stored.
-- names has the settings of the table, unless its BEFORE trigger tells them for updates too.
CREATE OR REPLACE FUNCTION mtm.row_message(r anyelement, is_new boolean, OUT names text[], OUT message text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    rel CONSTANT oid := (SELECT typrelid FROM pg_type WHERE oid = pg_typeof(r));
BEGIN
    SELECT convert_from(rtrim(tgargs, decode('00', 'hex')), getdatabaseencoding()) INTO names FROM pg_trigger WHERE tgrelid = rel AND tgname = '!mtm_made' AND tgfoid = 'mtm.tell_settings'::regproc;
    IF NOT FOUND OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = rel AND attgenerated = 's' AND xmax <> '0' -- the function ignores the snapshot
        AND attname IS DISTINCT FROM (pg_identify_object_as_address('pg_class'::regclass, rel, attnum)).object_names[3]) THEN
        RAISE EXCEPTION 'an index or a generated column of table % was changed concurrently', pg_typeof(r) USING ERRCODE = 'serialization_failure', HINT = 'Retry the transaction.';
    ELSIF is_new OR pg_get_replica_identity_index(rel) IS NULL THEN
        SELECT format('SELECT to_json($2 || ARRAY[%s]::text[])', string_agg(format('%L, ' || CASE WHEN attgenerated = '' THEN 'mtm.unprinted(($1).%1$I)'
                WHEN atttypid = 'xml'::regtype THEN '($1).%1$I::text' WHEN lossy THEN 'mtm.exact_text(($1).%1$I)' ELSE 'mtm.text_of(($1).%1$I)' END || ' COLLATE "C"', attname), ', ')),
            CASE WHEN bool_or(attgenerated = 's') THEN names END INTO message, names
        FROM (SELECT *, mtm.is_lossy(atttypid) AS lossy FROM pg_attribute WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped) a
        WHERE attgenerated = 's' OR attgenerated = '' AND lossy;
        EXECUTE message INTO message USING r, ARRAY[rel::text, is_new::text];
    END IF;
END $$;

-- The WHEN of the AFTER triggers, which runs just behind each row. A client that calls it comes too late: the first message counts.
CREATE OR REPLACE FUNCTION mtm.tell_row(r anyelement, is_new boolean) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET enable_seqscan = off AS $$
BEGIN
    IF (pg_catalog.current_setting('mtm.late_settings', true) OPERATOR(pg_catalog.<>) ''
        AND pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica') IS NOT TRUE THEN -- it is no worker
        PERFORM CASE WHEN names IS NOT NULL THEN mtm.say_settings(names, r) END, mtm.say('mtm.derive', message) FROM mtm.row_message(r, is_new) WHERE message IS NOT NULL;
    END IF;
    RETURN false;
END $$;

-- In a worker: the origin's value of the column with this number. The second argument gives the type.
CREATE OR REPLACE FUNCTION mtm.given(number text, INOUT value anyelement) LANGUAGE plpgsql SET array_nulls = on SET xmloption = content SET lc_monetary = 'C'
AS $$ BEGIN value := pg_catalog.textout(pg_catalog.json_object_field_text(pg_catalog.current_setting('mtm.given')::pg_catalog.json, number)); END $$;

-- It has no rows. Its parsed expressions are copied: the triggers by mtm.watch_settings, the default by mtm.disable_table_code.
CREATE TABLE IF NOT EXISTS mtm.derive_model (value point DEFAULT CASE WHEN current_setting('mtm.given', true) <> '' THEN mtm.given('0000', NULL::point) END);
REVOKE ALL ON mtm.derive_model FROM public;
CREATE OR REPLACE TRIGGER "!mtm_gone" AFTER UPDATE OR DELETE ON mtm.derive_model FOR EACH ROW WHEN (mtm.tell_row(OLD, false)) EXECUTE FUNCTION suppress_redundant_updates_trigger();
CREATE OR REPLACE TRIGGER "!mtm_made" AFTER UPDATE OR INSERT ON mtm.derive_model FOR EACH ROW WHEN (mtm.tell_row(NEW, true)) EXECUTE FUNCTION suppress_redundant_updates_trigger();

-- Gives a table the triggers that it needs, or none. Not by CREATE TRIGGER, which blocks writers and fires event triggers.
-- The setting 'building' says that it has a hidden index (index.sql), of which workers know nothing.
CREATE OR REPLACE FUNCTION mtm.watch_settings(rel oid, coming text DEFAULT NULL) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    lossy CONSTANT boolean := mtm.has_lossy(rel);
    names text[] := (SELECT coalesce(mtm.derived_with(rel, coming), CASE WHEN lossy THEN '{}'::text[] END) FROM pg_class WHERE oid = rel AND relkind = 'r' AND relpersistence = 'p');
    stores CONSTANT boolean := EXISTS (SELECT FROM pg_attribute WHERE attrelid = rel AND attgenerated = 's');
    t record;
    id oid;
BEGIN
    IF names IS NOT NULL AND (coming IS NOT NULL OR EXISTS (SELECT FROM pg_index JOIN pg_class ON oid = indexrelid WHERE indrelid = rel AND starts_with(relname, '_mtm_'))) THEN
        names := array_append(names, 'building');
    END IF;
    -- The bits of a type: 1 for each row, 2 before, 4 insert, 8 delete, 16 update. BEFORE UPDATE would have all generated columns computed again.
    FOR t IN WITH wanted (tgname, type, qual) AS (SELECT '~mtm_settings'::name, CASE WHEN stores THEN 15 ELSE 31 END, NULL
            UNION ALL SELECT tgname, tgtype, regexp_replace(tgqual::text, ':vartype [0-9]+', ':vartype ' || reltype) FROM pg_trigger, pg_class c
                WHERE (stores OR lossy) AND tgrelid = 'mtm.derive_model'::regclass AND tgqual IS NOT NULL AND c.oid = rel)
        SELECT tgname, type, qual, args FROM (SELECT *, convert_to(names::text, getdatabaseencoding()) || decode('00', 'hex') AS args FROM wanted WHERE names IS NOT NULL) w
            FULL JOIN (SELECT * FROM pg_trigger WHERE tgrelid = rel AND tgfoid = 'mtm.tell_settings'::regproc) have USING (tgname)
        WHERE (tgtype = type AND tgargs = args AND tgenabled = 'A') IS NOT TRUE
    LOOP
        UPDATE pg_class SET relhastriggers = true WHERE oid = rel; -- one maker at a time
        DELETE FROM pg_trigger WHERE tgrelid = rel AND tgname = t.tgname AND tgfoid = 'mtm.tell_settings'::regproc RETURNING oid INTO id;
        DELETE FROM pg_depend WHERE classid = 'pg_trigger'::regclass AND objid = id;
        IF t.type IS NOT NULL THEN
            id := coalesce(id, pg_nextoid('pg_trigger', 'oid', 'pg_trigger_oid_index'));
            INSERT INTO pg_trigger VALUES (id, rel, 0, t.tgname, 'mtm.tell_settings'::regproc, t.type, 'A', true, 0, 0, 0, false, false, 1, '', t.args, mtm.node_tree(textout(t.qual)));
            INSERT INTO pg_depend VALUES ('pg_trigger'::regclass, id, 0, 'pg_class'::regclass, rel, 0, 'a'),
                ('pg_trigger'::regclass, id, 0, 'pg_proc'::regclass, 'mtm.tell_settings'::regproc, 0, 'n');
        END IF;
        UPDATE pg_class SET relhastriggers = true WHERE oid = rel; -- sessions look again; at once if the table is new or rewritten
    END LOOP;
END $$;

-- These relations and all that inherit from them.
CREATE OR REPLACE FUNCTION mtm.family(rels oid[]) RETURNS oid[] LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET work_mem = 64 AS $$
BEGIN
    IF cardinality(rels) = 1 AND NOT EXISTS (SELECT FROM pg_class WHERE oid = rels[1] AND relhassubclass) THEN
        RETURN rels;
    END IF;
    RETURN ARRAY(WITH RECURSIVE family(member) AS (
        SELECT unnest(rels) UNION SELECT i.inhrelid FROM family f, LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = f.member OFFSET 0) i)
        SELECT member FROM family);
END $$;

-- For the commands that mtm.on_derive does not see: the tables that hold values of these relations' columns, if one is lossy. The marks keep the
-- audit from taking the triggers for the work of a function in CREATE TABLE AS.
CREATE OR REPLACE FUNCTION mtm.watch_lossy(rels oid[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM unnest(rels) rel WHERE mtm.has_lossy(rel)) THEN
        PERFORM mtm.mark('command');
        PERFORM mtm.watch_settings(rel) FROM unnest(mtm.family(mtm.holders_of(rels))) rel;
        PERFORM mtm.mark('sent');
    END IF;
END $$;

-- Looks at the tables that a command has touched, or at all that have the trigger if it does not name them.
-- Only superusers may switch internal triggers. So ours are ordinary ones during a command that may be DISABLE TRIGGER ALL of their table.
CREATE OR REPLACE FUNCTION mtm.on_derive() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    sent text;
    id oid;
BEGIN
    IF tg_tag = 'ALTER TABLE' THEN -- the text may have hundreds of statements, so it is read only if some table has the trigger
        PERFORM FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid = to_regproc('mtm.tell_settings') LIMIT 1;
    END IF;
    GET DIAGNOSTICS sent = PG_CONTEXT;
    IF FOUND AND concat(current_query(), sent) ~* 'trigger.*all' THEN
        sent := CASE WHEN tg_event = 'ddl_command_start' THEN mtm.words(concat(current_query(), ' ', sent)) ELSE '' END;
        FOR id IN SELECT t.oid FROM pg_depend JOIN pg_trigger t ON (t.tableoid, t.oid) = (classid, objid) JOIN pg_class c ON c.oid = tgrelid
            WHERE refclassid = 'pg_proc'::regclass AND refobjid = to_regproc('mtm.tell_settings') AND (NOT tgisinternal OR mtm.is_among(relname, sent))
        LOOP
            UPDATE pg_trigger SET tgisinternal = (tg_event = 'ddl_command_end') WHERE oid = id;
        END LOOP;
    END IF;
    IF tg_event = 'ddl_command_start' THEN
        RETURN;
    ELSIF tg_tag IN ('ALTER TRIGGER', 'DROP TRIGGER') THEN -- it may have been ours, which it must name. An installer has locked hundreds of relations
        IF (strpos(mtm.command_words(tg_tag), ' mtm_') > 0) IS NOT FALSE THEN
            PERFORM mtm.watch_settings(relation) FROM pg_lock_status() WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode = 'AccessExclusiveLock';
        END IF;
    ELSIF tg_tag IN ('CREATE FUNCTION', 'ALTER FUNCTION', 'ALTER ROUTINE', 'DROP FUNCTION', 'DROP ROUTINE', 'DROP INDEX') THEN
        PERFORM mtm.watch_settings(tgrelid) FROM pg_depend JOIN pg_trigger t ON (t.tableoid, t.oid) = (classid, objid)
        WHERE refclassid = 'pg_proc'::regclass AND refobjid = to_regproc('mtm.tell_settings')
            AND tgname = '~mtm_settings' AND CASE WHEN starts_with(tg_tag, 'DROP') THEN tgrelid IN (SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid())
                ELSE EXISTS (SELECT FROM pg_event_trigger_ddl_commands() c JOIN pg_proc f ON f.oid = c.objid -- only a function that something may call matters
                    WHERE schema_name NOT IN ('mtm', 'pg_temp') AND f.probin IS NULL AND (EXISTS (SELECT FROM pg_depend WHERE (refclassid, refobjid) = (f.tableoid, f.oid) OFFSET 0)
                        OR current_setting('transaction_isolation') NOT LIKE 'read %' -- the snapshot may hide a caller
                        OR EXISTS (SELECT FROM pg_proc p WHERE p.oid >= 16384 AND p.oid <> f.oid AND p.pronamespace <> 'mtm'::regnamespace AND p.probin IS NULL
                            AND NOT in_extension AND strpos(lower(p.prosrc COLLATE "C"), lower(f.proname)) > 0))) END;
    ELSIF EXISTS (SELECT FROM pg_event_trigger_ddl_commands(), LATERAL (SELECT * FROM pg_class WHERE oid = objid OFFSET 0) c -- most tables plainly need none
        WHERE relhastriggers AND tg_tag = 'ALTER TABLE' OR relhassubclass OR relispartition OR tg_tag = 'ALTER INDEX'
            OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = objid AND attnum > 0 AND (attgenerated <> '' OR mtm.is_lossy(atttypid)) OFFSET 0)
            OR EXISTS (SELECT FROM pg_index WHERE (indrelid = objid OR indexrelid = objid) AND (coalesce(indexprs, indpred) IS NOT NULL OR 16384 <= ANY (indclass)) OFFSET 0)) THEN
        PERFORM mtm.watch_settings(rel) FROM unnest(mtm.family(ARRAY(SELECT coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = objid), objid)
            FROM pg_event_trigger_ddl_commands() WHERE classid = 'pg_class'::regclass))) member,
            unnest(CASE WHEN starts_with(tg_tag, 'ALTER') AND mtm.has_lossy(member) THEN mtm.holders_of(ARRAY[member]) ELSE ARRAY[member] END) rel;
    END IF;
END $$;

-- A value as logical decoding writes it, whatever the settings.
CREATE OR REPLACE FUNCTION mtm.text_of(value anyelement) RETURNS text LANGUAGE plpgsql STABLE STRICT
    SET search_path = '' SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC' SET bytea_output = 'hex'
    SET extra_float_digits = 3 SET lc_monetary = 'C' SET quote_all_identifiers = off AS 'BEGIN RETURN concat(value); END';

SELECT count(mtm.watch_settings(oid)) FROM pg_class WHERE oid >= 16384 AND relkind = 'r';
