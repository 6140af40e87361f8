-- DDL in a function asks the gateway for the cluster's locks on its tables and on the names that it creates, as the gateway takes them for a client's
-- own statement. Package gateway's tablelock/nested.go is the other side. The locks only order waits, so the statement may go on without them.
--
-- The request goes through channel.sql. If the statement must wait, the answer is a gate, which opens when the locks are granted. The gateway
-- reports an error by cancelling the statement, except that it answers "unavailable" if an earlier LOCK ... NOWAIT has failed on another node.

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
    answer json;
BEGIN
    IF current_setting('mtm.gateway_locks', true) IS DISTINCT FROM 'on' OR tag !~ '^(CREATE|ALTER|DROP|SELECT) (?!USER MAPPING)'
        OR ddl ->> 'text' ~* E'^\\s*create\\s+temp[^;]*;?\\s*$' THEN
        RETURN;
    END IF;
    answer := mtm.request(0, 'table_locks', ddl || client - '{settings,planner}'::text[]
        || jsonb_build_object('schema', mtm.creation_schema(client ->> 'role', client ->> 'search_path')));
    IF answer ->> 'unavailable' IS NOT NULL THEN
        RAISE lock_not_available USING MESSAGE = answer ->> 'unavailable';
    END IF;
EXCEPTION WHEN disk_full OR program_limit_exceeded THEN
    NULL;
END $$;
