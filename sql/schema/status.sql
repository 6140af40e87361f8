-- What a user asks a node about itself. Readable by every role, in read-only transactions, with any search_path.

-- The daemon's tables are unlogged, and a standby refuses to plan a query of those. These give their rows, and none on a standby.
DO $$
DECLARE
    name text;
BEGIN
    FOREACH name IN ARRAY ARRAY['daemon', 'node', 'peer', 'in_doubt'] LOOP
        EXECUTE format($f$CREATE OR REPLACE FUNCTION mtm.%1$s_rows() RETURNS SETOF mtm.%1$s_state
            LANGUAGE plpgsql STABLE ROWS 1 SET search_path = pg_catalog, pg_temp
            AS 'BEGIN IF NOT pg_is_in_recovery() THEN RETURN QUERY TABLE mtm.%1$s_state; END IF; END'$f$, name);
    END LOOP;
END $$;

-- The daemon lives while its session holds the advisory lock (classid 1836346733 "mtmm", objid 1). A user may take the same
-- lock, but he cannot write mtm.daemon_state, so the pid would not match.
CREATE OR REPLACE FUNCTION mtm.daemon(OUT alive boolean, OUT since timestamptz, OUT version text, OUT last_seen timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT l.pid IS NOT NULL, d.since, d.version,
           CASE WHEN l.pid IS NOT NULL THEN clock_timestamp() ELSE coalesce(s.written, d.since) END
    FROM (VALUES (true)) AS one(x)
    LEFT JOIN mtm.daemon_rows() d ON true
    LEFT JOIN mtm.node_rows() s ON s.pid = d.pid
    LEFT JOIN pg_locks l ON l.locktype = 'advisory' AND l.classid = 1836346733 AND l.objid = 1 AND l.objsubid = 2
        AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND l.mode = 'ExclusiveLock' AND l.granted AND l.pid = d.pid;
END;

-- What the daemon has written of its node, if it is the one that lives.
CREATE OR REPLACE FUNCTION mtm.live_state() RETURNS SETOF mtm.node_state LANGUAGE sql STABLE
AS 'SELECT s.* FROM mtm.node_rows() s JOIN mtm.daemon_rows() ds USING (pid), mtm.daemon() d WHERE d.alive';

--- Returns one row, with the state of the node that serves your session. It works even on a node that refuses other queries.
---
--- @my_node_id This node's number.
--- @status One of the states below.
--- @connected The nodes to which this node has a working connection, including itself.
--- @gen_num The number of the current [generation](glossary.md#generation).
--- @gen_members Its [members](glossary.md#member).
--- @gen_members_online The members that are up to date.
--- @gen_configured All [configured nodes](glossary.md#configured-nodes).
---
--- | `status` | meaning |
--- |---|---|
--- | `online` | The node is up to date and serves clients. |
--- | `isolated` | The node is up to date, but cannot reach some members. |
--- | `catchup` | The node is not a member, and is fetching the transactions that it missed. |
--- | `recovery` | The node is a member again, and is applying the last of them. |
--- | `disabled` | The node serves no clients, for example because `mtmd` is not running. `mtmctl status` prints the reason. |
--- | `standby` | The server is not a node, but a streaming standby of the node in `my_node_id`. |
---
--- On a [direct connection](glossary.md#direct-connection) while `mtmd` is not running, `connected` and `gen_members_online` are empty, and
--- `gen_num` and `gen_members` have the last known values, or NULL.
CREATE OR REPLACE FUNCTION mtm.status(OUT my_node_id int, OUT status text, OUT connected int[], OUT gen_num int8,
    OUT gen_members int[], OUT gen_members_online int[], OUT gen_configured int[])
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT n.id,
           CASE WHEN live.yes THEN s.status WHEN pg_is_in_recovery() THEN 'standby' ELSE 'disabled' END,
           CASE WHEN live.yes THEN s.connected ELSE '{}' END,
           s.gen_num,
           s.gen_members,
           CASE WHEN live.yes THEN s.gen_members_online ELSE '{}' END,
           coalesce(s.gen_configured, ARRAY(SELECT p.id FROM mtm.peers p ORDER BY p.id))
    FROM mtm.node n
    LEFT JOIN mtm.node_rows() s ON true
    CROSS JOIN LATERAL (SELECT count(*) > 0 FROM mtm.live_state()) AS live(yes);
END;

--- Returns one row, with the progress of this node's [recovery](glossary.md#recovery). It works even while the node refuses other queries.
--- All columns are NULL if the node is not catching up, and an estimate is NULL until it is known.
---
--- @donor The [donor](glossary.md#donor).
--- @bytes_behind The bytes still to be fetched.
--- @rows_behind An estimate of the rows still to be applied.
--- @bytes_per_second How fast the backlog shrinks.
--- @time_left An estimate of the time until the node has caught up.
CREATE OR REPLACE FUNCTION mtm.recovery(OUT donor int, OUT bytes_behind int8, OUT rows_behind int8, OUT bytes_per_second int8, OUT time_left interval)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT s.donor, s.behind, s.rows_behind, s.rate, s.time_left
    FROM mtm.node n
    LEFT JOIN mtm.live_state() s ON s.donor IS NOT NULL;
END;

--- Returns one row for each node, as this node sees it. It works even on a node that refuses other queries.
---
--- @id The listed node's number.
--- @conninfo The address at which clients reach it, without a password.
--- @is_self Whether it is this node.
--- @enabled Whether it is a member.
--- @connected Whether this node has a working connection to it.
--- @sender_pid, @receiver_pid, @n_workers Always NULL, NULL and 0, for compatibility with Postgres Pro multimaster.
--- @receiver_mode `recovery` if this node is catching up from it; `normal` if this node is up to date and connected to it; otherwise
---   `disabled`.
CREATE OR REPLACE FUNCTION mtm.nodes(OUT id int, OUT conninfo text, OUT is_self boolean, OUT enabled boolean,
    OUT connected boolean, OUT sender_pid int, OUT receiver_pid int, OUT n_workers int, OUT receiver_mode text)
RETURNS SETOF record
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT p.id, p.conninfo, p.id = n.id,
           coalesce(live.yes AND t.enabled, false),
           coalesce(live.yes AND t.connected, false),
           CASE WHEN live.yes THEN t.sender_pid END,
           CASE WHEN live.yes THEN t.receiver_pid END,
           CASE WHEN live.yes THEN coalesce(t.n_workers, 0) ELSE 0 END,
           CASE WHEN live.yes THEN coalesce(t.receiver_mode, 'disabled') ELSE 'disabled' END
    FROM mtm.node n
    CROSS JOIN LATERAL (SELECT count(*) > 0 FROM mtm.live_state()) AS live(yes)
    CROSS JOIN mtm.peers p
    LEFT JOIN mtm.peer_rows() t ON t.id = p.id
    ORDER BY p.id;
END;

-- Transactions without an outcome whose origin is lost, as this node knows them. votes: the nodes that have answered its present attempt to
-- decide; a majority of votes and waits_for together ends it. While the daemon is down: what is prepared here and waits for it.
CREATE OR REPLACE FUNCTION mtm.doubts(OUT gid text, OUT origin int, OUT age interval, OUT prepared boolean, OUT votes int[], OUT waits_for int[])
RETURNS SETOF record
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT t.gid, split_part(t.gid, '-', 2)::int, clock_timestamp() - t.began, t.prepared, t.votes, t.waits_for
    FROM mtm.in_doubt_rows() t, mtm.live_state()
    UNION ALL
    SELECT x.gid, split_part(x.gid, '-', 2)::int, clock_timestamp() - x.prepared, true, NULL, NULL
    FROM pg_prepared_xacts x
    CROSS JOIN mtm.daemon() d
    WHERE NOT d.alive AND NOT pg_is_in_recovery() AND x.database = current_database() AND x.gid ~ '^mtm-[1-9][0-9]?-[0-9]+-[0-9]+$'
    ORDER BY 1;
END;

--- Lists the transactions that are [in doubt](glossary.md#in-doubt) because their [origin](glossary.md#origin) was lost during the commit.
--- It is normally empty, since a majority decides them within moments. A row that stays means that [no majority is
--- reachable](troubleshooting.md#transactions-in-doubt), and the transaction keeps its locks meanwhile.
---
--- @gid The GID. It usually names a [group](glossary.md#group), and so differs from the one that a client saw in error `08007`.
--- @origin The origin.
--- @age How old the transaction is, or NULL if this node does not know.
--- @prepared Whether it is prepared in this node's PostgreSQL.
--- @votes The nodes that have answered this node's current attempt to decide it.
--- @waits_for The nodes that have not. Bring back enough of them to form a majority with `votes`.
---
--- While `mtmd` is not running, the view lists the cluster's transactions that are prepared in the current database, with NULL in `votes`
--- and `waits_for`.
CREATE OR REPLACE VIEW mtm.in_doubt AS SELECT * FROM mtm.doubts();
GRANT SELECT ON mtm.in_doubt TO public;
