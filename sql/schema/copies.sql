-- The copies of procedures that commit (procedures.sql). A copy is written into the catalog like a runner (runners.sql), so no user owns it or can
-- change it. It stays until its original or mtm.at_commit is dropped, and depends on itself so that pg_dump leaves it out.

-- The routines among which PostgreSQL chooses for a CALL of the name written. place is that of their schema on the path.
CREATE OR REPLACE FUNCTION mtm.callees(written text, path name[]) RETURNS TABLE (place bigint, schema name, routine pg_proc) LANGUAGE sql STABLE AS $$
    SELECT s.place, s.schema, p FROM CAST(parse_ident(written) AS name[]) parts, cardinality(parts) n,
        unnest(CASE WHEN n = 1 THEN path WHEN n = 2 OR n = 3 AND parts[1] = current_database() THEN parts[n - 1:n - 1] END) WITH ORDINALITY s (schema, place), pg_proc p
    WHERE p.proname = parts[n] AND p.pronamespace = (SELECT oid FROM pg_namespace WHERE nspname = s.schema) AND s.schema <> 'mtm' AND NOT starts_with(s.schema, 'pg_temp')
$$;

-- A digest of all that decides which code such a CALL runs.
CREATE OR REPLACE FUNCTION mtm.resolution(written text, path name[]) RETURNS bigint LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT hashtextextended(coalesce(string_agg(concat_ws(' ', r.oid, r.prolang, r.prosecdef, r.proconfig IS NULL, r.proargnames, r.proargdefaults, r.prosrc),
        ' ' ORDER BY c.place, r.oid), ''), 0) FROM mtm.callees(written, path) c, LATERAL (SELECT (c.routine).*) r);
END $$;

-- Begins a copy, with the caller's rights and search_path. It checks the privileges that PostgreSQL would for the original.
-- A client must not call a copy by its own name, since the gateway would not know what that code does.
CREATE OR REPLACE FUNCTION mtm.check_call(original pg_catalog.oid) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    names CONSTANT pg_catalog.text[] := (pg_catalog.pg_identify_object_as_address(1255, original, 0)).object_names;
BEGIN
    IF names[2] IS NULL THEN
        RAISE EXCEPTION 'a procedure was dropped during the call' USING ERRCODE = 'undefined_function';
    ELSIF mtm.call_slot() OPERATOR(pg_catalog.<) 0 THEN
        RAISE EXCEPTION 'only mtm can call its copy of a procedure' USING ERRCODE = 'feature_not_supported', HINT = pg_catalog.format('Call %I.%I.', names[1], names[2]);
    ELSIF NOT pg_catalog.has_schema_privilege(names[1], 'USAGE') THEN
        RAISE EXCEPTION 'permission denied for schema %', names[1] USING ERRCODE = 'insufficient_privilege';
    ELSIF NOT pg_catalog.has_function_privilege(original, 'EXECUTE') THEN
        RAISE EXCEPTION 'permission denied for procedure %', names[2] USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN true;
END $$;

-- Keeps DROP away from a routine, and so from its copies, until the transaction ends.
CREATE OR REPLACE FUNCTION mtm.lock_original(original oid) RETURNS void LANGUAGE plpgsql SET lock_timeout = '200ms' AS $$
BEGIN
    PERFORM set_config('synchronous_commit', 'off', true), pg_get_object_address(type, object_names, object_args)
    FROM pg_identify_object_as_address('pg_proc'::regclass, original, 0) WHERE object_names IS NOT NULL;
    PERFORM FROM pg_proc WHERE oid = original;
    IF NOT FOUND THEN
        RAISE undefined_function;
    END IF;
EXCEPTION WHEN lock_not_available OR undefined_function OR undefined_object OR invalid_schema_name THEN
    RAISE EXCEPTION 'a procedure is being dropped concurrently' USING ERRCODE = 'serialization_failure', HINT = 'The transaction might succeed if retried.';
END $$;

-- Has the routines of one name in schema mtm be the copies of originals, and writes nothing if they are. The name is a digest of identity.
-- The copy of a function is empty: it is there for PostgreSQL to refuse a CALL that means the function.
CREATE OR REPLACE FUNCTION mtm.keep_copies(copy_name name, identity text, originals oid[], sources text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    hook pg_proc;
    copy pg_proc;
    kept record;
    copies oid[];
BEGIN
    SELECT * INTO STRICT hook FROM pg_proc WHERE oid = 'mtm.at_commit'::regproc;
    FOR kept IN SELECT p.oid, p.probin, (SELECT refobjid FROM pg_depend WHERE classid = p.tableoid AND objid = p.oid AND refobjid NOT IN (p.oid, hook.oid)) AS original
        FROM pg_proc p WHERE proname = copy_name AND pronamespace = hook.pronamespace
    LOOP
        IF kept.probin IS DISTINCT FROM identity THEN
            RAISE EXCEPTION 'the name mtm.% is taken', quote_ident(copy_name) USING ERRCODE = 'feature_not_supported',
                DETAIL = 'mtm needs it for the copy of a procedure that commits.', HINT = 'Rename the procedure.';
        ELSIF kept.original = ANY (originals) THEN
            copies[array_position(originals, kept.original)] := kept.oid;
        ELSE
            PERFORM mtm.lock_original(kept.original), mtm.drop_runner(kept.oid);
        END IF;
    END LOOP;
    FOR i IN 1..cardinality(originals) LOOP
        SELECT * INTO copy FROM pg_proc WHERE oid = originals[i];
        SELECT coalesce(copies[i], pg_nextoid('pg_proc', 'oid', 'pg_proc_oid_index')), copy_name, hook.pronamespace, hook.proowner, hook.prolang,
            CASE copy.prokind WHEN 'p' THEN 'p' ELSE 'f' END, false, 0, sources[i], identity, NULL, NULL, NULL
        INTO copy.oid, copy.proname, copy.pronamespace, copy.proowner, copy.prolang,
            copy.prokind, copy.prosecdef, copy.prosupport, copy.prosrc, copy.probin, copy.prosqlbody, copy.proconfig, copy.proacl;
        CONTINUE WHEN copy::text = (SELECT p::text FROM pg_proc p WHERE oid = copy.oid);
        PERFORM mtm.lock_original(originals[i]), mtm.drop_runner(copy.oid);
        INSERT INTO pg_proc SELECT (copy).*;
        INSERT INTO pg_depend SELECT 'pg_proc'::regclass, copy.oid, 0, 'pg_proc'::regclass, owner, 0, kind::"char"
        FROM (VALUES (copy.oid, 'i'), (originals[i], 'a'), (hook.oid, 'a')) d (owner, kind);
    END LOOP;
END $$;
