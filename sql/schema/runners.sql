-- Runners: the procedures in which mtm runs statements with the rights of an ordinary role. rights.sql says which role that is for a table.
-- They are SECURITY DEFINER, so PostgreSQL forbids the code that they reach to change its role, at any depth.
--
-- A role's runner is a copy of mtm.runner that the role owns. Each node makes its own when it first needs one, so no statement of a user
-- may behave differently because it exists:
--   - It is written into the catalog without an entry in pg_shdepend: DROP ROLE, DROP OWNED and REASSIGN OWNED do not see it.
--   - It is an internal part of mtm.runner: it cannot be dropped alone, it goes with the schema, and pg_dump leaves it out.
--   - It is a procedure, which no view, default or function can call in a stored expression. It names no table or type of a user.
--   - It has the privileges of mtm.runner, so only superusers may call it, and mtm.protect_runners (protect.sql) refuses every change of it.

-- Runners have the text that mtm.runner had when they were made, so they go whenever this script runs again.
DELETE FROM pg_catalog.pg_proc WHERE oid IN (SELECT objid FROM pg_catalog.pg_depend WHERE refclassid = 'pg_catalog.pg_proc'::regclass AND deptype = 'i'
    AND refobjid = to_regprocedure('mtm.runner(text[], text, record)'));
DELETE FROM pg_catalog.pg_depend WHERE refclassid = 'pg_catalog.pg_proc'::regclass AND deptype = 'i'
    AND refobjid = to_regprocedure('mtm.runner(text[], text, record)');

-- Runs statements, and then query unless that is NULL. result is the query's first row. Without SECURITY DEFINER it would have the rights of the worker.
CREATE OR REPLACE PROCEDURE mtm.runner(statements pg_catalog.text[], query pg_catalog.text, INOUT result record) LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
    statement pg_catalog.text;
BEGIN
    IF current_user OPERATOR(pg_catalog.=) session_user AND pg_catalog.current_setting('is_superuser') OPERATOR(pg_catalog.=) 'on' THEN
        RAISE EXCEPTION 'a runner of mtm does not have the rights of its role' USING ERRCODE = 'MTM02';
    END IF;
    FOREACH statement IN ARRAY statements LOOP
        EXECUTE statement;
    END LOOP;
    IF query IS NOT NULL THEN
        EXECUTE query INTO result;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION mtm.runner_name(role oid) RETURNS name LANGUAGE sql IMMUTABLE
RETURN 'run as ' || role::text;

CREATE OR REPLACE FUNCTION mtm.runners() RETURNS SETOF oid LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY SELECT objid FROM pg_depend
        WHERE refclassid = 'pg_proc'::regclass AND refobjid = 'mtm.runner'::regproc AND deptype = 'i';
END $$;

CREATE OR REPLACE FUNCTION mtm.drop_runner(runner oid) RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    DELETE FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = runner;
    DELETE FROM pg_proc WHERE oid = runner;
$$;

-- Whether procedure runner has the rights of role. It may be called under a user's search_path.
CREATE OR REPLACE FUNCTION mtm.is_runner(runner pg_catalog.name, role pg_catalog.oid) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM pg_catalog.pg_proc p WHERE p.proname OPERATOR(pg_catalog.=) runner
        AND p.pronamespace OPERATOR(pg_catalog.=) 'mtm'::pg_catalog.regnamespace::pg_catalog.oid
        AND p.proowner OPERATOR(pg_catalog.=) role AND p.prosecdef AND p.proconfig IS NULL;
    RETURN FOUND;
END $$;

-- Whether a role has a kept runner that is as it was made.
CREATE OR REPLACE FUNCTION mtm.has_runner(role pg_catalog.oid) RETURNS boolean LANGUAGE sql
RETURN mtm.is_runner(mtm.runner_name(role), role);

-- A runner for this transaction alone, for a role that has no kept one. The caller drops it or rolls it back.
CREATE OR REPLACE FUNCTION mtm.lend_runner(role oid, OUT id oid, OUT runner name) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    copy pg_proc;
BEGIN
    SELECT * INTO STRICT copy FROM pg_proc WHERE oid = 'mtm.runner'::regproc;
    id := pg_nextoid('pg_proc', 'oid', 'pg_proc_oid_index');
    runner := mtm.runner_name(role) || ' once ' || id;
    copy.oid := id;
    copy.proname := runner;
    copy.proowner := role;
    INSERT INTO pg_proc SELECT (copy).*;
END $$;

-- Makes the runner of a role, and removes those that are altered or of dropped roles. It needs a transaction of its own.
-- False: the role is not committed.
CREATE OR REPLACE FUNCTION mtm.make_runner(role oid) RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    id oid;
BEGIN
    PERFORM FROM pg_proc WHERE oid = 'mtm.runner'::regproc FOR UPDATE; -- one maker at a time
    PERFORM mtm.drop_runner(p.oid) FROM pg_proc p
    WHERE p.oid = ANY (ARRAY(SELECT mtm.runners()))
        AND NOT (mtm.has_runner(p.proowner) AND p.proname = mtm.runner_name(p.proowner) AND p.proowner IN (SELECT oid FROM pg_authid));
    IF mtm.has_runner(role) OR NOT EXISTS (SELECT FROM pg_authid WHERE oid = role) THEN
        RETURN mtm.has_runner(role);
    END IF;
    id := (mtm.lend_runner(role)).id;
    UPDATE pg_proc SET proname = mtm.runner_name(role) WHERE oid = id;
    INSERT INTO pg_depend VALUES ('pg_proc'::regclass, id, 0, 'pg_proc'::regclass, 'mtm.runner'::regproc, 0, 'i');
    RETURN true;
END $$;

-- What a worker needs to know to replay DDL that login ran as role. NULL: login is a superuser, and needs no runner. With a search_path of its own,
-- mtm.has_runner would be planned anew in each call.
CREATE OR REPLACE FUNCTION mtm.ddl_runner(login name, role name) RETURNS json LANGUAGE plpgsql AS $$
DECLARE
    id pg_catalog.oid;
BEGIN
    IF (SELECT rolsuper FROM pg_catalog.pg_authid WHERE rolname OPERATOR(pg_catalog.=) login) THEN
        RETURN NULL;
    END IF;
    id := (SELECT oid FROM pg_catalog.pg_authid WHERE rolname OPERATOR(pg_catalog.=) role);
    RETURN pg_catalog.json_build_object('role', id::pg_catalog.int8, 'made', mtm.has_runner(id));
END $$;

-- Gives a worker the session back that it had when it connected, after a role's code ran in it. Code that made a prepared statement is an
-- error (MTM02), since that may have taken the name of one of the worker's: SQL cannot make one that counts as prepared by the protocol.
-- The probes of mtm.suspend are verified when they are used. Up to RESET ALL, nothing is looked up in search_path.
CREATE OR REPLACE FUNCTION mtm.restore_session() RETURNS pg_catalog.void LANGUAGE plpgsql AS $$
BEGIN
    RESET ALL;
    SET search_path = ''; -- the session may have begun with a client's
    IF pg_catalog.current_setting('event_triggers', true) IS NOT NULL THEN -- from 17 on, it began with them off
        SET event_triggers = on;
    END IF;
    IF pg_my_temp_schema() <> 0 THEN
        RAISE EXCEPTION 'a function created temporary objects while another node applied the transaction' USING ERRCODE = '0A000';
    END IF;
    EXECUTE 'CLOSE ALL';
    UNLISTEN *;
    DISCARD SEQUENCES;
    PERFORM pg_advisory_unlock_all() WHERE NOT EXISTS (SELECT FROM pg_prepared_statement() WHERE from_sql AND NOT starts_with(name, 'mtm_suspended_'));
    IF NOT FOUND THEN
        RAISE EXCEPTION 'a function prepared a statement while another node applied the transaction' USING ERRCODE = 'MTM02';
    END IF;
END $$;

-- The settings in which a replay of DDL gathers what its statement has done. They must outlast the RESET ALL that follows a role's code.
CREATE OR REPLACE FUNCTION mtm.replay_findings() RETURNS jsonb LANGUAGE sql STABLE
RETURN jsonb_build_object('mtm.ddl_effects', current_setting('mtm.ddl_effects', true), 'mtm.ddl_touched', current_setting('mtm.ddl_touched', true),
    'mtm.sequence_mode', current_setting('mtm.sequence_mode', true), 'mtm.sequence_heads', current_setting('mtm.sequence_heads', true));

-- For a worker: calls the runner of role, and restores the session. Only the settings stay by which a replay of DDL is watched.
-- Role 0 runs the statements with the worker's own rights.
CREATE OR REPLACE FUNCTION mtm.run_all(role pg_catalog.oid, statements pg_catalog.text[], query pg_catalog.text DEFAULT NULL)
RETURNS record LANGUAGE plpgsql AS $$
DECLARE
    runner name := mtm.runner_name(role);
    lent oid;
    replay jsonb;
    statement text;
    answer record;
BEGIN
    IF current_setting('mtm.ddl_replay', true) = 'on' THEN
        replay := mtm.replay_findings() || jsonb_build_object('mtm.ddl_replay', 'on', 'mtm.ddl_writes', current_setting('mtm.ddl_writes', true));
    END IF;
    IF role = 0 THEN
        FOREACH statement IN ARRAY statements LOOP
            EXECUTE statement;
        END LOOP;
        EXECUTE coalesce(query, 'SELECT') INTO answer;
        SELECT answer AS result INTO answer;
    ELSE
        IF NOT mtm.is_runner(runner, role) THEN
            SELECT * INTO lent, runner FROM mtm.lend_runner(role);
        END IF;
        EXECUTE format('CALL mtm.%I($1, $2, NULL)', runner) INTO answer USING statements, query;
    END IF;
    statement := mtm.restore_session(); -- PERFORM would start an executor
    IF lent IS NOT NULL THEN
        PERFORM mtm.drop_runner(lent);
    END IF;
    IF replay IS NOT NULL THEN
        PERFORM set_config(key, value, true) FROM jsonb_each_text(replay);
    END IF;
    RETURN answer.result;
END $$;

CREATE OR REPLACE FUNCTION mtm.after_running(first pg_catalog.text, result pg_catalog.text) RETURNS pg_catalog.text LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE first;
    RETURN result;
END $$;

-- Runs DDL in the runner of role. enter gives the session the user and the settings that it had at the origin. It runs when the runner's
-- argument is evaluated: PostgreSQL has then checked the right to call it, which that user lacks.
-- Of all settings, only those stay that mtm.begin_replay and the event triggers keep. The worker must forget its prepared statements.
-- Up to RESET ALL, nothing is looked up in search_path.
CREATE OR REPLACE FUNCTION mtm.replay_as(role oid, enter text, statement text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    before CONSTANT pg_catalog.text[] := ARRAY[pg_catalog.current_setting('track_counts'), pg_catalog.current_setting('mtm.ddl_replay', true),
        pg_catalog.current_setting('mtm.ddl_writes', true)];
    findings pg_catalog.jsonb;
BEGIN
    IF NOT mtm.has_runner(role) THEN
        RAISE EXCEPTION 'procedure mtm."%" is missing or was altered', mtm.runner_name(role) USING ERRCODE = 'MTM02';
    END IF;
    EXECUTE pg_catalog.format('CALL mtm.%I(ARRAY[mtm.after_running($1, $2)], NULL, NULL)', mtm.runner_name(role)) USING enter, statement;
    findings := mtm.replay_findings();
    RESET ALL;
    SET search_path = ''; -- the session may have begun with a client's
    IF pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.<>) 0 THEN
        RAISE EXCEPTION 'a function created temporary objects while another node applied the transaction' USING ERRCODE = '0A000';
    END IF;
    EXECUTE 'CLOSE ALL; SET LOCAL SESSION AUTHORIZATION DEFAULT';
    IF pg_catalog.current_setting('event_triggers', true) IS NOT NULL THEN -- from 17 on, it began with them off
        SET event_triggers = on;
    END IF;
    PERFORM set_config('track_counts', before[1], true), set_config('mtm.ddl_replay', before[2], true), set_config('mtm.ddl_writes', before[3], true);
    PERFORM set_config(key, value, true) FROM jsonb_each_text(findings);
END $$;
