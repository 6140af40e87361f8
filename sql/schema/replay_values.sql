-- The values that a DDL statement computed where it ran, which take the place of what the other nodes compute.

-- What a statement computed here is sent along, for random(), now() and nextval() would give other values elsewhere, and a query might
-- see other rows: the rows of a materialized view, or of a table that a volatile default filled; what an added column holds in rows
-- that were there before. Values are spelled as the workers that apply them read them.
CREATE OR REPLACE FUNCTION mtm.send_rows(rel oid) RETURNS void LANGUAGE plpgsql
    SET search_path = '' SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC' SET bytea_output = 'hex'
    SET extra_float_digits = 3 SET lc_monetary = 'C' SET xmloption = 'content' AS $$
DECLARE
    head text;
    query text;
    rows text[];
    generated text[]; -- apart from the rows
    one text;
    bytes bigint := 0;
    first boolean := true;
BEGIN
    SELECT json_build_object('v', 1, 'schema', n.nspname, 'name', c.relname, 'view', c.relkind = 'm', 'columns', coalesce(a.columns, '[]'), 'generated', a.stored,
            'settings', (SELECT json_object_agg(s, current_setting(s, true)) FROM unnest(mtm.derived_with(rel)) s WHERE s ~ '[.]|lc_time|lc_numeric|search_config|xmlbinary'))::text,
        format('SELECT concat(to_json(ARRAY[%s]::text[]), chr(10), to_json(ARRAY[%s]::text[])) FROM t', a.list, a.stored_list) INTO head, query
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace, LATERAL (
        SELECT json_agg(col) FILTER (WHERE plain) AS columns, string_agg(value, ',') FILTER (WHERE plain) AS list,
            json_agg(col) FILTER (WHERE NOT plain) AS stored, string_agg(value, ',') FILTER (WHERE NOT plain) AS stored_list
        FROM (SELECT attgenerated = '', json_build_object('name', attname, 'type', atttypid::bigint),
                format('CASE WHEN %1$I IS DISTINCT FROM NULL THEN %2$s(%1$I) COLLATE "C" END', attname, CASE WHEN mtm.is_lossy(atttypid) THEN 'mtm.exact_text' ELSE 'concat' END)
            FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
                AND (attgenerated = '' OR attgenerated = 's' AND mtm.derived_with(rel) IS NOT NULL) ORDER BY attnum) x (plain, col, value)) a
    WHERE c.oid = rel;
    IF query IS NULL THEN
        RETURN;
    END IF;
    FOR one IN SELECT * FROM mtm.read_as(rel, query) UNION ALL SELECT NULL LOOP
        IF bytes > 262144 OR one IS NULL THEN
            PERFORM mtm.say('mtm.rows', format('{"head":%s,"first":%s,"rows":[%s],"generated":[%s]}', head, to_json(first), array_to_string(rows, ','), array_to_string(generated, ',')));
            rows := '{}'; generated := '{}'; bytes := 0; first := false;
        END IF;
        rows := array_append(rows, split_part(one, E'\n', 1));
        generated := array_append(generated, nullif(split_part(one, E'\n', 2), '[]'));
        bytes := bytes + length(one);
    END LOOP;
END $$;

-- Whether an expression, as a catalog has its tree, may give another value on another node. A constant may have been 'now', and a user's function
-- may only call itself immutable.
CREATE OR REPLACE FUNCTION mtm.varies(expression text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT expression ~ E'\\{(SQLVALUEFUNCTION|NEXTVALUEEXPR|COERCEVIAIO|CONST :consttype (?!(16|17|20|21|23|25|114|700|701|1042|1043|1700|2950|3802) ))'
        OR EXISTS (SELECT FROM regexp_matches(expression, E':(?:op)?funcid (\\d+)', 'g') f JOIN pg_proc p ON p.oid = f[1]::oid
            WHERE p.provolatile <> 'i' OR p.oid >= 16384)
$$;

-- The relations whose columns change with those of rel: itself, the tables of that type, and what inherits from them.
CREATE OR REPLACE FUNCTION mtm.altered_with(rel oid, tag text) RETURNS SETOF oid LANGUAGE sql STABLE AS $$
    SELECT unnest(mtm.family(rel || ARRAY(SELECT oid FROM pg_class WHERE tag = 'ALTER TYPE' AND reloftype = (SELECT reltype FROM pg_class WHERE oid = rel))))
$$;

-- Notes how many columns the altered tables had. Being STABLE, it reads the catalogs as they were when the command began. That is exact
-- unless another transaction has changed them since.
CREATE OR REPLACE FUNCTION mtm.note_columns() RETURNS event_trigger
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF ((mtm.state()).announcer IS NOT NULL OR (mtm.state()).unreported) AND NOT mtm.is_light() THEN
        PERFORM mtm.append_setting('mtm.ddl_touched', string_agg(',' || jsonb_build_object('rel', rel, 'columns', c.relnatts, 'exact', mtm.is_own(c.xmax))::text, ''))
        FROM pg_event_trigger_ddl_commands() d, mtm.altered_with(d.objid, tg_tag) rel
            LEFT JOIN LATERAL (SELECT relnatts, xmax FROM pg_class WHERE oid = rel OFFSET 0) c ON true
        WHERE d.classid = 'pg_class'::regclass;
    END IF;
END $$;

-- What each added column holds in the rows that were there, whatever its default is by now. A default that gave NULL here left no such value,
-- and may leave one elsewhere. Unless the column is known to be new, its rows must show that.
CREATE OR REPLACE FUNCTION mtm.send_missing() RETURNS void LANGUAGE plpgsql
    SET search_path = '' SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC' SET bytea_output = 'hex'
    SET extra_float_digits = 3 SET lc_monetary = 'C' SET xmloption = 'content' AS $$
DECLARE
    col record;
BEGIN
    FOR col IN WITH noted AS (SELECT rel, min(coalesce(columns, 0)) AS columns, bool_and(exact) AS exact
            FROM jsonb_to_recordset(mtm.listed('mtm.ddl_touched')) x (rel oid, columns int, exact boolean) GROUP BY rel)
        SELECT c.oid, (SELECT nspname FROM pg_namespace WHERE oid = c.relnamespace), c.relname, a.attname, a.atttypid, a.attmissingval::text AS value, noted.exact
        FROM unnest(mtm.family(ARRAY(SELECT rel FROM noted))) member LEFT JOIN noted ON noted.rel = member,
            LATERAL (SELECT * FROM pg_class WHERE oid = member AND relkind = 'r' AND relpersistence = 'p' OFFSET 0) c,
            LATERAL (SELECT * FROM pg_attribute WHERE attrelid = member AND attnum > coalesce(noted.columns, 0) AND NOT attisdropped AND attgenerated = '' OFFSET 0) a
    LOOP
        IF col.value IS NULL AND col.exact IS NOT TRUE THEN
            CONTINUE WHEN EXISTS (SELECT FROM mtm.read_as(col.oid, format('SELECT ''''::text FROM t WHERE %I IS DISTINCT FROM NULL LIMIT 1', col.attname)));
        END IF;
        IF col.value IS NOT NULL AND mtm.is_lossy(col.atttypid) THEN
            col.value := mtm.exact_missing(col.oid, col.attname);
        END IF;
        PERFORM mtm.say('mtm.missing', json_build_object('v', 1, 'schema', col.nspname, 'name', col.relname, 'column', col.attname, 'type', col.atttypid::int8, 'value', coalesce(col.value, ''))::text);
    END LOOP;
END $$;

-- Which rows belong to partitions that were made or attached just now: the statement may have computed their bounds, as FROM (CURRENT_DATE) does.
CREATE OR REPLACE FUNCTION mtm.send_bounds(rels oid[]) RETURNS void LANGUAGE plpgsql
    SET search_path = '' SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC' SET bytea_output = 'hex'
    SET extra_float_digits = 3 SET lc_monetary = 'C' SET standard_conforming_strings = on AS $$
BEGIN
    PERFORM mtm.say('mtm.bounds', pg_catalog.json_agg(pg_catalog.json_build_object('table', c.oid::pg_catalog.regclass, 'parent', i.inhparent::pg_catalog.regclass,
        'bound', pg_catalog.pg_get_expr(c.relpartbound, c.oid)))::text)
    FROM (SELECT inhrelid, inhparent FROM pg_catalog.pg_inherits WHERE (inhrelid = ANY (rels) OR inhparent = ANY (rels))
            AND mtm.written_since(xmin, cmin, (mtm.state()).since)) i,
        LATERAL (SELECT * FROM pg_catalog.pg_class WHERE oid = i.inhrelid OFFSET 0) c -- a lookup, whatever the statistics say
    WHERE c.relpartbound IS NOT NULL AND c.relpersistence <> 't' HAVING count(*) > 0;
END $$;

-- Whether a rewrite is known to give the same rows on all nodes: it adds no column but generated ones that no setting changes, and a new type is a cast of PostgreSQL's
-- own that reads no catalog and no clock. before has the former types of the columns that the command has changed, by their numbers.
CREATE OR REPLACE FUNCTION mtm.rewrites_alike(rel oid, retypes boolean, before jsonb) RETURNS boolean LANGUAGE sql VOLATILE AS $$
    SELECT (NOT retypes OR mtm.has_clause('casts')) AND NOT EXISTS (SELECT FROM pg_attribute a, CAST(before ->> a.attnum::text AS oid) was
        WHERE a.attrelid = rel AND a.attnum > 0 AND NOT a.attisdropped AND (a.attgenerated = '' OR mtm.derived_with(rel) IS NOT NULL) AND mtm.written_since(a.xmin, a.cmin, (mtm.state()).since)
            AND (was = a.atttypid AND a.attgenerated = '' AND (was < 16384 OR NOT retypes)
                OR a.attgenerated = '' AND NOT EXISTS (SELECT FROM pg_cast WHERE (castsource, casttarget) = (was, a.atttypid) AND oid >= 16384)
                AND (ARRAY[was, a.atttypid]::regtype[] <@ '{bool,int2,int4,int8,float4,float8,numeric,text,varchar,bpchar,bytea,uuid,json,jsonb}'
                    OR ARRAY[was, a.atttypid]::regtype[] <@ '{date,timestamp,timestamptz}')) IS NOT TRUE)
$$;

-- Notes a table whose rewritten rows must be sent. It is STABLE as mtm.note_columns is. The reasons are bits: 1, it becomes logged or
-- unlogged; 4, a new type. In a script or a function that the statement runs, an earlier command may have added a column.
CREATE OR REPLACE FUNCTION mtm.on_rewrite() RETURNS event_trigger
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    rel oid := pg_event_trigger_table_rewrite_oid();
    reason int := pg_event_trigger_table_rewrite_reason();
    state CONSTANT mtm.ddl_state := mtm.state();
BEGIN
    PERFORM mtm.settle_shown(); -- it may call nextval()
    IF state.announcer IS NOT NULL AND (reason & 1 <> 0 OR state.depth <> 1 OR NOT mtm.rewrites_alike(rel, reason & 4 <> 0,
        (SELECT jsonb_object_agg(attnum, atttypid) FROM pg_attribute WHERE attrelid = rel AND mtm.is_own(xmax)))) THEN
        PERFORM mtm.change_state(jsonb_build_object('recomputed', state.recomputed || rel));
    END IF;
END $$;

-- The replicated tables that this transaction writes to, each with a count that moves when it does. Without statistics it always moves.
CREATE OR REPLACE FUNCTION mtm.write_counts() RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT coalesce(jsonb_object_agg(l.relation, CASE WHEN current_setting('track_counts')::boolean THEN
            pg_stat_get_xact_tuples_inserted(l.relation) + pg_stat_get_xact_tuples_updated(l.relation) + pg_stat_get_xact_tuples_deleted(l.relation)
            ELSE extract(epoch FROM clock_timestamp()) END), '{}')
        FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND l.relation >= 16384
            AND pg_relation_is_publishable(l.relation) AND NOT starts_with(l.relation::regclass::text, 'mtm.'));
END $$;

-- Those of these relations whose rows are the same on all nodes.
CREATE OR REPLACE FUNCTION mtm.replicated(rels oid[]) RETURNS oid[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF coalesce(cardinality(rels), 0) = 0 THEN
        RETURN '{}';
    END IF;
    rels := ARRAY(SELECT oid FROM pg_class WHERE oid = ANY (rels) AND relkind = 'r' AND relpersistence = 'p' ORDER BY oid);
    IF mtm.has_rows('mtm.local_tables') THEN
        rels := ARRAY(SELECT r FROM unnest(rels) r WHERE r NOT IN (SELECT relid::oid FROM mtm.local_tables));
    END IF;
    RETURN rels;
END $$;

-- The replicated tables that were written to since mtm.write_counts gave mtm.ddl_writes. The count of one that was not locked then may
-- be left over from earlier transactions. So the origin sends all such tables (if_locked), and another node has no doubt to resolve.
CREATE OR REPLACE FUNCTION mtm.written_tables(if_locked boolean) RETURNS oid[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    before jsonb := nullif(current_setting('mtm.ddl_writes', true), '');
BEGIN
    RETURN mtm.replicated(ARRAY(SELECT key::oid FROM jsonb_each(mtm.write_counts())
        WHERE value <> coalesce(before -> key, '0') OR if_locked AND NOT before ? key));
END $$;

-- Sends all rows of tables that a statement wrote to through a function or a script: the other nodes run that too, with results of their
-- own. Writers are kept out until the commit, so the rows are those that all nodes have then.
CREATE OR REPLACE FUNCTION mtm.send_whole(rels oid[]) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    rel regclass;
BEGIN
    FOREACH rel IN ARRAY rels LOOP
        IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
            AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = rel AND attname = 'ctid' AND mtm.written_since(xmin, cmin, 0)) THEN
            RAISE EXCEPTION 'DDL that writes to table % needs isolation level READ COMMITTED', rel USING ERRCODE = 'feature_not_supported',
                DETAIL = 'The other nodes get the table as it is after the statement, and this transaction''s snapshot may lack rows.',
                HINT = 'Run the statement in a READ COMMITTED transaction.';
        END IF;
        EXECUTE format('LOCK TABLE ONLY %s IN SHARE ROW EXCLUSIVE MODE', rel);
        PERFORM mtm.send_rows(rel);
    END LOOP;
END $$;

-- Those of mtm.family that have rows.
CREATE OR REPLACE FUNCTION mtm.tables_of(rels oid[]) RETURNS oid[] LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT ARRAY(SELECT oid FROM pg_class WHERE oid = ANY (mtm.family(rels)) AND relkind = 'r')
$$;
