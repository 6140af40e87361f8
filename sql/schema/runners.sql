-- Runners: the procedures in which apply workers run the code of a table with the rights of its owner
-- (logrep/internal/executor/runners.go).
--
-- A role's runner is a copy of mtm.runner that the role owns. Each node makes its own when it first needs one, so no statement of a user
-- may behave differently because it exists:
--   - It is written into the catalog without an entry in pg_shdepend: DROP ROLE, DROP OWNED and REASSIGN OWNED do not see it.
--   - It is an internal part of mtm.runner: it cannot be dropped alone, it goes with the schema, and pg_dump leaves it out.
--   - It is a procedure, which no view, default or function can call in a stored expression. It names no table or type of a user.
--   - It has the privileges of mtm.runner, so only superusers may call it, and mtm.protect_runners (protect.sql) refuses every change of it.

-- Outside of SECURITY DEFINER it would have the rights of the worker, who is the session's user.
CREATE OR REPLACE PROCEDURE mtm.runner(statement pg_catalog.text) LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    IF current_user OPERATOR(pg_catalog.=) session_user THEN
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

-- Makes the runner of a role, and removes those of dropped roles. It needs a transaction of its own.
CREATE OR REPLACE FUNCTION mtm.make_runner(role oid) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    model pg_proc;
    copy pg_proc;
BEGIN
    SELECT * INTO STRICT model FROM pg_proc WHERE oid = 'mtm.runner(text)'::regprocedure FOR UPDATE; -- one maker at a time
    PERFORM mtm.drop_runner(p.oid) FROM pg_proc p
    WHERE p.oid = ANY (ARRAY(SELECT mtm.runners())) AND NOT EXISTS (SELECT FROM pg_authid r WHERE r.oid = p.proowner);
    IF EXISTS (SELECT FROM pg_proc WHERE proname = mtm.runner_name(role) AND pronamespace = model.pronamespace) THEN
        RETURN;
    END IF;
    copy := model;
    copy.oid := pg_nextoid('pg_proc', 'oid', 'pg_proc_oid_index');
    copy.proname := mtm.runner_name(role);
    copy.proowner := role;
    INSERT INTO pg_proc SELECT (copy).*;
    INSERT INTO pg_depend VALUES ('pg_proc'::regclass, copy.oid, 0, 'pg_proc'::regclass, model.oid, 0, 'i');
END $$;

-- What a worker needs to know to change a table as role. direct: the role may do so without a view.
CREATE OR REPLACE FUNCTION mtm.runner_for(rel text, role name) RETURNS json LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT json_build_object('role', r.oid::bigint,
            'made', EXISTS (SELECT FROM pg_proc WHERE proname = mtm.runner_name(r.oid) AND oid = ANY (ARRAY(SELECT mtm.runners()))),
            'direct', c.relowner = r.oid AND NOT (c.relrowsecurity AND c.relforcerowsecurity) AND has_schema_privilege(r.oid, c.relnamespace, 'USAGE')
                AND (SELECT bool_and(has_table_privilege(r.oid, c.oid, p)) FROM unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p))
        FROM pg_authid r, pg_class c WHERE r.rolname = role AND c.oid = to_regclass(rel));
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
    SELECT (SELECT pg_catalog.count(*) FROM pg_catalog.pg_prepared_statements WHERE NOT from_sql) INTO before FROM pg_catalog.pg_proc p
    WHERE p.proname OPERATOR(pg_catalog.=) runner AND p.pronamespace OPERATOR(pg_catalog.=) 'mtm'::pg_catalog.regnamespace::pg_catalog.oid
        AND p.proowner OPERATOR(pg_catalog.=) role AND p.prosecdef AND p.proconfig IS NULL;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'procedure mtm."%" is missing or was altered', runner USING ERRCODE = 'MTM02';
    END IF;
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

REVOKE ALL ON ROUTINE mtm.runner, mtm.runner_name, mtm.runners, mtm.drop_runner, mtm.make_runner, mtm.runner_for, mtm.run_as FROM public;

-- Copies of an earlier release's mtm.runner.
SELECT mtm.drop_runner(runner) FROM mtm.runners() runner;
