-- PostgreSQL has no event triggers for roles, or for the properties of databases. So the gateway has their facts noted (package globals) before a
-- statement that may change them, such as ALTER DATABASE or a call of create_tenant(). The other nodes are told what has become of them before each DDL
-- statement inside it, which may name them, and after it.

CREATE OR REPLACE FUNCTION mtm.globals(databases oid[]) RETURNS TABLE (kind text, role text, class text, object text, name text, value text, passes boolean,
    inherits boolean, sets boolean, grantor text, age int8, of_owner boolean, stored jsonb, key text, roleid oid, objid oid, grantorid oid, catalog oid, wrote xid)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY' SET TimeZone = 'UTC' SET enable_seqscan = on SET jit = off AS $facts$
:facts
$facts$;

CREATE OR REPLACE FUNCTION mtm.lists_among(facts jsonb) RETURNS text[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $lists$
:lists
$lists$;

CREATE OR REPLACE FUNCTION mtm.global_statements(jsonb, jsonb, boolean) RETURNS TABLE (statement text, database text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_nestloop = off SET jit = off AS $statements$
:statements
$statements$;

-- How many rows of a catalog this session has written lately. PostgreSQL counts the running transaction, what it has rolled back, and up to
-- some seconds of earlier ones: so only 0 tells anything.
CREATE OR REPLACE FUNCTION mtm.rows_written(catalog regclass) RETURNS bigint LANGUAGE sql VOLATILE
RETURN CASE WHEN current_setting('track_counts') = 'off' THEN 1
    ELSE pg_stat_get_xact_tuples_inserted(catalog) + pg_stat_get_xact_tuples_updated(catalog) + pg_stat_get_xact_tuples_deleted(catalog) END;

-- Whether the row version that transaction x wrote, and that can be seen, is of this transaction, or of a part of it.
CREATE OR REPLACE FUNCTION mtm.is_own(x xid) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    top bigint := pg_current_xact_id_if_assigned()::text;
    later bigint := (x::text::bigint - top) & 4294967295;
BEGIN
    IF later IS NULL OR later = 0 OR later >= 2147483648 OR x::text::bigint < 3 THEN
        RETURN coalesce(later = 0, false);
    END IF;
    BEGIN
        RETURN pg_xact_status((top + later)::text::xid8) = 'in progress';
    EXCEPTION WHEN invalid_parameter_value THEN -- "in the future": a frozen row keeps its xmin, however old
        RETURN false;
    END;
END $$;

-- The facts that replicate from this database. Outside of mtm.replicated_databases, each node has its own options and settings, but for mtm.route.
CREATE OR REPLACE FUNCTION mtm.replicated_globals() RETURNS TABLE (key text, fact jsonb, wrote xid) LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH whole AS (SELECT mtm.replicated_databases())
    SELECT f.key, to_jsonb(f) - '{stored,wrote}'::text[], f.wrote FROM mtm.globals(ARRAY(TABLE whole) || :this) f
    WHERE class <> 'DATABASE' OR kind NOT IN ('setting', 'option', 'fixed') OR role <> '' OR lower(name) = 'mtm.route'
        OR objid IN (TABLE whole) AND name <> 'default_transaction_read_only'
$$;

-- REASSIGN OWNED gives away all objects of a role, so one object of each shows it. The state keeps those as "role:catalog:object". DDL may
-- change them too: they are chosen anew after each statement.
CREATE OR REPLACE FUNCTION mtm.owned_samples() RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    db oid := (SELECT oid FROM pg_database WHERE datname = current_database());
BEGIN
    RETURN array_remove(ARRAY(SELECT (
        SELECT concat_ws(':', r.oid, s.classid, s.objid) FROM pg_shdepend s
        WHERE (s.refclassid, s.refobjid, s.dbid, s.deptype) = (r.tableoid, r.oid, db, 'o')
            AND s.classid <> ALL ('{pg_default_acl,pg_user_mapping,pg_largeobject,pg_event_trigger,pg_subscription}'::regclass[])
            AND coalesce((pg_identify_object(s.classid, s.objid, 0)).schema, '') !~ '^pg_temp' LIMIT 1)
        FROM pg_authid r WHERE r.oid >= 16384), NULL); -- array_nulls may be off when it is read
END $$;

CREATE OR REPLACE FUNCTION mtm.note_owners() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.change_state(jsonb_build_object('owned', mtm.owned_samples()));
END $$;

-- What REASSIGN OWNED has done in this transaction since mtm.note_owners.
CREATE OR REPLACE FUNCTION mtm.reassignments(OUT giver oid, OUT heir oid) RETURNS SETOF record
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    owned oid[];
BEGIN
    FOR owned IN SELECT o FROM unnest((mtm.state()).owned) t, CAST(string_to_array(t, ':') AS oid[]) o
        WHERE NOT EXISTS (SELECT FROM pg_shdepend s
            WHERE s.dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND (s.classid, s.objid, s.refobjid, s.deptype) = (o[2], o[3], o[1], 'o'))
    LOOP
        RETURN QUERY EXECUTE format('SELECT $1, %I FROM %s WHERE oid = $2 AND mtm.is_own(xmin)',
            (SELECT attname FROM pg_attribute WHERE attrelid = owned[2] AND attname ~ 'owner$'), owned[2]::regclass) USING owned[1], owned[3];
    END LOOP;
END $$;

-- Whether the statement has run REASSIGN OWNED, which mtm.tell_roles will send.
CREATE OR REPLACE FUNCTION mtm.has_reassigned() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM mtm.reassignments()) THEN
        RETURN false;
    ELSIF EXISTS (SELECT FROM mtm.reassignments() a JOIN mtm.reassignments() b ON a.heir = b.giver) THEN
        RAISE EXCEPTION 'REASSIGN OWNED both by and to the same role cannot be replicated from one statement' USING ERRCODE = 'feature_not_supported',
            DETAIL = 'The order of the statements is not known.', HINT = 'Run them one by one.';
    END IF;
    PERFORM mtm.lock_many(); -- too late for what others have made meanwhile, which the other nodes would reassign too
    IF EXISTS (SELECT FROM mtm.reassignments() r JOIN pg_shdepend s ON (s.refclassid, s.refobjid, s.deptype) = ('pg_authid'::regclass, r.giver, 'o')
        WHERE s.dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND s.classid <> ALL ('{pg_default_acl,pg_user_mapping}'::regclass[])
            AND NOT mtm.is_own(s.xmin) AND coalesce((pg_identify_object(s.classid, s.objid, 0)).schema, '') !~ '^pg_temp')
    THEN
        RAISE EXCEPTION 'a role got another object during REASSIGN OWNED' USING ERRCODE = 'serialization_failure', HINT = 'The transaction might succeed if retried.';
    END IF;
    RETURN true;
END $$;

-- For each catalog that has facts, a number that grows with this session's writes to it. It is NULL if PostgreSQL does not count.
CREATE OR REPLACE FUNCTION mtm.global_writes() RETURNS jsonb LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_object_agg(c, mtm.rows_written(c::regclass)) FROM unnest('{:catalogs}'::text[]) c
    WHERE current_setting('track_counts') = 'on'
$$;

-- The words of a mark (package audit) for the writers of those catalogs that are visible now: all before the horizon, and the listed ones. A
-- statement may delete a row that came later, which no comparison would show.
CREATE OR REPLACE FUNCTION mtm.visible_writers() RETURNS SETOF text LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = on AS $$
    WITH recent AS (SELECT pg_snapshot_xmin(s)::text::int8 AS first, pg_snapshot_xmax(s)::text::int8 AS next FROM pg_current_snapshot() s)
    SELECT 'horizon:' || first % 4294967296 FROM recent
    UNION ALL
    SELECT 'seen:' || string_agg(x::text, ',') FROM (
        SELECT x, row_number() OVER () / 100 FROM recent, (:writers) w (x)
        WHERE (x::text::int8 - first) & 4294967295 < next - first) w (x, part) GROUP BY part
$$;

-- To copy the facts takes time in proportion to the number of roles, and most statements that may change them do not. So the gateway only opens a
-- cursor, whose snapshot keeps them. Each fetch copies them, unless that is done: a rollback to a savepoint may undo a copy.
-- The statement's own code can fetch too, and gets nothing. It can close the cursor, but cannot open one with the same query.
CREATE OR REPLACE FUNCTION mtm.roles_query() RETURNS text LANGUAGE sql IMMUTABLE
RETURN 'SELECT mtm.copy_roles(mtm.roles_now()) FROM (SELECT pg_catalog.generate_series(1, 2000000000)) fetches';

-- A snapshot does not keep mtm.gateway, by which the statement could hide this database's facts from the copy.
CREATE OR REPLACE FUNCTION mtm.roles_now() RETURNS jsonb LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET mtm.gateway = on AS $$
    SELECT jsonb_build_object('facts', (SELECT jsonb_agg(fact) FROM mtm.replicated_globals()), 'writers', ARRAY(SELECT mtm.visible_writers()),
        'owned', mtm.owned_samples())
$$;

CREATE OR REPLACE FUNCTION mtm.roles_copied() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (SELECT FROM mtm.noted_roles WHERE xid = pg_current_xact_id() AND kind <> 'writes');
END $$;

CREATE OR REPLACE FUNCTION mtm.copy_roles(roles jsonb) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF (mtm.state()).roles_noted IS NOT TRUE OR mtm.roles_copied() THEN
        RETURN;
    END IF;
    PERFORM mtm.mark('enter');
    PERFORM mtm.mark(words) FROM jsonb_array_elements_text(roles -> 'writers') words;
    INSERT INTO mtm.noted_roles (xid, kind, a, item, name, value)
        SELECT pg_current_xact_id(), fact ->> 'kind', (fact ->> 'roleid')::oid, fact ->> 'key', fact ->> 'role', fact::text FROM jsonb_array_elements(roles -> 'facts') fact;
    PERFORM mtm.change_state(jsonb_build_object('owned', roles -> 'owned')) WHERE (mtm.state()).owned IS NULL;
    PERFORM mtm.mark('leave');
END $$;

CREATE OR REPLACE FUNCTION mtm.close_roles() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    roles refcursor := '_mtm_roles';
BEGIN
    IF EXISTS (SELECT FROM pg_cursor() WHERE name = roles::text) THEN
        CLOSE roles;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION mtm.fetch_roles() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    roles refcursor := '_mtm_roles';
BEGIN
    IF NOT EXISTS (SELECT FROM pg_cursor() WHERE name = roles::text AND statement = mtm.roles_query()) THEN
        RAISE EXCEPTION 'a statement that changes roles cannot close mtm''s cursor %', roles USING ERRCODE = 'feature_not_supported',
            HINT = 'Close your cursors by name.';
    END IF;
    MOVE roles;
END $$;

-- Begins a comparison. Its first row has mtm.global_writes, and the same for the owners of objects.
CREATE OR REPLACE FUNCTION mtm.watch_roles() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.mark('enter roles'), mtm.change_state('{"roles_noted": true, "owned": null}');
    INSERT INTO mtm.noted_roles (xid, kind, item, value) VALUES (pg_current_xact_id(), 'writes', mtm.rows_written('pg_shdepend'), mtm.global_writes());
    PERFORM mtm.mark('leave');
END $$;

-- Notes the facts, for mtm.tell_roles. A second call copies them, and leaves no cursor.
CREATE OR REPLACE FUNCTION mtm.note_roles() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    roles refcursor := '_mtm_roles';
BEGIN
    IF current_setting('transaction_read_only') = 'on' OR NOT mtm.restore_gateway() THEN
        RETURN;
    ELSIF (mtm.state()).roles_noted THEN -- anybody may call this, also while they are noted
        PERFORM mtm.tell_roles(false), mtm.close_roles();
        RETURN;
    END IF;
    PERFORM mtm.close_roles(), mtm.watch_roles();
    OPEN roles NO SCROLL FOR EXECUTE mtm.roles_query();
END $$;

-- Has the other nodes run a statement as a superuser. here: an ALTER DATABASE means the one in which they run it, whatever its name is there.
CREATE OR REPLACE FUNCTION mtm.say_ddl(statement text, here boolean DEFAULT true) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.say('mtm.ddl', json_build_object('v', 1, 'text', statement, 'search_path', 'pg_catalog', 'database', CASE WHEN here THEN current_database() END)::text),
        mtm.say('mtm.ddlend', 'permanent');
END $$;

-- A node that replays a password in clear text salts it in its own way, and VALID UNTIL may read its clock. So what a statement has stored here follows it.
-- So does the membership in mtm_direct that its attributes bring.
CREATE OR REPLACE FUNCTION mtm.tell_passwords(since bigint) RETURNS void LANGUAGE plpgsql SET DateStyle = 'ISO, MDY' AS $$
BEGIN
    PERFORM mtm.say_ddl(format('ALTER ROLE %I%s%s', rolname, ' PASSWORD ' || quote_literal(rolpassword), ' VALID UNTIL ' || quote_literal(rolvaliduntil)))
    FROM pg_authid WHERE (rolpassword IS NOT NULL OR rolvaliduntil IS NOT NULL) AND mtm.written_since(xmin, cmin, since);
    PERFORM mtm.align_direct(false);
END $$;

-- The facts that this transaction has changed since they were noted, as they were and are. What other transactions did, the other nodes have heard
-- from those, and it may be undone by now. This one has not written the catalogs in quiet.
CREATE OR REPLACE FUNCTION mtm.changed_globals(quiet regclass[]) RETURNS TABLE (was jsonb, now jsonb)
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET enable_seqscan = on AS $$
    WITH noted AS (SELECT * FROM mtm.noted_roles WHERE xid = pg_current_xact_id() AND kind <> 'writes'), x AS (
        SELECT o.fact AS was, n.fact AS now, f.* FROM (SELECT item, value::jsonb FROM noted) o (key, fact) FULL JOIN mtm.replicated_globals() n USING (key),
            jsonb_to_record(coalesce(o.fact, n.fact)) f (kind text, class text, object text, name text, roleid oid, objid oid, grantorid oid, catalog oid)
        WHERE o.fact IS DISTINCT FROM n.fact AND CASE WHEN n.fact IS NULL THEN f.catalog <> ALL (quiet::oid[]) ELSE mtm.is_own(n.wrote) END
    ), gone AS ( -- DROP ROLE keeps this lock. Without it another session has dropped the role, and may have used the name again.
        SELECT roleid, EXISTS (SELECT FROM pg_locks l
            WHERE (l.pid, l.classid, l.objid, l.mode) = (pg_backend_pid(), 'pg_authid'::regclass, roleid, 'AccessExclusiveLock') AND l.locktype = 'object') AS own
        FROM x WHERE kind = 'role' AND now IS NULL)
    SELECT CASE WHEN CASE WHEN x.kind <> 'grant' OR x.grantorid IS NULL THEN true -- else it goes with the grantor's own grant option
            WHEN x.class = 'DATABASE' THEN has_database_privilege(x.grantorid, x.objid, x.name || ' WITH GRANT OPTION')
            WHEN x.class = 'TABLESPACE' THEN has_tablespace_privilege(x.grantorid, x.objid, x.name || ' WITH GRANT OPTION')
            ELSE has_parameter_privilege(x.grantorid, x.object, x.name || ' WITH GRANT OPTION') END
        THEN x.was || jsonb_build_object('object', coalesce(d.datname, s.spcname, x.object COLLATE "C")) END, x.now
    FROM x LEFT JOIN pg_database d ON (x.class, x.objid) = ('DATABASE', d.oid) LEFT JOIN pg_tablespace s ON (x.class, x.objid) = ('TABLESPACE', s.oid)
    WHERE (x.now IS NOT NULL OR NOT EXISTS (SELECT FROM gone
            WHERE (gone.roleid = x.roleid OR (x.class, x.objid) = ('ROLE', gone.roleid)) AND NOT (gone.own AND x.kind IN ('role', 'grant', 'owner'))))
        AND (x.class NOT IN ('DATABASE', 'TABLESPACE') OR s.oid IS NOT NULL
            OR d.datname = current_database() OR d.oid IN (SELECT mtm.replicated_databases()) OR mtm.is_own(d.xmin)) -- else it was dropped meanwhile
    UNION ALL -- REASSIGN OWNED to a role that was there counts among the old facts, so that it comes before any role is dropped or renamed
    SELECT CASE WHEN h.name IS NOT NULL THEN fact END, CASE WHEN h.name IS NULL THEN fact END
    FROM mtm.reassignments() r JOIN noted g ON (g.kind, g.a) = ('role', r.giver) LEFT JOIN noted h ON (h.kind, h.a) = ('role', r.heir)
        LEFT JOIN pg_authid n ON n.oid = r.giver AND h.name IS NULL,
        jsonb_build_object('kind', 'reassignment', 'key', r.giver, 'role', coalesce(n.rolname::text COLLATE "default", g.name), 'class', 'ROLE',
            'object', coalesce(h.name, pg_get_userbyid(r.heir)::text COLLATE "default"), 'age', 0) fact
$$;

-- Tells the other nodes what has become of the facts since mtm.note_roles, or since it was last called. done: the statement is over.
-- It returns a scope, as in mtm.ddl_state.
CREATE OR REPLACE FUNCTION mtm.tell_roles(done boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    one text;
    named text;
    told text := 'nothing';
    reassigned boolean;
    quiet text[];
    written boolean;
    before jsonb;
    after jsonb;
BEGIN
    IF (mtm.state()).roles_noted IS NOT TRUE THEN
        RETURN told;
    END IF;
    IF mtm.roles_copied() THEN
        NULL;
    ELSIF NOT EXISTS (SELECT FROM mtm.noted_roles WHERE (xid, kind, item) = (pg_current_xact_id(), 'writes', mtm.rows_written('pg_shdepend')::text)
        AND value::jsonb = mtm.global_writes()) THEN
        PERFORM mtm.fetch_roles();
    ELSIF NOT done THEN -- nothing has changed yet, and the DDL that follows may remove what the facts name
        PERFORM mtm.copy_roles(mtm.roles_now());
    END IF;
    reassigned := mtm.has_reassigned();
    SELECT coalesce(array_agg(c.key) FILTER (WHERE c.value = noted.value::jsonb -> c.key), '{}'), reassigned OR bool_and(c.value = noted.value::jsonb -> c.key) IS NOT TRUE
    INTO quiet, written FROM (SELECT value FROM mtm.noted_roles WHERE (xid, kind) = (pg_current_xact_id(), 'writes') OFFSET 0) noted, jsonb_each(mtm.global_writes()) c;
    IF NOT written AND NOT done THEN
        RETURN told;
    END IF;
    PERFORM mtm.mark(format('enter quiet:%s %s', array_to_string(quiet, ','), CASE WHEN reassigned THEN 'reassigned' ELSE 'told' END)), mtm.protect_without_events();
    PERFORM mtm.change_state('{"roles_noted": null}');
    IF written THEN
        SELECT jsonb_agg(was) FILTER (WHERE was IS NOT NULL), jsonb_agg(now) FILTER (WHERE now IS NOT NULL) INTO before, after
        FROM mtm.changed_globals(quiet::regclass[]);
    END IF;
    FOR one, named IN SELECT * FROM mtm.global_statements(before, after, false) LOOP
        IF one IS NULL THEN
            RAISE EXCEPTION 'a replicated database cannot be renamed or closed to connections in this way' USING ERRCODE = 'feature_not_supported',
                HINT = 'Run ALTER DATABASE by itself.';
        END IF;
        told := 'permanent';
        PERFORM mtm.say_ddl(one, coalesce(named = current_database(), true));
    END LOOP;
    FOR one IN SELECT object FROM jsonb_to_recordset(after) f (kind text, object text, name text, value text)
        WHERE CASE WHEN (kind, name) = ('option', 'CONNECTION LIMIT') THEN value::int BETWEEN 1 AND current_setting('max_connections')::int - 1 END
    LOOP
        RAISE WARNING 'mtmd''s own sessions count against the connection limit of database "%"', one
            USING DETAIL = 'The limit applies to each node, and mtmd may have dozens of sessions there.', HINT = 'Limit the clients'' roles instead, with ALTER ROLE ... CONNECTION LIMIT.';
    END LOOP;
    DELETE FROM mtm.noted_roles WHERE xid = pg_current_xact_id();
    PERFORM mtm.mark('leave');
    IF done THEN
        PERFORM mtm.close_roles();
    ELSE
        PERFORM mtm.watch_roles();
        PERFORM mtm.copy_roles(mtm.roles_now());
    END IF;
    IF told = 'permanent' THEN
        PERFORM mtm.check_shared_text(), mtm.must_send();
    END IF;
    IF done AND written THEN
        PERFORM mtm.align_direct(false);
    END IF;
    RETURN told;
END $$;
