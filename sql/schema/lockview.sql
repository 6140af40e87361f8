-- mtm.locks: who holds and who waits, on all nodes. The reader asks the daemon (ask.sql), which collects the locks of all members.

-- Every role sees all rows, as in pg_locks. It sees the queries that pg_stat_activity would show it.
CREATE OR REPLACE FUNCTION mtm.read_locks(OUT node int, OUT pid int, OUT gid text, OUT scope text, OUT locktype text, OUT object text,
    OUT mode text, OUT granted boolean, OUT waited interval, OUT blocking_nodes int[], OUT blocking_pids int[], OUT owner_node int,
    OUT owner_pid int, OUT usename name, OUT application_name text, OUT query text, OUT database name) RETURNS SETOF record
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    reader name := mtm.client_role();
    answer json;
BEGIN
    IF pg_is_in_recovery() THEN -- a standby is not a node, and holds no lock of the cluster
        RETURN;
    END IF;
    answer := mtm.ask('locks', NULL);
    IF answer ->> 'missing' <> '' THEN
        RAISE WARNING 'mtm.locks is incomplete: %', answer ->> 'missing';
    END IF;
    RETURN QUERY
    SELECT l.node, l.pid, l.gid, l.scope, l.locktype, l.object, l.mode, l.granted, l.waited * interval '1 microsecond',
        coalesce(l.blocking_nodes, '{}'), coalesce(l.blocking_pids, '{}'), l.owner_node, l.owner_pid, l.usename, l.application_name,
        CASE WHEN l.query IS NULL OR pg_has_role(reader, 'pg_read_all_stats', 'USAGE') OR pg_has_role(reader, r.oid, 'USAGE') THEN l.query
             ELSE '<insufficient privilege>' END, l.database
    FROM json_to_recordset(answer -> 'rows') AS l(node int, pid int, gid text, scope text, locktype text, object text, mode text, granted boolean,
        waited int8, blocking_nodes int[], blocking_pids int[], owner_node int, owner_pid int, usename name, application_name text, query text,
        database name)
    LEFT JOIN pg_roles r ON r.rolname = l.usename;
END $$;

--- Shows who holds and who awaits a lock, on all nodes. It lists every wait, all advisory locks, the locks on users' tables, and any other
--- lock that somebody waits for. As in `pg_locks`, a row lock appears only when a session waits for it.
---
--- @node, @pid The node and the process that holds or awaits the lock. `pid` is NULL for a prepared transaction.
--- @gid The GID of the prepared transaction that holds the lock. The origin usually shows a different one than its peers.
--- @scope `cluster` for a lock that mtm manages for all nodes, `node` for one in a single PostgreSQL.
--- @locktype As in `pg_locks`, `turn` for a transaction that has or awaits its node's turn, or `retry` for a statement that has lost a conflict and waits to run again.
--- @object A table's name, an advisory key, a transaction ID, or, for a cluster-wide row lock, a hash of the row's key.
--- @mode, @granted As in `pg_locks`.
--- @waited How long the request has been waiting.
--- @blocking_nodes, @blocking_pids Parallel arrays with the sessions that block the request, 64 at most. Process 0 is a prepared
---   transaction.
--- @owner_node, @owner_pid The session on another node for which the process holds table locks or builds an index, if any.
--- @usename, @application_name, @query As in `pg_stat_activity`. `query` is cut to 256 characters, and is `<insufficient privilege>` where
---   that view would hide it.
--- @database The database of the process or prepared transaction.
---
--- Each read asks all nodes, which answer at slightly different instants. If a node does not answer within 1 s or has more than 10,000
--- rows, the result is incomplete, and a `WARNING` names the node.
CREATE OR REPLACE VIEW mtm.locks AS SELECT * FROM mtm.read_locks();
GRANT SELECT ON mtm.locks TO public;

-- The same without the database. The result of a released function cannot get another column.
CREATE OR REPLACE FUNCTION mtm.list_locks(OUT node int, OUT pid int, OUT gid text, OUT scope text, OUT locktype text, OUT object text,
    OUT mode text, OUT granted boolean, OUT waited interval, OUT blocking_nodes int[], OUT blocking_pids int[], OUT owner_node int,
    OUT owner_pid int, OUT usename name, OUT application_name text, OUT query text) RETURNS SETOF record
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT node, pid, gid, scope, locktype, object, mode, granted, waited, blocking_nodes, blocking_pids, owner_node, owner_pid, usename,
        application_name, query FROM mtm.read_locks()
$$;
