-- COMMIT in procedures and DO. The gateway runs copies of them (copies.sql), in which each COMMIT has mtm.arm_commit before it and
-- mtm.await_commit behind it. docs/contributing/design-sql.md has the design, and package sql/gateway/internal/procedure is the other side.
--
-- A call has a slot, which names the mailbox (channel.sql) through which the gateway gives it orders. Each order is an answer with the gate at
-- which the process waits for the next, so that a commit never polls. The process reports by messages of SQLSTATE MTM03, which begin with the
-- mailbox's ID.

DO $$
BEGIN
    IF to_regclass('mtm.committing') IS NULL THEN
        CREATE UNLOGGED TABLE mtm.committing (slot int NOT NULL, round int NOT NULL, command bigint); -- it stays empty
    END IF;
END $$;
REVOKE ALL ON mtm.committing FROM public;

-- The slot of this process, or -1. The gateway takes the lowest free one, so the files of a crashed gateway come after it.
-- mtm.call_slot only saves the search.
CREATE OR REPLACE FUNCTION mtm.call_slot() RETURNS int LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    mine CONSTANT text := pg_backend_pid();
    slot int := coalesce(nullif(current_setting('mtm.call_slot', true), '')::int, 0);
BEGIN
    IF mtm.has_line('call_' || slot, mine) THEN
        RETURN slot;
    END IF;
    FOR slot IN SELECT substr(name, 10)::int FROM pg_ls_dir('pg_stat_tmp') name WHERE starts_with(name, 'mtm_call_') ORDER BY 1 LOOP
        IF mtm.has_line('call_' || slot, mine) THEN
            RETURN set_config('mtm.call_slot', slot::text, false);
        END IF;
    END LOOP;
    RETURN -1;
END $$;

-- Tells the gateway, and waits for its next order. It returns NULL if the gateway is gone. pg_sleep would oversleep if the clock is set back.
CREATE OR REPLACE FUNCTION mtm.await_order(slot int, report text) RETURNS json LANGUAGE plpgsql SET lock_timeout = 0 AS $$
DECLARE
    line CONSTANT text[] := mtm.read_line('call_' || slot, pg_backend_pid()::text);
BEGIN
    IF line IS NULL THEN
        RAISE EXCEPTION 'only a procedure that the gateway has called can commit in this way' USING ERRCODE = 'invalid_transaction_termination';
    END IF;
    PERFORM mtm.tell_gateway('MTM03', line[2] || ' ' || report);
    RETURN mtm.await_answer('call_' || slot, line);
END $$;

-- Runs a statement of the gateway's with the caller's rights and search_path, and returns the last row of a query.
CREATE OR REPLACE FUNCTION mtm.run_step(step pg_catalog.text, p pg_catalog.text[], query boolean) RETURNS pg_catalog.text LANGUAGE plpgsql AS $$
DECLARE
    found_row record;
    answer pg_catalog.text;
BEGIN
    IF NOT query THEN
        EXECUTE step;
        RETURN NULL;
    END IF;
    FOR found_row IN EXECUTE step USING p[1], p[2], p[3], p[4], p[5], p[6], p[7], p[8], p[9], p[10], p[11], p[12] LOOP
        answer := found_row::pg_catalog.text;
    END LOOP;
    RETURN answer;
END $$;

-- Runs a statement of the gateway's ahead of a call, in its transaction. From PostgreSQL 18 on, a call cannot commit if an Execute has come
-- before it. So the gateway only binds a query of this function, which the planner evaluates because it claims to be IMMUTABLE.
CREATE OR REPLACE FUNCTION mtm.run_at_bind(step pg_catalog.text, p pg_catalog.text[], query boolean) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RAISE INFO '%', coalesce(mtm.run_step(step, p, query), '') USING ERRCODE = 'MTM03';
    RETURN true;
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
    of_block boolean; -- it is the gateway's COMMIT of a block, and a cursor's query has queued this trigger behind all such queries
    given json;
    step json;
    answers text[];
BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    of_block := strpos(stack, E'\n') = 0;
    PERFORM mtm.lift_read_only();
    IF NOT of_block AND NOT starts_with(split_part(stack, E'\n', 2), 'PL/pgSQL function ') THEN -- any statement but COMMIT has a line of its own
        PERFORM mtm.refuse_commit('runs SET CONSTRAINTS ALL IMMEDIATE during its COMMIT', 'Name the constraints.');
    ELSIF NEW.round > 1000 THEN
        PERFORM mtm.refuse_commit('defers further triggers 1000 times', 'Run SET CONSTRAINTS ALL IMMEDIATE before the COMMIT.');
    ELSIF NOT mtm.queue_commit(NEW.slot, NEW.round + 1, NEW.command) THEN
        RETURN NULL;
    ELSIF EXISTS (SELECT FROM pg_cursors WHERE is_holdable AND creation_time >= least(statement_timestamp(), CASE WHEN NOT of_block THEN transaction_timestamp() END)) THEN
        PERFORM mtm.refuse_commit('has declared a cursor WITH HOLD', 'Use a FOR loop over the query, which outlasts a COMMIT.');
    END IF;
    given := mtm.await_order(NEW.slot, CASE WHEN of_block THEN 'cursors' ELSE 'commit' END);
    WHILE given ->> 'do' = 'run' LOOP
        answers := '{}';
        FOREACH step IN ARRAY ARRAY(SELECT json_array_elements(given -> 'steps')) LOOP
            answers := answers || mtm.run_step(step ->> 'text', ARRAY(SELECT json_array_elements_text(step -> 'params')), (step ->> 'query')::boolean);
        END LOOP;
        given := mtm.await_order(NEW.slot, 'ran ' || encode(convert_to(to_json(answers)::text, pg_client_encoding()), 'hex'));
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

-- Closes the cursors of a transaction that has failed in mtm.at_commit, which outlast its rollback. since is its start, in seconds.
CREATE OR REPLACE FUNCTION mtm.close_cursors(since numeric) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    one text;
BEGIN
    FOR one IN SELECT name FROM pg_cursors WHERE is_holdable AND extract(epoch FROM creation_time) >= since LOOP
        EXECUTE format('CLOSE %I', one);
    END LOOP;
END $$;
