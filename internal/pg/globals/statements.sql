-- The statements that turn the facts $1 into the facts $2, in their order, each with the database that it names, if any. Both sets are JSON arrays.
-- If $3 is true, they are of different servers: facts are then paired by their names, and a privilege or membership counts whoever has granted it.
-- Otherwise they are paired by their keys, so that a role can get another name. A statement is NULL if none may make the change.
-- A setting among those of lists.sql keeps its text by way of the session. To revoke a privilege cascades, unless its fact has the field restricts.
WITH given AS (
    SELECT f.*, wanted, CASE WHEN $3 THEN jsonb_build_array(f.kind, f.role, f.class, object_name, f.name)::text ELSE f.key END AS subject,
        CASE WHEN f.class = 'DATABASE' THEN object_name END AS database, f.class || ' ' || CASE f.class WHEN 'PARAMETER' THEN dotted ELSE quote_ident(object_name) END AS target, dotted,
        CASE WHEN NOT ($3 AND wanted) THEN nullif(f.grantor, '') END AS giver
    FROM (VALUES (false, $1::jsonb), (true, $2::jsonb)) sets (wanted, facts),
        jsonb_to_recordset(facts) f (kind text, role text, class text, object text, name text, value text, passes boolean, inherits boolean, sets boolean,
            grantor text, age int8, key text, restricts boolean),
        concat(CASE WHEN f.class = 'DATABASE' AND f.object = '' THEN current_database() ELSE f.object END) object_name,
        LATERAL (SELECT string_agg(quote_ident(part), '.') -- the name of a parameter may be longer than an identifier
            FROM string_to_table(CASE WHEN f.class = 'PARAMETER' THEN f.object WHEN f.kind = 'setting' THEN f.name END, '.') part) d (dotted)
), sides AS (
    SELECT subject, wanted, ROW(min(value), CASE min(kind) WHEN 'role' THEN min(role) END, bool_or(passes), bool_or(inherits), bool_or(sets))::text AS state
    FROM given GROUP BY 1, 2
), changed AS (
    SELECT * FROM given WHERE subject IN (SELECT subject FROM sides GROUP BY 1 HAVING count(*) = 1 OR min(state) <> max(state))
), dropped AS (
    SELECT min(role) AS role, min(age)::text AS id FROM changed WHERE kind = 'role' GROUP BY subject HAVING NOT bool_or(wanted)
)
SELECT t.statement, f.database
FROM changed f LEFT JOIN changed other ON other.subject = f.subject AND other.wanted <> f.wanted AND NOT ($3 AND f.kind = 'member')
        AND f.kind <> 'grant',
    LATERAL (SELECT current_setting('server_version_num')::int >= 160000, coalesce(quote_ident(nullif(f.role, '')), 'PUBLIC'),
        CASE WHEN f.role = '' AND f.class <> '' THEN 'ALTER ' || f.target
            ELSE concat('ALTER ROLE ', coalesce(quote_ident(nullif(f.role, '')), 'ALL'), CASE WHEN f.class <> '' THEN ' IN ' || f.target END) END,
        CASE f.kind WHEN 'comment' THEN 'COMMENT' ELSE 'SECURITY LABEL FOR ' || quote_ident(f.name) END || ' ON ' || f.target,
        'SET LOCAL ROLE ' || quote_ident(f.giver) || '; ', -- PostgreSQL records that role as the grantor
        'renamed by mtm ' || CASE f.kind WHEN 'role' THEN f.age::text ELSE f.key END, -- frees the role's name for another role
        f.kind = 'role' AND NOT f.wanted AND other.kind IS NULL,
        f.age::text IN (SELECT key FROM changed WHERE kind = 'reassignment' AND wanted) -- its heir is yet to be created
    ) x (by_grantor, whom, alter, describe, as_giver, aside, drops, bequeaths),
    LATERAL ( -- What goes has its old names, and comes first.
        SELECT 0, NULL WHERE f.kind = 'fixed' AND NOT f.wanted
        UNION ALL SELECT 1, concat(format('REVOKE %I FROM %I', f.object, f.role), ' GRANTED BY ' || quote_ident(f.giver), CASE WHEN $3 THEN ' CASCADE' END)
        WHERE f.kind = 'member' AND NOT f.wanted AND other.kind IS NULL
        UNION ALL SELECT 1, format('REVOKE ADMIN OPTION FOR %I FROM %I', f.object, f.role)
        WHERE f.kind = 'member' AND NOT f.wanted AND NOT by_grantor AND f.passes AND NOT other.passes
        UNION ALL SELECT 1, concat(as_giver, format('REVOKE %s ON %s FROM %s', f.name, f.target, whom), CASE WHEN f.restricts IS NOT TRUE THEN ' CASCADE' END,
            CASE WHEN $3 AND f.giver <> '' THEN '; RESET ROLE' END)
        WHERE f.kind = 'grant' AND NOT f.wanted
        UNION ALL SELECT 2, format('ALTER %s OWNER TO CURRENT_USER', f.target) WHERE f.kind = 'owner' AND NOT f.wanted AND f.role IN (SELECT role FROM dropped)
        UNION ALL SELECT CASE WHEN f.wanted THEN 7 ELSE 2 END, format('REASSIGN OWNED BY %I TO %I',
            CASE WHEN f.wanted AND f.key IN (SELECT id FROM dropped) THEN aside ELSE f.role END, f.object) WHERE f.kind = 'reassignment'
        UNION ALL SELECT 2, format('%s RESET %s', alter, f.dotted) WHERE f.kind = 'setting' AND NOT f.wanted AND other.kind IS NULL
        UNION ALL SELECT 2, describe || ' IS NULL' WHERE f.kind IN ('comment', 'label') AND NOT f.wanted AND other.kind IS NULL
        UNION ALL SELECT 3, format('DROP ROLE IF EXISTS %I', f.role) WHERE drops AND NOT bequeaths
        UNION ALL SELECT 3, format('ALTER ROLE %I RENAME TO %I', f.role, aside) WHERE drops AND bequeaths OR f.kind = 'role' AND NOT f.wanted AND other.role <> f.role
        UNION ALL SELECT 4, format('ALTER ROLE %I RENAME TO %I', aside, f.role) WHERE f.kind = 'role' AND f.wanted AND other.role <> f.role
        UNION ALL SELECT 5, format(CASE WHEN $3 THEN 'UPDATE pg_catalog.pg_authid SET rolpassword = NULL, rolvaliduntil = NULL WHERE rolname = %L'
            ELSE 'ALTER ROLE %I PASSWORD NULL' END, f.role) -- no statement removes a VALID UNTIL
        WHERE f.kind = 'role' AND f.wanted AND other.value <> f.value
        UNION ALL SELECT 6, format('%s ROLE %I WITH %s', CASE WHEN other.kind IS NULL THEN 'CREATE' ELSE 'ALTER' END, f.role,
            CASE WHEN f.role = pg_get_userbyid(10) THEN regexp_replace(f.value, '^NOSUPERUSER', 'SUPERUSER') ELSE f.value END)
        WHERE f.kind = 'role' AND f.wanted AND (other.value, other.role) IS DISTINCT FROM (f.value, f.role) -- a new name clears an MD5 password
        UNION ALL SELECT 7, format('GRANT %I TO %I', f.object, f.role) || CASE WHEN by_grantor
            THEN concat(format(' WITH ADMIN %s, INHERIT %s, SET %s', f.passes::text, f.inherits::text, f.sets::text), ' GRANTED BY ' || quote_ident(f.giver))
            WHEN f.passes THEN ' WITH ADMIN OPTION' ELSE '' END
        WHERE f.kind = 'member' AND f.wanted AND (by_grantor OR other.kind IS NULL OR f.passes)
        UNION ALL SELECT 7, format('ALTER %s OWNER TO %I', f.target, f.role) WHERE f.kind = 'owner' AND f.wanted
        UNION ALL SELECT 8, concat(as_giver, format('GRANT %s ON %s TO %s', f.name, f.target, whom), CASE WHEN f.passes THEN ' WITH GRANT OPTION' END)
        WHERE f.kind = 'grant' AND f.wanted
        UNION ALL SELECT 8, CASE WHEN f.name = ANY ((SELECT :lists)::text[])
            THEN format('SELECT pg_catalog.set_config(%L, %s, true); %s SET %s FROM CURRENT', f.name, f.value, alter, f.dotted)
            ELSE format('%s SET %s TO %s', alter, f.dotted, f.value) END
        WHERE f.kind = 'setting' AND f.wanted
        UNION ALL SELECT 8, describe || ' IS ' || quote_literal(f.value) WHERE f.kind IN ('comment', 'label') AND f.wanted
        UNION ALL SELECT 8, format('ALTER %s %s %s', f.target, f.name, f.value) WHERE f.kind = 'option' AND f.wanted
        UNION ALL SELECT 9, format('DROP ROLE %I', aside) WHERE drops AND bequeaths
    ) t (step, statement)
ORDER BY t.step, CASE WHEN f.wanted THEN f.age ELSE -f.age END -- a grant follows the one that allows it, and is revoked before it
