-- The database's default_transaction_read_only is the guard of direct connections. The value that the user gave it is kept in
-- mtm.node.guard_before, and is what sessions of the gateway start with. The gateway runs a client's ALTER DATABASE of that setting between
-- mtm.swap_guard(false), which puts the user's value in its place, and mtm.swap_guard(true), which keeps what is there then and restores
-- the guard. All three are one transaction. Outside of mtm.replicated_databases they concern this node only.
CREATE OR REPLACE FUNCTION mtm.swap_guard(up boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    db record;
    wanted text := 'on';
    kept text;
    told text := 'nothing';
BEGIN
    SELECT oid, datname, datdba INTO db FROM pg_database WHERE datname = current_database();
    IF up AND EXISTS (SELECT FROM mtm.replicated_databases() r LEFT JOIN pg_db_role_setting s ON (s.setdatabase, s.setrole) = (r, 0)
        WHERE r <> db.oid AND (mtm.is_own(s.xmin) OR s.setconfig IS NULL))
    THEN
        RAISE EXCEPTION 'default_transaction_read_only of a replicated database cannot be set or reset from another one' USING ERRCODE = 'feature_not_supported',
            HINT = 'Connect to that database. In place of RESET ALL, you can reset each setting by its name.';
    END IF;
    IF pg_has_role(mtm.client_role(), db.datdba, 'USAGE') IS NOT TRUE THEN -- the statement fails, or is about another database
        RETURN 'nothing';
    END IF;
    IF up THEN
        SELECT split_part(c, '=', 2) INTO kept FROM pg_db_role_setting s, unnest(s.setconfig) c
        WHERE s.setrole = 0 AND s.setdatabase = db.oid AND c LIKE 'default_transaction_read_only=%';
        UPDATE mtm.node SET guard_before = kept WHERE guard_before IS DISTINCT FROM kept;
        IF FOUND AND db.oid IN (SELECT mtm.replicated_databases()) THEN
            PERFORM mtm.say_ddl(format('UPDATE mtm.node SET guard_before = %L', kept)), mtm.must_send();
            told := 'permanent';
        END IF;
    ELSE
        SELECT guard_before INTO wanted FROM mtm.node FOR UPDATE;
    END IF;
    PERFORM mtm.mark('enter roles');
    EXECUTE format('ALTER DATABASE %I SET default_transaction_read_only TO %s', db.datname, coalesce(quote_literal(wanted), 'DEFAULT'));
    PERFORM mtm.mark('told leave');
    RETURN told; -- a scope, as in mtm.ddl_state
END $$;

-- Follows a DO whose text did not show such a change: if it has taken a guard down all the same, that is the user's value.
CREATE OR REPLACE FUNCTION mtm.keep_guard() RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM FROM pg_database d LEFT JOIN pg_db_role_setting s ON (s.setdatabase, s.setrole) = (d.oid, 0)
    WHERE mtm.rows_written('pg_db_role_setting') > 0 AND (d.datname = current_database() OR d.oid IN (SELECT mtm.replicated_databases()))
        AND (s.setconfig IS NULL OR mtm.is_own(s.xmin) AND 'default_transaction_read_only=on' <> ALL (s.setconfig));
    RETURN CASE WHEN FOUND THEN mtm.swap_guard(true) ELSE 'nothing' END;
END $$;

-- The settings of a row of pg_db_role_setting as the user made them: for this database, with its own value in the place of the guard, and for
-- another replicated one without it. The gateway shows these to clients, so that pg_dump --create and pg_dumpall do not carry the guard. NULL: there are none.
CREATE OR REPLACE FUNCTION mtm.user_settings(database oid, role oid, settings text[]) RETURNS text[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN role <> 0 OR NOT here AND database NOT IN (SELECT mtm.replicated_databases()) THEN settings
        ELSE (SELECT array_agg(own ORDER BY n) FROM unnest(settings) WITH ORDINALITY s (setting, n),
            LATERAL (SELECT CASE WHEN starts_with(setting, 'default_transaction_read_only=')
                THEN 'default_transaction_read_only=' || (SELECT guard_before FROM mtm.node WHERE here) ELSE setting END) o (own)
            WHERE own IS NOT NULL) END
    FROM (SELECT database = oid FROM pg_database WHERE datname = current_database()) d (here)
$$;
