-- Every definition that generated SQL can make, free of OIDs: its name, what must equal the plain server's, and what must only be
-- equal among nodes. The increment and start of sequences are left out: each node has its own. So is schema aged, which test clusters start with.
-- Privileges that equal the default are NULL in a copy.
WITH ns AS (SELECT * FROM pg_namespace WHERE nspname !~ '^(pg_|mtm$|aged$|information_schema$)'),
rel AS (SELECT c.*, c.oid::regclass::text AS name FROM pg_class c WHERE c.oid >= 16384 AND relnamespace IN (SELECT oid FROM ns))
SELECT 'schema ' || nspname, ROW(nspowner::regrole, ARRAY(SELECT unnest(coalesce(nspacl, acldefault('n', nspowner)))::text ORDER BY 1))::text, '' FROM ns
UNION ALL
-- mtm gives REPLICA IDENTITY FULL to tables without a key, and to those with a regclass.
SELECT 'replica identity of ' || name,
  CASE WHEN relreplident = 'f' OR EXISTS (SELECT FROM pg_index WHERE indrelid = rel.oid AND indimmediate
    AND CASE relreplident WHEN 'i' THEN indisreplident ELSE indisprimary END) THEN relreplident::text ELSE 'unspecified' END, ''
FROM rel WHERE relkind = 'r' AND name <> 'fixture.registry'
UNION ALL
SELECT 'relation ' || name,
  ROW(relkind, relpersistence, relowner::regrole, reloptions, relrowsecurity, relforcerowsecurity,
    ARRAY(SELECT unnest(coalesce(relacl, acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner)))::text ORDER BY 1),
    relispopulated, pg_get_expr(relpartbound, oid), CASE relkind WHEN 'p' THEN pg_get_partkeydef(oid) END,
    ARRAY(SELECT inhparent::regclass FROM pg_inherits WHERE inhrelid = rel.oid ORDER BY inhseqno))::text,
  relreplident::text
FROM rel
UNION ALL
-- The default of a volatile column may hold the time of its definition.
SELECT 'column ' || name || '.' || attname,
  ROW(rank() OVER (PARTITION BY attrelid ORDER BY attnum), format_type(atttypid, atttypmod), attnotnull, attidentity, attgenerated, attislocal,
    attinhcount, attcollation::regcollation, attstorage, attcompression, attstattarget, ARRAY(SELECT unnest(attacl)::text ORDER BY 1),
    CASE WHEN attname ~ '^v' THEN regexp_replace(expr, '''\d{4}-[^'']*''', 'time') ELSE expr END)::text,
  coalesce(expr, '')
FROM rel JOIN pg_attribute ON attrelid = rel.oid LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum), pg_get_expr(adbin, adrelid) expr
WHERE attnum > 0 AND NOT attisdropped AND relkind NOT IN ('i', 'I', 'S')
UNION ALL
SELECT 'index ' || name, ROW(pg_get_indexdef(oid), indisvalid, indisreplident)::text, '' FROM rel JOIN pg_index ON indexrelid = oid
UNION ALL
SELECT 'sequence ' || name,
  ROW(seqtypid::regtype, seqcache, seqcycle, ARRAY(SELECT pg_describe_object(refclassid, refobjid, refobjsubid) FROM pg_depend
    WHERE classid = 'pg_class'::regclass AND objid = oid ORDER BY 1))::text, ''
FROM rel JOIN pg_sequence ON seqrelid = oid
UNION ALL
SELECT pg_describe_object(tableoid, oid, 0), ROW(pg_get_constraintdef(oid), conislocal, coninhcount)::text, ''
FROM pg_constraint WHERE oid >= 16384 AND connamespace IN (SELECT oid FROM ns)
UNION ALL
SELECT 'trigger ' || name || '.' || tgname, ROW(pg_get_triggerdef(t.oid), tgenabled)::text, ''
FROM rel JOIN pg_trigger t ON tgrelid = rel.oid WHERE NOT tgisinternal AND tgfoid::regproc::text !~ '^mtm\.'
UNION ALL
SELECT 'rule ' || name || '.' || rulename, ROW(pg_get_ruledef(r.oid), ev_enabled)::text, '' FROM rel JOIN pg_rewrite r ON ev_class = rel.oid
UNION ALL
SELECT 'policy ' || name || '.' || polname, ROW(polcmd, polroles::regrole[], pg_get_expr(polqual, polrelid))::text, ''
FROM rel JOIN pg_policy ON polrelid = rel.oid
UNION ALL
SELECT pg_describe_object(tableoid, oid, 0), ROW(pg_get_statisticsobjdef(oid), stxowner::regrole)::text, '' FROM pg_statistic_ext
UNION ALL
SELECT 'routine ' || oid::regprocedure, ROW(pg_get_functiondef(oid), proowner::regrole, ARRAY(SELECT unnest(proacl)::text ORDER BY 1))::text, ''
FROM pg_proc WHERE oid >= 16384 AND pronamespace IN (SELECT oid FROM ns) AND prokind <> 'a' AND probin IS NULL
UNION ALL
SELECT 'type ' || oid::regtype,
  ROW(typtype, typowner::regrole, typbasetype::regtype, typnotnull, pg_get_expr(typdefaultbin, 0),
    ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder))::text, ''
FROM pg_type t WHERE oid >= 16384 AND typnamespace IN (SELECT oid FROM ns) AND typtype IN ('e', 'd')
UNION ALL
SELECT 'comment on ' || pg_describe_object(classoid, objoid, objsubid), description, ''
FROM pg_description WHERE objoid >= 16384 AND classoid = 'pg_class'::regclass AND objoid IN (SELECT oid FROM rel)
UNION ALL
SELECT 'role ' || rolname,
  ROW(rolsuper, rolcreatedb, rolcanlogin, rolconnlimit, rolvaliduntil, rolconfig,
    ARRAY(SELECT DISTINCT roleid::regrole::text FROM pg_auth_members WHERE member = r.oid ORDER BY 1))::text, ''
FROM pg_roles r WHERE rolname !~ '^(pg_|mtm_)'
UNION ALL
SELECT pg_describe_object(tableoid, oid, 0), ARRAY(SELECT unnest(defaclacl)::text ORDER BY 1)::text, '' FROM pg_default_acl
UNION ALL
SELECT 'event trigger ' || evtname, ROW(evtevent, evtfoid::regproc, evtenabled, evttags)::text, ''
FROM pg_event_trigger WHERE evtfoid::regproc::text !~ '^mtm\.'
UNION ALL
SELECT 'extension ' || extname, ROW(extversion, extnamespace::regnamespace, extowner::regrole)::text, '' FROM pg_extension
UNION ALL
SELECT 'large object ' || oid,
  ROW(lomowner::regrole, ARRAY(SELECT unnest(coalesce(lomacl, acldefault('L', lomowner)))::text ORDER BY 1),
    obj_description(oid, 'pg_largeobject'), md5(lo_get(oid)),
    ARRAY(SELECT concat(refobjid::regrole, deptype) FROM pg_shdepend WHERE classid = 'pg_largeobject'::regclass AND objid = m.oid ORDER BY 1))::text, ''
FROM pg_largeobject_metadata m
UNION ALL
SELECT 'pages without a large object', count(*)::text, '' FROM pg_largeobject WHERE loid NOT IN (SELECT oid FROM pg_largeobject_metadata)
UNION ALL
SELECT 'owner of the database', datdba::regrole::text, '' FROM pg_database WHERE datname = current_database()
UNION ALL
SELECT 'prepared transaction ' || gid, 'left behind', '' FROM pg_prepared_xacts
