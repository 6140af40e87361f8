-- $1: schema mtm is mtm's. Since the query names mtm, a gateway hides nothing from it.
WITH here AS (
    SELECT oid, datname, dattablespace FROM pg_database WHERE datname = current_database()
), relations AS (
    SELECT c.oid, relname, relkind, relpersistence, relreplident, relispartition, relam, c.oid::regclass::text AS name
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid >= 16384 AND relpersistence <> 't' AND nspname NOT IN ('pg_toast', 'information_schema') AND NOT (nspname = 'mtm' AND $1)
), libraries (name) AS (
    SELECT regexp_replace(btrim(l, ' "'), '^.*/|[.]so$', '', 'g') FROM pg_settings, string_to_table(setting, ',') l WHERE name = 'shared_preload_libraries'
), _mtm_obstacles (kind, type, name) AS (
    SELECT 'subscription', 'subscription', subname::text COLLATE "C" FROM pg_subscription WHERE subdbid = (SELECT oid FROM here)
    UNION ALL
    SELECT 'invalid-index', 'index', name FROM relations JOIN pg_index ON indexrelid = oid WHERE relkind = 'i' AND NOT indisvalid AND relname !~ '^_mtm_'
    UNION ALL
    SELECT 'unlogged-table', 'table', name FROM relations WHERE relkind = 'r' AND relpersistence = 'u'
    UNION ALL
    SELECT 'tablespace', 'tablespace', spcname::text FROM pg_tablespace
    WHERE oid >= 16384 AND oid IN (SELECT reltablespace FROM pg_class UNION SELECT dattablespace FROM here)
    UNION ALL
    SELECT 'replication-slot', 'slot', slot_name::text FROM pg_replication_slots WHERE slot_name !~ '^mtm(_.*)?$' AND NOT temporary
    UNION ALL
    SELECT 'direct-writer', 'role', rolname::text FROM pg_db_role_setting JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) c
    WHERE setdatabase IN (0, (SELECT oid FROM here)) AND c ~* '^default_transaction_read_only=(of|f|n|0)'
    UNION ALL
    -- Every library counts, unless it is known to write no table.
    SELECT CASE name WHEN 'pg_partman_bgw' THEN 'background-worker' ELSE 'preloaded-library' END, 'library', name FROM libraries
    WHERE name NOT IN ('', 'plpgsql', 'pg_stat_statements', 'auto_explain', 'auth_delay', 'passwordcheck', 'pg_prewarm', 'pgaudit')
    UNION ALL
    SELECT 'background-worker', 'worker', backend_type FROM pg_stat_activity WHERE datid = (SELECT oid FROM here)
        AND backend_type !~ '^(client backend|walsender|(autovacuum|parallel|autoprewarm|slotsync|logical replication.*) worker)$'
    UNION ALL
    -- The workers of these may not be running just now.
    SELECT 'background-worker', 'extension', extname::text FROM pg_extension
    WHERE extname IN ('pg_cron', 'pg_background', 'pg_net', 'pg_squeeze', 'pglogical', 'timescaledb', 'citus')
    UNION ALL
    SELECT 'unread-server', 'role', r FROM unnest('{pg_read_all_settings,pg_read_all_stats}'::text[]) r WHERE NOT pg_has_role(r::name, 'USAGE')
    UNION ALL
    SELECT 'replica-identity', 'table', name FROM relations r WHERE relkind = 'r' AND relpersistence = 'p' AND (relreplident = 'n'
        OR oid IN (SELECT attrelid FROM pg_attribute WHERE attgenerated = 'v' AND NOT attisdropped) AND NOT EXISTS (SELECT FROM pg_index
            WHERE indrelid = r.oid AND indimmediate AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END)
        OR oid IN (SELECT prrelid FROM pg_publication_rel WHERE prattrs IS NOT NULL) AND relreplident <> 'i' AND EXISTS (SELECT FROM pg_attribute
            JOIN pg_type t ON t.oid = atttypid WHERE attrelid = r.oid AND t.oid < 16384 AND typname ~ '^_?reg(?!config)'))
    UNION ALL
    SELECT 'access-method', 'table', name FROM relations JOIN pg_am a ON a.oid = relam
    WHERE relkind = 'r' AND relpersistence = 'p' AND amhandler <> 'heap_tableam_handler'::regproc
    UNION ALL
    SELECT 'replica-trigger', 'trigger', quote_ident(tgname) || ' on ' || name FROM pg_trigger JOIN relations r ON r.oid = tgrelid
    WHERE tgenabled IN ('R', 'A') AND NOT tgisinternal AND tgparentid = 0 AND tgname !~ '^[!~]mtm_'
    UNION ALL
    SELECT 'replica-trigger', 'rule', quote_ident(rulename) || ' on ' || name FROM pg_rewrite JOIN relations r ON r.oid = ev_class WHERE ev_enabled IN ('R', 'A')
    UNION ALL
    SELECT 'replica-trigger', 'event trigger', quote_ident(evtname) FROM pg_event_trigger WHERE evtenabled IN ('R', 'A') AND evtname !~ '^[!~]mtm_'
    UNION ALL
    SELECT 'remote-write', 'foreign table', name FROM relations WHERE relkind = 'f'
    UNION ALL
    SELECT 'undecodable-text', 'encoding', e::text FROM getdatabaseencoding() e WHERE e ~ '^WIN' AND EXISTS (SELECT FROM relations WHERE relkind = 'r')
    UNION ALL
    SELECT 'lossy-output', 'column', name || '.' || quote_ident(attname) FROM relations JOIN pg_attribute ON attrelid = oid
    WHERE relkind IN ('r', 'p') AND NOT relispartition AND attgenerated = '' AND atttypid IN (SELECT oid FROM pg_type WHERE typname IN ('box3d', '_box3d'))
)
SELECT DISTINCT kind, type, name COLLATE "C" FROM _mtm_obstacles ORDER BY 3, 1, 2
