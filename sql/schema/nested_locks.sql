-- DDL in a function asks the gateway for the cluster's locks on its tables and on the names that it creates, as the gateway takes them for a client's
-- own statement. Package gateway's tablelock/nested.go is the other side. The locks only order waits, so the statement may go on without them.
--
-- The gateway keeps these messages of SQLSTATE MTM04 from the client. INFO is sent whatever client_min_messages says.
--
--   SIGNATURE REQUEST   the statement, its role and a ticket, as JSON in hexadecimal
--   over                the backend waits no longer
--
-- The gateway answers by advisory locks in a session of its own. It holds TICKET once it has read the request. If the statement must wait, it has
-- taken TICKET + 1 before, and keeps that until the locks are granted. It reports an error by cancelling the statement.

CREATE OR REPLACE FUNCTION mtm.sign_request(process int, request text) RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    key CONSTANT bytea := mtm.said_key();
BEGIN
    RETURN encode(sha256(key || sha256(key || convert_to(format('locks %s %s', process, request), mtm.text_encoding()))), 'hex');
END $$;

-- The schema in which a role creates an object under a search_path. A temporary schema is given as pg_catalog, since to ask for it would create it.
CREATE OR REPLACE FUNCTION mtm.creation_schema(role text, path text) RETURNS name LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM set_config('search_path', regexp_replace(replace(path, '"$user"', quote_ident(role)), E'\\mpg_temp\\M', 'pg_catalog', 'gi'), true);
    RETURN pg_catalog.current_schema();
END $$;

-- For mtm.nested_ddl. client has the role and the search_path, and ddl the text and which statement of it runs. It waits 5 s for the gateway to
-- read the request, and then for as long as lock_timeout allows.
CREATE OR REPLACE FUNCTION mtm.await_locks(tag text, client jsonb, ddl jsonb) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    ticket CONSTANT int8 := hashtextextended(gen_random_uuid()::text, 0) & ~1::int8; -- random() would disturb the client's setseed()
    give_up CONSTANT timestamptz := clock_timestamp() + interval '5 s';
    request text;
BEGIN
    IF current_setting('mtm.gateway_locks', true) IS DISTINCT FROM 'on' OR tag !~ '^(CREATE|ALTER|DROP|SELECT) '
        OR ddl ->> 'text' ~* E'^\\s*create\\s+temp[^;]*;?\\s*$' THEN
        RETURN;
    END IF;
    request := encode(convert_to((ddl || client - '{settings,planner}'::text[]
        || jsonb_build_object('ticket', ticket, 'schema', mtm.creation_schema(client ->> 'role', client ->> 'search_path')))::text, mtm.text_encoding()), 'hex');
    RAISE INFO '% %', mtm.sign_request(pg_backend_pid(), request), request USING ERRCODE = 'MTM04';
    BEGIN
        LOOP
            PERFORM pg_sleep(0.0005);
            EXIT WHEN NOT (pg_try_advisory_lock_shared(ticket) AND pg_advisory_unlock_shared(ticket)) OR clock_timestamp() > give_up;
        END LOOP;
        PERFORM pg_advisory_xact_lock_shared(ticket + 1);
        RAISE SQLSTATE 'MTM04'; -- only a rollback releases a transaction-level lock
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        RAISE INFO 'over' USING ERRCODE = 'MTM04';
        IF SQLSTATE <> 'MTM04' THEN
            RAISE;
        END IF;
    END;
END $$;
