-- Row locks that wait across nodes (package logrep/internal/rowclaim). These functions may run code of a table's owner, with its rights, so
-- their caller has a session for them alone, and rolls back.

-- An expression that gives the mtm.RowID of row t of a table, in hexadecimal. All nodes choose the same key. concat calls the types'
-- output functions; a cast could call a user's.
CREATE OR REPLACE FUNCTION mtm.row_id_of(rel oid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN format('pg_catalog.left(pg_catalog.encode(pg_catalog.sha256(pg_catalog.convert_to(pg_catalog.concat(ROW(%s)), %L)), ''hex''), 16)', coalesce((
        SELECT k.columns FROM pg_index x, LATERAL (SELECT string_agg(format('t.%I', attname), ', ' ORDER BY attname) COLLATE "C" FROM pg_attribute
            WHERE attrelid = rel AND attnum = ANY ((x.indkey::int2[])[0:x.indnkeyatts - 1]) HAVING bool_and(attnotnull)) k (columns)
        WHERE x.indrelid = rel AND x.indisunique AND x.indisvalid AND x.indpred IS NULL AND x.indexprs IS NULL
        ORDER BY x.indisprimary DESC, k.columns LIMIT 1),
        (SELECT string_agg(format('t.%I', attname), ', ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped)),
        getdatabaseencoding());
END $$;

-- The role with whose rights a table can be scanned at once, 0 for a superuser's; NULL if a plan for it evaluates expressions, or its owner
-- cannot read all of it. It answers as mtm.controlling_role would have to, for a scan without constraint exclusion.
CREATE OR REPLACE FUNCTION mtm.scanning_role(rel oid) RETURNS oid LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT CASE WHEN o.rolsuper THEN 0 WHEN NOT c.relforcerowsecurity AND has_table_privilege(o.oid, rel, 'SELECT')
            AND has_schema_privilege(o.oid, c.relnamespace, 'USAGE') THEN o.oid END
        FROM pg_class c JOIN pg_authid o ON o.oid = c.relowner WHERE c.oid = rel
            AND NOT mtm.plans_expressions(rel) AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = rel AND attgenerated = 'v'));
END $$;

-- "TID ID" for each visible row t of a table that meets a condition. role is that whose runner has been used, or 0.
CREATE OR REPLACE FUNCTION mtm.row_ids(rel oid, condition text, OUT role oid, OUT rows text) LANGUAGE plpgsql AS $$
DECLARE
    query text;
    answer record;
BEGIN
    PERFORM mtm.pin_name(rel);
    role := mtm.scanning_role(rel);
    query := format('SELECT pg_catalog.string_agg(pg_catalog.concat(t.ctid, '' '', %s), '' '') AS rows FROM %s WHERE %s',
        mtm.row_id_of(rel), CASE WHEN role IS NULL THEN 't' ELSE format('ONLY %s t', rel::regclass) END, condition);
    IF role = 0 THEN
        EXECUTE query INTO rows;
    ELSIF mtm.has_runner(role) THEN -- the rollback undoes what matters of the role's code, if it has got any into the plan by now, but for PREPARE
        EXECUTE format('CALL mtm.%I(''{}'', $1, NULL)', mtm.runner_name(role)) INTO answer USING query;
        IF EXISTS (SELECT FROM pg_catalog.pg_prepared_statement() WHERE from_sql) THEN
            RAISE EXCEPTION 'a function prepared a statement while mtm read its table' USING ERRCODE = 'MTM02';
        END IF;
        answer := answer.result;
        rows := answer.rows;
    ELSIF role IS NOT NULL THEN
        answer := mtm.run_all(role, '{}', query);
        rows := answer.rows;
    ELSE
        role := mtm.controlling_role(rel);
        rows := (SELECT * FROM mtm.read_as(rel, query));
    END IF;
END $$;

-- The table of a file, and mtm.row_ids of its rows at the places. rel is NULL if the table is not replicated, or is among left_out.
CREATE OR REPLACE FUNCTION mtm.name_rows(space oid, node oid, places tid[], left_out oid[],
    OUT rel oid, OUT schema name, OUT name name, OUT role oid, OUT rows text) LANGUAGE plpgsql AS $$
BEGIN
    SELECT c.oid, n.nspname, c.relname INTO rel, schema, name FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.oid = (SELECT pg_filenode_relation(space, node)::oid) AND c.oid <> ALL (left_out) AND c.relkind = 'r' AND pg_relation_is_publishable(c.oid)
        AND n.nspname <> 'mtm' AND NOT EXISTS (SELECT FROM mtm.local_tables WHERE relid = c.oid);
    IF rel IS NOT NULL THEN
        SELECT * INTO role, rows FROM mtm.row_ids(rel, format('t.ctid OPERATOR(pg_catalog.=) ANY (%L::pg_catalog.tid[])', places));
    END IF;
END $$;

-- mtm.row_ids of the rows that have one of the ids, and lie within so many pages of a place.
CREATE OR REPLACE FUNCTION mtm.search_rows(rel oid, near tid, pages bigint, ids text[], OUT role oid, OUT rows text) LANGUAGE plpgsql AS $$
DECLARE
    page CONSTANT bigint := (near::text::point)[0];
BEGIN
    SELECT * INTO role, rows FROM mtm.row_ids(rel, format('t.ctid OPERATOR(pg_catalog.>) ''(%s,0)''::pg_catalog.tid '
        'AND t.ctid OPERATOR(pg_catalog.<) ''(%s,0)''::pg_catalog.tid AND %s OPERATOR(pg_catalog.=) ANY (%L::pg_catalog.text[])',
        greatest(page - pages, 0), least(page + pages + 1, 4294967294), mtm.row_id_of(rel), ids));
END $$;

-- Locks those rows at the places that have one of the ids, unless somebody else has. strength is the words that follow FOR.
CREATE OR REPLACE FUNCTION mtm.occupy_rows(rel regclass, strength text, places tid[], ids text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    role oid;
    path text[];
BEGIN
    PERFORM mtm.pin_name(rel);
    role := mtm.scanning_role(rel);
    IF role IS NULL THEN
        role := mtm.controlling_role(rel, mtm.usual_path(0, mtm.server_path()));
        path := ARRAY[mtm.enter_path(role, mtm.server_path())];
    END IF;
    PERFORM mtm.run_all(role, path || format('SELECT pg_catalog.count(*) FROM (SELECT FROM (%s) t WHERE t.ctid OPERATOR(pg_catalog.=) ANY (%L::pg_catalog.tid[]) '
        'AND %s OPERATOR(pg_catalog.=) ANY (%L::pg_catalog.text[]) FOR %s SKIP LOCKED) t', mtm.rows_for(role, rel, true), places, mtm.row_id_of(rel), ids, strength));
END $$;
