DO $mtm$
DECLARE
    top CONSTANT int8 := pg_catalog.pg_current_xact_id_if_assigned()::text;
    replicated oid[];
    written oid[] := '{}';
    shared boolean := false;
    one record;
BEGIN
    RAISE INFO ':marker';
    IF top IS NULL THEN
        RETURN;
    END IF;
    -- The counters include earlier transactions, so only 0 tells anything.
    IF pg_catalog.current_setting('track_counts') = 'on' AND NOT EXISTS (SELECT FROM pg_catalog.unnest(
        '{pg_authid,pg_auth_members,pg_db_role_setting,pg_database,pg_tablespace,pg_parameter_acl,pg_shdescription,pg_shseclabel}'::regclass[]) c
        WHERE pg_catalog.pg_stat_get_xact_tuples_inserted(c) + pg_catalog.pg_stat_get_xact_tuples_updated(c) + pg_catalog.pg_stat_get_xact_tuples_deleted(c) > 0)
    THEN
        RETURN;
    END IF;
    replicated := ARRAY(SELECT d.oid FROM pg_catalog.pg_database d JOIN pg_catalog.pg_replication_origin ON roname = 'mtm_database_' || d.oid);
    -- A visible row whose writer is in progress is this transaction's.
    FOR one IN SELECT catalog, everywhere, top + later AS xid FROM (
            SELECT tableoid, xmin, setdatabase = 0 OR setdatabase = ANY (replicated) FROM pg_catalog.pg_db_role_setting
            UNION ALL SELECT tableoid, xmin, oid = ANY (replicated) FROM pg_catalog.pg_database
            UNION ALL SELECT tableoid, xmin, true FROM pg_catalog.pg_tablespace
            UNION ALL SELECT tableoid, xmin, true FROM pg_catalog.pg_parameter_acl
        ) r (catalog, wrote, everywhere), CAST((wrote::text::int8 - top) & 4294967295 AS int8) later
        WHERE later < 2147483648 AND wrote::text::int8 >= 3
    LOOP
        BEGIN
            CONTINUE WHEN pg_catalog.pg_xact_status(one.xid::text::xid8) IS DISTINCT FROM 'in progress';
            shared := shared OR one.everywhere;
            written := written || one.catalog;
        EXCEPTION WHEN invalid_parameter_value THEN -- "in the future": a frozen row keeps its xmin, however old
        END;
    END LOOP;
    -- Rows that the client may not read, or has deleted, show in the locks that it keeps.
    shared := shared OR pg_catalog.pg_stat_get_xact_tuples_deleted('pg_parameter_acl'::regclass) > 0
        OR EXISTS (SELECT FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid() AND mode <> 'AccessShareLock' AND (
            relation = ANY ('{pg_authid,pg_auth_members}'::regclass[]) OR classid = ANY ('{pg_authid,pg_auth_members,pg_tablespace}'::regclass[])
            OR classid = 'pg_database'::regclass AND objid = ANY (replicated)
            OR relation = 'pg_db_role_setting'::regclass AND relation <> ALL (written) AND pg_catalog.pg_stat_get_xact_tuples_deleted(relation) > 0));
    IF shared THEN
        PERFORM pg_catalog.pg_stat_force_next_flush();
        RAISE USING ERRCODE = :code, MESSAGE = :message, HINT = :hint;
    END IF;
END $mtm$
