-- What the catalogs show of the users' objects: either a kind of finding, or a text for the rules. $1: schema mtm is mtm's.
-- catalog.go has the kinds that are no findings, and those that say where a text runs.
WITH RECURSIVE schemas AS (
    SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' AND NOT (nspname = 'mtm' AND $1)
), members AS (
    SELECT classid, objid, extname FROM pg_depend JOIN pg_extension e ON e.oid = refobjid WHERE deptype = 'e'
), relations AS (
    SELECT oid, relname, relkind, relispartition, oid::regclass::text AS name, oid IN (SELECT objid FROM members WHERE classid = 'pg_class'::regclass) AS of_extension
    FROM pg_class
    WHERE relnamespace IN (SELECT oid FROM schemas) AND relkind IN ('r', 'p', 'v', 'm', 'f')
        AND (relkind IN ('r', 'p') OR oid NOT IN (SELECT objid FROM members WHERE classid = 'pg_class'::regclass))
), columns AS (
    SELECT r.oid, r.relkind, of_extension, attnum, attname, atttypid, r.name || '.' || quote_ident(attname) AS name
    FROM relations r JOIN pg_attribute ON attrelid = r.oid WHERE attnum > 0 AND NOT attisdropped AND NOT r.relispartition
), types AS (
    SELECT t.oid, typtype, typarray, typdefaultbin, c.relkind, t.oid::regtype::text AS name,
        t.oid IN (SELECT objid FROM members WHERE classid = 'pg_type'::regclass) AS of_extension
    FROM pg_type t LEFT JOIN pg_class c ON c.oid = typrelid
    WHERE (typnamespace IN (SELECT oid FROM schemas) OR typnamespace = 'pg_catalog'::regnamespace AND t.oid >= 16384) AND typarray <> 0
), id_types (oid, kind) AS (
    SELECT unnest('{xid,xid8,pg_snapshot,txid_snapshot}'::regtype[])::oid, 'transaction-id'
    UNION
    SELECT to_regtype(unnest('{regclass,regtype,regproc,regprocedure,regoper,regoperator,regnamespace,regrole,regdatabase,oidvector,_oid}'::text[]))::oid, 'stored-oid'
    UNION
    SELECT t.oid, kind FROM pg_type t JOIN id_types i ON i.oid IN (t.typbasetype, t.typelem)
), routines AS (
    SELECT p.oid, prosrc, prosqlbody IS NOT NULL AS parsed, proconfig, lanname, extname, proname,
        CASE prokind WHEN 'p' THEN 'procedure ' ELSE 'function ' END || p.oid::regprocedure::text || coalesce(' of extension ' || extname, '') AS name
    FROM pg_proc p JOIN pg_language l ON l.oid = prolang LEFT JOIN members ON classid = 'pg_proc'::regclass AND objid = p.oid
    WHERE (pronamespace IN (SELECT oid FROM schemas) OR pronamespace = 'pg_catalog'::regnamespace AND p.oid >= 16384)
        AND lanname <> 'internal' AND (extname IS NULL OR lanname <> 'c')
), found (kind, object, text) AS (
    SELECT 'reserved-name', 'schema mtm', '' FROM pg_namespace WHERE nspname = 'mtm' AND NOT $1
    UNION ALL
    SELECT 'reserved-name', 'publication mtm', '' FROM pg_publication WHERE pubname = 'mtm' AND NOT $1
    UNION ALL
    SELECT 'relation', relname::text, '' FROM relations
    UNION ALL
    -- Extensions keep their settings by regclass, which is replicated by name.
    SELECT kind, 'column ' || name, '' FROM columns JOIN id_types i ON i.oid = atttypid
    WHERE relkind IN ('r', 'p', 'm') AND NOT (of_extension AND kind = 'stored-oid')
    UNION ALL
    SELECT 'oid-column', c.oid::regclass::text, quote_ident(attname) FROM columns c JOIN pg_type t ON t.oid = atttypid
    WHERE relkind IN ('r', 'p') AND NOT of_extension AND 'oid'::regtype IN (t.oid, typbasetype) AND typname <> 'lo'
    UNION ALL
    SELECT 'process-id-column', 'column ' || name, '' FROM columns WHERE relkind IN ('r', 'p') AND NOT of_extension AND attname ~* '(^|_|backend)pid$'
    UNION ALL
    -- A type that a user made on purpose counts without a column too, since parameters and results can have it.
    SELECT 'type-oid', CASE WHEN of_extension THEN 'extension type ' WHEN typtype = 'e' THEN 'enum ' WHEN typtype = 'd' THEN 'domain '
        WHEN typtype = 'c' THEN 'composite type ' WHEN typtype = 'r' THEN 'range type ' ELSE 'type ' END || name, ''
    FROM types WHERE NOT of_extension AND typtype <> 'm' AND coalesce(relkind, 'c') = 'c'
        OR oid IN (SELECT DISTINCT atttypid FROM columns) OR typarray IN (SELECT DISTINCT atttypid FROM columns)
    UNION ALL
    SELECT 'serializable', 'default_transaction_isolation of ' || CASE WHEN setrole <> 0 THEN 'role ' || setrole::regrole::text
        WHEN setdatabase <> 0 THEN 'database ' || quote_ident(current_database()) ELSE 'all roles' END, ''
    FROM pg_db_role_setting, unnest(setconfig) c WHERE lower(c) = 'default_transaction_isolation=serializable'
        AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
    UNION ALL
    SELECT 'serializable', name, '' FROM routines, unnest(proconfig) c WHERE lower(c) = 'default_transaction_isolation=serializable'
    UNION ALL
    SELECT 'unread', name, '' FROM routines WHERE lanname NOT IN ('sql', 'plpgsql')
    UNION ALL
    SELECT CASE evtevent WHEN 'login' THEN 'login' ELSE 'no-ddl' END, 'event trigger ' || quote_ident(evtname), prosrc
    FROM pg_event_trigger JOIN routines r ON r.oid = evtfoid
    WHERE evtevent IN ('login', 'ddl_command_start', 'table_rewrite') AND evtenabled IN ('O', 'A') AND lanname = 'plpgsql'
    UNION ALL
    SELECT 'no-ddl', name, prosrc FROM routines r WHERE lanname IN ('sql', 'plpgsql') AND 'session_replication_role=replica' = ANY (proconfig)
        OR lanname = 'sql' AND EXISTS (SELECT FROM pg_proc p JOIN pg_language l ON l.oid = prolang WHERE p.proname = r.proname AND p.oid <> r.oid AND l.lanname = 'sql')
    UNION ALL
    SELECT 'routine', name, CASE WHEN parsed THEN pg_get_function_sqlbody(oid) ELSE prosrc END FROM routines WHERE lanname IN ('sql', 'plpgsql')
    UNION ALL
    SELECT '', name, pg_get_function_arguments(oid) FROM routines WHERE oid IN (SELECT oid FROM pg_proc WHERE pronargdefaults > 0)
    UNION ALL
    SELECT '', CASE WHEN rulename = '_RETURN' THEN 'view ' ELSE 'rule ' || quote_ident(rulename) || ' on ' END || r.name, pg_get_ruledef(w.oid)
    FROM pg_rewrite w JOIN relations r ON r.oid = ev_class
    UNION ALL
    SELECT 'default', 'column ' || c.name, pg_get_expr(adbin, adrelid) FROM pg_attrdef JOIN columns c ON (c.oid, c.attnum) = (adrelid, adnum)
    UNION ALL
    SELECT 'default', 'domain ' || name, pg_get_expr(typdefaultbin, 0) FROM types WHERE typdefaultbin IS NOT NULL AND NOT of_extension
    UNION ALL
    SELECT '', 'constraint ' || quote_ident(conname) || ' on ' || r.name, pg_get_expr(conbin, conrelid)
    FROM pg_constraint JOIN relations r ON r.oid = conrelid WHERE contype = 'c' AND conislocal
    UNION ALL
    SELECT '', 'policy ' || quote_ident(polname) || ' on ' || r.name, concat_ws('; ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid))
    FROM pg_policy JOIN relations r ON r.oid = polrelid
    UNION ALL
    SELECT '', 'trigger ' || quote_ident(tgname) || ' on ' || r.name, pg_get_triggerdef(t.oid)
    FROM pg_trigger t JOIN relations r ON r.oid = tgrelid JOIN pg_proc p ON p.oid = tgfoid
    WHERE NOT tgisinternal AND tgparentid = 0 AND NOT (pronamespace::regnamespace::text = 'mtm' AND $1)
    UNION ALL
    SELECT '', 'event trigger ' || quote_ident(evtname), quote_ident(proname) || '()' FROM pg_event_trigger JOIN routines r ON r.oid = evtfoid WHERE evtenabled <> 'D'
), called (object, name, of_extension) AS (
    SELECT name, proname, extname IS NOT NULL FROM routines
    UNION ALL
    SELECT 'trigger ' || quote_ident(tgname) || ' on ' || name, relname, true FROM pg_trigger JOIN relations r ON r.oid = tgrelid WHERE of_extension
)
-- The text is NULL if its object has been dropped meanwhile.
SELECT kind, object, text, coalesce(name, ''), of_extension IS TRUE
FROM found LEFT JOIN called USING (object) WHERE text IS NOT NULL ORDER BY object COLLATE "C"
