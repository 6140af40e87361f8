-- CREATE INDEX CONCURRENTLY and DROP INDEX CONCURRENTLY. Each node does the long part by itself, outside replication, on a hidden index;
-- one short replicated transaction turns that into the user's index, or the user's index into a hidden one. Its name says its state:
--   _mtm_build_ID  PostgreSQL builds it, or has failed to
--   _mtm_ready_ID  it has every row and is kept up to date
--   _mtm_stale_ID  it is to be dropped
-- A hidden index is not valid, so no plan, foreign key or dump uses it, unless TRUNCATE or a rewrite of its table has rebuilt it.
-- daemon/jobs/indexbuild builds and drops them.

CREATE OR REPLACE FUNCTION mtm.is_hidden_index(name text) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN coalesce(name ~ '^_mtm_(build|ready|stale)_[0-9a-f]{16}$', false);

-- Drop one by its column "name", which is of the snapshot. The text of a regclass is the newest name, and may be that of a published index.
CREATE OR REPLACE FUNCTION mtm.hidden_indexes(OUT index regclass, OUT name text, OUT id text, OUT rel regclass) RETURNS SETOF record
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT c.oid, format('%s.%I', c.relnamespace::regnamespace, c.relname), right(c.relname, 16), x.indrelid
    FROM pg_class c JOIN pg_index x ON x.indexrelid = c.oid
    WHERE c.relname >= '_mtm_' AND c.relname < '_mtm`' AND mtm.is_hidden_index(c.relname) AND c.relkind = 'i' AND c.relpersistence <> 't'
$$;

-- Whether a table or materialized view is a permanent one of a user, and the session's role owns it.
CREATE OR REPLACE FUNCTION mtm.may_index(rel oid) RETURNS boolean LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM pg_class WHERE oid = rel AND oid >= 16384 AND relkind IN ('r', 'm') AND relpersistence <> 't'
        AND relnamespace <> 'mtm'::regnamespace AND pg_has_role(mtm.client_role(), relowner, 'USAGE'))
$$;

-- Whether nothing needs an index: no constraint, extension, partitioned index or replica identity.
CREATE OR REPLACE FUNCTION mtm.is_loose_index(index oid) RETURNS boolean LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM pg_index WHERE indexrelid = index AND NOT indisreplident)
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = index AND deptype NOT IN ('a', 'n', 'x'))
        AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND refobjid = index)
$$;

-- The table of a statement that can be concurrent; NULL if it is to run without CONCURRENTLY, which also raises PostgreSQL's own errors.
-- target is the table of CREATE or the index of DROP; written is the name of CREATE, or ''. The field "triggers" says whether users' event
-- triggers fire for the statement (standin.sql), or always: also for the hidden index, where their writes would stay on one node.
CREATE OR REPLACE FUNCTION mtm.concurrent_table(tag text, target regclass, written text) RETURNS json
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
DECLARE
    rel oid := target;
    schema oid := (SELECT relnamespace FROM pg_class WHERE oid = target);
BEGIN
    IF tag = 'DROP INDEX' THEN
        rel := (SELECT indrelid FROM pg_index WHERE indexrelid = target AND mtm.is_loose_index(target));
    ELSIF written <> '' AND EXISTS (SELECT FROM pg_class WHERE relnamespace = schema AND relname = (parse_ident(written))[1]::name) THEN
        RETURN NULL;
    END IF;
    IF NOT mtm.may_index(rel) OR current_setting('event_triggers', true) = 'off' THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT json_build_object('schema', schema::regnamespace, 'table', rel::regclass, 'target', target::oid::int8, 'triggers', CASE
            WHEN bool_or(evtenabled IN ('A', 'R') AND coalesce(evttags && '{CREATE INDEX,ALTER INDEX,DROP INDEX}', true)) THEN 'always'
            WHEN bool_or(evtenabled = 'O' AND coalesce(tag = ANY (evttags), true) AND (evtevent <> 'sql_drop' OR tag = 'DROP INDEX'))
                AND current_setting('session_replication_role') <> 'replica' THEN 'fire' END)
        FROM pg_event_trigger WHERE evtname !~ '^[!~]mtm_' AND evtevent IN ('ddl_command_start', 'ddl_command_end', 'sql_drop'));
END $$;

-- The settings of this session for a build, beside mtm.ddl_settings. No node builds in the client's session, so the server's limit must go too.
CREATE OR REPLACE FUNCTION mtm.index_settings(sent text, planner jsonb DEFAULT mtm.planner_settings()) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(mtm.named_settings(sent, true, planner), '{}') || jsonb_build_object('temp_file_limit', current_setting('temp_file_limit'))
$$;

-- At the start of a build. Its session has logged in as a superuser. PostgreSQL evaluates an index's expressions as the table's owner, where
-- the role cannot be changed; but before that it reads the string constants, and one of an array or row type runs the checks of domains.
-- So does JSON_VALUE ... RETURNING. There must be no such check with a user's code.
-- The locks last until the constants are read: the build then commits for the first time.
CREATE OR REPLACE FUNCTION mtm.guard_index_constants(rel regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT mtm.may_index(rel) THEN
        RAISE EXCEPTION 'must be owner of table %', rel USING ERRCODE = 'insufficient_privilege';
    END IF;
    IF (SELECT relkind FROM pg_class WHERE oid = rel) = 'r' THEN -- first, so that no DDL waits while this does
        EXECUTE format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', rel);
    END IF;
    PERFORM mtm.lock_many();
    IF EXISTS (SELECT FROM pg_constraint k JOIN pg_type t ON t.oid = k.contypid
        WHERE k.contypid >= 16384 AND k.contype = 'c' AND mtm.varies(k.conbin::text) AND EXISTS (SELECT FROM pg_roles o WHERE NOT o.rolsuper
            AND (o.oid = t.typowner OR o.oid IN (SELECT p.proowner FROM regexp_matches(k.conbin::text, E':(?:op)?funcid (\\d+)', 'g') f
                JOIN pg_proc p ON p.oid = f[1]::oid)))) THEN
        RAISE EXCEPTION 'a constant of the index could run the check of a domain' USING ERRCODE = 'feature_not_supported';
    END IF;
END $$;

-- At both ends of CREATE INDEX, in a session that builds. mtm.index_build is the table if its constants need the guard, else '-'.
-- The end runs in the transaction that makes the index valid, so no other session sees it valid.
CREATE OR REPLACE FUNCTION mtm.on_index_build() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    built oid;
BEGIN
    IF coalesce(current_setting('mtm.index_build', true), '') = '' OR mtm.restore_gateway() THEN
        RETURN;
    ELSIF tg_event = 'ddl_command_start' THEN
        PERFORM set_config('mtm.index_since', xid(pg_snapshot_xmin(pg_current_snapshot()))::text, false);
        PERFORM mtm.guard_index_constants(rel::regclass) FROM current_setting('mtm.index_build') rel WHERE rel <> '-';
        RETURN;
    END IF;
    FOR built IN SELECT c.oid FROM pg_event_trigger_ddl_commands() d JOIN pg_class c ON c.oid = d.objid
        WHERE d.command_tag = 'CREATE INDEX' AND mtm.is_hidden_index(c.relname)
    LOOP
        UPDATE pg_class SET relname = '_mtm_ready_' || right(relname, 16) WHERE oid = built;
        UPDATE pg_index SET indisvalid = false WHERE indexrelid = built;
        INSERT INTO pg_description VALUES (built, 'pg_class'::regclass, 0, current_setting('mtm.index_since')); -- see mtm.index_text_is_stale
    END LOOP;
END $$;

-- The name that PostgreSQL would give an index (ChooseIndexName): the longer part is cut until it fits, and a number makes it unique.
CREATE OR REPLACE FUNCTION mtm.default_index_name(index oid) RETURNS name
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    most CONSTANT int := current_setting('max_identifier_length');
    t record;
    columns text := (SELECT string_agg(attname, '_' ORDER BY attnum) FROM pg_attribute WHERE attrelid = index);
    label text := '_idx';
    parts text[];
    bytes int[];
    longer int;
    pass int := 0;
    chosen name;
BEGIN
    SELECT c.relname::text, c.relnamespace INTO t FROM pg_index x JOIN pg_class c ON c.oid = x.indrelid WHERE x.indexrelid = index;
    LOOP
        parts := ARRAY[t.relname, columns];
        bytes := ARRAY[octet_length(parts[1]), octet_length(parts[2])];
        WHILE bytes[1] + 1 + bytes[2] + length(label) > most LOOP
            longer := CASE WHEN bytes[1] > bytes[2] THEN 1 ELSE 2 END;
            bytes[longer] := bytes[longer] - 1;
        END LOOP;
        FOR i IN 1..2 LOOP
            WHILE octet_length(parts[i]) > bytes[i] LOOP
                parts[i] := left(parts[i], -1);
            END LOOP;
        END LOOP;
        chosen := parts[1] || '_' || parts[2] || label;
        IF NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = t.relnamespace AND relname = chosen) THEN
            RETURN chosen;
        END IF;
        pass := pass + 1;
        label := '_idx' || pass;
    END LOOP;
END $$;

-- The argument of mtm.switch_index. place is from mtm.concurrent_table.
CREATE OR REPLACE FUNCTION mtm.index_change(place jsonb, verb text, old text, new text) RETURNS jsonb LANGUAGE sql IMMUTABLE
RETURN jsonb_build_object('verb', verb, 'from', old, 'to', new, 'schema', (parse_ident(place ->> 'schema'))[1], 'table', place ->> 'table');

-- Other DDL on a table comes before the publishing of its index, or after it, on all nodes. No writer waits for this lock.
CREATE OR REPLACE FUNCTION mtm.lock_for_index(rel regclass) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    LOCK TABLE pg_default_acl IN ROW EXCLUSIVE MODE; -- as all DDL does
    IF (SELECT relkind FROM pg_class WHERE oid = rel) = 'r' THEN
        EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', rel);
        PERFORM set_config('mtm.ddl_writes', mtm.write_counts()::text, true) -- that lock is no write
        WHERE current_setting('mtm.ddl_replay', true) = 'on' OR current_setting('mtm.ddl_writes', true) <> '';
    END IF;
END $$;

-- This node's part of the replicated transaction: renames an index, and makes it valid or hidden. change is the report's field "index".
-- false: the index is not here as it must be, and nothing was changed; the statement is then replayed instead. No lock that it takes blocks a writer.
CREATE OR REPLACE FUNCTION mtm.switch_index(change jsonb) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET session_replication_role = replica SET quote_all_identifiers = off AS $$
DECLARE
    hides CONSTANT boolean := change ->> 'verb' = 'dropped';
    old CONSTANT text := format('%I.%I', change ->> 'schema', change ->> 'from');
    new CONSTANT text := format('%I.%I', change ->> 'schema', change ->> 'to');
    rel CONSTANT regclass := (SELECT indrelid FROM pg_index WHERE indexrelid = to_regclass(old));
BEGIN
    IF rel IS DISTINCT FROM to_regclass(change ->> 'table') OR rel IS NULL THEN
        RETURN false;
    END IF;
    PERFORM mtm.lock_for_index(rel);
    EXECUTE format('ALTER INDEX %s RENAME TO %I', old, change ->> 'to'); -- its lock keeps out a DROP INDEX CONCURRENTLY
    UPDATE pg_index SET indisvalid = NOT hides, indisclustered = false
    WHERE indexrelid = to_regclass(new) AND indrelid = rel AND CASE WHEN hides THEN mtm.is_loose_index(indexrelid) ELSE indisready AND indislive END;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'MTM00';
    END IF;
    DELETE FROM pg_description WHERE objoid = to_regclass(new) AND classoid = 'pg_class'::regclass AND NOT hides;
    UPDATE pg_attribute SET attnum = attnum WHERE attrelid = rel AND attnum = -2; -- sessions plan again; mtm.reload_table uses -1
    PERFORM mtm.append_setting('mtm.ddl_effects', mtm.effect(change ->> 'verb', 'index', CASE WHEN hides THEN old ELSE new END));
    RETURN true;
EXCEPTION WHEN SQLSTATE 'MTM00' OR undefined_table OR duplicate_table THEN
    RETURN false;
END $$;

-- Whether the text that a hidden index was built from may mean something else by now, or nothing: during a long build others can rename or
-- shadow what it names. The index's comment is the oldest transaction that was running when the text was read.
CREATE OR REPLACE FUNCTION mtm.index_text_is_stale(index oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    since CONSTANT int := age(obj_description(index, 'pg_class')::xid);
    newest CONSTANT int := least(age(xid(pg_snapshot_xmax(pg_current_snapshot()))), 0); -- a frozen row may seem to be from the future
    used record;
    stale boolean;
BEGIN
    IF since IS NULL OR EXISTS (SELECT FROM (SELECT xmin FROM pg_enum UNION ALL SELECT xmin FROM pg_operator
            UNION ALL SELECT xmin FROM pg_proc WHERE pronamespace <> 'mtm'::regnamespace
            UNION ALL SELECT xmin FROM pg_namespace WHERE nspname !~ '^pg_(toast_)?temp_'
            UNION ALL SELECT a.xmin FROM pg_attribute a JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND (d.refobjid, d.refobjsubid) = (a.attrelid, a.attnum)
                WHERE d.classid = 'pg_class'::regclass AND d.objid = index) changed (by)
        WHERE age(by) BETWEEN newest AND since) THEN
        RETURN true;
    END IF;
    FOR used IN SELECT refclassid::regclass AS class, refobjid AS object FROM pg_depend
        WHERE classid = 'pg_class'::regclass AND objid = index AND deptype = 'n' AND refobjsubid = 0
    LOOP
        EXECUTE format('SELECT age(xmin) BETWEEN $1 AND $2 FROM %s WHERE oid = $3', used.class) INTO stale USING newest, since, used.object;
        IF stale THEN
            RETURN true;
        END IF;
    END LOOP;
    RETURN false;
END $$;

-- Whether the session's role could make an index from mtm.index_statements, which name all that it uses.
CREATE OR REPLACE FUNCTION mtm.may_name_all_of(index oid) RETURNS boolean LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT NOT EXISTS (SELECT FROM pg_depend d, pg_identify_object(d.refclassid, d.refobjid, 0) o
        WHERE d.classid = 'pg_class'::regclass AND d.objid = index AND (NOT has_schema_privilege(mtm.client_role(), to_regnamespace(o.schema), 'USAGE')
            OR d.refclassid = 'pg_proc'::regclass AND NOT has_function_privilege(mtm.client_role(), d.refobjid, 'EXECUTE')))
$$;

-- Statements that make an index as it is now, for a node that lacks the hidden one. They stand in only for a stale text, because PostgreSQL
-- does not print every expression so that it reads back the same.
CREATE OR REPLACE FUNCTION mtm.index_statements(index oid) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC'
    SET bytea_output = 'hex' SET extra_float_digits = 3 SET lc_monetary = 'C' SET standard_conforming_strings = on AS $$
    SELECT pg_get_indexdef(index) || ARRAY(SELECT format('ALTER INDEX %s SET TABLESPACE %I', c.oid::regclass, t.spcname)
        FROM pg_class c JOIN pg_tablespace t ON t.oid = c.reltablespace WHERE c.oid = index)
$$;

-- The origin's part, which the gateway runs in place of the announced statement. The arguments are those of mtm.concurrent_table, and the
-- hidden index's ID. false: the statement cannot be concurrent any more.
CREATE OR REPLACE FUNCTION mtm.publish_index(tag text, target regclass, written text, id text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
DECLARE
    place CONSTANT jsonb := mtm.concurrent_table(tag, target, written);
    ready CONSTANT regclass := to_regclass((place ->> 'schema') || '.' || quote_ident('_mtm_ready_' || id));
    change jsonb;
    touched jsonb := '[]';
    stale boolean := false;
BEGIN
    IF place IS NULL OR place ->> 'triggers' IS NOT NULL OR (mtm.state()).announcer IS DISTINCT FROM 'gateway' OR NOT mtm.is_hidden_index('_mtm_ready_' || id) THEN
        RETURN false;
    ELSIF tag = 'DROP INDEX' THEN
        change := mtm.index_change(place, 'dropped', (SELECT relname FROM pg_class WHERE oid = target), '_mtm_stale_' || id);
    ELSIF ready IS NOT NULL THEN
        stale := mtm.index_text_is_stale(ready);
        IF stale AND NOT mtm.may_name_all_of(ready) THEN
            RETURN false;
        END IF;
        change := mtm.index_change(place, 'created', '_mtm_ready_' || id,
            CASE written WHEN '' THEN mtm.default_index_name(ready) ELSE (parse_ident(written))[1]::name END);
        touched := jsonb_build_array(jsonb_build_object('class', 'pg_class'::regclass::oid, 'object', ready::oid, 'type', 'index'));
    ELSE
        RETURN false;
    END IF;
    PERFORM mtm.mark('enter');
    IF NOT mtm.switch_index(change) THEN
        PERFORM mtm.mark('leave');
        RETURN false;
    END IF;
    PERFORM mtm.say('mtm.report', jsonb_build_object('v', 1, 'major', current_setting('server_version_num')::int / 10000, 'tag', tag,
        'effects', mtm.listed('mtm.ddl_effects'), 'parts', mtm.touched_parts(touched, (mtm.state()).since, tag),
        'runs_code', tag = 'CREATE INDEX', 'index', change,
        'instead', CASE WHEN stale THEN mtm.index_statements(ready) END)::text);
    PERFORM mtm.change_state('{"tag": null}'), mtm.mark('leave');
    RETURN true;
END $$;

-- For a statement with LIKE, which touched those objects. INCLUDING INDEXES copies a hidden index too, and a node that is away has none.
-- PostgreSQL does not say which table was the model, only that it is locked.
CREATE OR REPLACE FUNCTION mtm.refuse_hidden_copy(touched jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    model regclass;
BEGIN
    SELECT h.rel INTO model FROM mtm.hidden_indexes() h
    WHERE touched @> '[{"type": "index"}]' AND h.rel IN (SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid());
    IF FOUND THEN
        RAISE EXCEPTION 'cannot copy indexes while an index of table % is built or dropped concurrently', model USING ERRCODE = 'object_in_use',
            HINT = 'Repeat the statement when that has ended.';
    END IF;
END $$;

-- For a node that recovers: a hidden index could refuse rows that the others have committed, and cannot be dropped while a prepared
-- transaction has written its table. This makes writers ignore it, without waiting. A prepared mtm.switch_index keeps its index.
CREATE OR REPLACE FUNCTION mtm.disable_hidden_index(index oid) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM FROM pg_index WHERE indexrelid = index FOR UPDATE SKIP LOCKED;
    IF NOT FOUND OR NOT mtm.is_hidden_index((SELECT relname FROM pg_class WHERE oid = index)) THEN
        RETURN false;
    END IF;
    UPDATE pg_index SET indisvalid = false, indisready = false WHERE indexrelid = index AND (indisvalid OR indisready);
    RETURN true;
END $$;

-- Runs LOCK TABLE commands with the caller's rights, and reports whether each got its lock in time.
-- If not, none is kept.
CREATE OR REPLACE FUNCTION mtm.try_locks(commands text[], patience text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = 0 AS $$
DECLARE
    command text;
BEGIN
    PERFORM set_config('lock_timeout', patience, true);
    FOREACH command IN ARRAY commands LOOP
        EXECUTE command;
    END LOOP;
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END $$;
