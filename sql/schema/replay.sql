-- What the other nodes are told of a DDL statement, which they replay: its text and surroundings before it runs (mtm.begin_ddl), and
-- what it did when it has ended (mtm.report_ddl). They compare that with what it did there (replay_check.sql).
-- Meanwhile the event triggers gather that in the state (state.sql).

-- The gateway's word on the statement that comes (mtm.ddl) or has ended (mtm.ddlend). Anybody may call this: capture heeds the row only
-- if the token is the gateway's. A read-only transaction is left to refuse the statement itself.
CREATE OR REPLACE FUNCTION mtm.announce(token text, prefix text, content text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    message jsonb;
    ended mtm.ddl_state;
    closing text;
    done text; -- PERFORM would start an executor
BEGIN
    IF current_setting('transaction_read_only') = 'on' THEN
        RETURN;
    END IF;
    message := CASE prefix WHEN 'mtm.ddl' THEN content::jsonb END;
    IF (message ? 'light') IS TRUE AND mtm.begin_light() THEN
        content := message - 'light';
    ELSIF prefix = 'mtm.ddl' THEN
        done := mtm.forget_state(); -- nothing is kept of what a client may have set
        done := mtm.change_state(jsonb_build_object('announcer', 'gateway', 'depth', 0, 'scope', CASE WHEN (message -> 'temporary')::boolean THEN 'temporary' END));
        content := mtm.begin_ddl(message - 'temporary' - 'light');
        done := mtm.mark('reset command leave');
    ELSIF (mtm.state()).words = 'light' THEN
        done := mtm.mark('enter sent send leave');
        done := mtm.forget_state();
    ELSE -- the statement may be one without event triggers
        ended := mtm.state();
        closing := mtm.closing_word();
        done := mtm.mark('enter');
        done := concat(mtm.protect_without_events(), mtm.check_shared_text(), mtm.report_ddl());
        IF ended.announcer = 'gateway' AND ended.tag IS NULL AND mtm.rows_written('pg_attribute') > 0 THEN
            done := mtm.finish_explained(ended.since);
        END IF;
        done := mtm.change_state('{"tag": null, "announcer": null}');
        done := pg_stat_force_next_flush(); -- so that the session's next transaction starts with no counts
        done := mtm.mark(closing || CASE closing WHEN 'local' THEN '' ELSE ' send' END || ' leave');
    END IF;
    done := mtm.say('mtm.gateway', prefix || ' ' || token || ' ' || content);
    IF ended.since IS NOT NULL AND mtm.rows_written('pg_authid') > 0 THEN
        PERFORM mtm.tell_passwords(ended.since);
    END IF;
    IF ended.announcer IS NOT NULL AND closing = 'sent' THEN
        done := mtm.finish_unlogged();
    END IF;
END $$;

-- EXPLAIN ANALYZE creates a table or a materialized view without firing event triggers. This does their work for the relations created since that
-- command: it gives a table its replica identity, and sends the rows of a view, or of a table with a lossy column.
CREATE OR REPLACE FUNCTION mtm.finish_explained(since bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    made CONSTANT oid[] := ARRAY(SELECT attrelid FROM pg_attribute WHERE attname = 'ctid' AND mtm.written_since(xmin, cmin, since)
        AND attrelid = ANY (ARRAY(SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')));
BEGIN
    PERFORM mtm.set_identity(w.relid, w.action) FROM unnest(made) rel, mtm.identity_work(rel) w;
    PERFORM mtm.append_setting('mtm.ddl_touched', ',' || jsonb_build_object('unlogged', oid)::text) FROM pg_class WHERE oid = ANY (made) AND relpersistence = 'u';
    PERFORM mtm.send_rows(oid) FROM pg_class WHERE oid = ANY (made) AND relkind = 'm' AND relispopulated;
    PERFORM mtm.watch_lossy(made);
    PERFORM mtm.send_rows(rel) FROM unnest(mtm.replicated(made)) rel WHERE mtm.has_lossy(rel);
END $$;

-- How many DDL statements of a text of several have begun at this place in the call stack, the running one included; capture tells
-- from that which one runs. An error takes the count back together with the statements.
CREATE OR REPLACE FUNCTION mtm.count_ddl(sent text, stack text) RETURNS int
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    counts CONSTANT jsonb := coalesce((mtm.state()).counts, '{}');
    place text;
    n int;
BEGIN
    IF sent !~ E';\\s*\\S' THEN
        RETURN 0;
    END IF;
    place := left(encode(sha256(convert_to(sent || stack, getdatabaseencoding()) || mtm.said_key()), 'base64'), 16); -- else a mark would confirm a guess of the text
    n := coalesce((counts ->> place)::int, 0) + 1;
    PERFORM mtm.change_state(jsonb_build_object('counts', counts || jsonb_build_object(place, n)));
    RETURN n;
END $$;

-- The settings that a statement or a function may read by name. PostgreSQL does not list the ones that an application made up, so these are
-- tried: each word of sent, the roles' and databases' own, and all that functions have between quotes. Only those travel that any role may set.
CREATE OR REPLACE FUNCTION mtm.named_settings(sent text, runs_code boolean, planner jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    names text[];
BEGIN
    IF NOT runs_code AND lower(sent COLLATE "C") NOT LIKE '%from%current%' THEN
        RETURN NULL;
    END IF;
    names := ARRAY(SELECT DISTINCT lower(n COLLATE "C") FROM (SELECT regexp_split_to_table(sent, E'[\\s''"$]+')
        UNION ALL SELECT name FROM pg_db_role_setting, unnest(setconfig) entry, split_part(entry, '=', 1) name WHERE strpos(name, '.') > 0
        UNION ALL SELECT string_to_table(replace(body, '$', ''''), '''') FROM pg_proc p, -- to print a parsed body locks its tables
            coalesce(CASE WHEN p.prosqlbody::text NOT LIKE '% :relid %' AND p.prosqlbody::text ~ ':funcid (2077|3294) ' THEN pg_get_function_sqlbody(p.oid) END, p.prosrc) body
        WHERE runs_code AND p.oid >= 16384 AND p.pronamespace <> 'mtm'::regnamespace AND lower(body COLLATE "C") LIKE ANY ('{%current_setting%,%u&%}')) words (n)
        WHERE current_setting(n, true) IS NOT NULL AND NOT starts_with(lower(n), 'mtm.'));
    IF cardinality(names) = 0 THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT jsonb_object_agg(n, coalesce(planner ->> n, current_setting(n, true))) FROM unnest(names) n LEFT JOIN pg_settings s ON lower(s.name COLLATE "C") = n
        WHERE coalesce(s.context = 'user', strpos(n, '.') > 0));
END $$;

-- Begins to watch a statement, and completes the message that announces it.
CREATE OR REPLACE FUNCTION mtm.begin_ddl(message jsonb) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clauses text[] := string_to_array(coalesce(message ->> 'clauses', ''), ' ');
    words text;
    done text;
BEGIN
    IF 'keys' = ANY (clauses) AND NOT mtm.keys_run_code() THEN
        clauses := array_remove(clauses, 'code');
    END IF;
    words := array_to_string(clauses, ' ');
    IF 'many' = ANY (clauses) THEN
        PERFORM mtm.lock_many();
    END IF;
    IF 'extension' = ANY (clauses) THEN
        message := message || jsonb_build_object('start_path', (SELECT reset_val FROM pg_settings WHERE name = 'search_path'));
    ELSIF 'maybe_full' = ANY (clauses) THEN
        UPDATE pg_class SET relreplident = 'd' WHERE oid IN (TABLE mtm.full_identity) AND relreplident = 'f' AND pg_has_role((message ->> 'role')::name, relowner, 'USAGE')
            AND (mtm.is_among(relname, (SELECT mtm.words(message ->> 'text'))) AND relnamespace IN (SELECT oid FROM pg_namespace
                WHERE mtm.is_among(nspname, (SELECT mtm.words(concat_ws(' ', message ->> 'text', message ->> 'search_path', message ->> 'role'))))) OR strpos(message ->> 'text', '&"') > 0);
    ELSIF 'database' = ANY (clauses) THEN
        message := message || jsonb_build_object('local_databases',
            ARRAY(SELECT datname FROM pg_database WHERE datname <> current_database() AND oid NOT IN (SELECT mtm.replicated_databases())));
    END IF;
    done := mtm.change_state(jsonb_build_object('since', mtm.command_id(), 'tag', NULL, 'words', words));
    done := set_config('mtm.ddl_touched', '', true) || set_config('mtm.ddl_effects', '', true)
        || set_config('mtm.ddl_writes', CASE WHEN 'code' = ANY (clauses) THEN mtm.write_counts()::text ELSE '' END, true);
    IF message -> 'settings' ?| mtm.tuning_settings() THEN
        message := message || jsonb_build_object('settings', (message -> 'settings') - mtm.tuning_settings(), 'tuning', mtm.tuning_of(message -> 'settings'));
    END IF;
    RETURN message - 'planner' || jsonb_build_object('database', current_database(), 'now', to_char(now(), 'YYYY-MM-DD HH24:MI:SS.USTZH:TZM'),
        'named_settings', mtm.named_settings(concat_ws(' ', message ->> 'text', words), 'code' = ANY (clauses), message -> 'planner'));
END $$;

-- Whether the command that fires an event trigger is a client's, announced or replayed, and not one of mtm's own functions.
CREATE OR REPLACE FUNCTION mtm.is_watched() RETURNS boolean LANGUAGE sql STABLE
RETURN (mtm.state()).own IS NOT TRUE AND ((mtm.state()).announcer IS NOT NULL OR current_setting('mtm.ddl_replay', true) IS NOT DISTINCT FROM 'on');

-- An entry of mtm.ddl_effects. alike: all versions of PostgreSQL report it.
CREATE OR REPLACE FUNCTION mtm.effect(verb text, type text, identity text) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT ',' || jsonb_build_object('what', format('%s %s %s', verb, type, identity),
        'alike', type IN ('table', 'view', 'materialized view', 'foreign table', 'schema', 'function', 'procedure', 'extension'))::text
$$;

-- For mtm.on_ddl: notes the scope of a command, and what it has changed and created.
CREATE OR REPLACE FUNCTION mtm.note_touched(tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
DECLARE
    c record;
    temporary boolean;
    permanent boolean;
    touched text[];
    effects text[];
    done text;
BEGIN
    FOR c IN SELECT classid, objid, command_tag, object_type, schema_name, object_identity FROM pg_event_trigger_ddl_commands() LOOP
        temporary := mtm.is_temporary(c.classid, c.objid, NULL, c.schema_name IS NOT DISTINCT FROM 'pg_temp');
        permanent := CASE WHEN permanent THEN true ELSE coalesce(NOT temporary, permanent) END;
        IF c.schema_name IS DISTINCT FROM 'mtm' AND (c.classid IS NULL OR NOT temporary) THEN
            touched := array_append(touched, ',' || jsonb_build_object('class', c.classid, 'object', c.objid, 'tag', tag, 'type', c.object_type)::text);
            effects := array_append(effects, CASE WHEN c.command_tag ~ '^(CREATE|SELECT) ' THEN mtm.effect('created', c.object_type, c.object_identity) END);
        END IF;
    END LOOP;
    IF FOUND AND tag <> 'REINDEX' THEN -- this node's own; from 17 on it fires
        done := mtm.note_ddl(permanent);
    END IF;
    IF mtm.is_watched() THEN
        done := mtm.change_state(jsonb_build_object('tag', tag)) || mtm.append_setting('mtm.ddl_touched', array_to_string(touched, ''))
            || mtm.append_setting('mtm.ddl_effects', array_to_string(effects, ''));
    END IF;
END $$;

-- For mtm.on_drop: what was named, and the relations that went with it. The names of PostgreSQL's own triggers have OIDs in them.
CREATE OR REPLACE FUNCTION mtm.note_dropped(tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
BEGIN
    IF NOT mtm.is_watched() THEN
        RETURN;
    END IF;
    PERFORM mtm.change_state(jsonb_build_object('tag', tag)),
        mtm.append_setting('mtm.ddl_effects', string_agg(mtm.effect('dropped', object_type, object_identity), ''))
    FROM pg_event_trigger_dropped_objects()
    WHERE coalesce(schema_name, '') !~ '^(mtm|pg_toast.*)$' AND NOT mtm.is_temporary(classid, objid, address_names, is_temporary)
        AND NOT mtm.is_hidden_index(object_name)
        AND (original AND object_type <> 'default value' AND (object_type <> 'trigger' OR tag = 'DROP TRIGGER')
            OR classid = 'pg_class'::regclass AND objsubid = 0);
END $$;

-- The objects whose parts a statement may have changed. PostgreSQL names the table of an ALTER TABLE, but neither its children nor its
-- indexes; of GRANT it names only the kind of object.
CREATE OR REPLACE FUNCTION mtm.touched_objects(touched jsonb, since bigint) RETURNS TABLE (class regclass, object oid) LANGUAGE plpgsql AS $$
DECLARE
    t record;
    rels oid[] := '{}';
BEGIN
    FOR t IN SELECT DISTINCT x.class::regclass, x.object, x.type FROM jsonb_to_recordset(touched) x (class oid, object oid, type text) LOOP
        IF t.class IS NULL AND t.type IN ('TABLE', 'SEQUENCE') THEN
            RETURN QUERY SELECT c.tableoid::regclass, c.oid FROM pg_class c WHERE c.relacl IS NOT NULL AND c.relpersistence <> 't' AND mtm.written_since(c.xmin, c.cmin, since);
        ELSIF t.class IS NULL AND t.type IN ('FUNCTION', 'PROCEDURE', 'ROUTINE') THEN
            RETURN QUERY SELECT p.tableoid::regclass, p.oid FROM pg_proc p WHERE p.proacl IS NOT NULL AND mtm.written_since(p.xmin, p.cmin, since);
        ELSIF t.class IS NULL AND t.type = 'SCHEMA' THEN
            RETURN QUERY SELECT n.tableoid::regclass, n.oid FROM pg_namespace n WHERE mtm.written_since(n.xmin, n.cmin, since);
        ELSIF t.class = 'pg_class'::regclass THEN
            rels := rels || t.object;
        ELSIF t.class IN ('pg_trigger'::regclass, 'pg_rewrite'::regclass, 'pg_policy'::regclass, 'pg_constraint'::regclass) THEN
            rels := rels || ARRAY(SELECT d.refobjid FROM pg_depend d
                WHERE d.classid = t.class AND d.objid = t.object AND d.refclassid = 'pg_class'::regclass AND d.deptype IN ('a', 'i'));
        ELSIF t.class IS NOT NULL THEN
            RETURN QUERY SELECT t.class, t.object;
            rels := rels || ARRAY(SELECT y.typrelid FROM pg_type y WHERE y.oid = t.object AND t.class = 'pg_type'::regclass AND y.typrelid <> 0);
        END IF;
    END LOOP;
    IF rels = '{}' THEN
        RETURN;
    END IF;
    rels := mtm.family(rels);
    RETURN QUERY SELECT c.tableoid::regclass, c.oid FROM pg_class c WHERE c.relpersistence <> 't' AND NOT mtm.is_hidden_index(c.relname)
        AND c.oid = ANY (rels || ARRAY(SELECT x.indexrelid FROM pg_index x WHERE x.indrelid = ANY (rels)));
END $$;

-- The parts that a statement wrote. Those of an extension's objects, and of PostgreSQL's own, are not alike in all versions.
-- made is as mtm.made_relations gives it, for the statements in which PostgreSQL may choose names.
CREATE OR REPLACE FUNCTION mtm.touched_parts_and_names(touched jsonb, since bigint, tag text, OUT parts jsonb, OUT made jsonb)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
DECLARE
    with_rights CONSTANT boolean := tag ~ '^(GRANT|REVOKE|CREATE (TABLE|SCHEMA|SEQUENCE))';
    with_names CONSTANT boolean := tag ~ '^(CREATE|ALTER) (TABLE|FOREIGN TABLE|INDEX|SCHEMA)$';
BEGIN
    SELECT coalesce(jsonb_path_query_array(jsonb_agg(described), '$[*][*] ? (@ != null)'), '[]'), jsonb_agg(own_name ORDER BY object) FILTER (WHERE own_name IS NOT NULL) INTO parts, made
    FROM (SELECT DISTINCT class, object FROM mtm.touched_objects(touched, since)) o, mtm.object_name(class, object) name,
        LATERAL (SELECT bool_or(deptype = 'e'), bool_or(mtm.written_since(xmin, cmin, 0)) FROM pg_depend WHERE (classid, objid) = (class, object)) e (member, fresh),
        LATERAL (SELECT CASE WHEN (SELECT mtm.written_since(x.xmin, x.cmin, since) OR (SELECT mtm.written_since(xmin, cmin, since) FROM pg_class WHERE oid = object)
                FROM pg_index x WHERE class = 'pg_class'::regclass AND x.indexrelid = object) IS NOT FALSE -- most of a table's indexes are as they were
            THEN (SELECT jsonb_agg(jsonb_build_object('class', class, 'name', name, 'part', part, 'shape', shape, 'printed', printed,
                    'alike', object >= 16384 AND (tag !~ 'EXTENSION' OR part = 'extension') AND member IS NOT TRUE))
                FROM mtm.describe(class, object, since) WHERE name !~ E'^(mtm|pg_temp\\w*)(\\.|$)' AND (part <> 'privileges' OR with_rights)) END,
            (SELECT jsonb_build_object('schema', (pg_identify_object_as_address(class, object, 0)).object_names[1], 'name', relname, 'kind', relkind) FROM pg_class
                WHERE with_names AND fresh AND class = 'pg_class'::regclass AND oid = object AND relkind IN ('S', 'i', 'I')) OFFSET 0) x (described, own_name);
END $$;

CREATE OR REPLACE FUNCTION mtm.touched_parts(touched jsonb, since bigint, tag text) RETURNS jsonb LANGUAGE sql
RETURN (mtm.touched_parts_and_names(touched, since, tag)).parts;

-- The sequences and indexes that the transaction has made for the objects that a statement touched, in the order of their making.
CREATE OR REPLACE FUNCTION mtm.made_relations(touched jsonb) RETURNS TABLE (relid oid, schema name, name name, kind "char")
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY SELECT c.oid, (SELECT nspname FROM pg_namespace WHERE oid = c.relnamespace), c.relname, c.relkind FROM pg_class c
        WHERE c.oid = ANY (ARRAY(SELECT o.object FROM mtm.touched_objects(touched, 0) o WHERE o.class = 'pg_class'::regclass)) AND c.relkind IN ('S', 'i', 'I')
            AND EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND mtm.written_since(d.xmin, d.cmin, 0) OFFSET 0)
        ORDER BY c.oid;
END $$;

-- This session's temporary objects, with the row types of its tables.
CREATE OR REPLACE FUNCTION mtm.temporary_objects() RETURNS TABLE (class oid, object oid) LANGUAGE plpgsql STABLE ROWS 10 AS $$
BEGIN
    RETURN QUERY WITH own AS (
        SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = pg_my_temp_schema()
    )
    TABLE own UNION ALL SELECT 'pg_type'::regclass, (SELECT reltype FROM pg_class WHERE oid = own.objid) FROM own WHERE own.classid = 'pg_class'::regclass;
END $$;

-- A permanent object that needs a temporary one goes, or loses a part, when this session ends: on this node alone. A column's default is
-- left to mtm.refuse_temporary_defaults. Temporary statistics count too: each plan for their table evaluates their expressions.
CREATE OR REPLACE FUNCTION mtm.refuse_temporary_needs(since bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    need record;
BEGIN
    WITH temporary AS (SELECT * FROM mtm.temporary_objects())
    SELECT pg_describe_object(d.classid, d.objid, d.objsubid) AS permanent, pg_describe_object(t.class, t.object, 0) AS temporary INTO need
    FROM temporary t JOIN pg_depend d ON d.refclassid = t.class AND d.refobjid = t.object, pg_identify_object(d.classid, d.objid, 0) o
    WHERE d.deptype = 'n' AND d.classid <> 'pg_attrdef'::regclass AND mtm.written_since(d.xmin, d.cmin, since)
        AND NOT mtm.is_temporary(d.classid, d.objid, NULL, coalesce(o.schema, '') ~ '^pg_temp')
    UNION ALL SELECT pg_describe_object(c.tableoid, c.oid, 0), pg_describe_object(own.class, own.object, 0)
    FROM temporary own JOIN pg_statistic_ext s ON (s.tableoid, s.oid) = (own.class, own.object) JOIN pg_class c ON c.oid = s.stxrelid
    WHERE s.stxexprs IS NOT NULL AND c.relpersistence <> 't';
    IF FOUND THEN
        RAISE EXCEPTION '% cannot depend on temporary %', need.permanent, need.temporary USING ERRCODE = 'feature_not_supported',
            DETAIL = 'The other nodes do not have the temporary object.', HINT = 'Make it permanent, and drop it when it is no longer needed.';
    END IF;
END $$;

-- For the commit. A default may use a temporary object to fill a new column, whose values travel as rows. But the other nodes never get that
-- default, so it must not outlast the transaction.
CREATE OR REPLACE FUNCTION mtm.refuse_temporary_defaults() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    need record;
BEGIN
    IF pg_my_temp_schema() = 0 OR mtm.rows_written('pg_attrdef') = 0 THEN
        RETURN;
    END IF;
    SELECT pg_describe_object(d.classid, d.objid, 0) AS permanent, pg_describe_object(t.class, t.object, 0) AS temporary INTO need
    FROM mtm.temporary_objects() t, LATERAL (SELECT * FROM pg_depend WHERE refclassid = t.class AND refobjid = t.object OFFSET 0) d
    WHERE d.classid = 'pg_attrdef'::regclass AND d.deptype = 'n'
        AND (SELECT relpersistence <> 't' FROM pg_class WHERE oid = (SELECT adrelid FROM pg_attrdef WHERE oid = d.objid));
    IF FOUND THEN
        RAISE EXCEPTION '% cannot depend on temporary %', need.permanent, need.temporary USING ERRCODE = 'feature_not_supported',
            DETAIL = 'The other nodes do not have the temporary object.', HINT = 'Drop the default in the same transaction, or make the object permanent.';
    END IF;
END $$;

-- A temporary operator or function that names a missing operator or type makes a shell of it, in whichever schema the name says. An operator
-- also writes itself into its commutator and negator.
CREATE OR REPLACE FUNCTION mtm.refuse_permanent_shells(since bigint, tag text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    shell text;
BEGIN
    IF tag IN ('CREATE OPERATOR', 'ALTER OPERATOR') THEN
        shell := (SELECT min(pg_describe_object(tableoid, oid, 0)) FROM pg_operator WHERE oprnamespace <> pg_my_temp_schema() AND mtm.written_since(xmin, cmin, since));
    ELSIF tag = 'CREATE FUNCTION' AND mtm.rows_written('pg_type') > 0 THEN
        shell := (SELECT min(pg_describe_object(tableoid, oid, 0)) FROM pg_type
            WHERE NOT typisdefined AND typnamespace <> pg_my_temp_schema() AND mtm.written_since(xmin, cmin, since));
    END IF;
    IF shell IS NOT NULL THEN
        RAISE EXCEPTION 'a temporary object cannot create or change permanent %', shell USING ERRCODE = 'feature_not_supported',
            DETAIL = 'The change would apply to this node only.', HINT = 'Make both temporary, or both permanent.';
    END IF;
END $$;

-- Statements that the other nodes run in place of the text, which reads what they may lack: a query's temporary tables, variables and
-- parameters, a foreign server, a temporary table as a model. NULL: they run the text.
CREATE OR REPLACE FUNCTION mtm.instead_of_text(touched jsonb, tag text) RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
    statements text[] := '{}';
    one text[];
BEGIN
    IF tag NOT IN ('CREATE TABLE AS', 'SELECT INTO', 'IMPORT FOREIGN SCHEMA')
        AND NOT (tag = 'CREATE TABLE' AND pg_my_temp_schema() <> 0 AND mtm.has_clause('like')) THEN
        RETURN NULL;
    END IF;
    FOR one IN SELECT mtm.create_statements(c.oid) FROM pg_class c WHERE c.oid IN (SELECT x.object FROM jsonb_to_recordset(touched) x (object oid, type text, tag text)
        WHERE x.type IN ('table', 'foreign table') AND x.tag = instead_of_text.tag) ORDER BY c.oid
    LOOP
        IF one IS NULL THEN
            RETURN NULL;
        END IF;
        statements := statements || one;
    END LOOP;
    RETURN statements;
END $$;

-- The CHECK constraints that a statement validated, if one of them may judge otherwise elsewhere or later. The other nodes have the same
-- rows, and take them for valid.
CREATE OR REPLACE FUNCTION mtm.validated_checks(rels oid[], types oid[], since bigint) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    checks jsonb;
BEGIN
    SELECT jsonb_agg(jsonb_build_object('table', nullif(k.conrelid, 0)::regclass, 'domain', nullif(k.contypid, 0)::regtype, 'name', k.conname)) INTO checks
    FROM pg_constraint k WHERE (k.conrelid = ANY (rels) OR k.contypid = ANY (types)) AND k.contype = 'c' AND k.convalidated
        AND mtm.written_since(k.xmin, k.cmin, since) HAVING bool_or(mtm.varies(k.conbin::text));
    RETURN CASE WHEN checks IS NOT NULL AND mtm.replicated(rels) @> mtm.tables_of(rels) THEN checks END;
END $$;

-- Whether the replay of a command may run users' code. That of CREATE TABLE AS and materialized views does not: each
-- change of theirs is applied.
CREATE OR REPLACE FUNCTION mtm.runs_code(tag text) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT tag ~ '^(CREATE|ALTER) (TABLE|FOREIGN TABLE|INDEX|DOMAIN|TYPE|EXTENSION)$'
$$;

-- Sends the values that a statement computed, and returns the tables that the other nodes are to empty before they replay it: then they
-- compute nothing. They cannot where the rows of one of the altered tables are not sent, a new sequence has to count past the rows,
-- or a foreign key to the table is validated anew.
CREATE OR REPLACE FUNCTION mtm.send_values(touched jsonb, since bigint, tag text, altered oid[]) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    filled oid[] := coalesce((mtm.state()).recomputed, '{}');
    whole oid[] := '{}';
    sent oid[];
    tables oid[];
BEGIN
    IF touched @? '$[*].columns' THEN
        PERFORM mtm.send_missing();
    END IF;
    IF strpos(touched::text, 'MATERIALIZED VIEW') > 0 THEN
        PERFORM mtm.send_rows(c.oid) FROM pg_class c WHERE c.relkind = 'm' AND c.relispopulated AND c.oid = ANY (ARRAY(
            SELECT x.object FROM jsonb_to_recordset(touched) x (object oid, tag text) WHERE x.tag IN ('CREATE MATERIALIZED VIEW', 'REFRESH MATERIALIZED VIEW')));
    END IF;
    IF mtm.has_clause('code') AND mtm.runs_code(tag) THEN
        whole := mtm.written_tables(true);
    END IF;
    IF tag = 'ALTER TABLE' AND pg_my_temp_schema() <> 0 AND cardinality(filled) = 0 THEN -- the other nodes cannot compute such a default
        filled := mtm.tables_of(ARRAY(SELECT adrelid FROM pg_attrdef
            WHERE adrelid = ANY (altered) AND mtm.written_since(xmin, cmin, since) AND mtm.needs_temporary(tableoid, oid)));
        whole := whole || mtm.replicated(filled);
    END IF;
    sent := mtm.replicated(filled);
    IF cardinality(filled) > 0 THEN
        PERFORM mtm.change_state('{"recomputed": null}');
        PERFORM mtm.send_rows(rel) FROM unnest(sent) rel WHERE rel <> ALL (whole);
    END IF;
    IF cardinality(whole) > 0 THEN
        PERFORM mtm.send_whole(ARRAY(SELECT DISTINCT unnest(whole) ORDER BY 1));
    END IF;
    IF mtm.rows_written('pg_inherits') > 0 THEN
        PERFORM mtm.send_bounds(array_agg(DISTINCT x.object)) FROM jsonb_to_recordset(touched) x (class oid, object oid) WHERE x.class = 'pg_class'::regclass;
    END IF;
    IF tag <> 'ALTER TABLE' OR cardinality(sent) = 0 OR touched @> '[{"type": "sequence"}]' THEN
        RETURN NULL;
    END IF;
    tables := mtm.tables_of(altered);
    IF NOT sent @> tables OR EXISTS (SELECT FROM pg_constraint k
        WHERE k.contype = 'f' AND k.confrelid = ANY (tables) AND k.conrelid <> ALL (tables) AND mtm.written_since(k.xmin, k.cmin, since)) THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT jsonb_agg(jsonb_build_object('schema', n.nspname, 'name', c.relname))
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = ANY (tables));
END $$;

-- Tells what the statement did. Of one that fired no event trigger (roles, the database's owner) there is nothing to tell.
-- Its plans outlive the growth of the catalogs, so they must use indexes however small those are at first.
CREATE OR REPLACE FUNCTION mtm.report_ddl() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    state CONSTANT mtm.ddl_state := mtm.state();
    tag CONSTANT text := state.tag;
    since CONSTANT bigint := state.since;
    touched jsonb;
    altered oid[];
    domains oid[];
    emptied jsonb;
    judged boolean := NOT mtm.has_clause('keys'); -- it may have made an expression
    described record;
    uses text;
    configured text[];
    done text;
BEGIN
    IF tag IS NULL OR since IS NULL OR state.scope = 'nothing' THEN
        RETURN;
    ELSIF state.scope = 'temporary' THEN
        PERFORM mtm.refuse_permanent_shells(since, tag), CASE tag WHEN 'CREATE STATISTICS' THEN mtm.refuse_temporary_needs(since) END;
        RETURN;
    END IF;
    IF pg_my_temp_schema() <> 0 THEN
        PERFORM mtm.refuse_temporary_needs(since);
    END IF;
    touched := mtm.listed('mtm.ddl_touched');
    IF tag = 'CREATE TABLE' AND NOT mtm.has_clause('like') THEN
        judged := EXISTS (SELECT FROM jsonb_to_recordset(touched) x (object oid) WHERE (SELECT relkind = 'p' OR relispartition OR relchecks > 0 FROM pg_class WHERE oid = object)
            OR (SELECT indisexclusion FROM pg_index WHERE indexrelid = object) OR EXISTS (SELECT FROM pg_attribute WHERE attrelid = object AND attgenerated <> '' OFFSET 0));
    END IF;
    IF judged THEN
        done := mtm.refuse_oid_dependent(touched, since);
    END IF;
    IF tag ~ '^CREATE (TABLE|SCHEMA)$' AND mtm.has_clause('like') THEN
        PERFORM mtm.refuse_hidden_copy(touched);
    END IF;
    IF tag IN ('ALTER TABLE', 'ALTER DOMAIN') THEN
        SELECT array_agg(DISTINCT x.object) FILTER (WHERE x.class = 'pg_class'::regclass AND x.tag = 'ALTER TABLE'),
            array_agg(DISTINCT x.object) FILTER (WHERE x.class = 'pg_type'::regclass AND x.tag = 'ALTER DOMAIN') INTO altered, domains
        FROM jsonb_to_recordset(touched) x (class oid, object oid, tag text);
    END IF;
    emptied := mtm.send_values(touched, since, tag, altered);
    described := mtm.touched_parts_and_names(touched, since, tag);
    IF tag ~ ' (FUNCTION|PROCEDURE|ROUTINE)$' THEN
        configured := (SELECT proconfig FROM pg_proc WHERE oid = (touched -> 0 ->> 'object')::oid);
    END IF;
    SELECT string_agg(DISTINCT d.refobjid::text, ' ') INTO uses FROM jsonb_to_recordset(touched) x (class oid, object oid), -- see names.sql
        LATERAL (SELECT x.class, x.object UNION ALL SELECT classid, objid FROM pg_depend WHERE (refclassid, refobjid) = (x.class, x.object) AND deptype <> 'n') part,
        LATERAL (SELECT refobjid FROM pg_depend WHERE (classid, objid) = (part.class, part.object) AND deptype = 'n' OFFSET 0) d;
    done := mtm.say('mtm.report', (coalesce(jsonb_path_query_first(touched, '$[*] ? (exists (@.index))'), '{}') || jsonb_build_object('v', 1, 'major', current_setting('server_version_num')::int / 10000, 'tag', tag,
        'effects', mtm.listed('mtm.ddl_effects'), 'parts', described.parts, 'instead', mtm.instead_of_text(touched, tag), 'emptied', emptied,
        'gathered', jsonb_path_query_array(touched, '$[*].gathered'),
        'made', described.made, 'configured', configured, 'uses', uses, 'runs_code', mtm.has_clause('code') AND mtm.runs_code(tag),
        'validated', CASE WHEN tag IN ('ALTER TABLE', 'ALTER DOMAIN') AND NOT mtm.has_clause('keys') THEN mtm.validated_checks(mtm.family(altered), domains, since) END))::text);
END $$;
