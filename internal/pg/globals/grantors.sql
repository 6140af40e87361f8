-- The statements that give the memberships and privileges among the facts $1 the grantors that they have among the facts $2, in their order.
-- No role gains or loses anything: one whose options differ between the sets keeps its own grantors. Since grants depend on each other, all those of
-- one subject are revoked and made anew. A subject stays as it is if no statements can do that, as when grants only depend on each other.
WITH RECURSIVE given AS (
    SELECT wanted, jsonb_build_array(f.class, object_name, f.name) AS subject, f.kind, f.class, object_name AS object, f.name,
        f.role, f.grantor, f.passes, f.inherits, f.sets
    FROM (VALUES (false, $1::jsonb), (true, $2::jsonb)) sets (wanted, facts),
        jsonb_to_recordset(facts) f (kind text, role text, class text, object text, name text, passes boolean, inherits boolean, sets boolean, grantor text),
        concat(CASE WHEN f.class = 'DATABASE' AND f.object = '' THEN current_database() ELSE f.object END) object_name
    WHERE f.kind = 'grant' OR f.kind = 'member' AND current_setting('server_version_num')::int >= 160000
), sides AS (
    SELECT subject, role, ROW(bool_or(passes), bool_or(inherits), bool_or(sets))::text AS options,
        array_agg(ROW(grantor, passes, inherits, sets)::text ORDER BY grantor) AS grants
    FROM given GROUP BY subject, role, wanted
), differing AS (
    SELECT subject, role FROM sides GROUP BY 1, 2 HAVING min(options) = max(options) AND min(grants) <> max(grants)
), steps AS (
    SELECT g.*, makes FROM given g LEFT JOIN differing d USING (subject, role), (VALUES (false), (true)) m (makes)
    WHERE subject IN (SELECT subject FROM differing) AND wanted = (makes AND d.role IS NOT NULL)
), holders (subject, makes, role, depth) AS ( -- who may grant, and after how many grants, of at most 100
    SELECT DISTINCT subject, makes, '', 0 FROM steps
    UNION SELECT s.subject, s.makes, s.role, depth + 1 FROM holders h JOIN steps s ON (s.subject, s.makes, s.grantor) = (h.subject, h.makes, h.role)
    WHERE s.passes AND depth < 100
), placed AS (
    SELECT s.*, h.depth, s.kind = 'grant' AND r.rolsuper AS demotes, r.oid = 10 OR r.rolname IN (current_user, session_user) AS is_needed
    FROM steps s LEFT JOIN pg_roles r ON r.rolname = s.grantor
        LEFT JOIN (SELECT subject, makes, role, min(depth) FROM holders GROUP BY 1, 2, 3) h (subject, makes, role, depth)
            ON (s.subject, s.makes, s.grantor) = (h.subject, h.makes, h.role)
)
-- PostgreSQL records the session's role as the grantor of a privilege, but the owner if that role is a superuser.
SELECT CASE WHEN kind = 'member' AND makes THEN format('GRANT %I TO %I WITH ADMIN %s, INHERIT %s, SET %s%s', object, role, passes::text, inherits::text, sets::text, ' GRANTED BY ' || giver)
    WHEN kind = 'member' THEN format('REVOKE %I FROM %I%s CASCADE', object, role, ' GRANTED BY ' || giver)
    ELSE concat(CASE WHEN demotes THEN format('ALTER ROLE %s NOSUPERUSER; ', giver) END, 'SET LOCAL ROLE ' || giver || '; ',
        CASE WHEN makes THEN format('GRANT %s ON %s TO %s%s', name, target, whom, CASE WHEN passes THEN ' WITH GRANT OPTION' END)
            ELSE format('REVOKE %s ON %s FROM %s CASCADE', name, target, whom) END,
        CASE WHEN giver IS NOT NULL THEN '; RESET ROLE' END, CASE WHEN demotes THEN format('; ALTER ROLE %s SUPERUSER', giver) END) END AS statement
FROM placed, quote_ident(nullif(grantor, '')) giver, coalesce(quote_ident(nullif(role, '')), 'PUBLIC') whom,
    concat(class, ' ', CASE class WHEN 'PARAMETER' THEN (SELECT string_agg(quote_ident(part), '.') FROM string_to_table(object, '.') part) ELSE quote_ident(object) END) target
WHERE subject NOT IN (SELECT subject FROM placed WHERE depth IS NULL OR demotes AND is_needed)
ORDER BY makes, CASE WHEN makes THEN depth ELSE -depth END
