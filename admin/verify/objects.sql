-- The WITH clause of catalog.sql and access.sql.
WITH ns AS (
    SELECT oid, nspname FROM pg_namespace WHERE nspname NOT IN ('information_schema', 'mtm') AND nspname NOT LIKE 'pg\_%'
), rel AS (
    SELECT c.*, format('%I.%I', n.nspname, c.relname) AS name, CASE relkind WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view'
        WHEN 'c' THEN 'composite type' WHEN 'f' THEN 'foreign table' WHEN 'S' THEN 'sequence' ELSE 'table' END AS kind
    FROM pg_class c JOIN ns n ON n.oid = c.relnamespace WHERE c.relpersistence <> 't'
), routine AS (
    SELECT p.*, format('%I.%I(%s)', n.nspname, proname, pg_get_function_identity_arguments(p.oid)) AS name,
        CASE prokind WHEN 'p' THEN 'procedure' WHEN 'a' THEN 'aggregate' ELSE 'function' END AS kind
    FROM pg_proc p JOIN ns n ON n.oid = pronamespace
), policy AS (
    SELECT rel.name AS relname, polname, polpermissive, concat_ws(' ', polcmd, polpermissive,
        (SELECT string_agg(role, ',' ORDER BY role) FROM unnest(polroles) r, concat(CASE r WHEN 0 THEN 'public' ELSE pg_get_userbyid(r) END) role),
        CASE WHEN $1 THEN pg_get_expr(polqual, polrelid) END, CASE WHEN $1 THEN pg_get_expr(polwithcheck, polrelid) END) AS definition
    FROM pg_policy JOIN rel ON rel.oid = polrelid
), facts AS (
    SELECT * FROM (:facts) f
), globals AS (
    SELECT *, CASE role WHEN '' THEN 'PUBLIC' ELSE quote_ident(role) END AS whom FROM (:merged) g
), grantors AS (
    SELECT CASE class WHEN 'ROLE' THEN format('of %s in %I', whom, object) WHEN 'DATABASE' THEN format('of %s on the database to %s', name, whom)
            ELSE format('of %s on parameter %s to %s', name, object, whom) END AS name, grantor <> '' AS named,
        concat_ws(' ', CASE WHEN grantor <> '' THEN quote_ident(grantor) WHEN class = 'DATABASE' THEN 'the owner' ELSE 'a superuser' END,
            CASE WHEN passes THEN 'with the right to grant' END, CASE WHEN kind = 'member' THEN format('(inherit %s, set %s)', inherits, sets) END) AS given
    FROM facts, concat(CASE role WHEN '' THEN 'PUBLIC' ELSE quote_ident(role) END) whom
    WHERE :granted AND class <> 'TABLESPACE' AND NOT of_owner AND (kind = 'grant' OR $1 AND (role !~ '^pg_' OR object !~ '^pg_'))
), changed_acls (kind, name, definition, carrier, entry, level) AS ( -- how default privileges and the remaining ACLs differ from new ones
    SELECT kind, name, kind || ' ' || name, CASE kind WHEN 'privileges' THEN substr(name, 4) ELSE '' END, entry, sum(level) FROM (
        SELECT 'privileges', name, owner, acl, initial FROM (:privileges) p
        UNION ALL SELECT 'default acl', identity, 0, defaclacl,
            CASE defaclnamespace WHEN 0 THEN acldefault(translate(defaclobjtype::text, 'S', 's')::"char", defaclrole) END
        FROM pg_default_acl d, pg_identify_object(d.tableoid, d.oid, 0)
    ) o (kind, name, owner, acl, initial), LATERAL (VALUES (1, acl), (-1, initial)) s (level, items), aclexplode(nullif(items, '{}')),
        LATERAL (SELECT NULL UNION ALL SELECT 'with grant option' WHERE is_grantable) g (passing),
        concat_ws(' ', privilege_type, 'to', CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
            CASE kind WHEN 'privileges' THEN 'by ' || nullif(grantor, owner)::regrole END, passing) entry
    WHERE (kind = 'default acl' OR grantee <> owner) AND ($1 OR privilege_type <> 'MAINTAIN')
    GROUP BY kind, name, entry HAVING sum(level) <> 0
)
