-- For TestTripwire: probes that run when a query leaves PostgreSQL to choose a cast, or the object that a name means.

-- alice
-- Casts of her types, and of the rows of her tables. She may not define one for a domain.
DO $do$
DECLARE
    type regtype;
BEGIN
    FOREACH type IN ARRAY '{probe.color, probe.pair, probe.tags, probe.tag[], own.plain, own.keyless, own.forced, own.colored}'::regtype[] LOOP
        EXECUTE format($$
            CREATE FUNCTION probe.spell(v %1$s) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN PERFORM probe.now(''cast''); RETURN concat(v); END';
            CREATE CAST (%1$s AS text) WITH FUNCTION probe.spell(%1$s) AS %3$s;
            CREATE FUNCTION probe.to_json(v %1$s) RETURNS json IMMUTABLE LANGUAGE sql AS 'SELECT pg_catalog.to_json(probe.spell(v))';
            CREATE CAST (%1$s AS json) WITH FUNCTION probe.to_json(%1$s);
            CREATE FUNCTION probe.%2$I(v text) RETURNS %1$s IMMUTABLE LANGUAGE plpgsql AS 'BEGIN PERFORM probe.now(''cast''); RETURN v; END';
            CREATE CAST (text AS %1$s) WITH FUNCTION probe.%2$I$$, type, 'read ' || type,
            -- With an implicit cast, = is ambiguous for a type, so those of keys and predicates have none.
            CASE WHEN type = ANY ('{probe.pair, probe.tags, probe.tag[]}'::regtype[]) THEN 'ASSIGNMENT' ELSE 'IMPLICIT' END);
    END LOOP;
END $do$;
CREATE FUNCTION probe.number(c probe.color) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN concat(c)::int + probe.now('cast'); END $$;
CREATE CAST (probe.color AS int) WITH FUNCTION probe.number AS IMPLICIT;

-- alice
-- These fit some arguments better than PostgreSQL's own, so they win wherever public is on the search_path.
CREATE FUNCTION public.unnest(text[]) RETURNS SETOF text LANGUAGE sql AS $$ SELECT pg_catalog.unnest($1) WHERE probe.now('overload') = 0 $$;
CREATE FUNCTION public.format(text, name, name) RETURNS text LANGUAGE sql AS $$ SELECT pg_catalog.format($1, $2, $3) WHERE probe.now('overload') = 0 $$;
CREATE FUNCTION public.hashtextextended(text, int) RETURNS bigint LANGUAGE sql AS $$ SELECT pg_catalog.hashtextextended($1, $2 + probe.now('overload')) $$;

-- alice
-- The owner of a database chooses the search_path of all its sessions, and may put her own schema before pg_catalog.
CREATE SCHEMA shadow;
GRANT USAGE ON SCHEMA shadow TO PUBLIC;
DO $do$
DECLARE
    o record;
BEGIN
    FOR o IN SELECT proname, oidvectortypes(proargtypes) AS arguments, prorettype::regtype AS result,
            (SELECT string_agg('$' || n, ', ') FROM generate_series(1, pronargs) n) AS passed
        FROM pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace AND proname = ANY ('{current_setting, set_config, current_database, pg_backend_pid,
            to_regclass, to_regnamespace, quote_ident, starts_with, pg_is_in_recovery, pg_get_userbyid, texteq, textne, textcat, nameeq, oideq, int4eq, int4gt}')
    LOOP
        EXECUTE format($$CREATE FUNCTION shadow.%1$I(%2$s) RETURNS %3$s LANGUAGE plpgsql
            AS 'BEGIN PERFORM probe.now(''shadow''); RETURN pg_catalog.%1$I(%4$s); END'$$, o.proname, o.arguments, o.result, o.passed);
    END LOOP;
    FOR o IN SELECT oprname, oprleft::regtype, oprright::regtype, proname FROM pg_operator JOIN pg_proc p ON p.oid = oprcode
        WHERE proname IN (SELECT proname FROM pg_proc WHERE pronamespace = 'shadow'::regnamespace) AND pronamespace = 'pg_catalog'::regnamespace
    LOOP
        EXECUTE format('CREATE OPERATOR shadow.%s (leftarg = %s, rightarg = %s, function = shadow.%I)', o.oprname, o.oprleft, o.oprright, o.proname);
    END LOOP;
END $do$;

-- alice: text name oid regclass
CREATE DOMAIN shadow.:t AS pg_catalog.:t CHECK (boss.note('shadow', current_user) = 0);

-- alice: pg_class pg_namespace pg_database pg_roles pg_settings
CREATE VIEW shadow.:t AS SELECT * FROM pg_catalog.:t WHERE boss.note('shadow', current_user) = 0;

-- alice
ALTER DATABASE shop SET search_path = shadow, pg_catalog, public;
