-- Roles belong to the server, so a session in another database can change them on one node, unseen. mtmd compares a digest of them between
-- the nodes, and a repair makes them equal again.

-- The roles, by name and alike in all versions. kind is 'role', 'member' (item: of which role), or one for settings (item: its name;
-- role: empty for all; value: as SET takes it): 'setting', 'database setting' in this one, or the clause IN DATABASE for another replicated one.
-- The caller's own role is mtmd's, whose password each node keeps as it is.
-- Kind 'comment' has the role's name as item, and no role: release 0.6.0 passes over such a fact, and has none in its digest. Each role has
-- one, without a value if it has no comment, so the facts of that release take no comment away.
CREATE OR REPLACE FUNCTION mtm.role_facts() RETURNS TABLE (kind text, role text, item text, value jsonb)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET TimeZone = 'UTC' AS $$
    SELECT 'role', rolname, '', to_jsonb(r) - 'oid' FROM pg_authid r WHERE rolname !~ '^pg_' AND rolname <> current_user
    UNION ALL
    SELECT 'member', r.rolname, pg_get_userbyid(m.roleid), jsonb_build_object('admin', bool_or(m.admin_option),
        'inherit', bool_or(coalesce((to_jsonb(m) -> 'inherit_option')::boolean, r.rolinherit)), 'set', bool_or(coalesce((to_jsonb(m) -> 'set_option')::boolean, true)))
    FROM pg_auth_members m JOIN pg_authid r ON r.oid = m.member WHERE r.rolname !~ '^pg_' OR pg_get_userbyid(m.roleid) !~ '^pg_'
    GROUP BY r.rolname, m.roleid
    UNION ALL
    SELECT CASE WHEN s.setdatabase = 0 THEN 'setting' WHEN d.datname = current_database() THEN 'database setting' ELSE format('IN DATABASE %I', d.datname) END,
        coalesce(r.rolname, ''), split_part(c, '=', 1),
        to_jsonb(mtm.setting_value(split_part(c, '=', 1), substr(c, strpos(c, '=') + 1)))
    FROM pg_db_role_setting s LEFT JOIN pg_authid r ON r.oid = s.setrole LEFT JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) c
    WHERE s.setdatabase = 0 OR s.setrole <> 0 AND (d.datname = current_database() OR d.oid IN (SELECT datoid FROM mtm.databases))
    UNION ALL
    SELECT 'comment', NULL, rolname, to_jsonb(shobj_description(oid, 'pg_authid')) FROM pg_authid
$$;

-- A digest of each thing that should be the same on all nodes, and that no replicated transaction need have changed.
CREATE OR REPLACE FUNCTION mtm.shared_digests() RETURNS jsonb LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_object_agg(name, left(encode(sha256(convert_to(value, getdatabaseencoding())), 'hex'), 16)) FROM pg_database d, LATERAL (
        SELECT 'roles', coalesce(string_agg(f::text, ' ' ORDER BY f::text COLLATE "C"), '') FROM mtm.role_facts() f WHERE f.role IS NOT NULL
        UNION ALL SELECT 'the version of the collation', CASE WHEN d.datlocprovider = 'b' THEN '' ELSE coalesce(pg_database_collation_actual_version(d.oid), '') END
        UNION ALL SELECT 'the setting ' || split_part(c, '=', 1) || ' of the database', mtm.setting_value(split_part(c, '=', 1), substr(c, strpos(c, '=') + 1))
        FROM pg_db_role_setting, unnest(setconfig) c WHERE setdatabase = d.oid AND setrole = 0
        UNION ALL SELECT 'the replicated databases', string_agg(id || ' ' || coalesce(quote_ident(datname), ''), ' ' ORDER BY id)
        FROM mtm.databases LEFT JOIN pg_database ON oid = datoid HAVING count(*) > 0
        UNION ALL SELECT 'the setting ' || name, reset_val FROM pg_settings WHERE name = 'default_transaction_isolation'
    ) x (name, value) WHERE d.datname = current_database()
$$;

-- Has the other nodes make their roles what they are here. Until this transaction has ended, no other can change a role on any member.
CREATE OR REPLACE FUNCTION mtm.send_roles() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    LOCK TABLE pg_authid, pg_auth_members, pg_db_role_setting, pg_shdescription IN SHARE ROW EXCLUSIVE MODE;
    LOCK TABLE mtm.databases IN SHARE MODE; -- nor rename or drop a database that the facts name
    PERFORM mtm.say_ddl(format('SELECT mtm.align_roles(%L, %L)', coalesce(jsonb_agg(f), '[]'), current_user)) FROM mtm.role_facts() f;
END $$;

-- Makes the roles what another node's mtm.role_facts has given. That node's mtmd has the role theirs. Roles that it lacks stay as they are.
CREATE OR REPLACE FUNCTION mtm.align_roles(facts jsonb, theirs text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    by_grantor CONSTANT boolean := current_setting('server_version_num')::int >= 160000;
    known CONSTANT text[] := ARRAY(SELECT f ->> 'role' FROM jsonb_array_elements(facts) f UNION VALUES (theirs), ('') UNION SELECT rolname FROM pg_authid WHERE rolname ~ '^pg_');
    here CONSTANT text := format('IN DATABASE %I', current_database());
    x record;
    grantor text;
BEGIN
    FOR x IN SELECT * FROM mtm.role_changes(facts) c WHERE c.wanted AND c.kind = 'role' AND c.role <> current_user LOOP
        IF to_regrole(quote_ident(x.role)) IS NULL THEN
            EXECUTE format('CREATE ROLE %I', x.role);
        END IF;
        UPDATE pg_authid a SET rolsuper = n.rolsuper OR a.oid = 10, rolinherit = n.rolinherit, rolcreaterole = n.rolcreaterole, rolcreatedb = n.rolcreatedb,
            rolcanlogin = n.rolcanlogin, rolreplication = n.rolreplication, rolbypassrls = n.rolbypassrls, rolconnlimit = n.rolconnlimit,
            rolpassword = n.rolpassword, rolvaliduntil = n.rolvaliduntil
        FROM jsonb_populate_record(NULL::pg_authid, x.value) n WHERE a.rolname = x.role;
    END LOOP;
    FOR x IN SELECT * FROM mtm.role_changes(facts) c WHERE NOT c.wanted AND c.kind <> 'role' AND c.role = ANY (known) LOOP
        IF x.kind <> 'member' THEN
            EXECUTE format('ALTER ROLE %s %s RESET %I', coalesce(quote_ident(nullif(x.role, '')), 'ALL'),
                CASE x.kind WHEN 'setting' THEN '' WHEN 'database setting' THEN here ELSE x.kind END, x.item);
            CONTINUE;
        END IF;
        FOR grantor IN SELECT CASE WHEN by_grantor THEN 'GRANTED BY ' || m.grantor::regrole END FROM pg_auth_members m
            WHERE m.member = quote_ident(x.role)::regrole AND m.roleid = quote_ident(x.item)::regrole
        LOOP
            EXECUTE format('REVOKE %I FROM %I %s CASCADE', x.item, x.role, grantor);
        END LOOP;
    END LOOP;
    FOR x IN SELECT * FROM mtm.role_changes(facts) c WHERE c.wanted AND c.kind <> 'role' AND (c.role = '' OR c.role IN (SELECT rolname FROM pg_authid)) LOOP
        EXECUTE CASE WHEN x.kind <> 'member' THEN
            format('ALTER ROLE %s %s SET %I TO %s', coalesce(quote_ident(nullif(x.role, '')), 'ALL'),
                CASE x.kind WHEN 'setting' THEN '' WHEN 'database setting' THEN here ELSE x.kind END, x.item, x.value #>> '{}')
        WHEN by_grantor THEN format('GRANT %I TO %I WITH ADMIN %s, INHERIT %s, SET %s', x.item, x.role, x.value -> 'admin', x.value -> 'inherit', x.value -> 'set')
        ELSE format('GRANT %I TO %I %s', x.item, x.role, CASE WHEN (x.value -> 'admin')::boolean THEN 'WITH ADMIN OPTION' END) END;
    END LOOP;
    FOR x IN SELECT * FROM mtm.role_changes(facts) c WHERE c.wanted AND c.kind = 'comment' AND c.item IN (SELECT rolname FROM pg_authid) LOOP
        EXECUTE format('COMMENT ON ROLE %I IS %L', x.item, x.value #>> '{}');
    END LOOP;
END $$;

-- The facts that only the other node has, which are wanted, and those that only this one has.
CREATE OR REPLACE FUNCTION mtm.role_changes(facts jsonb) RETURNS TABLE (wanted boolean, kind text, role text, item text, value jsonb) LANGUAGE sql STABLE AS $$
    WITH theirs AS (SELECT * FROM jsonb_to_recordset(facts) f (kind text, role text, item text, value jsonb)), ours AS (SELECT * FROM mtm.role_facts())
    SELECT true, * FROM (TABLE theirs EXCEPT TABLE ours) t UNION ALL SELECT false, * FROM (TABLE ours EXCEPT TABLE theirs) o
$$;
