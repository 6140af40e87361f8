-- Roles belong to the server, so a session in another database can change them on one node, unseen. mtmd compares a digest of them between
-- the nodes, and a repair makes them equal again.

-- Whether a fact of mtm.globals is one that the nodes compare as a role's. The caller's own role is mtmd's, whose password each node keeps as it is.
CREATE OR REPLACE FUNCTION mtm.is_of_role(kind text, role text, class text) RETURNS boolean LANGUAGE sql STABLE
RETURN kind = 'member' OR kind = 'role' AND role <> current_user OR kind = 'setting' AND (class = '' OR role <> '');

-- Those facts in the form in which nodes exchange and digest them. kind is 'role', 'member' (item: of which role), or one for settings (item: its name;
-- role: empty for all; value: as SET takes it): 'setting', 'database setting' in this one, or the clause IN DATABASE for another replicated one.
-- Kind 'comment' has the role's name as item, and no role, so it is in no digest. Each role has one, without a value if it has no comment.
CREATE OR REPLACE FUNCTION mtm.role_facts() RETURNS TABLE (kind text, role text, item text, value jsonb)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH facts AS (:merged)
    SELECT CASE WHEN class <> 'DATABASE' THEN kind WHEN object = current_database() THEN 'database setting' ELSE format('IN DATABASE %I', object) END, role,
        CASE kind WHEN 'member' THEN object ELSE name END,
        CASE kind WHEN 'role' THEN stored WHEN 'member' THEN jsonb_build_object('admin', passes, 'inherit', inherits, 'set', sets) ELSE to_jsonb(value) END
    FROM facts WHERE mtm.is_of_role(kind, role, class)
    UNION ALL
    SELECT 'comment', NULL, rolname, to_jsonb(value) FROM pg_authid LEFT JOIN facts ON (kind, class, object) = ('comment', 'ROLE', rolname::text COLLATE "default")
$$;

-- A digest of each thing that should be the same on all nodes, and that no replicated transaction need have changed.
CREATE OR REPLACE FUNCTION mtm.shared_digests() RETURNS jsonb LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_object_agg(name, left(encode(sha256(convert_to(value, getdatabaseencoding())), 'hex'), 16)) FROM pg_database d, LATERAL (
        SELECT 'roles', coalesce(string_agg(f::text, ' ' ORDER BY f::text COLLATE "C"), '') FROM mtm.role_facts() f WHERE f.role IS NOT NULL
        UNION ALL SELECT 'the version of the collation', CASE WHEN d.datlocprovider = 'b' THEN '' ELSE coalesce(pg_database_collation_actual_version(d.oid), '') END
        UNION ALL SELECT 'the setting ' || f.name || ' of the database', f.value FROM mtm.globals(ARRAY[d.oid]) f WHERE (kind, class, role) = ('setting', 'DATABASE', '')
        UNION ALL SELECT 'the replicated databases', string_agg(id || ' ' || coalesce(quote_ident(datname), ''), ' ' ORDER BY id)
        FROM mtm.databases LEFT JOIN pg_database ON oid = datoid HAVING count(*) > 0
        UNION ALL SELECT 'the setting ' || name, reset_val FROM pg_settings WHERE name = 'default_transaction_isolation'
    ) x (name, value) WHERE d.datname = current_database()
$$;

-- The memberships, and the privileges on parameters and replicated databases, once for each grantor.
CREATE OR REPLACE FUNCTION mtm.granted_facts() RETURNS jsonb LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_agg(g) FROM (
        SELECT kind, role, class, CASE WHEN (class, object) = ('DATABASE', current_database()) THEN '' ELSE object END AS object, name, passes, inherits, sets, grantor
        FROM :replicated f WHERE :granted AND class <> 'TABLESPACE') g
$$;

CREATE OR REPLACE FUNCTION mtm.grantor_statements(jsonb, jsonb) RETURNS SETOF text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_nestloop = off SET jit = off AS $grantors$
:grantors
$grantors$;

-- Has the other nodes make their roles what they are here. Until this transaction has ended, no other can change a role on any member.
-- A further fact of kind 'grantors' has mtm.granted_facts. It names no role, so release 0.7.0 passes over it.
CREATE OR REPLACE FUNCTION mtm.send_roles() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    LOCK TABLE pg_authid, pg_auth_members, pg_db_role_setting, pg_shdescription IN SHARE ROW EXCLUSIVE MODE;
    LOCK TABLE mtm.databases IN SHARE MODE; -- nor rename or drop a database that the facts name
    PERFORM mtm.say_ddl(format('SELECT mtm.align_roles(%L, %L)', coalesce(jsonb_agg(f), '[]')
        || jsonb_build_object('kind', 'grantors', 'value', mtm.granted_facts()), current_user)) FROM mtm.role_facts() f;
END $$;

-- Turns facts of this node into facts of another.
CREATE OR REPLACE FUNCTION mtm.change_globals(have jsonb, want jsonb) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    one text;
BEGIN
    FOR one IN SELECT statement FROM mtm.global_statements(have, want, true) LOOP
        EXECUTE one;
    END LOOP;
END $$;

-- Makes the roles what another node's mtm.role_facts has given. That node's mtmd has the role theirs. Roles that it lacks stay as they are.
CREATE OR REPLACE FUNCTION mtm.align_roles(facts jsonb, theirs text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY' SET TimeZone = 'UTC' AS $$
DECLARE
    own jsonb;
    wanted jsonb;
    one text;
BEGIN
    FOR pass IN 1 .. 2 LOOP -- a REVOKE may take memberships with it that were equal
        WITH given AS (SELECT * FROM jsonb_to_recordset(facts) f (kind text, role text, item text, value jsonb)),
        listed AS (SELECT role FROM given WHERE kind = 'role'),
        standing AS (SELECT rolname::text COLLATE "default" FROM pg_authid UNION TABLE listed UNION VALUES ('')),
        want AS (
            SELECT CASE WHEN kind ~ '^(database|IN)' THEN 'setting' ELSE kind END AS kind, coalesce(role, '') AS role,
                CASE WHEN kind ~ '^(database|IN)' THEN 'DATABASE' WHEN kind = 'setting' THEN '' ELSE 'ROLE' END AS class,
                CASE WHEN kind ~ '^IN' THEN (parse_ident(substr(kind, 13)))[1] WHEN kind = 'role' THEN role WHEN kind ~ 'setting' THEN '' ELSE item END AS object,
                CASE WHEN kind ~ 'setting|^IN' THEN item ELSE '' END AS name,
                CASE kind WHEN 'role' THEN (SELECT :options FROM jsonb_populate_record(NULL::pg_authid, value)) WHEN 'member' THEN '' ELSE value #>> '{}' END AS value,
                value @> '{"admin": true}' AS passes, value @> '{"inherit": true}' AS inherits, value @> '{"set": true}' AS sets
            FROM given WHERE value IS NOT NULL AND coalesce(role, item) IN (TABLE standing) AND (kind, role) IS DISTINCT FROM ('role', current_user::text))
        SELECT (SELECT jsonb_agg(w) FROM want w), (SELECT jsonb_agg(f) FROM :replicated f WHERE CASE kind
                WHEN 'comment' THEN class = 'ROLE' AND object IN (SELECT item FROM given WHERE kind = 'comment')
                ELSE mtm.is_of_role(kind, role, class) AND (role IN (TABLE listed) OR kind <> 'role' AND (role IN (theirs, '') OR role ~ '^pg_' AND object !~ '^pg_')) END)
        INTO wanted, own;
        PERFORM mtm.change_globals(own, wanted);
    END LOOP;
    FOR one IN SELECT mtm.grantor_statements(mtm.granted_facts(), value) FROM jsonb_to_recordset(facts) f (kind text, value jsonb) WHERE kind = 'grantors' LOOP
        EXECUTE one;
    END LOOP;
END $$;
