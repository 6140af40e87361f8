-- How mtm reads a table that an ordinary role may control (rights.sql). Parsing runs code too: the input of a constant checks its domain.
-- So these routines parse only their own text and quoted names. A caller's query is parsed by the role that controls the table.

-- Whether a schema belongs to an ordinary role that is not a table's owner.
CREATE OR REPLACE FUNCTION mtm.is_stranger(schema_owner oid, table_owner oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_authid WHERE NOT rolsuper AND oid <> table_owner AND oid = CASE schema_owner WHEN 'pg_database_owner'::regrole
        THEN (SELECT datdba FROM pg_database WHERE datname = current_database()) ELSE schema_owner END);
END $$;

-- Keeps the name of a table for it until the transaction ends. The owner of its schema could else put a view with his own code there, between
-- the choice of a role and the query.
CREATE OR REPLACE FUNCTION mtm.pin_name(rel regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    pinned text;
BEGIN
    SELECT format('%I.%I', n.nspname, c.relname) INTO pinned FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.oid = rel AND c.relkind IN ('r', 'p') AND mtm.is_stranger(n.nspowner, c.relowner) FOR KEY SHARE OF n;
    IF FOUND THEN
        EXECUTE format('LOCK TABLE ONLY %s IN ACCESS SHARE MODE', pinned);
        IF to_regclass(pinned) IS DISTINCT FROM rel THEN
            RAISE EXCEPTION 'table % was replaced', pinned USING ERRCODE = 'serialization_failure';
        END IF;
    END IF;
END $$;

-- Keeps a relation's definition, and the names that PostgreSQL prints for it, until the transaction ends.
CREATE OR REPLACE FUNCTION mtm.pin_definition(rel regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    pinned CONSTANT text := rel;
BEGIN
    EXECUTE format('WITH unplanned AS (SELECT FROM ONLY %s) SELECT', pinned); -- LOCK takes no materialized view
    PERFORM FROM pg_namespace n
    WHERE n.oid = ANY (ARRAY(SELECT refobjid FROM mtm.parts_of(rel) u JOIN pg_depend ON (classid, objid) = (u.class, u.id) WHERE refclassid = 'pg_namespace'::regclass))
        AND mtm.is_stranger(n.nspowner, (SELECT relowner FROM pg_class WHERE oid = rel)) FOR KEY SHARE OF n;
    IF to_regclass(pinned) IS DISTINCT FROM rel THEN
        RAISE EXCEPTION 'table % was replaced', pinned USING ERRCODE = 'serialization_failure';
    END IF;
END $$;

-- Whether a plan for a table evaluates expressions: those of its indexes and statistics.
CREATE OR REPLACE FUNCTION mtm.plans_expressions(rel oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_index WHERE indrelid = rel AND (indexprs IS NOT NULL OR indpred IS NOT NULL))
        OR EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = rel AND stxexprs IS NOT NULL);
END $$;

-- Hides those expressions from the planner, for a transaction that may not use the table. The caller rolls it back.
CREATE OR REPLACE FUNCTION mtm.hide_expressions(rel oid) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE pg_index SET indisvalid = false WHERE indrelid = rel AND indisvalid AND (indexprs IS NOT NULL OR indpred IS NOT NULL);
    UPDATE pg_statistic_ext SET stxexprs = NULL WHERE stxrelid = rel AND stxexprs IS NOT NULL;
END $$;

-- A new name for a view, whose DDL fires no event trigger. The caller rolls it back.
CREATE OR REPLACE FUNCTION mtm.passing_view() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    PERFORM set_config('session_replication_role', 'replica', true);
    IF current_setting('event_triggers', true) IS NOT NULL THEN -- from PostgreSQL 17 on
        PERFORM set_config('event_triggers', 'off', true);
    ELSE -- behind the gateway, ours would take it for a client's DDL
        UPDATE pg_event_trigger SET evtenabled = 'D' WHERE evtenabled IN ('A', 'R') AND (evtname !~ '^[!~]mtm_' OR current_setting('mtm.gateway', true) = 'on');
    END IF;
    RETURN format('mtm.%I', concat('read ', gen_random_uuid()));
END $$;

-- Makes a view of all rows of a relation, with ctid and xmin if it has them, and grants role privileges on it. The caller rolls it back.
CREATE OR REPLACE FUNCTION mtm.lend_view(role oid, rel regclass, privileges text, OUT view text) LANGUAGE plpgsql AS $$
BEGIN
    view := mtm.passing_view();
    EXECUTE format('CREATE VIEW %1$s AS %2$s; GRANT %3$s ON %1$s TO %4$I', view, mtm.rows_for(0, rel), privileges, pg_get_userbyid(role));
END $$;

-- A query for those rows that role may run, if need be through such a view. With lock, it may lock them too, by a column that nobody can update.
CREATE OR REPLACE FUNCTION mtm.rows_for(role oid, rel regclass, lock boolean DEFAULT false) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    IF role = 0 OR starts_with(ltrim(mtm.granted(role, rel), 'a'), CASE WHEN lock THEN 'rw' ELSE 'r' END) THEN
        RETURN format('SELECT %s* FROM ONLY %s', CASE WHEN (SELECT relkind FROM pg_class WHERE oid = rel) <> 'v' THEN 'ctid, xmin, ' END, rel);
    END IF;
    RETURN 'SELECT * FROM ' || mtm.lend_view(role, rel, CASE WHEN lock THEN 'SELECT, UPDATE (ctid)' ELSE 'SELECT' END);
END $$;

-- Has role parse a query of one text column into a view of its own, and returns a query of that. The caller rolls it back.
-- The view keeps its meaning under any search_path. It must use no ordinary role's function or operator that is no part of rel: whoever may
-- create functions in a schema can add one that fits a printed call better than the function that was printed.
CREATE OR REPLACE FUNCTION mtm.parse_as(role oid, runner name, rel regclass, query text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    view CONSTANT text := mtm.passing_view();
    parse CONSTANT text := format('CREATE OR REPLACE RULE "_RETURN" AS ON SELECT TO %s DO INSTEAD SELECT one::text FROM (%s) q (one)', view, query);
    answer record;
    stranger text;
BEGIN
    EXECUTE format('CREATE VIEW %s AS SELECT NULL::text AS one', view);
    IF role = 0 THEN
        EXECUTE parse;
    ELSE
        EXECUTE format('ALTER VIEW %s OWNER TO %I', view, pg_get_userbyid(role));
        EXECUTE format('CALL mtm.%I($1, NULL, NULL)', runner) INTO answer USING ARRAY[parse];
        SET LOCAL search_path = pg_catalog, pg_temp;
    END IF;
    SELECT pg_describe_object(d.refclassid, d.refobjid, 0) INTO stranger
    FROM pg_rewrite w JOIN pg_depend d ON (d.classid, d.objid) = (w.tableoid, w.oid) JOIN pg_authid o ON o.oid = CASE d.refclassid
        WHEN 'pg_proc'::regclass THEN (SELECT proowner FROM pg_proc WHERE oid = d.refobjid)
        WHEN 'pg_operator'::regclass THEN (SELECT oprowner FROM pg_operator WHERE oid = d.refobjid) END
    WHERE w.ev_class = view::regclass AND NOT o.rolsuper AND o.oid <> role AND (d.refclassid, d.refobjid) NOT IN (SELECT * FROM mtm.parts_of(rel));
    IF FOUND THEN
        RAISE EXCEPTION 'a query of table % would call %, which the table does not use', rel, stranger USING ERRCODE = 'ambiguous_function',
            HINT = 'Rename it, or move it to another schema.';
    END IF;
    RETURN 'SELECT * FROM ' || view;
END $$;

-- The next rows of the cursor of mtm.read_as, up to about a megabyte, read under path. It has its caller's rights.
CREATE OR REPLACE FUNCTION mtm.next_rows(path text) RETURNS text[] LANGUAGE plpgsql SET search_path = '' AS $$
DECLARE
    source pg_catalog.refcursor := 'mtm.read_as';
    one pg_catalog.text;
    rows pg_catalog.text[] := '{}';
    bytes pg_catalog.int8 := 0;
BEGIN
    PERFORM set_config('search_path', path, true);
    WHILE bytes OPERATOR(pg_catalog.<) 1000000 LOOP
        FETCH source INTO one;
        EXIT WHEN NOT FOUND;
        rows := pg_catalog.array_append(rows, one);
        bytes := bytes OPERATOR(pg_catalog.+) coalesce(pg_catalog.octet_length(one), 0) OPERATOR(pg_catalog.+) 16;
    END LOOP;
    RETURN rows;
END $$;

-- The rows of a query, run with the rights of the role that controls rel. It calls that relation t, with ctid and xmin if it has them, and gives one
-- column of text. Its names are looked up in pg_catalog. If a function that it reaches needs a search_path, it is planned under the usual one, and
-- read under an empty one, on which the text of some values depends. With path, that is the one for both, and the query may have text
-- that was printed from the relation's definition after mtm.pin_definition.
--
-- It is for any session of a superuser, and for SECURITY DEFINER functions. All happens in a subtransaction that is rolled back, which
-- undoes what the role's code did to the session. That may make a runner and views, so the transaction must be allowed to write.
CREATE OR REPLACE FUNCTION mtm.read_as(rel regclass, query text, path text DEFAULT NULL) RETURNS SETOF text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    prepared CONSTANT text[] := ARRAY(SELECT name || ' ' || statement FROM pg_prepared_statement() WHERE from_sql);
    server_path text;
    own_path text;
    next_rows text;
    role oid;
    runner name;
    source text;
    statements text[];
    answer record;
    batch record;
    progress text := 'none'; -- then 'partial', 'complete'
BEGIN
    LOOP
        BEGIN
            PERFORM mtm.pin_name(rel);
            role := mtm.controlling_role(rel, coalesce(own_path, mtm.usual_path(0, server_path)));
            source := format('WITH t AS NOT MATERIALIZED (%s) %s', mtm.rows_for(role, rel), query);
            runner := mtm.runner_name(role);
            IF role <> 0 AND NOT mtm.is_runner(runner, role) THEN
                runner := (mtm.lend_runner(role)).runner;
            END IF;
            IF server_path IS NOT NULL OR path IS NOT NULL AND EXISTS (SELECT FROM mtm.parts_of(rel) WHERE class IN ('pg_proc'::regclass, 'pg_operator'::regclass)) THEN
                source := mtm.parse_as(role, runner, rel, source);
            END IF;
            statements := CASE WHEN own_path IS NOT NULL THEN ARRAY[format('SELECT set_config(''search_path'', %L, true)', own_path)]
                WHEN server_path IS NOT NULL THEN ARRAY[mtm.enter_path(role, server_path)] END || ('DECLARE "mtm.read_as" NO SCROLL CURSOR FOR ' || source);
            next_rows := format('SELECT mtm.next_rows(%L) AS rows', coalesce(own_path, ''));
            PERFORM set_config('transaction_read_only', 'on', true), set_config('cursor_tuple_fraction', '1', true);
            LOOP
                IF role = 0 THEN
                    EXECUTE array_to_string(statements, ';');
                    SET LOCAL search_path = pg_catalog, pg_temp;
                    EXECUTE next_rows INTO batch;
                ELSIF mtm.is_runner(runner, role) THEN
                    EXECUTE format('CALL mtm.%I($1, $2, NULL)', runner) INTO answer USING statements, next_rows;
                    SET LOCAL search_path = pg_catalog, pg_temp;
                    batch := answer.result;
                ELSE
                    RAISE EXCEPTION 'a function altered procedure mtm."%"', runner USING ERRCODE = 'insufficient_privilege';
                END IF;
                IF cardinality(batch.rows) = 0 THEN
                    progress := 'complete';
                    RAISE EXCEPTION USING ERRCODE = 'MTM00';
                END IF;
                RETURN QUERY SELECT unnest(batch.rows);
                statements := '{}';
                progress := 'partial';
            END LOOP;
        EXCEPTION WHEN OTHERS OR query_canceled OR assert_failure THEN
            FOR source IN SELECT name FROM pg_prepared_statement() WHERE from_sql AND name || ' ' || statement <> ALL (prepared) LOOP
                EXECUTE format('DEALLOCATE %I', source); -- no rollback undoes a PREPARE
            END LOOP;
            IF progress = 'complete' THEN
                RETURN;
            ELSIF progress = 'partial' OR server_path IS NOT NULL OR SQLSTATE NOT IN ('42883', '42P01', '42704', '3F000') THEN
                RAISE;
            END IF;
        END;
        server_path := mtm.server_path();
        own_path := path;
    END LOOP;
END $$;

-- mtm.read_as for a transaction that may not use the table, and so must not evaluate its expressions. Any role can have a sequence fill its table.
CREATE OR REPLACE FUNCTION mtm.read_plainly(rel regclass, query text) RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.hide_expressions(rel);
    RETURN QUERY SELECT * FROM mtm.read_as(rel, query);
    RAISE EXCEPTION USING ERRCODE = 'MTM00';
EXCEPTION WHEN SQLSTATE 'MTM00' THEN
    RETURN;
END $$;
