-- A subscription's workers write past the gateway, and only to the tables that pg_subscription_rel lists.

-- One of those that is replicated; NULL if there is none. A partitioned table may get such a partition at any time.
CREATE OR REPLACE FUNCTION mtm.subscribed_table(subscription oid) RETURNS regclass LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT min(c.oid)::regclass FROM pg_subscription_rel JOIN pg_class c ON c.oid = srrelid
    WHERE srsubid = subscription AND (relpersistence = 'p' OR relkind = 'p') AND c.oid NOT IN (SELECT relid::oid FROM mtm.local_tables)
$$;

-- Refuses a command that leaves a subscription with such a table. One that exists can be disabled, and then changed or dropped.
CREATE OR REPLACE FUNCTION mtm.check_subscription() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    bad record;
BEGIN
    SELECT subname, rel INTO bad
    FROM pg_event_trigger_ddl_commands() d JOIN pg_subscription s ON (s.tableoid, s.oid) = (d.classid, d.objid), mtm.subscribed_table(s.oid) rel
    WHERE rel IS NOT NULL AND (subenabled OR tg_tag = 'CREATE SUBSCRIPTION');
    IF FOUND AND mtm.restore_gateway() THEN
        PERFORM mtm.hide_statements(); -- it has a connection string
        RAISE EXCEPTION 'subscription "%" cannot fill replicated table %', bad.subname, bad.rel USING ERRCODE = 'feature_not_supported',
            DETAIL = 'Its rows would reach this node only.',
            HINT = 'To move in, subscribe before mtmctl init-cluster or mtmctl databases add: see "From a hosted server" in migrate.md. '
                'For a lasting feed, use local tables (mtm.make_table_local) or a database that is not replicated.';
    END IF;
END $$;
