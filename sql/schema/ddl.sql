-- What must happen on each node after a user's DDL. It never fails DDL that PostgreSQL accepts, and says nothing.

-- Whether one of our tables, or a B-tree on it, has never had an entry. It takes no lock that lasts, and needs no subtransaction for that.
CREATE OR REPLACE FUNCTION mtm.is_empty(rel regclass, btree boolean DEFAULT false) RETURNS boolean LANGUAGE sql VOLATILE
RETURN pg_relation_size(rel, 'main') <= CASE WHEN btree THEN current_setting('block_size')::int ELSE 0 END;

-- Whether one of our tables has rows now; for a B-tree, whether the FROM clause that it serves has. It leaves no lock, which a user would see.
CREATE OR REPLACE FUNCTION mtm.has_rows(rel regclass, source text DEFAULT NULL, OUT has boolean) LANGUAGE plpgsql AS $$
BEGIN
    has := NOT mtm.is_empty(rel, source IS NOT NULL);
    IF has THEN
        BEGIN
            EXECUTE format('SELECT EXISTS (SELECT FROM %s)', coalesce(source, rel::text)) INTO has;
            RAISE EXCEPTION USING ERRCODE = 'MTM00';
        EXCEPTION WHEN SQLSTATE 'MTM00' THEN
        END;
    END IF;
END $$;

-- Whether a column holds regclass or another OID alias type, at any depth. Other nodes then need the whole old row (executor/dangling.go),
-- which PostgreSQL does not give of a table with a virtual column.
CREATE OR REPLACE FUNCTION mtm.holds_alias(rel oid) RETURNS boolean LANGUAGE plpgsql STABLE SET work_mem = 64 AS $$
BEGIN
    RETURN EXISTS (WITH RECURSIVE used (typ) AS (
            SELECT atttypid FROM pg_attribute a WHERE attrelid = rel AND attnum > 0 AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = rel AND attgenerated = 'v')
                AND (atttypid <> 'regconfig'::regtype OR a.attnum IN (SELECT unnest(conkey) FROM pg_constraint WHERE conrelid = rel AND contype IN ('p', 'f'))) -- else the language of a large text
            UNION SELECT unnest(ARRAY[typbasetype, typelem] || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0))
            FROM used, LATERAL (SELECT * FROM pg_type WHERE oid = typ OFFSET 0) t)
        SELECT FROM used WHERE typ < 16384 AND starts_with(ltrim(format_type(typ, -1), '"'), 'reg'));
END $$;

-- Every replicated table needs a replica identity: without one the publication makes PostgreSQL refuse UPDATE and DELETE. Who
-- has no key gets FULL; who gets a key later goes back to it, unless the user chose FULL himself. This says what is to be
-- done for a table and for what inherits from it: a partition loses its key with its parent. The exception lets go of the lock on
-- our own table, which who looks at his locks would see.
CREATE OR REPLACE FUNCTION mtm.identity_work(rel oid, OUT relid oid, OUT action text) RETURNS SETOF record
LANGUAGE plpgsql STABLE AS $$ -- not SQL, which would plan it anew each time
DECLARE
    plain_key boolean;
BEGIN
    -- The commonest case: a table with a plain primary key, of which mtm.full_identity has no row.
    plain_key := EXISTS (SELECT FROM pg_class c WHERE c.oid = rel AND c.relreplident = 'd' AND NOT c.relhassubclass
        AND EXISTS (SELECT FROM pg_index x WHERE x.indrelid = rel AND x.indisprimary AND x.indisvalid AND x.indimmediate)
        AND NOT EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = rel AND a.attnum > 0
            AND (a.attgenerated <> '' OR a.atttypid >= 10000 OR strpos(format_type(a.atttypid, -1), 'reg') > 0)));
    IF plain_key AND mtm.is_empty('mtm.full_identity') THEN
        RETURN;
    ELSIF plain_key THEN
        RETURN QUERY SELECT rel, 'forget' FROM mtm.full_identity m WHERE m.relid = rel;
        RAISE EXCEPTION USING ERRCODE = 'MTM00';
    END IF;
    RETURN QUERY WITH t AS (
        SELECT c.oid, c.relreplident AS ident,
            EXISTS (SELECT FROM pg_index x WHERE x.indrelid = c.oid AND x.indisvalid AND x.indimmediate
                AND CASE c.relreplident WHEN 'i' THEN x.indisreplident ELSE x.indisprimary AND NOT mtm.holds_alias(c.oid) END
                -- before 18 generated columns are not decoded, and where rows are applied they are not written
                AND NOT EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attgenerated <> '' AND a.attnum = ANY (x.indkey))) AS has_key
        FROM unnest(mtm.family(ARRAY[rel])) member, LATERAL (SELECT * FROM pg_class WHERE oid = member OFFSET 0) c
        WHERE c.relkind = 'r' AND c.relpersistence = 'p'
    )
    SELECT t.oid, w.action
    FROM t CROSS JOIN LATERAL (SELECT CASE -- full_identity is read only where it must be: SERIALIZABLE transactions meet there
        WHEN t.ident IN ('d', 'i') AND NOT t.has_key THEN 'full'
        WHEN t.ident = 'f' AND NOT t.has_key THEN NULL
        WHEN NOT EXISTS (SELECT FROM mtm.full_identity m WHERE m.relid = t.oid OFFSET 0) THEN NULL -- OFFSET: a lookup, not a hash of all
        WHEN t.ident = 'f' THEN 'default'
        ELSE 'forget' END) AS w(action)
    WHERE w.action IS NOT NULL;
    RAISE EXCEPTION USING ERRCODE = 'MTM00';
EXCEPTION WHEN SQLSTATE 'MTM00' THEN
    NULL;
END $$;

CREATE OR REPLACE FUNCTION mtm.set_identity(rel oid, action text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF action = 'full' THEN
        INSERT INTO mtm.full_identity VALUES (rel) ON CONFLICT DO NOTHING;
    ELSE
        DELETE FROM mtm.full_identity WHERE relid = rel;
    END IF;
    IF action <> 'forget' THEN -- not by ALTER TABLE, which event triggers of the user would see
        UPDATE pg_class SET relreplident = CASE action WHEN 'full' THEN 'f' ELSE 'd' END WHERE oid = rel;
    END IF;
END $$;

-- DEFERRABLE UNIQUE and EXCLUDE are checked by triggers of PostgreSQL's own, which do not fire where rows of other nodes are
-- applied unless they fire always. Not by ALTER TABLE either; pg_class is touched so that sessions look again.
CREATE OR REPLACE FUNCTION mtm.set_checks(rel oid, was "char" DEFAULT 'O', becomes "char" DEFAULT 'A') RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    triggers oid[];
BEGIN
    IF NOT (SELECT relhastriggers OR relhassubclass FROM pg_class WHERE oid = rel) THEN
        RETURN;
    END IF;
    triggers := ARRAY(SELECT t.oid FROM pg_trigger t WHERE t.tgfoid = 'unique_key_recheck'::regproc AND t.tgisinternal AND t.tgenabled = was
        AND t.tgrelid = ANY (rel || ARRAY(SELECT relid::oid FROM pg_partition_tree(rel))));
    IF cardinality(triggers) > 0 THEN -- an UPDATE of no row keeps its lock too
        UPDATE pg_trigger SET tgenabled = becomes WHERE oid = ANY (triggers);
        UPDATE pg_class SET relhastriggers = true WHERE relhastriggers AND oid = ANY (rel || ARRAY(SELECT relid::oid FROM pg_partition_tree(rel)));
    END IF;
END $$;

-- For tables that were there before.
CREATE OR REPLACE FUNCTION mtm.set_identities() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM mtm.full_identity m WHERE NOT EXISTS (SELECT FROM pg_class c WHERE c.oid = m.relid);
    PERFORM mtm.set_identity(w.relid, w.action)
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace, mtm.identity_work(c.oid) w
        WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384 AND n.nspname NOT IN ('mtm', 'pg_catalog', 'information_schema');
    PERFORM mtm.set_checks(rel) FROM (SELECT DISTINCT tgrelid FROM pg_trigger
        WHERE tgfoid = 'unique_key_recheck'::regproc AND tgisinternal AND tgenabled = 'O') t (rel);
END $$;

-- Notes the scope of a statement, up to the end of the transaction or until the next is announced.
-- Where session_replication_role is replica, nested_ddl does not fire: for ALTERs of our own functions, and for what a client's do, which is refused.
CREATE OR REPLACE FUNCTION mtm.note_ddl(permanent boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    state mtm.ddl_state := mtm.state();
    done text;
BEGIN
    IF permanent AND current_setting('session_replication_role') = 'replica' AND current_setting('mtm.gateway', true) = 'on'
        AND state.announcer IS NULL AND state.own IS NOT TRUE THEN
        RAISE EXCEPTION 'DDL in a function or DO needs session_replication_role = origin' USING ERRCODE = 'feature_not_supported',
            DETAIL = 'The change would not be replicated.', HINT = 'Set session_replication_role to origin first, or run the statement by itself.';
    END IF;
    IF permanent AND state.announcer IS NOT NULL THEN -- if that is a client's doing, capture must see it before the commit: mtm.mark_last says so
        done := set_config('mtm.ddl_nested', 'on', true);
    END IF;
    IF state.scope IS DISTINCT FROM 'permanent' THEN
        done := mtm.change_state(jsonb_build_object('scope', CASE WHEN permanent THEN 'permanent' ELSE 'temporary' END));
    END IF;
END $$;

-- Whether the GRANT or REVOKE that ends now changed temporary objects only; NULL: it changed nothing that can be temporary.
CREATE OR REPLACE FUNCTION mtm.grants_temporary(since bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    kinds text[] := ARRAY(SELECT object_type FROM pg_event_trigger_ddl_commands() WHERE classid IS NULL);
BEGIN
    RETURN (SELECT bool_and(schema = pg_my_temp_schema()) FROM (
        SELECT relnamespace FROM pg_class WHERE kinds <@ '{TABLE,SEQUENCE}' AND relacl IS NOT NULL AND mtm.written_since(xmin, cmin, since)
        UNION ALL SELECT (SELECT relnamespace FROM pg_class WHERE oid = attrelid) FROM pg_attribute
            WHERE kinds <@ '{TABLE,SEQUENCE}' AND mtm.written_since(xmin, cmin, since)
        UNION ALL SELECT pronamespace FROM pg_proc WHERE kinds <@ '{FUNCTION,PROCEDURE,ROUTINE}' AND mtm.written_since(xmin, cmin, since)
        UNION ALL SELECT typnamespace FROM pg_type WHERE kinds <@ '{TYPE,DOMAIN}' AND mtm.written_since(xmin, cmin, since)) changed (schema));
END $$;

-- Notes the functions and types that name a temporary object, before a command that may drop them together with that knowledge.
CREATE OR REPLACE FUNCTION mtm.note_local_functions() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off SET work_mem = 64 AS $$
BEGIN
    PERFORM mtm.change_state(jsonb_build_object('local_functions', ARRAY(WITH RECURSIVE temporary (class, object) AS (
            SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = pg_my_temp_schema()
            UNION SELECT d.classid, d.objid FROM temporary t, LATERAL (SELECT * FROM pg_depend WHERE refclassid = t.class AND refobjid = t.object OFFSET 0) d
            WHERE d.classid = 'pg_type'::regclass AND d.deptype = 'i')
        SELECT unnest(d.objid || ARRAY(SELECT typarray FROM pg_type WHERE oid = d.objid AND tableoid = d.classid))
        FROM temporary t, LATERAL (SELECT * FROM pg_depend WHERE refclassid = t.class AND refobjid = t.object OFFSET 0) d
        WHERE t.class IN ('pg_type'::regclass, 'pg_class'::regclass) AND d.classid IN ('pg_proc'::regclass, 'pg_type'::regclass) AND d.deptype <> 'i')));
END $$;

-- Whether an object is as short-lived as a temporary one: it is one, it belongs to one (a policy, rule or trigger has no schema of its
-- own), or it is a function whose signature, or a domain whose type, names one and goes with it. address: that of a dropped object.
CREATE OR REPLACE FUNCTION mtm.is_temporary(class oid, object oid, address text[], temporary boolean) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    state mtm.ddl_state;
BEGIN
    IF temporary OR class = 'pg_subscription'::regclass THEN -- subscriptions are this node's own, too
        RETURN true;
    ELSIF class = ANY ('{pg_trigger,pg_rewrite,pg_policy}'::regclass[]) THEN
        RETURN starts_with((coalesce(address, (pg_identify_object_as_address(class, object, 0)).object_names))[1], 'pg_temp');
    ELSIF pg_my_temp_schema() = 0 THEN
        RETURN false;
    END IF;
    state := mtm.state();
    IF class IS NULL THEN -- GRANT and REVOKE do not say: the rows that they wrote tell. Of one that wrote none, the gateway may know
        RETURN state.announcer IS NOT NULL AND coalesce(mtm.grants_temporary(state.since),
            state.scope IS NOT DISTINCT FROM 'temporary' AND (SELECT bool_and(object_type = 'TABLE') FROM pg_event_trigger_ddl_commands()));
    ELSIF class NOT IN ('pg_proc'::regclass, 'pg_type'::regclass) THEN
        RETURN false;
    END IF;
    RETURN (object = ANY (state.local_functions)) IS TRUE
        OR EXISTS (SELECT FROM pg_type t WHERE t.typnamespace = pg_my_temp_schema() AND t.oid IN ( -- only what no later command can change
            SELECT unnest(coalesce(proallargtypes, proargtypes::oid[]) || prorettype) FROM pg_proc WHERE class = 'pg_proc'::regclass AND oid = object
            UNION ALL SELECT typbasetype FROM pg_type WHERE class = 'pg_type'::regclass AND oid = object
            UNION ALL SELECT rngsubtype FROM pg_range WHERE class = 'pg_type'::regclass AND object IN (rngtypid, rngmultitypid)));
END $$;

-- The settings that go with a DDL statement (tuning.sql): the common ones, and of the others those that the session has its own.
-- mtm.sequence_mode and mtm.sequence_heads are not in pg_settings.
-- To read pg_settings takes a millisecond. So the session remembers which of the others are its own, for as long as their values and the
-- stamp stay. That is the gateway's count of its SETs, or else stands for the transaction.
CREATE OR REPLACE FUNCTION mtm.ddl_settings(stamp text) RETURNS pg_catalog.json LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    common CONSTANT text[] := mtm.meaning_settings(true);
    others CONSTANT text[] := mtm.meaning_settings(false) || mtm.tuning_settings();
    now CONSTANT text := (SELECT stamp || ' ' || string_agg(current_setting(n, true), ' ') FROM unnest(others) n);
    known text := current_setting('mtm.own_settings', true);
BEGIN
    IF starts_with(known, now || E'\n') IS NOT TRUE THEN
        known := set_config('mtm.own_settings', now || E'\n' || array_to_string(ARRAY(SELECT name FROM pg_settings
            WHERE name = ANY (others) AND source = ANY ('{session,client,user,database,"database user"}')), ','), false);
    END IF;
    RETURN (SELECT json_object_agg(name, setting) FROM (
        SELECT 'mtm.sequence_mode', coalesce(nullif(current_setting('mtm.sequence_mode', true), ''), mtm.default_sequence_mode())
        UNION ALL SELECT 'mtm.sequence_heads', CASE current_setting('mtm.sequence_heads', true) WHEN 'bounded' THEN 'bounded' ELSE 'off' END
        UNION ALL SELECT n, current_setting(n) FROM unnest(common || string_to_array(substr(known, length(now) + 2), ',')) n
        WHERE n = ANY (common) OR n = ANY (others)) x (name, setting));
END $$;
CREATE OR REPLACE FUNCTION mtm.ddl_settings() RETURNS pg_catalog.json LANGUAGE sql STABLE RETURN mtm.ddl_settings(now()::text);

-- DDL inside functions and DO, where the gateway cannot see it, is told to the other nodes from here: PG_CONTEXT has its text. Who runs the
-- statement, and with which search_path, is found out as him, by who_ddl, which fires just before.
-- Nothing in it is looked up in search_path: that is the client's, and nested_ddl believes what it says.
CREATE OR REPLACE FUNCTION mtm.who_ddl() RETURNS event_trigger LANGUAGE plpgsql AS $$
BEGIN
    IF (mtm.state()).announcer IS NULL THEN -- else nested_ddl announces nothing
        PERFORM mtm.change_state(pg_catalog.jsonb_build_object('client',
            pg_catalog.jsonb_build_object('role', current_user, 'search_path', pg_catalog.current_setting('search_path'), 'settings', mtm.ddl_settings(),
                'planner', mtm.planner_settings())));
    END IF;
END $$;

-- lock_many waits for all who make objects, and keeps others who want to waiting for a moment only: a transaction that a user has prepared holds its lock for as
-- long as he likes, and he may need some of them before he ends it. Each moment is long enough for PostgreSQL to find a deadlock.
CREATE OR REPLACE FUNCTION mtm.lock_many() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    command CONSTANT text := 'LOCK TABLE pg_default_acl IN SHARE ROW EXCLUSIVE MODE';
    moment CONSTANT int := extract(epoch FROM current_setting('deadlock_timeout')::interval) * 1000 + 200;
BEGIN
    WHILE current_setting('lock_timeout') = '0' AND NOT mtm.try_locks(ARRAY[command], moment::text) LOOP
        PERFORM pg_sleep(0.1);
    END LOOP;
    EXECUTE command; -- it waits only under the session's own lock_timeout
END $$;

CREATE OR REPLACE FUNCTION mtm.nested_ddl() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' /* it reads PG_CONTEXT */ AS $$
DECLARE
    stack text;
    below text;
    sent text;
    malformed regtype;
    n bigint;
    nth int;
    ddl jsonb;
    state CONSTANT mtm.ddl_state := mtm.state();
    done text;
BEGIN
    IF mtm.is_light() THEN
        LOCK TABLE pg_default_acl IN ROW EXCLUSIVE MODE; -- as below
        RETURN;
    END IF;
    -- What comes to many objects, or to all that come after, and what makes objects, must be in one order on all nodes. Both lock pg_default_acl, as
    -- who applies them does (logrep). Nobody who reads it waits.
    IF state.announcer IS NOT NULL THEN -- told, or part of what was
        IF state.depth > 0 AND tg_tag IN ('GRANT', 'REVOKE', 'ALTER DEFAULT PRIVILEGES', 'DROP OWNED') THEN -- its clauses are not known
            PERFORM mtm.lock_many();
        END IF;
        LOCK TABLE pg_default_acl IN ROW EXCLUSIVE MODE;
        IF state.preceded THEN
            PERFORM mtm.say('mtm.ddlrun', ''), set_config('mtm.ddl_writes', mtm.write_counts()::text, true);
        END IF;
        done := mtm.change_state(jsonb_build_object('depth', state.depth + 1, 'preceded', NULL));
        RETURN;
    END IF;
    PERFORM mtm.change_state('{"client": null}'); -- REINDEX has no marks, and must leave the state as it was
    IF current_setting('mtm.gateway', true) IS DISTINCT FROM 'on'
        OR tg_tag = ANY ('{CREATE SUBSCRIPTION,ALTER SUBSCRIPTION,DROP SUBSCRIPTION,REINDEX}'::text[]) THEN
        RETURN; -- the last are this node's own
    END IF;
    PERFORM mtm.tell_roles(false);
    done := CASE WHEN tg_tag = 'DROP TABLE' AND to_regnamespace('repack') IS NOT NULL THEN mtm.say_repack_locks()::text END;
    GET DIAGNOSTICS stack = PG_CONTEXT;
    n := strpos(stack, E'\n');
    stack := substr(stack, (n + 1)::int); -- without the line about this function
    IF n = 0 THEN -- not in a function; the gateway did not understand it, or it is about temporary objects
        sent := current_query();
    ELSIF starts_with(stack, 'SQL statement "') THEN
        -- The statement may contain what looks like the next line of the context. An error with a position lacks the statement's line,
        -- so the difference is exact. It must come from an assignment's cast: a query of ours would take the position for itself.
        BEGIN
            SELECT 'int int'::text INTO malformed;
        EXCEPTION WHEN syntax_error THEN
            GET STACKED DIAGNOSTICS below = PG_EXCEPTION_CONTEXT;
        END;
        below := '"' || substring(below, E'(?:^|\\n)PL/pgSQL function [^\\n]*(.*)$'); -- a function in C has no line, so the quote may be the end
        sent := CASE WHEN right(stack, length(below)) = below THEN substr(left(stack, -length(below)), 16) END;
    ELSIF starts_with(stack, 'SQL function "') THEN -- if another function's name fits too, it is not known which one runs
        SELECT min(p.prosrc), count(*), substring(substr(stack, min(length(p.proname)) + 15), E'^" statement (\\d+)') INTO sent, n, nth
        FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang
        WHERE l.lanname = 'sql' AND p.proname ^@ substring(stack, '^SQL function "([^"]*)') AND starts_with(stack, 'SQL function "' || p.proname || '" ');
        IF n <> 1 OR nth IS NULL AND sent ~ E';\\s*\\S' THEN
            sent := NULL;
        END IF;
    ELSE
        sent := NULL;
    END IF;
    IF coalesce(sent, '') = '' THEN
        RAISE EXCEPTION '% cannot be replicated from this context', tg_tag USING ERRCODE = 'feature_not_supported',
            DETAIL = 'The text of the statement could not be determined.', HINT = 'Use a PL/pgSQL function, or run the statement by itself.';
    END IF;
    sent := mtm.without_passwords(sent);
    ddl := jsonb_build_object('text', sent, 'counts_all', nth IS NOT NULL, 'nth', coalesce(nth, mtm.count_ddl(sent, stack)));
    PERFORM mtm.await_locks(tg_tag, state.client, ddl);
    PERFORM mtm.change_state('{"announcer": "nested", "depth": 1, "scope": null}');
    PERFORM mtm.say('mtm.ddl', mtm.begin_ddl(ddl || jsonb_build_object('v', 1,
        'session_user', CASE WHEN mtm.client_role() IS NULL THEN state.client ->> 'role' ELSE session_user END, -- the replay could return to that user
        'clauses', mtm.assumed_clauses(tg_tag, sent)) || state.client));
    LOCK TABLE pg_default_acl IN ROW EXCLUSIVE MODE;
END $$;

-- Triggers and rules that are ENABLE ALWAYS or REPLICA fire where rows of other nodes are applied, by a superuser. So those that run somebody's
-- functions only superusers may enable. One that an earlier transaction enabled, or that a partition inherits, is not this statement's doing.
-- Nor may others enable pg_repack's: that it is ALWAYS shows that it has missed no write (repack.sql).
-- It runs as whoever runs the statement, and looks nothing up in his search_path.
CREATE OR REPLACE FUNCTION mtm.may_ddl() RETURNS event_trigger LANGUAGE plpgsql AS $$
DECLARE
    stack pg_catalog.text;
BEGIN
    IF (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) current_user) THEN
        RETURN;
    END IF;
    GET DIAGNOSTICS stack = PG_CONTEXT;
    IF pg_catalog.strpos(stack, E'\n') OPERATOR(pg_catalog.=) 0 -- at top level, so the query has its keywords
        AND pg_catalog.lower(pg_catalog.current_query() COLLATE pg_catalog."C") OPERATOR(pg_catalog.!~~) ALL ('{%always%,%replica%}'::pg_catalog.text[]) THEN
        RETURN;
    END IF;
    IF EXISTS (
            SELECT FROM pg_catalog.pg_event_trigger_ddl_commands() d JOIN pg_catalog.pg_trigger t ON t.tgrelid OPERATOR(pg_catalog.=) d.objid
                JOIN pg_catalog.pg_proc p ON p.oid OPERATOR(pg_catalog.=) t.tgfoid JOIN pg_catalog.pg_roles o ON o.oid OPERATOR(pg_catalog.=) p.proowner
            WHERE NOT t.tgisinternal AND t.tgenabled OPERATOR(pg_catalog.=) ANY ('{A,R}'::pg_catalog."char"[]) AND mtm.is_own(t.xmin)
                AND (NOT o.rolsuper OR t.tgname OPERATOR(pg_catalog.=) 'repack_trigger')
                AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger parent
                    WHERE parent.oid OPERATOR(pg_catalog.=) t.tgparentid AND parent.tgenabled OPERATOR(pg_catalog.=) t.tgenabled))
        OR EXISTS (SELECT FROM pg_catalog.pg_event_trigger_ddl_commands() d JOIN pg_catalog.pg_rewrite r ON r.ev_class OPERATOR(pg_catalog.=) d.objid
            WHERE r.ev_enabled OPERATOR(pg_catalog.=) ANY ('{A,R}'::pg_catalog."char"[]) AND mtm.is_own(r.xmin)) THEN
        RAISE EXCEPTION 'permission denied to enable a trigger or rule ALWAYS or REPLICA' USING ERRCODE = '42501',
            DETAIL = 'Other nodes would run it as a superuser.', HINT = 'Run the statement as a superuser.';
    END IF;
END $$;

-- Event triggers of the user fire where the statement ran only; what they do travels by itself, rows as rows and DDL as nested DDL. So what
-- the statement itself did ends before the first of them runs, and begins after the last that runs before it: the names of our event
-- triggers, which are the order in which PostgreSQL fires them, begin with ! or ~.
CREATE OR REPLACE FUNCTION mtm.others_fire(event text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = on AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_event_trigger WHERE left(evtname, 5) NOT IN ('!mtm_', '~mtm_') AND evtenabled IN ('O', 'A') AND strpos(event, evtevent) > 0);
END $$;

-- Says that the statement whose text was sent has been done.
CREATE OR REPLACE FUNCTION mtm.end_ddl() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    state CONSTANT mtm.ddl_state := mtm.state();
BEGIN
    IF state.shown IS NOT NULL THEN
        PERFORM mtm.settle_dealt();
    END IF;
    PERFORM mtm.protect_without_events() WHERE state.announcer = 'nested';
    PERFORM mtm.report_ddl(), mtm.change_state('{"tag": null, "announcer": null}');
    PERFORM mtm.say('mtm.ddlend', coalesce(state.scope, ''));
    IF coalesce(state.scope, 'permanent') = 'permanent' THEN
        PERFORM mtm.must_send();
    END IF;
END $$;

-- Other nodes find a table by the name that logical decoding told them, and before 16 it does not tell it anew when the schema gets another one: rows would go to
-- the old name, which may be another table's by now. Touching pg_class makes it. Nor does ALTER SCHEMA wait for who writes to the tables, whose rows
-- and row locks would arrive after it under the old name.
CREATE OR REPLACE FUNCTION mtm.describe_again(schema oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    rel regclass;
BEGIN
    FOR rel IN SELECT oid FROM pg_class WHERE relnamespace = schema AND relkind IN ('r', 'p') AND relpersistence = 'p' ORDER BY oid LOOP
        EXECUTE format('LOCK TABLE ONLY %s IN EXCLUSIVE MODE', rel);
        UPDATE pg_class SET relname = relname WHERE oid = rel;
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION mtm.on_drop() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    state mtm.ddl_state;
BEGIN
    PERFORM mtm.note_ddl(bool_or(NOT mtm.is_temporary(classid, objid, address_names, is_temporary)))
        FROM pg_event_trigger_dropped_objects() HAVING count(*) > 0;
    PERFORM mtm.note_dropped(tg_tag);
    PERFORM mtm.append_setting('mtm.dropped_foreign', ',' || objid) FROM pg_event_trigger_dropped_objects() WHERE object_type = 'foreign table'; -- for note.ForeignWrite
    IF tg_tag NOT IN ('ALTER TABLE', 'DROP TABLE') AND EXISTS (SELECT FROM pg_event_trigger_dropped_objects() WHERE object_type = 'index') THEN
        -- A table may have lost its key: its replica identity to DROP INDEX, or a column of it to DROP EXTENSION CASCADE.
        PERFORM mtm.set_identity(w.relid, w.action) FROM pg_class c, mtm.identity_work(c.oid) w
            WHERE c.oid = ANY (ARRAY(SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid())) AND c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384 AND c.relnamespace <> 'mtm'::regnamespace AND c.relreplident IN ('d', 'i')
              AND NOT EXISTS (SELECT FROM pg_index x WHERE x.indrelid = c.oid AND CASE c.relreplident WHEN 'i' THEN x.indisreplident ELSE x.indisprimary END);
    END IF;
    IF NOT mtm.is_empty('mtm.blocks') THEN -- it also waits for an allocation
        WITH gone AS (DELETE FROM mtm.blocks USING pg_event_trigger_dropped_objects() d WHERE d.classid = 'pg_class'::regclass AND d.objid = seqid AND d.objsubid = 0 RETURNING seqid)
        DELETE FROM mtm.sequences WHERE seqid IN (TABLE gone);
    END IF;
    IF mtm.has_rows('mtm.local_tables') THEN
        DELETE FROM mtm.local_tables l USING pg_event_trigger_dropped_objects() d WHERE d.classid = 'pg_class'::regclass AND d.objid = l.relid AND d.objsubid = 0;
    END IF;
    state := mtm.state();
    IF state.announcer IS NOT NULL AND state.depth = 1 AND current_setting('session_replication_role') <> 'replica'
        AND (tg_tag ~ '^DROP ' OR state.scope = 'permanent')
        AND mtm.others_fire(CASE WHEN tg_tag ~ '^DROP ' THEN 'sql_drop,ddl_command_end' ELSE 'sql_drop' END) THEN
        IF tg_tag !~ '^DROP ' THEN -- what else it did is not known yet: on_ddl sends the values, and nothing is compared
            PERFORM mtm.change_state('{"tag": null, "unreported": true}');
        END IF;
        PERFORM mtm.end_ddl();
    END IF;
END $$;

-- For mtm.on_ddl: notes what a command did, and ends the statement with its outermost one, unless the gateway will.
CREATE OR REPLACE FUNCTION mtm.end_command(tag text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    state mtm.ddl_state;
    large CONSTANT boolean := mtm.is_about_large_objects(tag);
    done text;
BEGIN
    IF large THEN
        PERFORM mtm.mark('large');
    ELSE
        done := mtm.note_touched(tag);
    END IF;
    state := mtm.state();
    IF large OR state.scope IS NULL AND tag ~ '^(CREATE|DROP) ' AND tag <> 'DROP OWNED' THEN
        PERFORM mtm.change_state('{"scope": "nothing"}');
    END IF;
    IF state.announcer IS NULL AND state.unreported AND tag = 'ALTER TABLE' THEN
        PERFORM mtm.change_state('{"unreported": null, "recomputed": null}');
        PERFORM mtm.refuse_oid_dependent(jsonb_agg(jsonb_build_object('class', classid, 'object', objid)), 0), mtm.send_missing() FROM pg_event_trigger_ddl_commands();
        PERFORM mtm.send_rows(rel) FROM unnest(mtm.replicated(state.recomputed)) rel;
    ELSIF state.announcer IS NOT NULL AND current_setting('session_replication_role') <> 'replica' THEN -- else nested_ddl has not counted it
        done := mtm.change_state(jsonb_build_object('depth', state.depth - 1));
        IF state.depth = 1 AND (state.announcer = 'nested' OR mtm.others_fire('ddl_command_end')) THEN
            PERFORM mtm.end_ddl();
        END IF;
    END IF;
END $$;

-- The plans that it makes, and those of what it calls, outlive the growth of our tables: they must use indexes however small those are at first.
CREATE OR REPLACE FUNCTION mtm.on_ddl() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    r record;
    done text;
BEGIN
    IF NOT mtm.is_light() THEN
        done := CASE WHEN to_regnamespace('repack') IS NOT NULL THEN mtm.follow_repack(tg_tag)::text END;
        IF tg_tag IN ('CREATE TABLE AS', 'SELECT INTO') AND (mtm.state()).announcer IS NOT NULL THEN -- decoding has only printed its rows
            PERFORM mtm.change_state(jsonb_build_object('recomputed', (mtm.state()).recomputed || objid))
            FROM pg_event_trigger_ddl_commands() WHERE classid = 'pg_class'::regclass AND mtm.has_lossy(objid);
        END IF;
        done := mtm.end_command(tg_tag);
    ELSIF NOT mtm.switched_own() THEN
        RETURN;
    END IF;
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        PERFORM mtm.check_snapshot(tg_tag);
    END IF;
    IF tg_tag = 'ALTER SCHEMA' THEN -- perhaps renamed
        PERFORM mtm.describe_again(objid) FROM pg_event_trigger_ddl_commands() WHERE classid = 'pg_namespace'::regclass;
        done := mtm.sequences_changed(tg_tag);
    END IF;
    IF tg_tag IN ('CREATE TABLE AS', 'SELECT INTO', 'ALTER TYPE', 'ALTER FOREIGN TABLE', 'CREATE VIEW') THEN
        PERFORM mtm.watch_lossy(ARRAY(SELECT objid FROM pg_event_trigger_ddl_commands() WHERE classid = 'pg_class'::regclass));
    END IF;
    IF tg_tag NOT IN ('CREATE SEQUENCE', 'ALTER SEQUENCE', 'CREATE TABLE', 'ALTER TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'CREATE FOREIGN TABLE', 'ALTER FOREIGN TABLE', 'CREATE SCHEMA') THEN
        RETURN;
    END IF;
    FOR r IN SELECT DISTINCT d.objid, c.relreplident, c.relhastriggers OR c.relhassubclass AS may_check FROM pg_event_trigger_ddl_commands() d, LATERAL (SELECT * FROM pg_class WHERE oid = d.objid OFFSET 0) c
        WHERE d.classid = 'pg_class'::regclass AND c.relkind IN ('r', 'p') AND d.schema_name IS DISTINCT FROM 'mtm'
    LOOP
        IF tg_tag = 'ALTER TABLE' AND r.relreplident = 'f' AND (mtm.has_clause('full') OR mtm.has_clause('maybe_full')) THEN
            PERFORM mtm.set_identity(r.objid, 'forget'); -- it is the user's own now, and outlasts a new key and the uninstallation
        END IF;
        PERFORM mtm.set_identity(w.relid, w.action) FROM mtm.identity_work(r.objid) w;
        done := CASE WHEN r.may_check THEN mtm.set_checks(r.objid)::text END;
    END LOOP;
    IF tg_tag = 'ALTER TABLE' AND mtm.has_clause('maybe_full') THEN
        PERFORM mtm.set_identity(oid, 'full') FROM pg_class WHERE oid IN (TABLE mtm.full_identity) AND relreplident = 'd' AND mtm.is_own(xmin);
    END IF;
    IF tg_tag <> 'CREATE TABLE' OR mtm.rows_written('pg_sequence') + mtm.rows_written('pg_attrdef') + mtm.rows_written('pg_inherits') > 0 THEN
        done := mtm.sequences_changed(tg_tag);
    END IF;
    IF tg_tag <> 'CREATE SEQUENCE' AND mtm.has_rows('mtm.local_tables') THEN
        PERFORM mtm.check_local(relid) FROM mtm.local_tables;
    END IF;
END $$;

SELECT mtm.set_identities(); -- for the tables that exist
