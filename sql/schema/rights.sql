-- With whose rights mtm touches a table. Even a plan for it evaluates expressions (of indexes, statistics, domains, partition keys), so
-- the question is never what code a table has, only who could give it some. runners.sql has the routines that take on a role's rights.

-- The objects of which a relation is made, by pg_depend: what belongs to it, what that uses, and so on.
-- Left out are foreign keys, whose parents are locked with their own rights, and triggers that do not fire in mtm's sessions.
-- classes and ids are further objects to start from.
--
-- The planner expects a recursion over a large catalog to give a million rows, and each run would clear a hash table for them. The least work_mem prevents that.
CREATE OR REPLACE FUNCTION mtm.parts_of(rel regclass, classes oid[] DEFAULT NULL, ids oid[] DEFAULT NULL, OUT class oid, OUT id oid) RETURNS SETOF record
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off SET work_mem = 64 AS $$
BEGIN
    RETURN QUERY WITH RECURSIVE used (class, id, scanned) AS ( -- scanned: a query reads it, and so its partitions
        SELECT *, true FROM unnest('pg_class'::regclass::oid || classes, rel::oid || ids)
        UNION SELECT n.* FROM used u, LATERAL (
            SELECT d.refclassid, d.refobjid, u.scanned AND u.class = 'pg_rewrite'::regclass FROM pg_depend d
            WHERE d.classid = u.class AND d.objid = u.id
                AND d.refclassid NOT IN ('pg_namespace'::regclass, 'pg_extension'::regclass, 'pg_publication'::regclass)
            UNION ALL SELECT d.classid, d.objid, u.scanned FROM pg_depend d
            WHERE d.refclassid = u.class AND d.refobjid = u.id AND d.deptype IN ('a', 'i') AND CASE d.classid
                WHEN 'pg_constraint'::regclass THEN (SELECT contype <> 'f' FROM pg_constraint WHERE oid = d.objid)
                WHEN 'pg_trigger'::regclass THEN (SELECT tgenabled IN ('A', 'R') FROM pg_trigger WHERE oid = d.objid)
                WHEN 'pg_class'::regclass THEN u.scanned OR (SELECT relkind NOT IN ('r', 'p', 'f') FROM pg_class WHERE oid = d.objid)
                ELSE true END
            UNION ALL SELECT u.class, i.inhrelid, true FROM pg_inherits i
            WHERE u.class = 'pg_class'::regclass AND i.inhparent = u.id AND u.scanned AND (u.id <> rel OR rel = ANY (ids))
            OFFSET 0) n
    )
    SELECT DISTINCT u.class, u.id FROM used u;
END $$;

-- PostgreSQL does not record what a function's body uses if that is a string. So everything counts as used whose name is among its words.
-- This errs on the safe side only: a superuser wrote the text, and where it may compute names, mtm.controlling_role assumes the worst.
CREATE OR REPLACE FUNCTION mtm.named_in(words text, schemas oid[], OUT class oid, OUT id oid, OUT schema oid) RETURNS SETOF record
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT classid, objid, refobjid FROM pg_depend
    WHERE refclassid = 'pg_namespace'::regclass AND refobjid = ANY (schemas) AND mtm.is_among(CASE classid
        WHEN 'pg_proc'::regclass THEN (SELECT proname FROM pg_proc WHERE oid = objid)
        WHEN 'pg_class'::regclass THEN (SELECT relname FROM pg_class WHERE oid = objid)
        WHEN 'pg_type'::regclass THEN (SELECT typname FROM pg_type WHERE oid = objid)
        WHEN 'pg_operator'::regclass THEN (SELECT oprname FROM pg_operator WHERE oid = objid) END, words)
$$;

-- An ordinary role that has put something into one of these schemas, or can.
CREATE OR REPLACE FUNCTION mtm.writer_of(schemas oid[]) RETURNS oid LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    RETURN (SELECT o.oid FROM pg_namespace n, pg_authid o WHERE n.oid = ANY (schemas) AND NOT o.rolsuper
        AND (o.oid >= 16384 AND (has_schema_privilege(o.oid, n.oid, 'CREATE') OR pg_has_role(o.oid, n.nspowner, 'USAGE'))
            OR o.oid IN (SELECT proowner FROM pg_proc WHERE pronamespace = n.oid UNION SELECT typowner FROM pg_type WHERE typnamespace = n.oid))
    ORDER BY o.rolname LIMIT 1);
END $$;

-- The role with whose rights a relation is planned, read and written; 0 if only superusers control it. That is its owner. If the owner is
-- a superuser, it is an ordinary role that owns any of its parts, or of what its functions name; the owner of a function comes first.
-- Else it is whoever can put something into a schema in which they look up functions. With path, they look there too.
CREATE OR REPLACE FUNCTION mtm.controlling_role(rel regclass, path text DEFAULT NULL) RETURNS oid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off AS $$
DECLARE
    role oid := (SELECT o.oid FROM pg_class c JOIN pg_authid o ON o.oid = c.relowner WHERE c.oid = rel AND NOT o.rolsuper);
    on_path name[];
    searched oid[];
    named oid[];
    classes oid[];
    ids oid[];
    bodies text;
    settings text;
    computes boolean; -- a function may make up names
    words text;
    known text;
BEGIN
    IF role IS NOT NULL THEN
        RETURN role;
    END IF;
    IF path IS NOT NULL THEN
        PERFORM set_config('search_path', path, true);
        on_path := pg_catalog.current_schemas(false);
        SET LOCAL search_path = pg_catalog, pg_temp;
        searched := ARRAY(SELECT oid FROM pg_namespace WHERE nspname = ANY (on_path));
    END IF;
    LOOP
        SELECT (array_agg(o.oid ORDER BY u.class <> 'pg_proc'::regclass, o.rolname) FILTER (WHERE NOT o.rolsuper))[1],
            string_agg(f.body, ' ' ORDER BY u.id), string_agg(f.proconfig::text, ' ' ORDER BY u.id), bool_or(f.computes)
        INTO role, bodies, settings, computes
        FROM mtm.parts_of(rel, classes, ids) u JOIN pg_authid o ON o.oid = CASE u.class -- pg_shdepend does not list predefined roles
                WHEN 'pg_proc'::regclass THEN (SELECT proowner FROM pg_proc WHERE oid = u.id)
                WHEN 'pg_type'::regclass THEN (SELECT typowner FROM pg_type WHERE oid = u.id)
                WHEN 'pg_class'::regclass THEN (SELECT relowner FROM pg_class WHERE oid = u.id)
                ELSE (SELECT refobjid FROM pg_shdepend WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
                    AND classid = u.class AND objid = u.id AND deptype = 'o') END
            LEFT JOIN LATERAL (SELECT CASE WHEN p.prosqlbody IS NULL THEN p.prosrc END AS body, p.proconfig,
                    l.lanname NOT IN ('sql', 'plpgsql') OR p.prosrc ~* '\m(execute|\w+_to_xml\w*|ts_stat|ts_rewrite)\M|u&"' AS computes
                FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang -- SECURITY DEFINER has its owner's rights on every node
                WHERE u.class = 'pg_proc'::regclass AND p.oid = u.id AND l.lanname NOT IN ('c', 'internal') AND NOT p.prosecdef
                    AND p.pronamespace <> 'mtm'::regnamespace OFFSET 0) f ON true;
        EXIT WHEN role IS NOT NULL OR bodies IS NULL;
        words := mtm.words(concat(bodies, ' ', replace(settings, '$user', session_user)));
        EXIT WHEN words = known;
        known := words;
        named := ARRAY(SELECT oid FROM pg_namespace WHERE NOT starts_with(nspname, 'pg_') AND nspname NOT IN ('mtm', 'information_schema')
            AND (computes OR mtm.is_among(nspname, words)));
        SELECT array_agg(n.class), array_agg(n.id), searched || array_agg(DISTINCT n.schema) FILTER (WHERE n.class = 'pg_proc'::regclass)
        INTO classes, ids, searched FROM mtm.named_in(words, named || searched) n;
        IF computes OR words ~ ' (search_path|operator) ' THEN
            searched := searched || named;
        END IF;
    END LOOP;
    RETURN coalesce(role, CASE WHEN searched <> '{}' THEN mtm.writer_of(searched) END, 0);
END $$;

-- What role may do with all rows of a relation, in the letters of an ACL. For anything else it needs a superuser's view.
CREATE OR REPLACE FUNCTION mtm.granted(role oid, rel regclass) RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT coalesce(string_agg(p.letter, ''), '')
        FROM pg_authid r, pg_class c, (VALUES ('a', 'INSERT'), ('r', 'SELECT'), ('w', 'UPDATE'), ('d', 'DELETE')) p (letter, privilege)
        WHERE r.oid = role AND c.oid = rel AND has_schema_privilege(r.oid, c.relnamespace, 'USAGE') AND has_table_privilege(r.oid, c.oid, p.privilege)
            AND (NOT c.relrowsecurity OR r.rolbypassrls OR c.relowner = r.oid AND NOT c.relforcerowsecurity));
END $$;

-- All that a worker needs to know of that: catalog.Rights. A user's code is each function that is not compiled, whoever owns it, and each
-- check that is not known to depend on its value alone. A range type counts too: its bounds may name objects that only some nodes have.
CREATE OR REPLACE FUNCTION mtm.rights_on(rel regclass, path text DEFAULT NULL) RETURNS json LANGUAGE plpgsql AS $$
DECLARE
    role CONSTANT oid := mtm.controlling_role(rel, path);
    plain boolean;
    code text[];
BEGIN
    SELECT count(f.oid) = 0 AND NOT bool_or(u.class = 'pg_type'::regclass AND EXISTS (SELECT FROM pg_type WHERE oid = u.id AND typtype = 'd' OFFSET 0)),
        array_agg(pg_describe_object(u.class, u.id, 0) ORDER BY u.class, u.id) FILTER (WHERE f.pronamespace <> 'mtm'::regnamespace OR CASE u.class
            WHEN 'pg_type'::regclass THEN (SELECT typtype = 'r' FROM pg_type WHERE oid = u.id)
            WHEN 'pg_constraint'::regclass THEN (SELECT NOT mtm.is_pure(replace(conbin::text, 'COERCETODOMAINVALUE', 'VAR'), false)
                FROM pg_constraint WHERE oid = u.id AND contype = 'c') END)
    INTO plain, code FROM mtm.parts_of(rel) u LEFT JOIN LATERAL (SELECT p.oid, pronamespace FROM pg_proc p JOIN pg_language l ON l.oid = prolang
        WHERE u.class = 'pg_proc'::regclass AND p.oid = u.id AND lanname NOT IN ('c', 'internal') OFFSET 0) f ON true;
    RETURN CASE role WHEN 0 THEN json_build_object('code', code)
        ELSE json_build_object('role', role::int8, 'name', pg_get_userbyid(role), 'granted', mtm.granted(role, rel), 'kept', mtm.has_runner(role),
            'plain', plain, 'code', code) END;
END $$;

-- The search_path of the server's configuration, which mtm's sessions override. It reads the files.
CREATE OR REPLACE FUNCTION mtm.server_path() RETURNS text LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((SELECT setting FROM pg_file_settings WHERE name = 'search_path' ORDER BY seqno DESC LIMIT 1), boot_val)
    FROM pg_settings WHERE name = 'search_path'
$$;

-- The search_path with which a session of role begins in this database; for role 0, a session of any role. NULL without server_path.
CREATE OR REPLACE FUNCTION mtm.usual_path(role oid, server_path text) RETURNS text LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN coalesce((SELECT substr(c, 13) FROM pg_db_role_setting s, unnest(s.setconfig) c
        WHERE s.setrole IN (0, role) AND s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
            AND starts_with(c, 'search_path=') ORDER BY s.setrole DESC, s.setdatabase DESC LIMIT 1), server_path);
END $$;

-- The statement that takes that path, up to the end of a runner's call.
CREATE OR REPLACE FUNCTION mtm.enter_path(role oid, server_path text) RETURNS text LANGUAGE sql
RETURN format('SELECT pg_catalog.set_config(''search_path'', %L, true)', mtm.usual_path(role, server_path));

-- For a worker: runs the deferred checks that a role controls, so that none is left for PREPARE TRANSACTION or COMMIT, which have the worker's
-- rights. A check can defer another, so this goes on until a pass has read no row of any table that has such checks.
-- With server_path, functions have their role's usual search_path. before_ddl: the checks of superusers' keys run too, and what a key does not
-- allow yet stays for the end.
CREATE OR REPLACE FUNCTION mtm.check_deferred(server_path text, before_ddl boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    tables oid[];
    work numeric;
    done numeric;
    roles oid[];
    lists text[];
BEGIN
    PERFORM FROM pg_trigger WHERE tgdeferrable AND tgenabled IN ('A', 'R') AND pg_stat_get_xact_blocks_fetched(tgrelid) + pg_stat_get_xact_tuples_inserted(tgrelid) > 0;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    FOR pass IN 1..16 LOOP
        SELECT array_agg(tgrelid), sum(touched) INTO tables, work FROM (SELECT tgrelid,
                pg_stat_get_xact_blocks_fetched(tgrelid) + pg_stat_get_xact_tuples_inserted(tgrelid) AS touched
            FROM pg_trigger WHERE tgdeferrable AND tgenabled IN ('A', 'R') OFFSET 0) t WHERE touched > 0;
        IF work IS NOT DISTINCT FROM done THEN
            RETURN;
        END IF;
        done := work;
        SELECT array_agg(role ORDER BY role DESC, names), array_agg(names ORDER BY role DESC, names) INTO roles, lists FROM (SELECT role, CASE WHEN role = 0 OR has_schema_privilege(role, c.connamespace, 'USAGE')
                THEN string_agg(DISTINCT format('%s.%I', c.connamespace::regnamespace, c.conname), ', ') ELSE 'ALL' END AS names
            FROM pg_trigger t JOIN pg_constraint c ON c.oid = t.tgconstraint,
                mtm.controlling_role(t.tgrelid, mtm.usual_path(0, server_path)) role
            WHERE t.tgrelid = ANY (tables) AND t.tgdeferrable AND t.tgenabled IN ('A', 'R')
                AND (role <> 0 OR (before_ddl OR server_path IS NOT NULL) AND c.contype IN ('p', 'u', 'x')) -- a key's name is unique in its schema
            GROUP BY role, c.connamespace) checks;
        FOR i IN 1..coalesce(cardinality(roles), 0) LOOP -- not over a query: mtm.restore_session closes all cursors
            PERFORM mtm.check_now(roles[i], lists[i], server_path, before_ddl);
        END LOOP;
    END LOOP;
    IF NOT before_ddl THEN
        RAISE EXCEPTION 'deferred checks kept deferring further checks while another node applied the transaction' USING ERRCODE = '0A000';
    END IF;
END $$;

CREATE OR REPLACE FUNCTION mtm.check_now(role oid, names text, server_path text, lenient boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    statements CONSTANT text[] := CASE WHEN server_path IS NOT NULL THEN ARRAY[mtm.enter_path(role, server_path)] END
        || format('SET CONSTRAINTS %s IMMEDIATE', names);
BEGIN
    IF NOT lenient THEN
        PERFORM mtm.run_all(role, statements);
        RETURN;
    END IF;
    BEGIN
        PERFORM mtm.run_all(role, statements);
    EXCEPTION WHEN unique_violation OR exclusion_violation THEN
        PERFORM mtm.restore_session() FROM pg_prepared_statement() WHERE from_sql AND NOT starts_with(name, 'mtm_suspended_');
    END;
END $$;

-- For a worker: sets what an added column holds in the rows that were there before. value is an array of one, whose input runs domains' checks.
CREATE OR REPLACE FUNCTION mtm.set_missing(rel regclass, col name, value text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    query CONSTANT text := (SELECT format('SELECT pg_catalog.array_in(%L, %s, %s) AS value', value, atttypid, atttypmod)
        FROM pg_attribute WHERE attrelid = rel AND attname = col);
    parsed record;
BEGIN
    IF query IS NOT NULL THEN
        parsed := mtm.run_all(mtm.controlling_role(rel), '{}', query);
        UPDATE pg_attribute SET atthasmissing = true, attmissingval = parsed.value WHERE attrelid = rel AND attname = col;
    END IF;
END $$;
