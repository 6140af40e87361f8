-- Runners: the procedures in which apply workers run the code of a table with the rights of its owner, and DDL with those of its role
-- (logrep/internal/executor/runners.go).
--
-- A role's runner is a copy of mtm.runner that the role owns. Each node makes its own when it first needs one, so no statement of a user
-- may behave differently because it exists:
--   - It is written into the catalog without an entry in pg_shdepend: DROP ROLE, DROP OWNED and REASSIGN OWNED do not see it.
--   - It is an internal part of mtm.runner: it cannot be dropped alone, it goes with the schema, and pg_dump leaves it out.
--   - It is a procedure, which no view, default or function can call in a stored expression. It names no table or type of a user.
--   - It has the privileges of mtm.runner, so only superusers may call it, and mtm.protect_runners (protect.sql) refuses every change of it.

-- Without SECURITY DEFINER it would have the rights of the worker.
CREATE OR REPLACE PROCEDURE mtm.runner(statement pg_catalog.text) LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    IF current_user OPERATOR(pg_catalog.=) session_user AND pg_catalog.current_setting('is_superuser') OPERATOR(pg_catalog.=) 'on' THEN
        RAISE EXCEPTION 'a runner of mtm does not have the rights of its role' USING ERRCODE = 'MTM02';
    END IF;
    EXECUTE statement;
END $$;

CREATE OR REPLACE FUNCTION mtm.runner_name(role oid) RETURNS name LANGUAGE sql IMMUTABLE
RETURN 'run as ' || role::text;

CREATE OR REPLACE FUNCTION mtm.runners() RETURNS SETOF oid LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY SELECT objid FROM pg_depend
        WHERE refclassid = 'pg_proc'::regclass AND refobjid = 'mtm.runner(text)'::regprocedure AND deptype = 'i';
END $$;

CREATE OR REPLACE FUNCTION mtm.drop_runner(runner oid) RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    DELETE FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = runner;
    DELETE FROM pg_proc WHERE oid = runner;
$$;

-- Whether a role has a runner that is as it was made. It may be called under a user's search_path.
CREATE OR REPLACE FUNCTION mtm.has_runner(role pg_catalog.oid) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM pg_catalog.pg_proc p WHERE p.proname OPERATOR(pg_catalog.=) mtm.runner_name(role)
        AND p.pronamespace OPERATOR(pg_catalog.=) 'mtm'::pg_catalog.regnamespace::pg_catalog.oid
        AND p.proowner OPERATOR(pg_catalog.=) role AND p.prosecdef AND p.proconfig IS NULL;
    RETURN FOUND;
END $$;

-- Makes the runner of a role, and removes those that are altered or of dropped roles. It needs a transaction of its own.
-- False: the role is not committed.
CREATE OR REPLACE FUNCTION mtm.make_runner(role oid) RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    model pg_proc;
    copy pg_proc;
BEGIN
    SELECT * INTO STRICT model FROM pg_proc WHERE oid = 'mtm.runner(text)'::regprocedure FOR UPDATE; -- one maker at a time
    PERFORM mtm.drop_runner(p.oid) FROM pg_proc p
    WHERE p.oid = ANY (ARRAY(SELECT mtm.runners()))
        AND NOT (mtm.has_runner(p.proowner) AND p.proname = mtm.runner_name(p.proowner) AND p.proowner IN (SELECT oid FROM pg_authid));
    IF mtm.has_runner(role) OR NOT EXISTS (SELECT FROM pg_authid WHERE oid = role) THEN
        RETURN mtm.has_runner(role);
    END IF;
    copy := model;
    copy.oid := pg_nextoid('pg_proc', 'oid', 'pg_proc_oid_index');
    copy.proname := mtm.runner_name(role);
    copy.proowner := role;
    INSERT INTO pg_proc SELECT (copy).*;
    INSERT INTO pg_depend VALUES ('pg_proc'::regclass, copy.oid, 0, 'pg_proc'::regclass, model.oid, 0, 'i');
    RETURN true;
END $$;

-- What a worker needs to know to change a table as role. direct: the role may do so without a view.
CREATE OR REPLACE FUNCTION mtm.runner_for(rel text, role name) RETURNS json LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT json_build_object('role', r.oid::bigint, 'made', mtm.has_runner(r.oid),
            'direct', c.relowner = r.oid AND NOT (c.relrowsecurity AND c.relforcerowsecurity) AND has_schema_privilege(r.oid, c.relnamespace, 'USAGE')
                AND (SELECT bool_and(has_table_privilege(r.oid, c.oid, p)) FROM unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p))
        FROM pg_authid r, pg_class c WHERE r.rolname = role AND c.oid = to_regclass(rel));
END $$;

-- The same for DDL that login ran as role. NULL: login is a superuser, and needs no runner. With a search_path of its own,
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

-- Runs a statement in the runner of role, and leaves the session as it was when it connected, so that the worker can go on using its
-- prepared statements. Code that changes those is an error (MTM02): SQL cannot make one that counts as prepared by the protocol.
-- The probes of mtm.suspend are verified when they are used.
--
-- The statement runs in the caller's search_path, so nothing here is looked up in that.
CREATE OR REPLACE FUNCTION mtm.run_as(role pg_catalog.oid, statement pg_catalog.text) RETURNS pg_catalog.void LANGUAGE plpgsql AS $$
DECLARE
    runner CONSTANT pg_catalog.name := mtm.runner_name(role);
    path CONSTANT pg_catalog.text := pg_catalog.current_setting('mtm.usual_path', true);
    before pg_catalog.int8;
    after pg_catalog.int8;
BEGIN
    IF NOT mtm.has_runner(role) THEN
        RAISE EXCEPTION 'procedure mtm."%" is missing or was altered', runner USING ERRCODE = 'MTM02';
    END IF;
    SELECT pg_catalog.count(*) INTO before FROM pg_catalog.pg_prepared_statements WHERE NOT from_sql;
    EXECUTE pg_catalog.format('CALL mtm.%I($1)', runner) USING statement;
    RESET ALL;
    IF pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.<>) 0 THEN
        RAISE EXCEPTION 'a function created temporary objects while another node applied the transaction' USING ERRCODE = '0A000';
    END IF;
    EXECUTE 'CLOSE ALL; UNLISTEN *; DISCARD SEQUENCES';
    PERFORM pg_catalog.pg_advisory_unlock_all();
    SELECT CASE WHEN pg_catalog.bool_or(from_sql AND NOT pg_catalog.starts_with(name, 'mtm_suspended_')) THEN -1
        ELSE pg_catalog.count(*) FILTER (WHERE NOT from_sql) END
    INTO after FROM pg_catalog.pg_prepared_statements;
    IF after OPERATOR(pg_catalog.<>) before THEN
        RAISE EXCEPTION 'a function changed prepared statements while another node applied the transaction' USING ERRCODE = 'MTM02';
    ELSIF path OPERATOR(pg_catalog.<>) '' THEN
        PERFORM pg_catalog.set_config('mtm.usual_path', path, false);
    END IF;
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
        pg_catalog.current_setting('mtm.ddl_writes', true), pg_catalog.current_setting('mtm.usual_path', true)];
    after pg_catalog.text[];
BEGIN
    IF NOT mtm.has_runner(role) THEN
        RAISE EXCEPTION 'procedure mtm."%" is missing or was altered', mtm.runner_name(role) USING ERRCODE = 'MTM02';
    END IF;
    EXECUTE pg_catalog.format('CALL mtm.%I(mtm.after_running($1, $2))', mtm.runner_name(role)) USING enter, statement;
    after := ARRAY[pg_catalog.current_setting('mtm.ddl_effects', true), pg_catalog.current_setting('mtm.sequence_mode', true)];
    RESET ALL;
    IF pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.<>) 0 THEN
        RAISE EXCEPTION 'a function created temporary objects while another node applied the transaction' USING ERRCODE = '0A000';
    END IF;
    EXECUTE 'CLOSE ALL; SET LOCAL SESSION AUTHORIZATION DEFAULT';
    PERFORM set_config('track_counts', before[1], true), set_config('mtm.ddl_replay', before[2], true), set_config('mtm.ddl_writes', before[3], true),
        set_config('mtm.usual_path', before[4], false), set_config('mtm.ddl_effects', after[1], true), set_config('mtm.sequence_mode', after[2], true);
END $$;

REVOKE ALL ON ROUTINE mtm.runner, mtm.runner_name, mtm.runners, mtm.drop_runner, mtm.has_runner, mtm.make_runner, mtm.runner_for, mtm.ddl_runner,
    mtm.run_as, mtm.after_running, mtm.replay_as FROM public;

-- Copies of an earlier release's mtm.runner.
SELECT mtm.drop_runner(runner) FROM mtm.runners() runner;
