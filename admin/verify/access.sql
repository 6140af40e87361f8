-- The access that the definitions $2 give, each named by its kind, a space and its name. It continues objects.sql, and $1 is as in catalog.sql.
-- A right that is not listed has the level 0. A higher one gives more, so a restriction is negative. carrier is the definition without which the
-- right means nothing.
, acls (definition, owner, acl) AS (
    SELECT format('schema %I', n.nspname), nspowner, coalesce(nspacl, acldefault('n', nspowner)) FROM pg_namespace n JOIN ns USING (oid)
    UNION ALL SELECT kind || ' ' || name, relowner, coalesce(relacl, acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner)) FROM rel
    UNION ALL SELECT format('column %s.%I', name, attname), NULL, attacl FROM pg_attribute JOIN rel ON rel.oid = attrelid WHERE attacl IS NOT NULL
    UNION ALL SELECT kind || ' ' || name, proowner, coalesce(proacl, acldefault('f', proowner)) FROM routine
    UNION ALL SELECT format('type %I.%I', nspname, typname), typowner, NULL FROM pg_type JOIN ns ON ns.oid = typnamespace
), rights (definition, carrier, name, level) AS (
    SELECT definition, definition, 'owner ' || pg_get_userbyid(owner), 1::float8 FROM acls WHERE owner IS NOT NULL
    UNION ALL SELECT definition, definition, concat_ws(' ', privilege_type, grantee::regrole, nullif(grantor, owner)::regrole), 1 + is_grantable::int
    FROM acls, aclexplode(nullif(acl, '{}')) WHERE definition = ANY ($2) AND ($1 OR privilege_type <> 'MAINTAIN')
    UNION ALL SELECT definition, carrier, entry, level FROM changed_acls
    UNION ALL SELECT kind || ' ' || name, kind || ' ' || name, 'row security', -relrowsecurity::int * (1 + relforcerowsecurity::int) FROM rel
    UNION ALL SELECT format('policy %s.%I', policy.relname, polname), 'table ' || policy.relname, definition, CASE WHEN polpermissive THEN 1 ELSE -1 END FROM policy
    UNION ALL SELECT 'database owner', '', role, 1 FROM globals WHERE kind = 'owner'
    UNION ALL SELECT CASE class WHEN 'DATABASE' THEN 'database privileges' ELSE format('privilege %s on parameter %s to %s', name, object, whom) END, '',
        name || ' ' || whom, 1 + passes::int FROM globals WHERE kind = 'grant' AND class <> 'TABLESPACE' AND NOT of_owner
    UNION ALL SELECT format('role membership %s in %I', whom, object), '', o.name, 1
    FROM globals, LATERAL (VALUES ('member', true), ('admin', passes), ('inherit', $1 AND inherits), ('set', $1 AND sets)) o (name, has) WHERE kind = 'member' AND has
    UNION ALL SELECT format('role %I', rolname), '', o.name, o.level FROM pg_roles r, LATERAL (
        SELECT key, 1::float8 FROM jsonb_each(to_jsonb(r)) WHERE value = 'true' UNION ALL VALUES ('exists', 1),
            ('connections', nullif(rolconnlimit, -1) - 1e10), ('validity', least(greatest(date_part('epoch', rolvaliduntil), -1e14), 1e14) - 1e14)) o (name, level)
    WHERE o.level IS NOT NULL AND (o.name <> 'validity' OR rolvaliduntil IS NOT NULL)
    UNION ALL SELECT 'grantors ' || name, '', CASE WHEN named THEN 'named ' ELSE 'implied ' END || given, 1 FROM grantors
)
SELECT definition, carrier, name, level FROM rights WHERE definition = ANY ($2)
