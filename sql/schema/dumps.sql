-- The home cannot be dropped, so mtmd empties it for a dump that would. The other nodes get ordinary DDL, which any release can replay.

-- The users' objects on which all their others depend, in an order in which they can be dropped.
CREATE OR REPLACE FUNCTION mtm.contents(OUT step int, OUT classid oid, OUT objid oid) RETURNS SETOF record
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM (
        SELECT 1, tableoid, oid FROM pg_extension WHERE extname <> 'plpgsql'
        UNION ALL SELECT 2, tableoid, oid FROM pg_publication WHERE pubname <> 'mtm'
        UNION ALL SELECT 3, tableoid, oid FROM pg_namespace WHERE nspname !~ '^(pg_|mtm$|information_schema$)'
        UNION ALL SELECT 4, tableoid, oid FROM pg_foreign_data_wrapper
        UNION ALL SELECT 4, tableoid, oid FROM pg_cast
        UNION ALL SELECT 4, tableoid, oid FROM pg_am
        UNION ALL SELECT 4, tableoid, oid FROM pg_language WHERE lanname <> 'plpgsql'
    ) o (step, classid, objid) WHERE objid >= 16384 OR step = 3
$$;

-- Runs a statement that fires no event trigger, here and on the other nodes. The audit takes it as it does DROP OWNED.
CREATE OR REPLACE FUNCTION mtm.run_everywhere(statement text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.mark('enter owned leave');
    EXECUTE statement;
    PERFORM mtm.mark('enter sent send leave'), mtm.say_ddl(statement);
END $$;

-- Turns the users' event triggers off, which would run as mtmd, and keeps other DDL and changes of large objects out on all nodes.
CREATE OR REPLACE FUNCTION mtm.exclude_ddl() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.run_everywhere(format('ALTER EVENT TRIGGER %I DISABLE', name))
    FROM unnest(ARRAY(SELECT evtname FROM pg_event_trigger WHERE evtname !~ '^[!~]mtm_')) name;
    ALTER DEFAULT PRIVILEGES GRANT USAGE ON TYPES TO PUBLIC; -- the default; each node takes the lock of mtm.lock_many for it
END $$;

CREATE OR REPLACE FUNCTION mtm.drop_contents() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    x record;
    command text;
BEGIN
    PERFORM mtm.exclude_ddl();
    FOR x IN SELECT * FROM mtm.contents() ORDER BY step, objid LOOP
        command := (SELECT 'DROP ' || replace(type, '-', ' ') || ' ' || identity || ' CASCADE' FROM pg_identify_object(x.classid, x.objid, 0));
        CONTINUE WHEN command IS NULL; -- it went with another
        EXECUTE command;
    END LOOP;
    FOR command IN SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %s ' || a.action, defaclrole::regrole,
            '{"r": "TABLES", "S": "SEQUENCES", "f": "FUNCTIONS", "T": "TYPES", "n": "SCHEMAS", "L": "LARGE OBJECTS"}'::jsonb ->> defaclobjtype::text, e.grantee)
        FROM pg_default_acl, LATERAL (VALUES (1, 'REVOKE ALL ON %s FROM %s', defaclacl),
                (2, 'GRANT ALL ON %s TO %s', acldefault(replace(defaclobjtype::text, 'S', 's')::"char", defaclrole))) a (step, action, acl),
            LATERAL (SELECT DISTINCT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') FROM aclexplode(nullif(a.acl, '{}'))) e (grantee)
        WHERE defaclnamespace = 0 ORDER BY a.step
    LOOP
        EXECUTE command;
    END LOOP;
    CREATE SCHEMA public AUTHORIZATION pg_database_owner;
    GRANT USAGE ON SCHEMA public TO PUBLIC;
    COMMENT ON SCHEMA public IS 'standard public schema';
END $$;

-- Gives this database the properties of a new one. mtm's own settings stay: a dump of another server does not have them.
CREATE OR REPLACE FUNCTION mtm.reset_database(owner name) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    db CONSTANT text := quote_ident(current_database());
BEGIN
    PERFORM mtm.swap_guard(false), mtm.note_roles();
    PERFORM mtm.change_globals(jsonb_agg(f), NULL) FROM mtm.globals(:this) f
    WHERE class = 'DATABASE' AND kind IN ('setting', 'grant', 'comment') AND NOT of_owner AND grantor = '' AND name !~* '^mtm[.]';
    EXECUTE format('ALTER DATABASE %1$s OWNER TO %2$I; ALTER DATABASE %1$s CONNECTION LIMIT -1; ALTER DATABASE %1$s RESET default_transaction_read_only;
        GRANT CONNECT, TEMPORARY ON DATABASE %1$s TO PUBLIC', db, owner);
    PERFORM mtm.tell_roles(true), mtm.swap_guard(true);
END $$;
