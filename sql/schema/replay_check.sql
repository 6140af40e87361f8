-- What a worker calls around a DDL statement of another node, to compare its effect with the origin's report (replay.sql).

-- Begins to watch. Event triggers of users are off until the statement that this returns is run, even those that fire always: what they did at
-- the origin comes with the transaction.
-- runs_code: mtm.replay_wrote will be asked.
CREATE OR REPLACE FUNCTION mtm.begin_replay(runs_code boolean DEFAULT true) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    restore text;
    done text;
BEGIN
    done := set_config('track_counts', 'on', true) || set_config('mtm.ddl_replay', 'on', true) || set_config('mtm.ddl_touched', '', true) || set_config('mtm.ddl_effects', '', true);
    done := set_config('mtm.ddl_writes', CASE WHEN runs_code THEN mtm.write_counts()::text ELSE '' END, true);
    SELECT string_agg(format('UPDATE pg_catalog.pg_event_trigger SET evtenabled = %L WHERE oid = %s;', evtenabled, oid), '') INTO restore
    FROM pg_event_trigger WHERE evtenabled IN ('A', 'R') AND left(evtname, 5) NOT IN ('!mtm_', '~mtm_');
    IF restore IS NOT NULL THEN
        UPDATE pg_event_trigger SET evtenabled = 'D' WHERE evtenabled IN ('A', 'R') AND left(evtname, 5) NOT IN ('!mtm_', '~mtm_');
    END IF;
    RETURN coalesce(restore, '');
END $$;

-- The replicated tables that the statement has written to here.
CREATE OR REPLACE FUNCTION mtm.replay_wrote() RETURNS SETOF json LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    written oid[] := mtm.written_tables(false);
BEGIN
    RETURN QUERY SELECT json_build_object('schema', n.nspname, 'name', c.relname)
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = ANY (written);
END $$;

-- Takes for valid the constraints that the origin has validated. pg_class is touched so that sessions look again.
CREATE OR REPLACE FUNCTION mtm.take_for_valid(report jsonb) RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH valid AS (UPDATE pg_constraint c SET convalidated = true FROM jsonb_to_recordset(report -> 'validated') x ("table" text, domain text, name text)
        WHERE c.conrelid = coalesce(to_regclass(x."table"), 0) AND c.contypid = coalesce(to_regtype(x.domain), 0) AND c.conname = x.name
            AND c.contype = 'c' AND NOT c.convalidated RETURNING c.conrelid)
    UPDATE pg_class SET relname = relname WHERE oid = ANY (ARRAY(TABLE valid))
$$;

-- Gives the origin's names to the sequences and indexes that PostgreSQL has named itself. It avoids names that open transactions have taken,
-- and those differ between nodes. If such a transaction still has the name, this waits for it, and the conflict is settled like any other.
-- made is that part of the report. Nothing is renamed unless the two lists differ only in the numbers that PostgreSQL appends.
CREATE OR REPLACE FUNCTION mtm.follow_names(made jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    label constant text := '_(seq|pkey|key|excl|idx)[0-9]*$';
    pairs jsonb;
    p record;
    effects text := current_setting('mtm.ddl_effects');
    renamed text := '';
BEGIN
    IF NOT EXISTS (SELECT FROM jsonb_to_recordset(made) x (schema name, name name) WHERE to_regclass(format('%I.%I', x.schema, x.name)) IS NULL) THEN
        RETURN; -- each name is here, or cannot be had
    END IF;
    SELECT jsonb_agg(jsonb_build_object('relid', here.relid, 'schema', here.schema, 'here', here.name, 'there', there.name, 'kind', here.kind))
        FILTER (WHERE here.name <> there.name) INTO pairs
    FROM mtm.made_relations(mtm.listed('mtm.ddl_touched')) WITH ORDINALITY here (relid, schema, name, kind, n)
        FULL JOIN ROWS FROM (jsonb_to_recordset(made) AS (schema name, name name, kind "char")) WITH ORDINALITY there (schema, name, kind, n) USING (n)
    HAVING bool_and(((here.schema, here.kind) = (there.schema, there.kind)
            AND (here.name = there.name OR substring(here.name, label) = substring(there.name, label))) IS TRUE)
        AND NOT array_agg(here.name) @> array_agg(there.name);
    IF pairs IS NULL THEN
        RETURN;
    END IF;
    FOR step IN 1..2 LOOP -- first to a free name, since one of them may get the name of another
        FOR p IN SELECT x.*, CASE step WHEN 1 THEN '_mtm_rename_' || x.relid ELSE x.there END AS name, CASE x.kind WHEN 'S' THEN 'sequence' ELSE 'index' END AS type
            FROM jsonb_to_recordset(pairs) x (relid oid, schema text, here text, there text, kind text)
        LOOP
            UPDATE pg_class SET relname = p.name WHERE oid = p.relid;
            UPDATE pg_constraint SET conname = p.name WHERE conrelid = (SELECT indrelid FROM pg_index WHERE indexrelid = p.relid)
                AND conindid = p.relid AND contype IN ('p', 'u', 'x');
            IF strpos(effects, mtm.effect('created', p.type, format('%I.%I', p.schema, p.here))) > 0 THEN
                effects := replace(effects, mtm.effect('created', p.type, format('%I.%I', p.schema, p.here)), '');
                renamed := renamed || mtm.effect('created', p.type, format('%I.%I', p.schema, p.there));
            END IF;
        END LOOP;
    END LOOP;
    PERFORM set_config('mtm.ddl_effects', effects || renamed, true);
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
    done text;
BEGIN
    done := set_config('mtm.ddl_replay', '', true);
    -- Uses a command id. ALTER DOMAIN leaves invalidations pending until then, and no subtransaction could change a catalog.
    PERFORM FROM mtm.said WHERE false FOR UPDATE;
    IF report ->> 'made' IS NOT NULL THEN
        done := mtm.follow_names(report -> 'made');
    END IF;
    IF report -> 'effects' IS DISTINCT FROM mtm.listed('mtm.ddl_effects') THEN
        RETURN QUERY WITH there AS (SELECT DISTINCT x.what FROM jsonb_to_recordset(report -> 'effects') x (what text, alike boolean)
                    WHERE same_events OR x.alike AND (NOT scripted OR x.what ~ '^[a-z]+ extension ')),
                here AS (SELECT DISTINCT x.what FROM jsonb_to_recordset(mtm.listed('mtm.ddl_effects')) x (what text, alike boolean)
                    WHERE same_events OR x.alike AND (NOT scripted OR x.what ~ '^[a-z]+ extension '))
            SELECT format('it %s %s', coalesce(there.what, here.what), CASE WHEN here.what IS NULL THEN 'at the origin only' ELSE 'here only' END)
            FROM there FULL JOIN here ON here.what = there.what WHERE here.what IS NULL OR there.what IS NULL;
    END IF;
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
