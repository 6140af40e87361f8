-- What a worker calls around a DDL statement of another node, to compare its effect with the origin's report (replay.sql).

-- Begins to watch. Event triggers of users are off until the statement that this returns is run, even those that fire always: what they did at
-- the origin comes with the transaction.
-- runs_code: mtm.replay_wrote will be asked.
DROP FUNCTION IF EXISTS mtm.begin_replay();
CREATE OR REPLACE FUNCTION mtm.begin_replay(runs_code boolean DEFAULT true) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    restore text;
BEGIN
    PERFORM set_config('track_counts', 'on', true), set_config('mtm.ddl_replay', 'on', true), set_config('mtm.ddl_touched', '', true), set_config('mtm.ddl_effects', '', true);
    PERFORM set_config('mtm.ddl_writes', CASE WHEN runs_code THEN mtm.write_counts()::text ELSE '' END, true);
    SELECT string_agg(format('UPDATE pg_catalog.pg_event_trigger SET evtenabled = %L WHERE oid = %s;', evtenabled, oid), '') INTO restore
    FROM pg_event_trigger WHERE evtenabled IN ('A', 'R') AND evtname !~ '^[!~]mtm_';
    IF restore IS NOT NULL THEN
        UPDATE pg_event_trigger SET evtenabled = 'D' WHERE evtenabled IN ('A', 'R') AND evtname !~ '^[!~]mtm_';
    END IF;
    RETURN coalesce(restore, '');
END $$;

-- The replicated tables that the statement has written to here.
CREATE OR REPLACE FUNCTION mtm.replay_wrote() RETURNS SETOF json LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    written oid[] := mtm.written_tables(false);
BEGIN
    RETURN QUERY SELECT json_build_object('schema', n.nspname, 'name', c.relname)
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = ANY (written);
END $$;

-- Takes for valid the constraints that the origin has validated. pg_class is touched so that sessions look again.
CREATE OR REPLACE FUNCTION mtm.take_for_valid(report jsonb) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    k record;
BEGIN
    FOR k IN UPDATE pg_constraint c SET convalidated = true FROM jsonb_to_recordset(report -> 'validated') x ("table" text, domain text, name text)
        WHERE c.conrelid = coalesce(to_regclass(x."table"), 0) AND c.contypid = coalesce(to_regtype(x.domain), 0) AND c.conname = x.name
            AND c.contype = 'c' AND NOT c.convalidated RETURNING c.conrelid
    LOOP
        UPDATE pg_class SET relname = relname WHERE oid = k.conrelid;
    END LOOP;
END $$;

-- The dates and times in a printed definition, which all versions spell alike.
CREATE OR REPLACE FUNCTION mtm.moments(printed text) RETURNS text[] LANGUAGE sql IMMUTABLE AS $$
    SELECT ARRAY(SELECT m[1] FROM regexp_matches(printed, E'''([^'']*\\d)''::(?:date|time)', 'g') m)
$$;

-- Ends the watch, and tells each way in which the statement's effect here differs from the report.
CREATE OR REPLACE FUNCTION mtm.end_replay(report jsonb) RETURNS SETOF text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET quote_all_identifiers = off AS $$
DECLARE
    same_version boolean := (report ->> 'major')::int = current_setting('server_version_num')::int / 10000;
    scripted boolean := report ->> 'tag' ~ 'EXTENSION'; -- each version has scripts of its own
    -- Statements printed from a table make its indexes in another way than LIKE does.
    same_events boolean := same_version AND NOT (report ->> 'tag' = 'CREATE TABLE' AND report ->> 'instead' IS NOT NULL);
BEGIN
    PERFORM set_config('mtm.ddl_replay', '', true);
    -- Uses a command id. ALTER DOMAIN leaves invalidations pending until then, and no subtransaction could change a catalog.
    PERFORM FROM mtm.said WHERE false FOR UPDATE;
    RETURN QUERY WITH there AS (SELECT DISTINCT x.what FROM jsonb_to_recordset(report -> 'effects') x (what text, alike boolean)
                WHERE same_events OR x.alike AND (NOT scripted OR x.what ~ '^[a-z]+ extension ')),
            here AS (SELECT DISTINCT x.what FROM jsonb_to_recordset(mtm.listed('mtm.ddl_effects')) x (what text, alike boolean)
                WHERE same_events OR x.alike AND (NOT scripted OR x.what ~ '^[a-z]+ extension '))
        SELECT format('it %s %s', coalesce(there.what, here.what), CASE WHEN here.what IS NULL THEN 'at the origin only' ELSE 'here only' END)
        FROM there FULL JOIN here ON here.what = there.what WHERE here.what IS NULL OR there.what IS NULL;
    RETURN QUERY WITH there AS (
            SELECT * FROM jsonb_to_recordset(report -> 'parts') x (class regclass, name text, part text, shape text, printed text, alike boolean)
            WHERE x.alike OR same_version
        ), here AS MATERIALIZED (
            SELECT o.class, o.name, d.* FROM (SELECT DISTINCT class, name FROM there) o, mtm.describe(o.class, mtm.find_object(o.class, o.name), NULL) d
        )
        SELECT format('%s of %s is "%s" at the origin and %s here', there.part, there.name, left(concat_ws(' ', there.shape, nullif(there.printed, '')), 500),
            CASE WHEN here.part IS NULL THEN 'missing' ELSE '"' || left(concat_ws(' ', here.shape, nullif(here.printed, '')), 500) || '"' END)
        FROM there LEFT JOIN here ON (here.class, here.name, here.part) = (there.class, there.name, there.part)
        WHERE here.shape IS DISTINCT FROM there.shape
            OR here.printed IS DISTINCT FROM there.printed AND (same_version OR mtm.moments(here.printed) <> mtm.moments(there.printed));
END $$;

REVOKE ALL ON FUNCTION mtm.begin_replay, mtm.replay_wrote, mtm.take_for_valid, mtm.moments, mtm.end_replay FROM public;
