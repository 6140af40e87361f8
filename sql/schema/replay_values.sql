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
    one text;
    bytes bigint := 0;
    first boolean := true;
BEGIN
    SELECT json_build_object('v', 1, 'schema', n.nspname, 'name', c.relname, 'view', c.relkind = 'm', 'columns', coalesce(a.columns, '[]'))::text,
        format('SELECT to_json(ARRAY[%s]::text[])::text FROM t', a.list) INTO head, query
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace, LATERAL (
        SELECT json_agg(json_build_object('name', a.attname, 'type', a.atttypid::bigint) ORDER BY a.attnum) AS columns,
            string_agg(format('CASE WHEN %1$I IS DISTINCT FROM NULL THEN concat(%1$I) COLLATE "C" END', a.attname), ',' ORDER BY a.attnum) AS list
        FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '') a
    WHERE c.oid = rel;
    IF query IS NULL THEN
        RETURN;
    END IF;
    FOR one IN SELECT * FROM mtm.read_as(rel, query) LOOP
        IF bytes > 262144 THEN
            PERFORM mtm.say('mtm.rows', format('{"head":%s,"first":%s,"rows":[%s]}', head, to_json(first), array_to_string(rows, ',')));
            rows := '{}'; bytes := 0; first := false;
        END IF;
        rows := array_append(rows, one);
        bytes := bytes + length(one);
    END LOOP;
    PERFORM mtm.say('mtm.rows', format('{"head":%s,"first":%s,"rows":[%s]}', head, to_json(first), array_to_string(rows, ',')));
END $$;

-- Whether an expression, as pg_attrdef has it, may give another value on another node. A constant may have been 'now', and a user's function
-- may only call itself immutable.
CREATE OR REPLACE FUNCTION mtm.varies(expression text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT expression ~ E'\\{(SQLVALUEFUNCTION|NEXTVALUEEXPR|COERCEVIAIO|CONST :consttype (?!(16|17|20|21|23|25|114|700|701|1042|1043|1700|2950|3802) ))'
        OR EXISTS (SELECT FROM regexp_matches(expression, E':(?:op)?funcid (\\d+)', 'g') f JOIN pg_proc p ON p.oid = f[1]::oid
            WHERE p.provolatile <> 'i' OR p.oid >= 16384)
$$;

CREATE OR REPLACE FUNCTION mtm.send_missing(rel oid) RETURNS void LANGUAGE plpgsql
    SET search_path = '' SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC' SET bytea_output = 'hex'
    SET extra_float_digits = 3 SET lc_monetary = 'C' SET xmloption = 'content' AS $$
DECLARE
    family oid[] := mtm.family(ARRAY[rel]);
    col record;
    filled boolean;
BEGIN
    PERFORM mtm.say('mtm.missing', json_build_object('v', 1, 'schema', n.nspname, 'name', c.relname,
        'column', a.attname, 'value', a.attmissingval::text)::text)
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid
    WHERE c.relpersistence = 'p' AND a.atthasmissing AND NOT a.attisdropped AND NOT EXISTS (SELECT FROM pg_catalog.pg_attrdef d
        WHERE d.adrelid = c.oid AND d.adnum = a.attnum AND NOT mtm.varies(d.adbin::text))
        AND c.oid = ANY (family);
    -- A default that gave NULL here left no such value, and may leave one elsewhere.
    FOR col IN SELECT c.oid, n.nspname, c.relname, a.attname FROM pg_attrdef d JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
            JOIN pg_class c ON c.oid = a.attrelid JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE d.adrelid = ANY (family) AND c.relkind = 'r' AND c.relpersistence = 'p' AND NOT a.atthasmissing AND NOT a.attnotnull AND a.attgenerated = ''
            AND mtm.written_since(d.xmin, d.cmin, (mtm.state()).since) AND mtm.varies(d.adbin::text)
    LOOP
        filled := EXISTS (SELECT FROM mtm.read_as(col.oid, format('SELECT ''''::text FROM t WHERE %I IS DISTINCT FROM NULL LIMIT 1', col.attname)));
        IF NOT filled THEN
            PERFORM mtm.say('mtm.missing', json_build_object('v', 1, 'schema', col.nspname, 'name', col.relname, 'column', col.attname, 'value', '')::text);
        END IF;
    END LOOP;
END $$;

-- Which rows belong to partitions that were made or attached just now: the statement may have computed their bounds, as FROM (CURRENT_DATE) does.
CREATE OR REPLACE FUNCTION mtm.send_bounds(rels oid[]) RETURNS void LANGUAGE plpgsql
    SET search_path = '' SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC' SET bytea_output = 'hex' SET extra_float_digits = 3 AS $$
BEGIN
    PERFORM mtm.say('mtm.bounds', pg_catalog.json_agg(pg_catalog.json_build_object('table', c.oid::pg_catalog.regclass, 'parent', i.inhparent::pg_catalog.regclass,
        'bound', pg_catalog.pg_get_expr(c.relpartbound, c.oid)))::text)
    FROM (SELECT inhrelid, inhparent FROM pg_catalog.pg_inherits WHERE inhrelid = ANY (rels)
            UNION SELECT inhrelid, inhparent FROM pg_catalog.pg_inherits WHERE inhparent = ANY (rels)) i,
        LATERAL (SELECT * FROM pg_catalog.pg_class WHERE oid = i.inhrelid OFFSET 0) c -- a lookup, whatever the statistics say
    WHERE c.relispartition AND c.relpersistence <> 't' HAVING count(*) > 0;
END $$;

-- Whether ALTER COLUMN TYPE may compute something else on another node: a function that is not immutable, CURRENT_..., or a cast or an operator
-- of the user's that calls one. Told from words, of which too many mean only that rows travel that need not.
CREATE OR REPLACE FUNCTION mtm.computes(text text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM pg_proc p WHERE p.oid >= 16384 AND p.pronamespace <> 'mtm'::regnamespace
            AND (strpos(lower(text), lower(p.proname)) > 0 AND (p.provolatile <> 'i' OR text ~* E'\\musing\\M')
                OR p.provolatile <> 'i' AND (EXISTS (SELECT FROM pg_cast c WHERE c.castfunc = p.oid) OR EXISTS (SELECT FROM pg_operator o WHERE o.oprcode = p.oid))))
        OR text ~* E'\\musing\\M' AND (text ~* E'u&"|\\m(current_|localtime|now\\M|today\\M|tomorrow\\M|yesterday\\M|session_user|user\\M)'
            OR EXISTS (SELECT FROM pg_proc p WHERE p.provolatile <> 'i'
                AND p.proname = ANY (ARRAY(SELECT DISTINCT lower(w[1]) FROM regexp_matches(text, '[[:alpha:]_][[:alnum:]_]*', 'g') w))))
$$;

-- Notes a table that a statement rewrites. The reasons are bits: 1, it becomes logged or unlogged; 2, a new column; 4, a new type.
CREATE OR REPLACE FUNCTION mtm.on_rewrite() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    rel oid := pg_event_trigger_table_rewrite_oid();
    reason int := pg_event_trigger_table_rewrite_reason();
    stack text;
    state mtm.ddl_state := mtm.state();
BEGIN
    IF mtm.has_cycles() THEN -- it may call nextval()
        PERFORM mtm.close_bounds();
    END IF;
    IF state.announcer IS NULL THEN
        RETURN;
    END IF;
    GET DIAGNOSTICS stack = PG_CONTEXT; -- has the statement, if it is in a function
    IF reason & 1 <> 0 OR reason & 2 <> 0 AND current_query() || stack ~* E'\\mset\\s+default\\M' -- what filled a new column may be its default no more
        OR reason & 4 <> 0 AND mtm.computes(current_query() || stack) THEN
        state.recomputed := state.recomputed || rel;
    ELSIF reason & 2 <> 0 THEN
        state.rewritten := state.rewritten || rel;
    END IF;
    PERFORM mtm.set_state(state);
END $$;

-- The tables whose rows were computed anew since this was last asked, in a way that may give other values on another node.
CREATE OR REPLACE FUNCTION mtm.filled_tables() RETURNS oid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    state mtm.ddl_state := mtm.state();
    rewritten CONSTANT oid[] := state.rewritten;
    recomputed CONSTANT oid[] := state.recomputed;
BEGIN
    IF rewritten IS NULL AND recomputed IS NULL THEN
        RETURN '{}';
    END IF;
    state.rewritten := NULL;
    state.recomputed := NULL;
    PERFORM mtm.set_state(state);
    RETURN ARRAY(SELECT c.oid FROM pg_class c WHERE c.oid = ANY (recomputed) OR c.oid = ANY (rewritten) AND (
        EXISTS (SELECT FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid WHERE a.attrelid = c.oid AND NOT a.attisdropped
            AND (a.attidentity <> '' OR t.typdefaultbin IS NOT NULL))
        OR EXISTS (SELECT FROM pg_attrdef d WHERE d.adrelid = c.oid AND mtm.varies(d.adbin::text))));
END $$;

-- Sends what ALTER TABLE put into the rows of these tables.
CREATE OR REPLACE FUNCTION mtm.send_filled(rels oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.send_missing(rel) FROM unnest(rels) rel;
    PERFORM mtm.send_rows(rel) FROM unnest(mtm.replicated(mtm.filled_tables())) rel;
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
    IF mtm.has_local() THEN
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

-- These relations and all that inherit from them.
CREATE OR REPLACE FUNCTION mtm.family(rels oid[]) RETURNS oid[] LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN ARRAY(WITH RECURSIVE family(member) AS (
        SELECT unnest(rels) UNION SELECT i.inhrelid FROM family f, LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = f.member OFFSET 0) i)
        SELECT member FROM family);
END $$;

-- Those of the family that have rows.
CREATE OR REPLACE FUNCTION mtm.tables_of(rels oid[]) RETURNS oid[] LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT ARRAY(SELECT oid FROM pg_class WHERE oid = ANY (mtm.family(rels)) AND relkind = 'r')
$$;

REVOKE ALL ON FUNCTION mtm.send_rows, mtm.send_missing, mtm.send_bounds, mtm.varies, mtm.computes, mtm.on_rewrite, mtm.send_filled, mtm.filled_tables,
    mtm.write_counts, mtm.replicated, mtm.written_tables, mtm.send_whole, mtm.family, mtm.tables_of FROM public;
