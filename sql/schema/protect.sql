-- Keeps users' objects out of schema mtm, and clients' statements off mtm's own objects. Only sessions of the gateway (mtm.gateway = on) are
-- refused anything: the installation, the daemon and the appliers use direct connections, and a peer must accept what an origin of an older
-- release accepted. This script follows all that make objects, because it records what the others made.

CREATE OR REPLACE FUNCTION mtm.refuse_change(object text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE EXCEPTION 'permission denied: % is reserved for mtm', object USING ERRCODE = 'insufficient_privilege',
        DETAIL = 'Replication depends on mtm''s own objects, and what is stored in schema mtm is not replicated.',
        HINT = 'Put your objects into another schema. In scripts that visit all objects, leave out schema mtm, publication mtm, role mtm_admin '
            'and event triggers whose names match ^[!~]mtm_.';
END $$;

-- An object's name in mtm.own_objects. It has no quotes, so that quote_all_identifiers does not change it.
CREATE OR REPLACE FUNCTION mtm.object_key(type text, identity text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN type || ' ' || translate(identity, '"', '');

-- What is in schema mtm, without the parts of other objects: indexes, row types, array types.
CREATE OR REPLACE FUNCTION mtm.schema_members(OUT classid oid, OUT objid oid, OUT key text) RETURNS SETOF record
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT d.classid, d.objid, mtm.object_key(o.type, o.identity)
    FROM pg_depend d, pg_identify_object(d.classid, d.objid, 0) o
    WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = 'mtm'::regnamespace AND d.deptype = 'n'
$$;

-- The keys of mtm's own objects in schema mtm; the end of this script writes its body.
DO $$
BEGIN
    IF to_regprocedure('mtm.own_objects()') IS NULL THEN
        CREATE FUNCTION mtm.own_objects() RETURNS text[] LANGUAGE sql STABLE AS 'SELECT ''{}''::pg_catalog.text[]';
    END IF;
END $$;

-- Sequences of columns and members of extensions move with their owners, and are not listed.
--- Lists users' objects in schema `mtm`, in the form `table mtm.orders`. The rows of such tables are not
--- replicated, so [move them to another schema](upgrade.md#user-objects-in-schema-mtm).
CREATE OR REPLACE FUNCTION mtm.user_objects() RETURNS SETOF text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT o.type || ' ' || o.identity
    FROM mtm.schema_members() m, pg_identify_object(m.classid, m.objid, 0) o
    WHERE m.key NOT IN (SELECT unnest(mtm.own_objects()))
        AND NOT EXISTS (SELECT FROM pg_depend d WHERE (d.classid, d.objid, d.objsubid) = (m.classid, m.objid, 0)
            AND (d.deptype IN ('e', 'i') OR d.deptype = 'a' AND o.type = 'sequence'))
    ORDER BY 1
$$;

-- The search_path under which DDL of a role runs. For the role mtm, "$user" would be our schema: it is left out, as on a server without
-- that schema. Any other role that lists the schema finds its functions, but last (before pg_temp), so that new objects go elsewhere.
CREATE OR REPLACE FUNCTION mtm.ddl_search_path(path text, role name) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH entry AS (
        SELECT m[1] AS item, n, m[1] ~* '^mtm$' OR m[1] = '"mtm"' OR role = 'mtm' AND m[1] IN ('"$user"', '$user') AS ours
        FROM regexp_matches(path, :item, 'g') WITH ORDINALITY x (m, n) WHERE m[1] <> '')
    SELECT CASE WHEN bool_or(ours) THEN coalesce(string_agg(item, ', ' ORDER BY ours OR item = 'pg_temp' AND n > 1, n) FILTER (WHERE NOT ours OR role <> 'mtm'), '')
        ELSE path END
    FROM entry
$$;

-- Sets mtm.ddl_search_path for the length of one DDL statement, in every session: appliers too. mtm.saved_paths is the stack of
-- paths to go back to. A clause SET search_path would undo its work, so it looks nothing up in the client's search_path.
CREATE OR REPLACE FUNCTION mtm.switch_search_path() RETURNS event_trigger LANGUAGE plpgsql AS $$
DECLARE
    path pg_catalog.text := pg_catalog.current_setting('search_path');
    saved pg_catalog.text[];
BEGIN
    IF pg_catalog.current_setting('mtm.saved_paths', true) OPERATOR(pg_catalog.<>) ALL (ARRAY['', '{}']) THEN
        saved := pg_catalog.current_setting('mtm.saved_paths');
    END IF;
    IF saved IS NOT NULL AND tg_event OPERATOR(pg_catalog.=) 'ddl_command_end' THEN
        PERFORM pg_catalog.set_config('search_path', saved[1], true), pg_catalog.set_config('mtm.saved_paths', saved[2:]::pg_catalog.text, true);
    ELSIF tg_event OPERATOR(pg_catalog.=) 'ddl_command_start' AND (saved IS NOT NULL OR current_user OPERATOR(pg_catalog.=) 'mtm' OR path OPERATOR(pg_catalog.~*) 'mtm') THEN
        PERFORM pg_catalog.set_config('search_path', mtm.ddl_search_path(path, current_user), true),
            pg_catalog.set_config('mtm.saved_paths', pg_catalog.array_prepend(path, saved)::pg_catalog.text, true);
    END IF;
END $$;

-- The comma-separated names that follow the words `verb` (a regular expression) in sql, as PostgreSQL folds them.
CREATE OR REPLACE FUNCTION mtm.names_after(verb text, sql text) RETURNS SETOF text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN starts_with(name[1], '"') THEN replace(substr(name[1], 2, length(name[1]) - 2), '""', '"') ELSE lower(name[1]) END
    FROM regexp_matches(sql, verb || E'\\s*((?:(?:"(?:[^"]|"")+"|[\\w$]+)\\s*,\\s*)*(?:"(?:[^"]|"")+"|[\\w$]+))', 'gi') list,
        regexp_matches(list[1], E'"(?:[^"]|"")+"|[\\w$]+', 'g') name
$$;

-- Refuses the statements that would drop our event triggers along with the rest, so that none would fire afterwards. Before a statement
-- runs only its text tells. Where that is not understood, the audit refuses a command that has not ended.
CREATE OR REPLACE FUNCTION mtm.protect_before_drop() RETURNS event_trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    sql text;
    owner name;
BEGIN
    IF current_setting('mtm.gateway', true) IS DISTINCT FROM 'on' THEN
        RETURN;
    END IF;
    GET DIAGNOSTICS sql = PG_CONTEXT; -- has the statement, if it is in a function
    IF strpos(sql, E'\n') = 0 THEN
        sql := current_query();
    END IF;
    sql := regexp_replace(sql, E'(\\mdrop\\s(?:[\\w\\s,$]|"[^"]*")*)|[^d]+|d', E'\\1;', 'gi'); -- pgaudit logs parameters, and the rest may have a password
    IF tg_tag = 'DROP SCHEMA' AND 'mtm' IN (SELECT mtm.names_after(E'\\mdrop\\s+schema\\M(?:\\s+if\\s+exists\\M)?', sql)) THEN
        PERFORM mtm.refuse_change('schema mtm');
    ELSIF tg_tag IN ('DROP EXTENSION', 'DROP LANGUAGE')
        AND 'plpgsql' IN (SELECT mtm.names_after(E'\\mdrop\\s+(?:extension|(?:procedural\\s+)?language)\\M(?:\\s+if\\s+exists\\M)?', sql)) THEN
        PERFORM mtm.refuse_change('language plpgsql');
    ELSIF tg_tag = 'DROP OWNED' THEN
        SELECT pg_get_userbyid(nspowner) INTO owner FROM pg_namespace WHERE nspname = 'mtm';
        IF owner IN (SELECT CASE WHEN n IN ('current_user', 'current_role') THEN current_user WHEN n = 'session_user' THEN session_user ELSE n END
                FROM mtm.names_after(E'\\mdrop\\s+owned\\s+by\\M', sql) n) THEN
            PERFORM mtm.refuse_change(format('schema mtm, which role %I owns,', owner));
        END IF;
    END IF;
END $$;

-- Users' objects in schema mtm may be dropped.
CREATE OR REPLACE FUNCTION mtm.protect_after_drop() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('mtm.gateway', true) = 'on' THEN
        PERFORM mtm.refuse_change(object_type || ' ' || object_identity) FROM pg_event_trigger_dropped_objects()
        WHERE CASE WHEN object_type = 'publication' THEN object_name = 'mtm'
            WHEN object_type = 'trigger' AND address_names[1] = 'mtm' THEN 'table mtm.' || address_names[2] = ANY (mtm.own_objects())
            WHEN schema_name = 'mtm' THEN mtm.object_key(object_type, object_identity) = ANY (mtm.own_objects()) END;
    END IF;
END $$;

-- One of our objects on which this transaction has changed privileges; NULL if there is none. GRANT tells event triggers of no object.
CREATE OR REPLACE FUNCTION mtm.granted_on() RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT CASE WHEN w.classid = 'pg_namespace'::regclass THEN 'schema mtm' ELSE mtm.object_key(o.type, o.identity) END
        FROM (SELECT 'pg_namespace'::regclass, oid, xmin FROM pg_namespace WHERE nspname = 'mtm'
            UNION ALL SELECT 'pg_namespace'::regclass, defaclnamespace, xmin FROM pg_default_acl WHERE defaclnamespace = 'mtm'::regnamespace
            UNION ALL SELECT d.classid, d.objid, x.xmin FROM pg_depend d, LATERAL (
                SELECT xmin FROM pg_proc WHERE d.classid = 'pg_proc'::regclass AND oid = d.objid
                UNION ALL SELECT xmin FROM pg_class WHERE d.classid = 'pg_class'::regclass AND oid = d.objid
                UNION ALL SELECT xmin FROM pg_attribute WHERE d.classid = 'pg_class'::regclass AND attrelid = d.objid) x
            WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = 'mtm'::regnamespace
                AND (d.classid = 'pg_class'::regclass OR (SELECT mtm.rows_written('pg_proc') > 0))) w (classid, objid, wrote),
            pg_identify_object(w.classid, w.objid, 0) o
        WHERE age(w.wrote) <= 0 AND mtm.is_own(w.wrote)
            AND (w.classid = 'pg_namespace'::regclass OR mtm.object_key(o.type, o.identity) = ANY (mtm.own_objects()))
        LIMIT 1);
END $$;

-- A table of ours that rel inherits from, has as a child, or references by a foreign key; NULL if there is none.
CREATE OR REPLACE FUNCTION mtm.own_relative(rel oid) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN (SELECT min('table ' || other::regclass) FROM (SELECT inhparent FROM pg_inherits WHERE inhrelid = rel
            UNION ALL SELECT inhrelid FROM pg_inherits WHERE inhparent = rel
            UNION ALL SELECT confrelid FROM pg_constraint WHERE conrelid = rel AND contype = 'f' OFFSET 0) related (other)
        WHERE mtm.object_key('table', other::regclass::text) = ANY (mtm.own_objects()));
END $$;

-- Refuses a statement that has made or changed something in schema mtm, or has taken one of our objects away from it.
CREATE OR REPLACE FUNCTION mtm.protect_after_ddl() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    c record;
    object text;
BEGIN
    IF current_setting('mtm.gateway', true) IS DISTINCT FROM 'on' OR tg_tag = 'REINDEX' THEN
        RETURN;
    ELSIF to_regprocedure('mtm.refuse_change(text)') IS NULL THEN
        RAISE EXCEPTION 'permission denied: schema mtm and its functions are reserved for mtm' USING ERRCODE = 'insufficient_privilege',
            DETAIL = 'Replication depends on them.', HINT = 'In scripts that visit all objects, leave out schema mtm.';
    ELSIF tg_tag = 'ALTER TABLE' THEN -- mtm.is_light may be what another statement has moved
        IF mtm.is_light() THEN
            RETURN; -- mtm.switched_own refuses
        END IF;
    END IF;
    FOR c IN SELECT objid, object_type AS type, schema_name AS schema, object_identity AS identity FROM pg_event_trigger_ddl_commands() LOOP
        IF c.schema = 'mtm' THEN
            object := format('the schema of %s %s', c.type, c.identity);
        ELSIF c.type IN ('schema', 'publication') AND c.identity IN ('mtm', '"mtm"')
            OR c.type IN ('trigger', 'rule', 'policy') AND c.identity ~ E' on "?mtm"?\\.("[^"]*"|[^" ]+)$' THEN
            object := c.type || ' ' || c.identity;
        ELSIF starts_with(tg_tag, 'ALTER ') THEN -- SET SCHEMA: the name is one of ours, and ours is gone
            object := mtm.object_key(c.type, 'mtm' || substr(translate(c.identity, '"', ''), length(translate(c.schema, '"', '')) + 1));
            IF object = ANY (mtm.own_objects()) THEN
                object := (SELECT object EXCEPT SELECT key FROM mtm.schema_members());
            ELSE
                object := NULL;
            END IF;
        END IF;
        IF object IS NULL AND c.type IN ('table', 'foreign table') AND mtm.rows_written('pg_inherits') + mtm.rows_written('pg_trigger') > 0 THEN
            object := mtm.own_relative(c.objid);
        END IF;
        EXIT WHEN object IS NOT NULL;
    END LOOP;
    IF tg_tag = 'ALTER PUBLICATION' THEN
        object := coalesce(object, (SELECT 'publication mtm' WHERE NOT EXISTS (SELECT FROM pg_publication WHERE pubname = 'mtm')));
    ELSIF tg_tag IN ('GRANT', 'REVOKE', 'DROP OWNED', 'ALTER DEFAULT PRIVILEGES') THEN
        object := mtm.granted_on();
    END IF;
    IF object IS NOT NULL THEN
        PERFORM mtm.refuse_change(object);
    END IF;
END $$;

-- Refuses a change of a runner (runners.sql) in any session: its owner can connect directly, and its code runs in workers.
CREATE OR REPLACE FUNCTION mtm.protect_runners() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    runners CONSTANT oid[] := ARRAY(SELECT mtm.runners());
BEGIN
    PERFORM mtm.refuse_change(format('procedure %s', p.oid::regprocedure)) FROM pg_proc p
    WHERE p.oid = ANY (runners || ARRAY(SELECT objid FROM pg_event_trigger_ddl_commands() WHERE classid = 'pg_proc'::regclass))
        AND CASE WHEN p.oid = ANY (runners) THEN mtm.is_own(p.xmin)
                OR p.oid IN (SELECT objid FROM pg_event_trigger_ddl_commands() WHERE classid = 'pg_proc'::regclass)
                OR EXISTS (SELECT FROM pg_depend d WHERE d.classid = p.tableoid AND d.objid = p.oid AND d.deptype <> 'i')
            ELSE p.pronamespace = 'mtm'::regnamespace AND starts_with(p.proname, 'run as ') END; -- OR REPLACE has made it an ordinary one
END $$;

-- Refuses what PostgreSQL tells no event trigger of: some new objects in schema mtm, and changes of our event triggers and roles. REASSIGN
-- OWNED is among them, as it changes the owner of the event triggers. It is called when an announced statement ends, and by mtm.check_commit.
CREATE OR REPLACE FUNCTION mtm.protect_without_events() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF mtm.rows_written('pg_depend') > 0 THEN -- an extension, a shell type, the table of EXPLAIN ANALYZE CREATE TABLE AS
        PERFORM mtm.refuse_change('the schema of ' || pg_describe_object(classid, objid, 0)) FROM pg_depend
        WHERE refclassid = 'pg_namespace'::regclass AND refobjid = 'mtm'::regnamespace AND age(xmin) <= 0 AND mtm.is_own(xmin);
    END IF;
    IF mtm.rows_written('pg_event_trigger') > 0 THEN
        PERFORM mtm.refuse_change(format('event trigger %I', evtname)) FROM pg_event_trigger WHERE evtname ~ '^[!~]mtm_' AND mtm.is_own(xmin);
        PERFORM mtm.refuse_change(format('the event trigger of function %s', p.oid::regprocedure)) FROM pg_proc p
        WHERE p.pronamespace = 'mtm'::regnamespace AND p.prorettype = 'event_trigger'::regtype
            AND format('function mtm.%s()', p.proname) = ANY (mtm.own_objects())
            AND NOT EXISTS (SELECT FROM pg_event_trigger e WHERE e.evtfoid = p.oid AND e.evtname ~ '^[!~]mtm_');
        PERFORM mtm.refuse_change(key) FROM (SELECT unnest(mtm.own_objects()) EXCEPT SELECT key FROM mtm.schema_members()) gone (key)
        WHERE starts_with(key, 'function '); -- dropped together with the event trigger that would have told
    END IF;
    IF mtm.rows_written('pg_authid') > 0 THEN
        PERFORM mtm.refuse_change('role mtm_admin') FROM pg_authid r
        WHERE r.oid IN (SELECT a.grantee FROM pg_proc p, aclexplode(p.proacl) a WHERE p.oid = 'mtm.drop_node'::regproc)
            AND (r.rolname = 'mtm_admin' OR to_regrole('mtm_admin') IS NULL) AND mtm.is_own(r.xmin);
        PERFORM mtm.refuse_change(format('the SUPERUSER attribute of role %I, which owns schema mtm,', r.rolname))
        FROM pg_namespace n JOIN pg_authid r ON r.oid = n.nspowner WHERE n.nspname = 'mtm' AND NOT r.rolsuper AND mtm.is_own(r.xmin);
    END IF;
END $$;

-- Whether the statement that fired mtm.guard is one of a function of ours. Only superusers may set lc_messages.
CREATE OR REPLACE FUNCTION mtm.is_own_write() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' AS $$
DECLARE
    stack text;
BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    RETURN stack ~ E'\\nPL/pgSQL function "?mtm"?\\.(?!"?guard"?\\()';
END $$;

-- The statement trigger on our tables.
CREATE OR REPLACE FUNCTION mtm.guard() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) THEN
        RAISE EXCEPTION 'permission denied for table %', TG_TABLE_NAME USING ERRCODE = '42501';
    ELSIF current_setting('mtm.gateway', true) = 'on' AND NOT mtm.is_own_write() THEN
        PERFORM mtm.refuse_change('table mtm.' || TG_TABLE_NAME);
    END IF;
    RETURN NULL;
END $$;

-- The locks that keep writers out of our tables. pid is NULL for a prepared transaction.
CREATE OR REPLACE FUNCTION mtm.blocking_locks(OUT pid int, OUT virtualtransaction text, OUT rel regclass) RETURNS SETOF record
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY WITH strong AS MATERIALIZED (
        SELECT l.pid, l.virtualtransaction, l.relation, l.database FROM pg_lock_status() l
        WHERE l.granted AND l.locktype = 'relation' AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'))
    SELECT s.pid, s.virtualtransaction, s.relation::regclass FROM strong s
    WHERE (SELECT 'table mtm.' || c.relname = ANY (mtm.own_objects()) FROM pg_class c WHERE c.oid = s.relation AND c.relnamespace = 'mtm'::regnamespace)
        AND s.database = (SELECT oid FROM pg_database WHERE datname = current_database());
END $$;

-- LOCK TABLE in a function can be neither seen nor refused, and would stop the daemon's status reports and all DDL. So the daemon ends a
-- session that has kept such a lock for two seconds; maintenance commands need these small tables for less. Its own sessions upgrade them.
CREATE OR REPLACE FUNCTION mtm.end_lock_holders() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    held text[];
    l record;
BEGIN
    BEGIN -- to try the locks is cheaper than to read all of pg_locks
        EXECUTE format('LOCK TABLE %s IN ROW EXCLUSIVE MODE NOWAIT',
            (SELECT string_agg(substr(key, 7), ', ') FROM unnest(mtm.own_objects()) key WHERE starts_with(key, 'table ')));
        RETURN;
    EXCEPTION WHEN lock_not_available OR undefined_table THEN
    END;
    FOR step IN 0 .. 40 LOOP
        held := ARRAY(SELECT b::text FROM mtm.blocking_locks() b WHERE (step = 0 OR b::text = ANY (held))
            AND b.pid IS NOT NULL AND NOT mtm.works_for_mtm(b.pid));
        IF held = '{}' THEN
            RETURN;
        END IF;
        PERFORM pg_sleep(0.05);
    END LOOP;
    FOR l IN SELECT b.pid, min(b.rel::text) AS rel FROM mtm.blocking_locks() b WHERE b::text = ANY (held) GROUP BY b.pid LOOP
        RAISE LOG 'mtm is terminating process %, which holds a lock on table %', l.pid, l.rel USING HINT = 'Replication depends on it. Leave out schema mtm.';
        PERFORM pg_terminate_backend(l.pid);
    END LOOP;
END $$;

-- Ours is what the installing transaction wrote, what was ours before, and the relations and types that an upgrade does not write.
DO $$
BEGIN
    EXECUTE format('CREATE OR REPLACE FUNCTION mtm.own_objects() RETURNS text[] LANGUAGE sql STABLE AS %L', format('SELECT %L::pg_catalog.text[]', ARRAY(
        WITH own AS (
            SELECT m.* FROM mtm.schema_members() m
                LEFT JOIN pg_class c ON m.classid = c.tableoid AND m.objid = c.oid
                LEFT JOIN pg_proc p ON m.classid = p.tableoid AND m.objid = p.oid
                LEFT JOIN pg_type t ON m.classid = t.tableoid AND m.objid = t.oid
            WHERE mtm.is_own(coalesce(c.xmin, p.xmin, t.xmin)) OR m.key = ANY (mtm.own_objects()) OR m.key = 'function mtm.own_objects()'
                OR c.relname = ANY ('{version,node,peers,sequences,blocks,full_identity,local_tables,said,recovered,noted_roles,setvals,daemon_state,
                    node_state,peer_state,in_doubt_state,prepared,journal,in_doubt}') OR t.typname IN ('ddl_state', 'deal'))
        SELECT key FROM own
        UNION SELECT mtm.object_key('index', i.indexrelid::regclass::text) FROM own JOIN pg_index i ON own.classid = 'pg_class'::regclass AND i.indrelid = own.objid
        ORDER BY 1)));
END $$;

-- Guards our new tables. Row security gives pg_read_all_data and pg_write_all_data no more than others have. Tables that others may read cannot
-- have it: under row_security = off, as pg_dump's, it would be an error.
-- Four are empty outside of a transaction and written often: only TRUNCATE, with its lock, does
-- harm there. They are also those that a prepared transaction may have locked, which must not keep the node from being upgraded.
DO $$
DECLARE
    t record;
    patience text := current_setting('lock_timeout');
BEGIN
    FOR t IN SELECT c.oid::regclass AS rel, c.relname IN ('said', 'setvals', 'noted_roles', 'committing') AS scratch,
            c.relname, NOT has_table_privilege('public', c.oid, 'SELECT, INSERT') AS private FROM pg_class c
        WHERE c.relnamespace = 'mtm'::regnamespace AND 'table mtm.' || c.relname = ANY (mtm.own_objects())
            AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = 'guard')
    LOOP
        BEGIN
            PERFORM set_config('lock_timeout', CASE WHEN t.scratch THEN '1500ms' ELSE patience END, true);
            EXECUTE format('CREATE TRIGGER guard BEFORE %s TRUNCATE ON %s %s EXECUTE FUNCTION mtm.guard()',
                CASE WHEN t.scratch THEN '' WHEN t.relname = 'local_tables' THEN 'UPDATE OR DELETE OR' ELSE 'INSERT OR UPDATE OR DELETE OR' END, t.rel,
                CASE WHEN t.private OR t.scratch THEN 'WHEN (current_setting(''mtm.gateway'', true) = ''on'')' END); -- else nothing stops pg_write_all_data
            UPDATE pg_class SET relrowsecurity = true WHERE oid = t.rel AND t.private;
            UPDATE pg_trigger SET tgisinternal = true WHERE tgrelid = t.rel AND tgname = 'guard'; -- so that it does not show
        EXCEPTION WHEN lock_not_available THEN
            IF NOT t.scratch THEN
                RAISE;
            END IF;
        END;
    END LOOP;
    PERFORM set_config('lock_timeout', patience, true);
    -- Reset scripts set session_replication_role. Not by ALTER TABLE, which locks; pg_class is touched so that sessions look again.
    WITH changed AS (UPDATE pg_trigger SET tgenabled = 'A' WHERE tgfoid = 'mtm.guard'::regproc AND tgenabled <> 'A' RETURNING tgrelid)
    UPDATE pg_class SET relhastriggers = true WHERE oid IN (SELECT tgrelid FROM changed);
END $$;
