-- Ending sessions on all nodes. In a statement that calls pg_terminate_backend and reads pg_stat_activity, the gateway adds the clients of
-- the other nodes to the view, and has the call made here. Such a client's process ID has its node above the 22 bits that Linux uses.

-- Asks about another node's clients, with the rights of the session's role.
CREATE OR REPLACE FUNCTION mtm.ask_as_client(kind text, argument jsonb) RETURNS json LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    role CONSTANT name := mtm.client_role();
BEGIN
    IF role IS NULL THEN
        RAISE EXCEPTION 'the sessions of other nodes cannot be reached from here' USING ERRCODE = 'insufficient_privilege',
            HINT = 'Send the statement from the client.';
    END IF;
    RETURN mtm.ask(kind, argument || jsonb_build_object('role', role));
END $$;

-- The other nodes' rows of pg_stat_activity, with this node's OIDs.
CREATE OR REPLACE FUNCTION mtm.clients_elsewhere() RETURNS jsonb LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    answer CONSTANT jsonb := mtm.ask_as_client('clients', '{}');
BEGIN
    IF answer ->> 'missing' <> '' THEN
        RAISE WARNING 'the sessions of some nodes were not reached' USING DETAIL = answer ->> 'missing',
            HINT = 'Repeat the statement when these nodes are online.';
    END IF;
    RETURN (SELECT coalesce(jsonb_agg(client || jsonb_build_object('pid', (node -> 'node')::int << 22 | (client -> 'pid')::int,
            'datid', (SELECT oid FROM pg_database WHERE datname = (client ->> 'datname')::name),
            'usesysid', (SELECT oid FROM pg_roles WHERE rolname = (client ->> 'usename')::name))), '[]')
        FROM jsonb_array_elements(answer -> 'rows') node, jsonb_array_elements(node -> 'clients') client);
END $$;

CREATE OR REPLACE FUNCTION mtm.end_elsewhere(node int, pid int, timeout bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN mtm.ask_as_client('end_client', jsonb_build_object('node', node, 'pid', pid, 'wait_ms', timeout))::text IS NOT DISTINCT FROM 'true';
END $$;

CREATE OR REPLACE FUNCTION mtm.pg_terminate_backend(pid int, timeout bigint DEFAULT 0) RETURNS boolean
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF pid >> 22 > 0 THEN
        RETURN mtm.end_elsewhere(pid >> 22, pid % (1 << 22), timeout);
    END IF;
    RETURN pg_terminate_backend(pid, timeout);
END $$;
