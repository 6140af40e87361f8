-- Roles that DO makes, changes or drops, and the properties of databases and tablespaces. PostgreSQL has no event triggers for them, so the gateway has them noted
-- before such a DO or an ALTER DATABASE, and tells the other nodes what has become of them: before each DDL statement in it, which may name them, and after it.

-- A setting's value as SET takes it. A list of names is taken apart: with SET FROM CURRENT anything may be in it, also what is not quoted, and the
-- other nodes run what becomes of it as superusers.
CREATE OR REPLACE FUNCTION mtm.setting_value(item text, value text) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN item <> ALL ('{local_preload_libraries,search_path,session_preload_libraries,temp_tablespaces}'::text[]) THEN quote_literal(value)
        ELSE coalesce((SELECT string_agg(quote_literal(CASE WHEN starts_with(m[1], '"') THEN replace(substr(m[1], 2, length(m[1]) - 2), '""', '"')
                WHEN item ~ 'libraries' THEN m[1] ELSE lower(m[1]) END), ', ' ORDER BY n)
            FROM regexp_matches(value, E'\\s*("(?:[^"]|"")*"|[^,\\s]*)\\s*(?:,|$)', 'g') WITH ORDINALITY x (m, n) WHERE m[1] <> ''), '''''') END
$$;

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

-- Roles as they are: kind 'r' role, 'm' membership (a: role, b: member, item: grantor, name: their names, and its age), 's' setting (a: role, b: database or 0);
-- 'c' comment or security label (a: role or 0, b: database or 0, name: its statement up to IS).
-- Of database b, which is this or another replicated one: 'o' the owner, 'p' the options, 'x' what must not change, 'g' a privilege (a: its role, 0 for
-- all, or 1 for the owner; item: the privilege, and its grantor unless that is the owner; name: the role's name, the privilege, that grantor's name, and
-- its age). 't' is a privilege on tablespace b, like 'g'. Outside of mtm.replicated_databases, each node has its own options and settings, but for mtm.route.
CREATE OR REPLACE FUNCTION mtm.roles_now() RETURNS TABLE (kind text, a oid, b oid, item text, name text, value text, wrote xid)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY' SET TimeZone = 'UTC' AS $$
    WITH base AS (
        SELECT d.*, d.xmin AS wrote, r IS NOT NULL AS whole FROM pg_database d LEFT JOIN mtm.replicated_databases() r ON r = d.oid
        WHERE r IS NOT NULL OR d.datname = current_database())
    SELECT 'r', r.oid, 0::oid, '', r.rolname, concat_ws(' ',
        CASE WHEN r.rolsuper THEN 'SUPERUSER' ELSE 'NOSUPERUSER' END, CASE WHEN r.rolinherit THEN 'INHERIT' ELSE 'NOINHERIT' END,
        CASE WHEN r.rolcreaterole THEN 'CREATEROLE' ELSE 'NOCREATEROLE' END, CASE WHEN r.rolcreatedb THEN 'CREATEDB' ELSE 'NOCREATEDB' END,
        CASE WHEN r.rolcanlogin THEN 'LOGIN' ELSE 'NOLOGIN' END, CASE WHEN r.rolreplication THEN 'REPLICATION' ELSE 'NOREPLICATION' END,
        CASE WHEN r.rolbypassrls THEN 'BYPASSRLS' ELSE 'NOBYPASSRLS' END, 'CONNECTION LIMIT ' || r.rolconnlimit,
        'PASSWORD ' || quote_nullable(r.rolpassword), 'VALID UNTIL ' || quote_literal(r.rolvaliduntil::text)), r.xmin
    FROM pg_authid r WHERE r.oid >= 16384 OR r.oid = 10
    UNION ALL
    SELECT 'm', m.roleid, m.member, CASE WHEN to_jsonb(m) ? 'inherit_option' THEN m.grantor::text ELSE '' END, json_build_array(r.rolname, e.rolname, g.rolname, to_jsonb(m) ->> 'oid')::text,
        CASE WHEN to_jsonb(m) ? 'inherit_option' THEN format('WITH ADMIN %s, INHERIT %s, SET %s', m.admin_option::text, to_jsonb(m) ->> 'inherit_option', to_jsonb(m) ->> 'set_option')
            WHEN m.admin_option THEN 'WITH ADMIN OPTION' ELSE '' END, m.xmin
    FROM pg_auth_members m JOIN pg_authid r ON r.oid = m.roleid JOIN pg_authid e ON e.oid = m.member LEFT JOIN pg_authid g ON g.oid = m.grantor
    UNION ALL
    SELECT 's', s.setrole, s.setdatabase, item,
        CASE WHEN s.setrole = 0 AND s.setdatabase <> 0 THEN format('ALTER DATABASE %I', d.datname)
            ELSE concat('ALTER ROLE ', coalesce(quote_ident(r.rolname), 'ALL'), ' IN DATABASE ' || quote_ident(d.datname)) END,
        mtm.setting_value(item, substr(c, strpos(c, '=') + 1)), s.xmin
    FROM pg_db_role_setting s LEFT JOIN pg_authid r ON r.oid = s.setrole LEFT JOIN base d ON d.oid = s.setdatabase, unnest(s.setconfig) c, split_part(c, '=', 1) item
    WHERE s.setdatabase = 0 OR d.oid IS NOT NULL AND (s.setrole <> 0 OR lower(item) = 'mtm.route' OR d.whole AND item <> 'default_transaction_read_only')
    UNION ALL
    SELECT 'c', coalesce(r.oid, 0), coalesce(d.oid, 0), c.objoid || c.verb,
        concat(c.verb, ' ON ', 'ROLE ' || quote_ident(r.rolname), 'DATABASE ' || quote_ident(d.datname), 'TABLESPACE ' || quote_ident(t.spcname)), quote_literal(c.said), c.wrote
    FROM (SELECT classoid, objoid, 'COMMENT', description, xmin FROM pg_shdescription
        UNION ALL SELECT classoid, objoid, 'SECURITY LABEL FOR ' || quote_ident(provider), label, xmin FROM pg_shseclabel) c (classoid, objoid, verb, said, wrote)
        LEFT JOIN pg_authid r ON (c.classoid, c.objoid) = (r.tableoid, r.oid) LEFT JOIN base d ON (c.classoid, c.objoid) = ('pg_database'::regclass, d.oid)
        LEFT JOIN pg_tablespace t ON (c.classoid, c.objoid) = (t.tableoid, t.oid)
    WHERE coalesce(r.oid, d.oid, t.oid) IS NOT NULL
    UNION ALL
    SELECT 'o', 0, d.oid, '', pg_get_userbyid(d.datdba), d.datdba::text, d.wrote FROM base d
    UNION ALL
    SELECT 'p', 0, d.oid, '', '', format('CONNECTION LIMIT %s IS_TEMPLATE %s', d.datconnlimit, d.datistemplate::text), d.wrote FROM base d WHERE d.whole
    UNION ALL
    SELECT 'x', 0, d.oid, '', '', concat(d.datallowconn, d.datname), d.wrote FROM base d WHERE d.whole
    UNION ALL
    SELECT o.kind, CASE g.grantee WHEN o.owner THEN 1 ELSE g.grantee END, o.oid, concat_ws(' ', g.privilege, nullif(g.grantor, o.owner)),
        json_build_array(CASE g.grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(g.grantee) END, g.privilege, pg_get_userbyid(nullif(g.grantor, o.owner)), g.age)::text,
        CASE WHEN g.grantable THEN 'WITH GRANT OPTION' ELSE '' END, o.wrote
    FROM (SELECT 'g', oid, datdba, coalesce(datacl, acldefault('d', datdba)), wrote FROM base
        UNION ALL SELECT 't', oid, spcowner, coalesce(spcacl, acldefault('t', spcowner)), xmin FROM pg_tablespace) o (kind, oid, owner, acl, wrote),
        aclexplode(nullif(o.acl, '{}')) WITH ORDINALITY g (grantor, grantee, privilege, grantable, age)
$$;

-- REASSIGN OWNED gives away all objects of a role, so one object of each shows it. The state keeps those as "role:catalog:object". DDL may
-- change them too: they are chosen anew after each statement.
CREATE OR REPLACE FUNCTION mtm.note_owners() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    db oid := (SELECT oid FROM pg_database WHERE datname = current_database());
BEGIN
    PERFORM mtm.change_state(jsonb_build_object('roles_noted', true, 'owned', array_remove(ARRAY(SELECT (
        SELECT concat_ws(':', r.oid, s.classid, s.objid) FROM pg_shdepend s
        WHERE (s.refclassid, s.refobjid, s.dbid, s.deptype) = (r.tableoid, r.oid, db, 'o')
            AND s.classid <> ALL ('{pg_default_acl,pg_user_mapping,pg_largeobject,pg_event_trigger,pg_subscription}'::regclass[])
            AND coalesce((pg_identify_object(s.classid, s.objid, 0)).schema, '') !~ '^pg_temp' LIMIT 1)
        FROM pg_authid r WHERE r.oid >= 16384), NULL))); -- array_nulls may be off when it is read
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

-- Whether a DO has run REASSIGN OWNED, which mtm.tell_roles will send.
CREATE OR REPLACE FUNCTION mtm.has_reassigned() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM mtm.reassignments()) THEN
        RETURN false;
    ELSIF EXISTS (SELECT FROM mtm.reassignments() a JOIN mtm.reassignments() b ON a.heir = b.giver) THEN
        RAISE EXCEPTION 'REASSIGN OWNED both by and to the same role cannot be replicated from one DO block' USING ERRCODE = 'feature_not_supported',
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

-- Notes them, for tell_roles.
CREATE OR REPLACE FUNCTION mtm.note_roles() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('transaction_read_only') = 'off' AND mtm.restore_gateway() THEN
        PERFORM mtm.tell_roles(true), mtm.mark('enter'); -- anybody may call this, also while they are noted
        INSERT INTO mtm.noted_roles SELECT pg_current_xact_id(), n.kind, n.a, n.b, n.item, n.name, n.value FROM mtm.roles_now() n;
        PERFORM mtm.note_owners(), mtm.mark('roles leave');
    END IF;
END $$;

-- Has the other nodes run a statement as a superuser. here: an ALTER DATABASE means the one in which they run it, whatever its name is there.
CREATE OR REPLACE FUNCTION mtm.say_ddl(statement text, here boolean DEFAULT true) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.say('mtm.ddl', json_build_object('v', 1, 'text', statement, 'search_path', 'pg_catalog', 'database', CASE WHEN here THEN current_database() END)::text),
        mtm.say('mtm.ddlend', 'permanent');
END $$;

-- A node that replays a password in clear text salts it in its own way, and VALID UNTIL may read its clock. So what a statement has stored here follows it.
CREATE OR REPLACE FUNCTION mtm.tell_passwords(since bigint) RETURNS void LANGUAGE plpgsql SET DateStyle = 'ISO, MDY' AS $$
BEGIN
    PERFORM mtm.say_ddl(format('ALTER ROLE %I%s%s', rolname, ' PASSWORD ' || quote_literal(rolpassword), ' VALID UNTIL ' || quote_literal(rolvaliduntil)))
    FROM pg_authid WHERE (rolpassword IS NOT NULL OR rolvaliduntil IS NOT NULL) AND mtm.written_since(xmin, cmin, since);
END $$;

-- A GRANT or REVOKE that another node runs as that role, which PostgreSQL records as the grantor. NULL stands for the object's owner.
CREATE OR REPLACE FUNCTION mtm.as_grantor(grantor text, statement text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN coalesce('SET LOCAL ROLE ' || quote_ident(grantor) || '; ', '') || statement;

-- Tells the other nodes what has become of the roles since note_roles, or since it was last called: by this transaction, for what another one did
-- they have heard from that, and it may be undone by now. done: the DO is over. It returns a scope, as in mtm.ddl_state.
CREATE OR REPLACE FUNCTION mtm.tell_roles(done boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    one text;
    here boolean;
    told text := 'nothing';
    listed CONSTANT boolean := current_setting('server_version_num')::int >= 160000; -- memberships are by grantor
BEGIN
    IF (mtm.state()).roles_noted IS NOT TRUE THEN
        RETURN told;
    END IF;
    PERFORM mtm.mark(CASE WHEN mtm.has_reassigned() THEN 'enter reassigned' ELSE 'enter told' END), mtm.protect_without_events();
    PERFORM mtm.change_state('{"roles_noted": null}');
    FOR one, here IN
        WITH x AS (
            SELECT o.kind IS NOT NULL AS was, n.kind IS NOT NULL AS there, coalesce(o.kind, n.kind) AS kind, coalesce(o.a, n.a) AS role, coalesce(o.b, n.b) AS b,
                coalesce(o.item, n.item) AS item, o.name AS old_name, n.name, o.value AS old, n.value
            FROM (SELECT * FROM mtm.noted_roles WHERE xid = pg_current_xact_id()) o
                FULL JOIN mtm.roles_now() n ON (o.kind, o.a, o.b, o.item) = (n.kind, n.a, n.b, n.item)
            WHERE (o.kind, CASE WHEN o.kind = 'r' THEN o.name END, o.value) IS DISTINCT FROM (n.kind, CASE WHEN n.kind = 'r' THEN n.name END, n.value)
                AND (n.wrote IS NULL OR mtm.is_own(n.wrote))
            UNION ALL -- 'w': REASSIGN OWNED. was: to a role that was there, so it can be done before any is dropped or renamed
            SELECT h.name IS NOT NULL, true, 'w', r.giver, r.heir, '', CASE WHEN h.name IS NULL THEN coalesce(n.rolname, g.name) ELSE g.name END,
                coalesce(h.name, pg_get_userbyid(r.heir)), NULL, NULL
            FROM mtm.reassignments() r LEFT JOIN pg_authid n ON n.oid = r.giver
                JOIN mtm.noted_roles g ON (g.xid, g.kind, g.a) = (pg_current_xact_id(), 'r', r.giver)
                LEFT JOIN mtm.noted_roles h ON (h.xid, h.kind, h.a) = (g.xid, 'r', r.heir)
        ), gone AS ( -- DROP ROLE keeps this lock. Without it another session has dropped the role, and may have used the name again.
            SELECT role, EXISTS (SELECT FROM pg_locks l
                WHERE (l.pid, l.classid, l.objid, l.mode) = (pg_backend_pid(), 'pg_authid'::regclass, role, 'AccessExclusiveLock') AND l.locktype = 'object') AS own
            FROM x WHERE kind = 'r' AND was AND NOT there)
        SELECT t.text, coalesce(d.datname = current_database(), true) FROM x LEFT JOIN pg_database d ON d.oid = x.b AND x.kind NOT IN ('m', 'w', 't')
            LEFT JOIN pg_tablespace s ON s.oid = x.b AND x.kind = 't'
            CROSS JOIN concat('DATABASE ' || quote_ident(d.datname), 'TABLESPACE ' || quote_ident(s.spcname)) object CROSS JOIN LATERAL (
            SELECT 1, format('REVOKE %I FROM %I', x.old_name::json ->> 0, x.old_name::json ->> 1) || CASE WHEN listed THEN coalesce(format(' GRANTED BY %I', x.old_name::json ->> 2), '') ELSE '' END
            WHERE x.kind = 'm' AND NOT x.there
            UNION ALL SELECT 1, format('REVOKE ADMIN OPTION FOR %I FROM %I', x.old_name::json ->> 0, x.old_name::json ->> 1) WHERE x.kind = 'm' AND x.there AND x.was AND NOT listed AND x.value = ''
            UNION ALL SELECT 1, mtm.as_grantor(x.old_name::json ->> 2, format('REVOKE %s ON %s FROM %I CASCADE', x.old_name::json ->> 1, object, x.old_name::json ->> 0))
            WHERE x.kind IN ('g', 't') AND x.was AND CASE WHEN x.item !~ ' ' THEN true -- else it goes with the grantor's own grant option
                WHEN x.kind = 'g' THEN has_database_privilege(split_part(x.item, ' ', 2)::oid, x.b, split_part(x.item, ' ', 1) || ' WITH GRANT OPTION')
                WHEN x.kind = 't' THEN has_tablespace_privilege(split_part(x.item, ' ', 2)::oid, x.b, 'CREATE WITH GRANT OPTION') END
            UNION ALL SELECT 2, format('ALTER DATABASE %I OWNER TO CURRENT_USER', d.datname) -- so that the old one can be dropped
            WHERE x.kind = 'o' AND x.old IN (SELECT role::text FROM gone)
            UNION ALL SELECT CASE WHEN x.was THEN 2 ELSE 6 END, format('REASSIGN OWNED BY %I TO %I', x.old_name, x.name) WHERE x.kind = 'w'
            UNION ALL SELECT 2, format('%s RESET %I', x.old_name, x.item) WHERE x.kind = 's' AND NOT x.there
            UNION ALL SELECT 2, x.old_name || ' IS NULL' WHERE x.kind = 'c' AND NOT x.there
            UNION ALL SELECT 3, format('DROP ROLE IF EXISTS %I', x.old_name) WHERE x.kind = 'r' AND NOT x.there
            UNION ALL SELECT 4, format('ALTER ROLE %I RENAME TO %I', x.old_name, x.name) WHERE x.kind = 'r' AND x.was AND x.there AND x.old_name <> x.name
            UNION ALL SELECT 5, format('%s ROLE %I WITH %s', CASE WHEN x.was THEN 'ALTER' ELSE 'CREATE' END, x.name, x.value) WHERE x.kind = 'r' AND x.there AND x.old IS DISTINCT FROM x.value
            UNION ALL SELECT 6, format('GRANT %I TO %I %s', x.name::json ->> 0, x.name::json ->> 1, x.value) || CASE WHEN listed THEN coalesce(format(' GRANTED BY %I', x.name::json ->> 2), '') ELSE '' END
            WHERE x.kind = 'm' AND x.there AND (listed OR NOT x.was OR x.value <> '')
            UNION ALL SELECT 6, format('ALTER DATABASE %I OWNER TO %I', d.datname, x.name) WHERE x.kind = 'o'
            UNION ALL SELECT 7, mtm.as_grantor(x.name::json ->> 2, format('GRANT %s ON %s TO %I %s', x.name::json ->> 1, object, x.name::json ->> 0, x.value))
            WHERE x.kind IN ('g', 't') AND x.there
            UNION ALL SELECT 7, format('%s SET %I TO %s', x.name, x.item, x.value) WHERE x.kind = 's' AND x.there
            UNION ALL SELECT 7, x.name || ' IS ' || x.value WHERE x.kind = 'c' AND x.there
            UNION ALL SELECT 7, format('ALTER DATABASE %I %s', d.datname, x.value) WHERE x.kind = 'p' AND x.there
            UNION ALL SELECT 0, NULL WHERE x.kind = 'x' AND x.was AND (x.there OR mtm.is_own(d.xmin))
        ) t (step, text)
        WHERE (x.there OR NOT EXISTS (SELECT FROM gone
                WHERE (gone.role = x.role OR x.kind = 'm' AND gone.role = x.b) AND NOT (gone.own AND x.kind IN ('r', 'g', 't'))))
            AND (x.b = 0 OR x.kind IN ('m', 'w') OR s.oid IS NOT NULL
                OR d.datname = current_database() OR d.oid IN (SELECT mtm.replicated_databases()) OR mtm.is_own(d.xmin)) -- else it was dropped meanwhile
        ORDER BY t.step, CASE WHEN x.kind NOT IN ('g', 't') THEN x.role END, -- a grant follows the one that allows it, and is revoked before it
            CASE WHEN x.kind IN ('m', 'g', 't') THEN CASE WHEN t.step > 1 THEN (x.name::json ->> 3)::bigint ELSE -(x.old_name::json ->> 3)::bigint END END
    LOOP
        IF one IS NULL THEN
            RAISE EXCEPTION 'a replicated database cannot be renamed or closed to connections in this way' USING ERRCODE = 'feature_not_supported',
                HINT = 'Run ALTER DATABASE by itself.';
        END IF;
        told := 'permanent';
        PERFORM mtm.say_ddl(one, here);
    END LOOP;
    FOR one IN SELECT datname FROM pg_database d JOIN mtm.noted_roles o ON (o.xid, o.kind, o.b) = (pg_current_xact_id(), 'p', d.oid)
        WHERE datconnlimit BETWEEN 1 AND current_setting('max_connections')::int - 1 AND mtm.is_own(d.xmin) AND split_part(o.value, ' ', 3) <> datconnlimit::text
    LOOP
        RAISE WARNING 'mtmd''s own sessions count against the connection limit of database "%"', one
            USING DETAIL = 'The limit applies to each node, and mtmd may have dozens of sessions there.', HINT = 'Limit the clients'' roles instead, with ALTER ROLE ... CONNECTION LIMIT.';
    END LOOP;
    DELETE FROM mtm.noted_roles WHERE xid = pg_current_xact_id();
    PERFORM mtm.mark('leave');
    IF NOT done THEN
        PERFORM mtm.note_roles();
    END IF;
    IF told = 'permanent' THEN
        PERFORM mtm.check_shared_text(), mtm.must_send();
    END IF;
    RETURN told;
END $$;
