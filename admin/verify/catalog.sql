-- The definitions of all objects of a database: kind, name, definition. It continues objects.sql.
-- $1: servers are of one major version, so what they
-- print of an expression can be compared. $2: all have the same version of schema mtm, so its event triggers can be compared.
SELECT 'schema', format('%I', n.nspname), concat_ws(' ', pg_get_userbyid(nspowner),
    (SELECT string_agg(a::text, ',' ORDER BY a::text) FROM unnest(coalesce(nspacl, acldefault('n', nspowner))) a))
FROM pg_namespace n JOIN ns USING (oid)
UNION ALL
SELECT kind, name,
    concat_ws(' ', relkind, relpersistence, relreplident, relrowsecurity, relforcerowsecurity, relispopulated,
        pg_get_userbyid(relowner), (SELECT string_agg(a, ',' ORDER BY a) FROM
            (SELECT CASE WHEN $1 THEN x::text ELSE regexp_replace(x::text, 'm\*?([a-zA-Z*]*/[^/]*)$', '\1') END a
            FROM unnest(coalesce(relacl, acldefault('r', relowner))) x) acl), -- MAINTAIN, from 17 on
        reloptions,
        pg_get_partkeydef(oid), pg_get_expr(relpartbound, oid),
        (SELECT string_agg(inhparent::regclass::text, ',' ORDER BY inhseqno) FROM pg_inherits WHERE inhrelid = rel.oid),
        CASE WHEN $1 AND relkind IN ('v', 'm') THEN pg_get_viewdef(oid) END)
FROM rel WHERE relkind IN ('r', 'p', 'v', 'm', 'c', 'f')
UNION ALL
SELECT 'column', format('%s.%I', rel.name, attname),
    concat_ws(' ', 'position', row_number() OVER (PARTITION BY attrelid ORDER BY attnum), format_type(atttypid, atttypmod),
        CASE WHEN attnotnull THEN 'not null' END, nullif(attidentity, ''), nullif(attgenerated, ''),
        CASE WHEN attcollation <> 0 THEN attcollation::regcollation END,
        (SELECT string_agg(x::text, ',' ORDER BY x::text) FROM unnest(attacl) x),
        (SELECT 'default ' || CASE WHEN $1 THEN pg_get_expr(adbin, adrelid) ELSE '' END FROM pg_attrdef
         WHERE adrelid = attrelid AND adnum = attnum AND NOT EXISTS ( -- a default that needs a temporary object exists on one node only
            SELECT FROM pg_depend d, pg_identify_object(refclassid, refobjid, 0) o
            WHERE (d.classid, d.objid, d.deptype) = ('pg_attrdef'::regclass, pg_attrdef.oid, 'n') AND o.schema ~ '^pg_temp')))
FROM pg_attribute JOIN rel ON rel.oid = attrelid
WHERE relkind IN ('r', 'p', 'v', 'm', 'c', 'f') AND attnum > 0 AND NOT attisdropped
UNION ALL
SELECT 'constraint', format('%s.%I', coalesce(rel.name, contypid::regtype::text), conname),
    concat_ws(' ', contype, CASE WHEN convalidated THEN 'valid' ELSE 'not valid' END,
        CASE WHEN $1 THEN pg_get_constraintdef(co.oid) END)
FROM pg_constraint co LEFT JOIN rel ON rel.oid = conrelid
WHERE connamespace IN (SELECT oid FROM ns) AND (contype IN ('c', 'f', 'p', 'u', 'x') OR contype = 'n' AND $1) AND (rel.oid IS NOT NULL OR conrelid = 0)
    AND NOT (contype = 'f' AND conparentid <> 0) -- PostgreSQL names these parts of a foreign key itself, and no DDL can refer to them
UNION ALL
SELECT 'index', format('%I.%I', n.nspname, i.relname),
    concat_ws(' ', CASE WHEN indisvalid THEN 'valid' ELSE 'not valid' END, CASE WHEN indisreplident THEN 'replica identity' END,
        CASE WHEN indisclustered THEN 'clustered' END, CASE WHEN $1 THEN pg_get_indexdef(indexrelid) END)
FROM pg_index JOIN rel ON rel.oid = indrelid JOIN pg_class i ON i.oid = indexrelid JOIN ns n ON n.oid = i.relnamespace
WHERE i.relname !~ '^_mtm_(build|ready|stale)_[0-9a-f]{16}$' -- each node builds and drops these at its own pace
    AND (indisvalid OR i.relname !~ '_cc(new|old)[0-9]*$') -- and those of REINDEX CONCURRENTLY
UNION ALL
SELECT 'sequence', rel.name, concat_ws(' ', format_type(seqtypid, NULL), CASE WHEN seqcycle THEN 'cycle' END, seqcache,
    pg_get_userbyid(relowner), (SELECT string_agg(a::text, ',' ORDER BY a::text) FROM unnest(coalesce(relacl, acldefault('s', relowner))) a))
FROM pg_sequence JOIN rel ON rel.oid = seqrelid
UNION ALL
SELECT kind, name,
    concat_ws(' ', pg_get_userbyid(proowner), (SELECT string_agg(a::text, ',' ORDER BY a::text) FROM unnest(coalesce(proacl, acldefault('f', proowner))) a),
        CASE WHEN $1 AND prokind <> 'a' THEN pg_get_functiondef(p.oid) END)
FROM routine p
UNION ALL
SELECT 'type', format('%I.%I', n.nspname, typname), concat_ws(' ', typtype, pg_get_userbyid(typowner), typnotnull,
    CASE WHEN typtype = 'd' THEN format_type(typbasetype, typtypmod) END, CASE WHEN $1 THEN typdefault END,
    (SELECT string_agg(quote_literal(enumlabel), ',' ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid),
    (SELECT format_type(rngsubtype, NULL) FROM pg_range WHERE rngtypid = t.oid))
FROM pg_type t JOIN ns n ON n.oid = typnamespace WHERE typtype IN ('d', 'e', 'r', 'b') AND typelem = 0
UNION ALL
SELECT 'trigger', format('%s.%I', rel.name, tgname), concat_ws(' ', tgenabled, CASE WHEN $1 THEN pg_get_triggerdef(t.oid) END)
FROM pg_trigger t JOIN rel ON rel.oid = tgrelid WHERE NOT tgisinternal
UNION ALL
SELECT 'rule', format('%s.%I', rel.name, rulename), concat_ws(' ', ev_enabled, CASE WHEN $1 THEN pg_get_ruledef(r.oid) END)
FROM pg_rewrite r JOIN rel ON rel.oid = ev_class WHERE rulename <> '_RETURN'
UNION ALL
SELECT 'policy', format('%s.%I', relname, polname), definition FROM policy
UNION ALL
SELECT 'statistics', format('%I.%I', n.nspname, stxname), CASE WHEN $1 THEN pg_get_statisticsobjdef(s.oid) ELSE '' END
FROM pg_statistic_ext s JOIN ns n ON n.oid = stxnamespace
UNION ALL
SELECT 'event trigger', format('%I', evtname), concat_ws(' ', evtevent, evtenabled, evttags, evtfoid::regproc)
FROM pg_event_trigger WHERE $2 OR evtname !~ '^[!~]mtm_'
UNION ALL
SELECT 'extension', format('%I', extname), concat_ws(' ', extnamespace::regnamespace, CASE WHEN $1 THEN extversion END)
FROM pg_extension WHERE extname <> 'plpgsql'
UNION ALL
SELECT 'publication', format('%I', pubname), concat_ws(' ', puballtables OR CASE WHEN to_regclass('mtm.all_tables') IS NULL THEN false
        ELSE query_to_xml(format('SELECT FROM mtm.all_tables WHERE %L = ANY (publications)', pubname), false, false, '')::text LIKE '%<row>%' END,
    pubinsert, pubupdate, pubdelete, pubtruncate,
    (SELECT string_agg(prrelid::regclass::text, ',' ORDER BY prrelid::regclass::text) FROM pg_publication_rel WHERE prpubid = p.oid))
FROM pg_publication p WHERE pubname <> 'mtm'
UNION ALL
SELECT 'comment', concat_ws('.', rel.name, (SELECT quote_ident(attname) FROM pg_attribute
    WHERE attrelid = objoid AND attnum = objsubid AND objsubid > 0)), description
FROM pg_description JOIN rel ON rel.oid = objoid WHERE classoid = 'pg_class'::regclass
UNION ALL
SELECT i.type, i.identity, '' FROM (
    SELECT 'pg_operator'::regclass AS class, oid FROM pg_operator UNION ALL SELECT 'pg_opclass'::regclass, oid FROM pg_opclass
    UNION ALL SELECT 'pg_opfamily'::regclass, oid FROM pg_opfamily UNION ALL SELECT 'pg_cast'::regclass, oid FROM pg_cast
    UNION ALL SELECT 'pg_collation'::regclass, oid FROM pg_collation UNION ALL SELECT 'pg_conversion'::regclass, oid FROM pg_conversion
    UNION ALL SELECT 'pg_ts_config'::regclass, oid FROM pg_ts_config UNION ALL SELECT 'pg_ts_dict'::regclass, oid FROM pg_ts_dict
    UNION ALL SELECT 'pg_ts_parser'::regclass, oid FROM pg_ts_parser UNION ALL SELECT 'pg_ts_template'::regclass, oid FROM pg_ts_template
    UNION ALL SELECT 'pg_language'::regclass, oid FROM pg_language UNION ALL SELECT 'pg_am'::regclass, oid FROM pg_am
    UNION ALL SELECT 'pg_foreign_data_wrapper'::regclass, oid FROM pg_foreign_data_wrapper
    UNION ALL SELECT 'pg_foreign_server'::regclass, oid FROM pg_foreign_server
    UNION ALL SELECT 'pg_default_acl'::regclass, oid FROM pg_default_acl WHERE NOT $2
    UNION ALL SELECT 'pg_transform'::regclass, oid FROM pg_transform
) AS o, pg_identify_object(class, oid, 0) i WHERE oid >= 16384 AND i.identity IS NOT NULL
    AND NOT (class = 'pg_cast'::regclass AND i.identity LIKE '%pg_temp%')
UNION ALL -- Beside a node of an older release, no repair could mend these, or the grantors.
SELECT kind, name, string_agg(one, ', ' ORDER BY one COLLATE "C") FROM changed_acls, concat(CASE WHEN level < 0 THEN 'no ' END, entry) one WHERE $2 GROUP BY 1, 2
UNION ALL
SELECT 'grantors', name, string_agg(given, ', ' ORDER BY given COLLATE "C") FROM grantors WHERE $2 GROUP BY name
UNION ALL
SELECT 'database', 'owner', role FROM globals WHERE kind = 'owner'
UNION ALL SELECT 'database', 'comment', value FROM globals WHERE (kind, class) = ('comment', 'DATABASE')
UNION ALL SELECT 'database', 'connection limit', value FROM globals WHERE name = 'CONNECTION LIMIT' AND kind = 'option' AND value <> '-1'
UNION ALL SELECT 'database', 'privileges', string_agg(one, ', ' ORDER BY one COLLATE "C") FROM globals, concat(name, CASE WHEN passes THEN '*' END, ' to ', whom) one
WHERE (kind, class) = ('grant', 'DATABASE') AND NOT of_owner HAVING count(*) > 0
UNION ALL SELECT 'privilege', format('%s on parameter %s to %s', name, object, whom), CASE WHEN passes THEN 'granted with grant option' ELSE 'granted' END
FROM globals WHERE class = 'PARAMETER'
UNION ALL SELECT 'comment', format('on role %I', object), value FROM globals WHERE (kind, class) = ('comment', 'ROLE')
UNION ALL -- A node's guard against direct writes is no setting of the user's: a plain PostgreSQL that is compared with a node has none.
SELECT 'database setting', name || CASE WHEN role <> '' THEN ' of role ' || whom ELSE '' END, stored #>> '{}' FROM globals WHERE (kind, class) = ('setting', 'DATABASE')
    AND NOT ((role, name, value) = ('', 'default_transaction_read_only', quote_literal('on')) AND to_regclass('mtm.node') IS NOT NULL)
UNION ALL SELECT 'database setting', 'default_transaction_read_only', 'not set: direct connections can write' WHERE to_regclass('mtm.node') IS NOT NULL
    AND NOT EXISTS (SELECT FROM globals WHERE (kind, class, role, name) = ('setting', 'DATABASE', '', 'default_transaction_read_only'))
UNION ALL SELECT 'role', whom, value FROM globals WHERE kind = 'role'
UNION ALL SELECT 'role membership', format('%s in %I', whom, object),
    concat_ws(' ', CASE WHEN passes THEN 'admin' END, CASE WHEN $1 AND NOT inherits THEN 'no inherit' END, CASE WHEN $1 AND NOT sets THEN 'no set' END)
FROM globals WHERE kind = 'member'
UNION ALL SELECT 'role setting', format('%s of %s', name, CASE role WHEN '' THEN 'all roles' ELSE whom END), stored #>> '{}' FROM globals WHERE (kind, class) = ('setting', '')
UNION ALL
SELECT 'database', x.* FROM pg_database d, LATERAL (VALUES ('encoding', pg_encoding_to_char(encoding)::text),
    ('locale', concat_ws(' ', datlocprovider, regexp_replace(lower(concat(datcollate, ' ', datctype)), '-|\m(c|posix)\M(?!\.)', '', 'g'),
        to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale')),
    ('collation version', CASE WHEN datlocprovider <> 'b' THEN pg_database_collation_actual_version(d.oid) END)) x
WHERE datname = current_database()
UNION ALL
SELECT 'setting', name, reset_val FROM pg_settings WHERE name = 'default_transaction_isolation'
