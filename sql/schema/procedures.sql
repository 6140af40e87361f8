-- COMMIT in procedures and DO. The gateway runs copies of them, in which each COMMIT has mtm.arm_commit before it and mtm.await_commit behind it.
-- docs/design-sql.md has the design, and package sql/gateway/internal/procedure is the other side.
--
-- A call has a slot, which names the file through which the gateway gives it orders. The file has one line: the process, a secret, a counter, and
-- the order as JSON in hexadecimal. The process answers by messages of SQLSTATE MTM03 that begin with the secret.

DO $$
BEGIN
    IF to_regclass('mtm.committing') IS NULL THEN
        CREATE UNLOGGED TABLE mtm.committing (slot int NOT NULL, round int NOT NULL, command bigint); -- it stays empty
    END IF;
END $$;
REVOKE ALL ON mtm.committing FROM public;

CREATE OR REPLACE FUNCTION mtm.order_file(slot int) RETURNS text LANGUAGE sql IMMUTABLE RETURN 'pg_stat_tmp/mtm_call_' || slot::text;

CREATE OR REPLACE FUNCTION mtm.give_order(slot int, line text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('COPY (SELECT %L) TO %L', line, current_setting('data_directory') || '/' || mtm.order_file(slot));
END $$;

-- Tells the gateway, and waits for its next order. If the gateway is gone, a later message ends the process.
CREATE OR REPLACE FUNCTION mtm.await_order(slot int, report text) RETURNS json LANGUAGE plpgsql AS $$
DECLARE
    line text := pg_read_file(mtm.order_file(slot), 0, 100, true);
    before CONSTANT text[] := string_to_array(line, ' ');
    began CONSTANT timestamptz := clock_timestamp();
    told timestamptz := began;
BEGIN
    IF before[1] IS DISTINCT FROM pg_backend_pid()::text THEN
        RAISE EXCEPTION 'only a procedure that the gateway has called can commit in this way' USING ERRCODE = 'invalid_transaction_termination';
    END IF;
    RAISE INFO '% %', before[2], report USING ERRCODE = 'MTM03';
    LOOP
        PERFORM pg_sleep(least(greatest(extract(epoch FROM clock_timestamp() - began) / 10, 0.0005), 0.02));
        IF split_part(pg_read_file(mtm.order_file(slot), 0, 100), ' ', 3) <> before[3] THEN
            line := pg_read_file(mtm.order_file(slot));
            EXIT WHEN right(line, 1) = E'\n'; -- else it is being written
        END IF;
        IF clock_timestamp() NOT BETWEEN told AND told + interval '250 ms' THEN
            told := clock_timestamp();
            RAISE INFO '% waiting', before[2] USING ERRCODE = 'MTM03';
        END IF;
    END LOOP;
    RETURN CASE WHEN split_part(line, ' ', 2) = before[2] THEN convert_from(decode(split_part(line, ' ', 4), 'hex'), 'UTF8')::json END;
END $$;

CREATE OR REPLACE FUNCTION mtm.require_order(given json, wanted text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF given ->> 'do' IS DISTINCT FROM wanted THEN -- the gateway tells the client the cause
        RAISE EXCEPTION 'the gateway has ended the procedure' USING ERRCODE = 'transaction_rollback';
    END IF;
END $$;

-- Queues a call of mtm.at_commit behind all deferred triggers, unless nothing was written since the one with that command was queued.
-- Only a write queues a trigger, so that call is then the last. It returns whether that is so.
CREATE OR REPLACE FUNCTION mtm.queue_commit(slot int, round int, command bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    place tid;
    current bigint;
BEGIN
    SET CONSTRAINTS mtm.at_commit DEFERRED;
    INSERT INTO mtm.committing VALUES (slot, round) RETURNING ctid, cmin::text INTO place, current;
    IF current IS DISTINCT FROM command + 3 THEN -- this function's own three commands
        UPDATE mtm.committing SET command = current WHERE ctid = place RETURNING ctid INTO place;
    END IF;
    DELETE FROM mtm.committing WHERE ctid = place;
    RETURN current IS NOT DISTINCT FROM command + 3;
END $$;

CREATE OR REPLACE FUNCTION mtm.refuse_commit(why text, hint text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION 'a procedure cannot commit a transaction that %', why USING ERRCODE = 'feature_not_supported', HINT = hint;
END $$;

-- On PostgreSQL 15, code that runs during a COMMIT could make a read-only transaction writable. So the hooks do. It returns whether it has.
CREATE OR REPLACE FUNCTION mtm.lift_read_only() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('transaction_read_only') = 'off' OR current_setting('server_version_num')::int >= 160000 THEN
        RETURN false;
    END IF;
    RESET transaction_read_only;
    RETURN true;
END $$;

-- Precedes a COMMIT. A transaction that cannot write, and has not, needs nobody's consent.
CREATE OR REPLACE FUNCTION mtm.arm_commit(slot int) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    lifted CONSTANT boolean := mtm.lift_read_only();
BEGIN
    IF current_setting('transaction_isolation') = 'serializable' THEN -- PostgreSQL might refuse it after the cluster's decision
        PERFORM mtm.refuse_commit('is SERIALIZABLE', 'Use REPEATABLE READ, or commit from the client.');
    ELSIF current_setting('transaction_read_only') = 'off' THEN
        PERFORM mtm.queue_commit(slot, 1, NULL);
        IF lifted THEN
            SET LOCAL transaction_read_only = on; -- for AND CHAIN
        END IF;
    ELSIF pg_current_xact_id_if_assigned() IS NOT NULL THEN
        PERFORM mtm.refuse_commit('was made read-only after a write', 'Leave out SET TRANSACTION READ ONLY.');
    END IF;
    RETURN true;
END $$;

-- Runs the gateway's statements of a commit, and returns when the cluster has decided it. By then only PostgreSQL's own part of the COMMIT must be
-- left: no trigger, no cursor's query, and no way to roll back a part. The statements have a superuser's rights, and run nothing of a user's.
CREATE OR REPLACE FUNCTION mtm.at_commit() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' SET client_min_messages = warning AS $$
DECLARE
    stack text;
    given json;
    step json;
    p text[];
    found_row record;
    answer text;
    answers text[];
BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    PERFORM mtm.lift_read_only();
    IF NOT starts_with(split_part(stack, E'\n', 2), 'PL/pgSQL function ') THEN -- any statement but COMMIT has a line of its own
        PERFORM mtm.refuse_commit('runs SET CONSTRAINTS ALL IMMEDIATE during its COMMIT', 'Name the constraints.');
    ELSIF NEW.round > 1000 THEN
        PERFORM mtm.refuse_commit('defers further triggers 1000 times', 'Run SET CONSTRAINTS ALL IMMEDIATE before the COMMIT.');
    ELSIF NOT mtm.queue_commit(NEW.slot, NEW.round + 1, NEW.command) THEN
        RETURN NULL;
    ELSIF EXISTS (SELECT FROM pg_cursors WHERE is_holdable AND creation_time >= least(statement_timestamp(), transaction_timestamp())) THEN
        PERFORM mtm.refuse_commit('has declared a cursor WITH HOLD', 'Use a FOR loop over the query, which outlasts a COMMIT.');
    END IF;
    given := mtm.await_order(NEW.slot, 'commit');
    WHILE given ->> 'do' = 'run' LOOP
        answers := '{}';
        FOREACH step IN ARRAY ARRAY(SELECT json_array_elements(given -> 'steps')) LOOP
            p := ARRAY(SELECT json_array_elements_text(step -> 'params'));
            answer := NULL;
            IF (step ->> 'query')::boolean THEN
                FOR found_row IN EXECUTE step ->> 'text' USING p[1], p[2], p[3], p[4], p[5], p[6], p[7], p[8], p[9], p[10], p[11], p[12] LOOP
                    answer := found_row::text;
                END LOOP;
            ELSE
                EXECUTE step ->> 'text';
            END IF;
            answers := answers || answer;
        END LOOP;
        given := mtm.await_order(NEW.slot, 'ran ' || to_json(answers));
    END LOOP;
    PERFORM mtm.require_order(given, 'commit');
    RETURN NULL;
END $$;

DO $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'mtm.committing'::regclass AND tgname = 'at_commit') THEN
        CREATE CONSTRAINT TRIGGER at_commit AFTER UPDATE ON mtm.committing INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION mtm.at_commit();
        UPDATE pg_trigger SET tgenabled = 'A', tgisinternal = true WHERE tgrelid = 'mtm.committing'::regclass AND tgname = 'at_commit';
    END IF;
END $$;

-- Follows a COMMIT, in a transaction of its own, and waits until the other nodes have committed too.
CREATE OR REPLACE FUNCTION mtm.await_commit(slot int) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.require_order(CASE WHEN pg_current_xact_id_if_assigned() IS NULL THEN mtm.await_order(slot, 'committed') END, 'continue');
    IF current_setting('default_transaction_read_only') = 'on' THEN -- RESET has brought back the guard of direct connections
        PERFORM set_config(name, 'off', false) FROM pg_settings WHERE name = 'default_transaction_read_only' AND source <> 'session';
    END IF;
    RETURN true;
END $$;

-- Begins a copy, with the caller's rights and search_path. It checks what PostgreSQL would for the original. bare: the CALL gave no schema.
CREATE OR REPLACE FUNCTION mtm.check_call(original pg_catalog.oid, bare boolean) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    names CONSTANT pg_catalog.text[] := (pg_catalog.pg_identify_object_as_address(1255, original, 0)).object_names;
BEGIN
    IF names[2] IS NULL THEN
        RAISE EXCEPTION 'a procedure was dropped during the call' USING ERRCODE = 'undefined_function';
    ELSIF bare AND NOT pg_catalog.pg_function_is_visible(original) THEN
        RAISE EXCEPTION 'procedure %.% is no longer on the search_path', names[1], names[2] USING ERRCODE = 'feature_not_supported',
            DETAIL = 'Procedures that commit are looked up when the client''s statement begins.', HINT = 'Name the schema in the CALL.';
    ELSIF NOT pg_catalog.has_schema_privilege(names[1], 'USAGE') THEN
        RAISE EXCEPTION 'permission denied for schema %', names[1] USING ERRCODE = 'insufficient_privilege';
    ELSIF NOT pg_catalog.has_function_privilege(original, 'EXECUTE') THEN
        RAISE EXCEPTION 'permission denied for procedure %', names[2] USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN true;
END $$;

-- A copy is written into the catalog like a runner (runners.sql), as an internal part of mtm.at_commit. No user owns it, so none can change it.
CREATE OR REPLACE FUNCTION mtm.copy_procedure(original oid, name name, source text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    copy pg_proc;
BEGIN
    SELECT * INTO STRICT copy FROM pg_proc WHERE oid = original;
    SELECT pg_nextoid('pg_proc', 'oid', 'pg_proc_oid_index'), name, pronamespace, proowner, source, NULL
    INTO copy.oid, copy.proname, copy.pronamespace, copy.proowner, copy.prosrc, copy.proacl FROM pg_proc WHERE oid = 'mtm.at_commit'::regproc;
    INSERT INTO pg_proc SELECT (copy).*;
    INSERT INTO pg_depend VALUES ('pg_proc'::regclass, copy.oid, 0, 'pg_proc'::regclass, 'mtm.at_commit'::regproc, 0, 'i');
END $$;

-- Also drops those that a crash has left in that slot.
CREATE OR REPLACE FUNCTION mtm.drop_copies(slot int) RETURNS void LANGUAGE sql AS $$
    SELECT mtm.drop_runner(objid) FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid = 'mtm.at_commit'::regproc AND deptype = 'i'
        AND starts_with((SELECT proname FROM pg_proc WHERE oid = objid), format('call_%s_', slot))
$$;
