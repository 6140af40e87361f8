-- One row for each fact about the roles, the tablespaces, the parameters, and the databases whose OIDs are in :databases. See type Fact.
WITH roles AS (:roles), databases AS (
    SELECT *, tableoid, xmin FROM pg_database WHERE oid = ANY (:databases)
), objects (class, catalog, objid, object, owner, acl, wrote) AS (
    SELECT 'ROLE', 'pg_authid'::regclass::oid, oid, rolname::text, NULL::oid, NULL::aclitem[], xmin FROM roles
    UNION ALL SELECT 'DATABASE', tableoid, oid, datname, datdba, coalesce(datacl, acldefault('d', datdba)), xmin FROM databases
    UNION ALL SELECT 'TABLESPACE', tableoid, oid, spcname, spcowner, coalesce(spcacl, acldefault('t', spcowner)), xmin FROM pg_tablespace
    UNION ALL SELECT 'PARAMETER', tableoid, 0, parname, 10, paracl, xmin FROM pg_parameter_acl -- its row comes and goes with the privileges
), facts (kind, roleid, class, objid, object, name, value, grantorid, passes, inherits, sets, of_owner, age, stored, catalog, wrote) AS (
    SELECT 'role', r.oid, 'ROLE', r.oid, rolname::text, '', :options, NULL::oid, false, false, false, false, r.oid::int8,
        to_jsonb(r) - '{oid,xmin}'::text[], 'pg_authid'::regclass::oid, r.xmin
    FROM roles r WHERE rolname !~ '^pg_'
    UNION ALL -- Before PostgreSQL 16, a membership has no options of its own but ADMIN, and its grantor means nothing. Later, that of
    -- any superuser's is the bootstrap superuser, whose name may differ between servers.
    SELECT 'member', m.member, 'ROLE', m.roleid, r.rolname, '', '', CASE WHEN j ? 'oid' THEN nullif(m.grantor, 10) END, m.admin_option,
        coalesce((j ->> 'inherit_option')::boolean, e.rolinherit), coalesce((j ->> 'set_option')::boolean, true), false, (j ->> 'oid')::int8, NULL, m.tableoid, m.xmin
    FROM pg_auth_members m JOIN roles r ON r.oid = m.roleid JOIN roles e ON e.oid = m.member, to_jsonb(m) j
    UNION ALL -- A list is taken apart, because with SET FROM CURRENT any role can store any text in it.
    SELECT 'setting', s.setrole, CASE WHEN d.oid IS NULL THEN '' ELSE 'DATABASE' END, s.setdatabase, coalesce(d.datname, ''), name,
        CASE WHEN is_list THEN coalesce(list.literals, quote_literal('')) ELSE quote_literal(raw) END, NULL, false, false, false, false, NULL,
        to_jsonb(CASE WHEN is_list THEN coalesce(list.names, '""') ELSE raw END), s.tableoid, s.xmin
    FROM (SELECT *, tableoid, xmin FROM pg_db_role_setting WHERE setdatabase = 0 OR setdatabase = ANY (:databases) OFFSET 0) s
        LEFT JOIN databases d ON d.oid = s.setdatabase, unnest(s.setconfig) c, split_part(c, '=', 1) name, substr(c, strpos(c, '=') + 1) raw,
        CAST(name = ANY (:split) AS boolean) is_list,
        LATERAL (SELECT string_agg(quote_literal(item), ', ' ORDER BY n), string_agg(quote_ident(item), ', ' ORDER BY n)
            FROM regexp_matches(CASE WHEN is_list THEN raw END, :item, 'g') WITH ORDINALITY x (m, n),
                concat(CASE WHEN starts_with(m[1], '"') THEN replace(substr(m[1], 2, greatest(length(m[1]) - 2, 0)), '""', '"')
                    WHEN name ~ 'libraries' THEN m[1] ELSE lower(m[1] COLLATE "C") COLLATE "default" END) item
            WHERE m[1] <> '') list (literals, names)
    UNION ALL
    SELECT c.kind, 0, o.class, o.objid, o.object, c.provider, c.said, NULL, false, false, false, false, NULL, NULL, c.catalog, c.wrote
    FROM (SELECT 'comment', classoid, objoid, '', description, tableoid, xmin FROM pg_shdescription
        UNION ALL SELECT 'label', classoid, objoid, provider, label, tableoid, xmin FROM pg_shseclabel) c (kind, classoid, objoid, provider, said, catalog, wrote)
        JOIN objects o ON (o.catalog, o.objid) = (c.classoid, c.objoid)
    UNION ALL
    SELECT p.kind, p.roleid, 'DATABASE', d.oid, d.datname, p.name, p.value, NULL, false, false, false, false, NULL, NULL, d.tableoid, d.xmin
    FROM databases d, LATERAL (VALUES ('owner', datdba, '', ''), ('option', 0, 'CONNECTION LIMIT', datconnlimit::text),
        ('option', 0, 'IS_TEMPLATE', datistemplate::text), ('fixed', 0, '', concat(datallowconn, datname))) p (kind, roleid, name, value)
    UNION ALL -- The bootstrap superuser has all privileges on parameters anyway.
    SELECT 'grant', g.grantee, o.class, o.objid, o.object, g.privilege, '', nullif(g.grantor, o.owner), g.grantable, false, false, g.grantee = o.owner, g.age,
        NULL, o.catalog, o.wrote
    FROM objects o, -- aclexplode would decompress a stored array again for each of its entries
        aclexplode(nullif(ARRAY(SELECT entry FROM unnest(o.acl) WITH ORDINALITY e (entry, n) GROUP BY entry ORDER BY min(n)), '{}'))
            WITH ORDINALITY g (grantor, grantee, privilege, grantable, age)
    WHERE o.class <> 'PARAMETER' OR g.grantee <> 10
)
SELECT f.kind, coalesce(r.rolname::text, '') AS role, f.class, f.object COLLATE "default", f.name COLLATE "default", f.value COLLATE "default",
    f.passes, f.inherits, f.sets, coalesce(g.rolname::text, '') AS grantor, coalesce(f.age, 0) AS age, f.of_owner, f.stored,
    concat_ws(' ', f.kind, f.class, f.objid, CASE WHEN f.of_owner THEN 'owner' ELSE f.roleid::text END, coalesce(f.grantorid, 0), f.name,
        CASE f.class WHEN 'PARAMETER' THEN f.object END) AS key,
    f.roleid, f.objid, f.grantorid, f.catalog, f.wrote
FROM facts f LEFT JOIN roles r ON r.oid = f.roleid LEFT JOIN roles g ON g.oid = f.grantorid
