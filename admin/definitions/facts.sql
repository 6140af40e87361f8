-- The facts of the objects $1. An object is named as package verify names it: its kind, a space and its name. See type Fact for the columns.
WITH ns AS (
    SELECT * FROM pg_namespace WHERE nspname NOT IN ('information_schema', 'mtm') AND nspname NOT LIKE 'pg\_%'
), named AS (
    SELECT c.*, format('%I.%I', n.nspname, c.relname) AS name, CASE relkind WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view' WHEN 'c' THEN 'composite type'
        WHEN 'f' THEN 'foreign table' WHEN 'S' THEN 'sequence' WHEN 'i' THEN 'index' WHEN 'I' THEN 'index' ELSE 'table' END AS kind
    FROM pg_class c JOIN ns n ON n.oid = c.relnamespace WHERE c.relpersistence <> 't'
), rel AS NOT MATERIALIZED (
    SELECT r.*, kind || ' ' || name AS object, CASE relkind WHEN 'v' THEN 'view ' || name END AS as_view,
        NOT EXISTS (SELECT FROM pg_class m WHERE m.oid = ANY (mtm.family(ARRAY[r.oid])) AND CASE WHEN m.relpersistence = 'u' OR m.oid IN (SELECT relid FROM mtm.local_tables)
            THEN pg_relation_size(m.oid) > 0 END) AS expendable -- it has no rows that are not replicated
    FROM named r WHERE relkind <> 'c'
), col AS (
    SELECT a.*, format('%s.%I', r.name, attname) AS name, r.name AS relname, r.object AS relobject, r.as_view, r.relowner, r.relkind IN ('r', 'p') AS stored,
        r.expendable, a.attidentity = '' AND a.attgenerated = '' AS plain, row_number() OVER (PARTITION BY attrelid ORDER BY attnum) AS place,
        format_type(atttypid, atttypmod) || coalesce(' COLLATE ' || nullif(attcollation, 0)::regcollation, '') AS type
    FROM rel r JOIN pg_attribute a ON attrelid = r.oid WHERE r.relkind IN ('r', 'p', 'v', 'm', 'f') AND attnum > 0 AND NOT attisdropped
        AND EXISTS (SELECT FROM unnest($1::text[]) o WHERE strpos(o, r.name) > 0)
), wanted (object, part_of, within, rank, class, oid, type, name, owner, acl, granted_on, value, make, may_drop, parsed_for) AS (
    -- type and name are as SQL has them. parsed_for: make parses or evaluates expressions that belong to these relations.
    SELECT * FROM (
        SELECT format('schema %I', nspname), NULL, NULL, 10, 'pg_namespace'::regclass, oid, 'SCHEMA', quote_ident(nspname), nspowner,
            coalesce(nspacl, acldefault('n', nspowner)), 'SCHEMA', '', format('CREATE SCHEMA %I', nspname), true, NULL::oid[]
        FROM ns
        UNION ALL
        SELECT format('extension %I', extname), NULL, NULL, 15, tableoid, oid, 'EXTENSION', quote_ident(extname), NULL, NULL, NULL, '',
            format('CREATE EXTENSION %I SCHEMA %s VERSION %L', extname, extnamespace::regnamespace, extversion), true, NULL
        FROM pg_extension
        UNION ALL
        SELECT format('type %I.%I', nspname, typname), NULL, NULL, 20, t.tableoid, t.oid, 'TYPE', format('%I.%I', nspname, typname), typowner, NULL, NULL,
            concat(typtype, labels), CASE typtype WHEN 'e' THEN format('CREATE TYPE %I.%I AS ENUM (%s)', nspname, typname, labels) END, true, NULL
        FROM pg_type t JOIN ns ON ns.oid = typnamespace,
            LATERAL (SELECT string_agg(quote_literal(enumlabel), ', ' ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid) e (labels)
        WHERE typtype IN ('d', 'e', 'r') AND typelem = 0
        UNION ALL
        SELECT kind || ' ' || name, NULL, NULL, 25, p.tableoid, p.oid, upper(kind), name, proowner, coalesce(proacl, acldefault('f', proowner)), 'ROUTINE',
            CASE WHEN prokind <> 'a' THEN pg_get_functiondef(p.oid) ELSE '' END, CASE WHEN prokind <> 'a' THEN pg_get_functiondef(p.oid) END, true,
            CASE WHEN proargdefaults IS NOT NULL OR prosqlbody IS NOT NULL THEN '{}'::oid[] END
        FROM pg_proc p JOIN ns ON ns.oid = pronamespace, format('%I.%I(%s)', nspname, proname, pg_get_function_identity_arguments(p.oid)) name,
            concat(CASE prokind WHEN 'p' THEN 'procedure' WHEN 'a' THEN 'aggregate' ELSE 'function' END) kind
        UNION ALL -- A sequence that is made anew would repeat its values, and a materialized view would get other rows.
        SELECT object, NULL, NULL, CASE WHEN relkind IN ('v', 'm') THEN 50 ELSE 30 END, 'pg_class', oid, upper(kind), name, relowner,
            coalesce(relacl, acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner)), CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END,
            CASE relkind WHEN 'v' THEN pg_get_viewdef(oid) ELSE '' END,
            CASE WHEN relkind = 'v' THEN format('CREATE OR REPLACE VIEW %s AS %s', name, pg_get_viewdef(oid))
                WHEN (relkind, relpersistence, reloftype) = ('r', 'p', 0) AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = rel.oid)
                    AND oid NOT IN (SELECT relid FROM mtm.local_tables) THEN format('CREATE TABLE %s ()', name) END,
            expendable OR relkind = 'S', CASE relkind WHEN 'v' THEN ARRAY[oid] END
        FROM rel WHERE kind <> 'index'
        UNION ALL
        SELECT i.object, r.object, NULL, 60, 'pg_class', i.oid, 'INDEX', i.name, NULL, NULL, NULL, concat(indisvalid, pg_get_indexdef(i.oid)),
            CASE WHEN indisvalid AND free THEN pg_get_indexdef(i.oid) END, free, CASE WHEN num_nonnulls(indexprs, indpred) > 0 THEN ARRAY[r.oid] END
        FROM pg_index JOIN rel i ON i.oid = indexrelid JOIN rel r ON r.oid = indrelid,
            LATERAL (SELECT NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = i.oid AND contype IN ('p', 'u', 'x'))) x (free)
        UNION ALL
        SELECT format('constraint %s.%I', r.name, conname), r.object, NULL, CASE contype WHEN 'n' THEN 44 WHEN 'f' THEN 65 ELSE 60 END, c.tableoid, c.oid,
            'CONSTRAINT', format('%I ON %s', conname, r.name), NULL, NULL, NULL, pg_get_constraintdef(c.oid),
            CASE WHEN conislocal THEN format('ALTER TABLE %s ADD CONSTRAINT %I %s', r.name, conname, pg_get_constraintdef(c.oid)) END, false,
            CASE WHEN contype IN ('c', 'x') OR contype = 'f' AND EXISTS ( -- the query that validates it may reach a user's code
                SELECT FROM pg_class t JOIN pg_attribute ON attrelid = t.oid WHERE (t.oid = conrelid AND attnum = ANY (conkey) OR t.oid = confrelid AND attnum = ANY (confkey))
                    AND (atttypid >= 16384 OR t.relkind <> 'r' OR mtm.plans_expressions(t.oid))) THEN array_remove(ARRAY[r.oid, confrelid], 0) END
        FROM pg_constraint c JOIN rel r ON r.oid = conrelid WHERE contype <> 't' AND NOT (contype = 'f' AND conparentid <> 0)
        UNION ALL
        SELECT format('trigger %s.%I', r.name, tgname), r.object, as_view, 70, t.tableoid, t.oid, 'TRIGGER', format('%I ON %s', tgname, r.name), NULL, NULL, NULL,
            pg_get_triggerdef(t.oid), CASE tgparentid WHEN 0 THEN pg_get_triggerdef(t.oid) END, true, CASE WHEN tgqual IS NOT NULL THEN ARRAY[r.oid] END
        FROM pg_trigger t JOIN rel r ON r.oid = tgrelid WHERE NOT tgisinternal
        UNION ALL
        SELECT format('rule %s.%I', r.name, rulename), r.object, as_view, 70, w.tableoid, w.oid, 'RULE', format('%I ON %s', rulename, r.name), NULL, NULL, NULL,
            pg_get_ruledef(w.oid), pg_get_ruledef(w.oid), true, ARRAY[r.oid]
        FROM pg_rewrite w JOIN rel r ON r.oid = ev_class WHERE rulename <> '_RETURN'
        UNION ALL
        SELECT format('policy %s.%I', r.name, polname), r.object, NULL, 70, p.tableoid, p.oid, 'POLICY', format('%I ON %s', polname, r.name), NULL, NULL, NULL,
            make, make, true, ARRAY[r.oid]
        FROM pg_policy p JOIN rel r ON r.oid = polrelid, concat(format('CREATE POLICY %I ON %s AS ', polname, r.name),
            CASE WHEN polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END,
            ' FOR ', CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
            ' TO ', (SELECT string_agg(one, ', ' ORDER BY one) FROM unnest(polroles) o, concat(CASE o WHEN 0 THEN 'PUBLIC' ELSE o::regrole::text END) one),
            ' USING (' || pg_get_expr(polqual, polrelid) || ')', ' WITH CHECK (' || pg_get_expr(polwithcheck, polrelid) || ')') make
        UNION ALL
        SELECT format('statistics %I.%I', nspname, stxname), r.object, NULL, 70, s.tableoid, s.oid, 'STATISTICS', format('%I.%I', nspname, stxname), stxowner,
            NULL, NULL, pg_get_statisticsobjdef(s.oid), pg_get_statisticsobjdef(s.oid), true, CASE WHEN stxexprs IS NOT NULL THEN ARRAY[r.oid] END
        FROM pg_statistic_ext s JOIN ns ON ns.oid = stxnamespace JOIN rel r ON r.oid = stxrelid
        UNION ALL -- These are only dropped. mtm's own event triggers and publication stay.
        SELECT type || ' ' || identity, NULL, NULL, 55, class, oid, upper(replace(type, 'foreign-data', 'foreign data')), identity, NULL, NULL, NULL, '', NULL, true, NULL
        FROM (SELECT tableoid, oid FROM pg_operator UNION ALL SELECT tableoid, oid FROM pg_collation UNION ALL SELECT tableoid, oid FROM pg_cast
            UNION ALL SELECT tableoid, oid FROM pg_ts_config UNION ALL SELECT tableoid, oid FROM pg_ts_dict
            UNION ALL SELECT tableoid, oid FROM pg_foreign_data_wrapper UNION ALL SELECT tableoid, oid FROM pg_foreign_server
            UNION ALL SELECT tableoid, oid FROM pg_event_trigger WHERE evtname !~ '^[!~]mtm_'
            UNION ALL SELECT tableoid, oid FROM pg_publication WHERE pubname <> 'mtm') x (class, oid), pg_identify_object(class, oid, 0)
        WHERE oid >= 16384
    ) o (object, part_of, within) WHERE object = ANY ($1) OR within = ANY ($1)
), granted (object, part_of, within, owner, acl, columns, target) AS (
    SELECT object, part_of, within, owner, acl, '', granted_on || ' ' || name FROM wanted
    UNION ALL SELECT 'column ' || name, relobject, relobject, relowner, attacl, format(' (%I)', attname), relname FROM col
    UNION ALL SELECT 'privileges ' || name, NULL, NULL, owner, ARRAY(SELECT a FROM unnest(acl) a WHERE (SELECT bool_and(grantee <> owner) FROM aclexplode(ARRAY[a]))), '', target
    FROM (:privileges) p WHERE 'privileges ' || name = ANY ($1)
), fact (object, part_of, within, facet, rank, value, make, unmake, role, parsed_for) AS (
    SELECT object, part_of, within, 'definition', rank, value,
        -- A member of an extension is made by that alone.
        CASE WHEN NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, w.oid, 'e')) THEN make END,
        CASE WHEN may_drop THEN format('DROP %s %s', type, name)
            WHEN type = 'CONSTRAINT' THEN (SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname) FROM pg_constraint WHERE oid = w.oid) END,
        CASE WHEN parsed_for = '{}' THEN owner END, parsed_for
    FROM wanted w
    UNION ALL
    SELECT object, part_of, within, 'owner', rank + 1, owner::regrole::text, format('ALTER %s %s OWNER TO %s', type, name, owner::regrole), NULL, NULL, NULL
    FROM wanted WHERE owner IS NOT NULL
    UNION ALL
    SELECT object, part_of, within, 'comment', 90, said, format('COMMENT ON %s %s IS %L', type, name, said), format('COMMENT ON %s %s IS NULL', type, name), NULL, NULL
    FROM wanted, obj_description(oid, class::name) said WHERE said IS NOT NULL AND class <> 'pg_class'::regclass
    UNION ALL
    SELECT 'comment ' || c.name, c.part_of, c.part_of, 'comment', 90, said, format('COMMENT ON %s %s IS %L', c.type, c.name, said),
        format('COMMENT ON %s %s IS NULL', c.type, c.name), NULL, NULL
    FROM (SELECT name, object, upper(kind), oid, 0 FROM rel UNION ALL SELECT name, relobject, 'COLUMN', attrelid, attnum FROM col) c (name, part_of, type, oid, sub)
        JOIN pg_description d ON (classoid, objoid, objsubid) = ('pg_class'::regclass, c.oid, c.sub), concat(d.description) said
    UNION ALL
    SELECT object, part_of, within, concat_ws(' ', privilege_type, whom, nullif(grantor, owner)::regrole, passing), 80, '',
        format('GRANT %s%s ON %s TO %s%s', privilege_type, columns, target, whom, ' WITH ' || passing),
        format('REVOKE %s%s%s ON %s FROM %s', passing || ' FOR ', privilege_type, columns, target, whom), nullif(grantor, owner), NULL
    FROM granted, aclexplode(nullif(acl, '{}')), concat(CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END) whom,
        LATERAL (SELECT NULL UNION ALL SELECT 'GRANT OPTION' WHERE is_grantable) p (passing)
    UNION ALL
    SELECT w.object, NULL, NULL, x.* FROM wanted w JOIN pg_extension e ON (w.class, w.oid) = (e.tableoid, e.oid), LATERAL (VALUES
        ('version', 16, extversion, format('ALTER EXTENSION %I UPDATE TO %L', extname, extversion), NULL, NULL::oid, NULL::oid[]),
        ('schema', 16, extnamespace::regnamespace::text, format('ALTER EXTENSION %I SET SCHEMA %s', extname, extnamespace::regnamespace), NULL, NULL, NULL)) x
    UNION ALL
    SELECT r.object, NULL, NULL, facet, 75, value, alter || make, alter || unmake, NULL, NULL
    FROM rel r, format('ALTER %s %s ', upper(kind), name) alter, LATERAL (
        SELECT 'storage', concat_ws(' ', relkind, relpersistence, relispopulated, pg_get_partkeydef(r.oid), pg_get_expr(relpartbound, r.oid),
            ARRAY(SELECT inhparent::regclass FROM pg_inherits WHERE inhrelid = r.oid ORDER BY inhseqno)), NULL, NULL
        UNION ALL SELECT 'row security', '', 'ENABLE ROW LEVEL SECURITY', 'DISABLE ROW LEVEL SECURITY' WHERE relrowsecurity
        UNION ALL SELECT 'forced row security', '', 'FORCE ROW LEVEL SECURITY', 'NO FORCE ROW LEVEL SECURITY' WHERE relforcerowsecurity
        UNION ALL SELECT 'replica identity', relreplident::text,
            'REPLICA IDENTITY ' || CASE relreplident WHEN 'd' THEN 'DEFAULT' WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING' END, NULL WHERE kind = 'table'
        UNION ALL SELECT 'option ' || option_name, option_value, format('SET (%I = %L)', option_name, option_value), format('RESET (%I)', option_name)
        FROM pg_options_to_table(reloptions)) x (facet, value, make, unmake)
    WHERE r.object = ANY ($1) AND kind <> 'index'
    UNION ALL
    SELECT w.object, w.part_of, NULL, x.facet, 72, x.make, x.make, x.unmake, NULL, NULL
    FROM wanted w JOIN pg_index ON (w.type, w.oid) = ('INDEX', indexrelid) JOIN pg_class i ON i.oid = indexrelid, format('ALTER TABLE %s ', indrelid::regclass) alter, LATERAL (
        SELECT 'replica identity', alter || format('REPLICA IDENTITY USING INDEX %I', relname), NULL WHERE indisreplident
        UNION ALL SELECT 'clustered', alter || format('CLUSTER ON %I', relname), alter || 'SET WITHOUT CLUSTER' WHERE indisclustered
        UNION ALL SELECT 'parent', format('ALTER INDEX %s ATTACH PARTITION %s', inhparent::regclass, w.name), NULL FROM pg_inherits WHERE inhrelid = w.oid) x (facet, make, unmake)
    UNION ALL
    SELECT w.object, w.part_of, w.within, 'firing', 72, firing, format('ALTER TABLE ONLY %s %s %s %I', x.rel::regclass, firing, w.type, x.name), NULL, NULL, NULL
    FROM wanted w JOIN (SELECT tableoid, oid, tgrelid, tgname, tgenabled FROM pg_trigger UNION ALL SELECT tableoid, oid, ev_class, rulename, ev_enabled FROM pg_rewrite)
        x (class, oid, rel, name, enabled) USING (class, oid),
        concat(CASE enabled WHEN 'D' THEN 'DISABLE' WHEN 'A' THEN 'ENABLE ALWAYS' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE' END) firing
    UNION ALL
    SELECT 'column ' || name, relobject, as_view, facet, rank, value, alter || make, alter || unmake, NULL, CASE WHEN parses THEN ARRAY[attrelid] END
    FROM col LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum), pg_get_expr(adbin, adrelid) expression, quote_ident(attname) c, LATERAL (
        SELECT 'definition', 40, '', CASE WHEN stored AND plain AND attislocal THEN concat('ADD ', c, ' ', type, ' DEFAULT ' || expression) END,
            CASE WHEN stored AND expendable THEN 'DROP ' || c END, true
        UNION ALL SELECT 'place', 41, concat_ws(' ', place, attidentity, attgenerated), NULL, NULL, false
        UNION ALL SELECT 'type', 42, type, CASE WHEN stored AND expendable THEN format('ALTER %s TYPE %s', c, type) END, NULL, true
        UNION ALL SELECT 'default', 43, expression, CASE WHEN plain THEN format('ALTER %s SET DEFAULT %s', c, expression) END,
            CASE WHEN plain THEN format('ALTER %s DROP DEFAULT', c) END, true WHERE expression IS NOT NULL
        UNION ALL SELECT 'not null', 45, '', format('ALTER %s SET NOT NULL', c), format('ALTER %s DROP NOT NULL', c), false WHERE attnotnull
    ) x (facet, rank, value, make, unmake, parses), concat('ALTER TABLE ', CASE facet WHEN 'default' THEN 'ONLY ' END, relname, ' ') alter
    UNION ALL
    SELECT CASE WHEN class = 'PARAMETER' THEN format('privilege %s on parameter %s to %s', name, object, whom) WHEN kind = 'grant' THEN 'database privileges'
            WHEN kind = 'setting' THEN 'database setting ' || name WHEN kind = 'option' THEN 'database ' || lower(name) ELSE 'database ' || kind END,
        NULL, NULL, CASE kind WHEN 'grant' THEN concat_ws(' ', name, whom, CASE WHEN bool_or(passes) OVER (PARTITION BY class, object, name, role) THEN 'GRANT OPTION' END) ELSE kind END,
        85, CASE kind WHEN 'owner' THEN role ELSE value END, format('SELECT mtm.change_globals(NULL, %L)', fact),
        CASE WHEN kind NOT IN ('owner', 'option') THEN format('SELECT mtm.change_globals(%L, NULL)', fact) END, NULL, NULL
    FROM mtm.globals(ARRAY(SELECT oid FROM pg_database WHERE datname = current_database())) g, concat(CASE role WHEN '' THEN 'PUBLIC' ELSE quote_ident(role) END) whom,
        jsonb_build_array(to_jsonb(g) || '{"restricts": true}' || CASE class WHEN 'DATABASE' THEN '{"object": ""}' ELSE '{}' END::jsonb) fact
    WHERE class = 'PARAMETER' OR class = 'DATABASE' AND (kind IN ('owner', 'option', 'comment') OR kind = 'grant' AND NOT of_owner OR (kind, role) = ('setting', ''))
    UNION ALL -- Outside of a schema, default privileges replace the built-in ones.
    SELECT 'default acl ' || identity, NULL, NULL, concat_ws(' ', privilege_type, whom, passing), 85, '',
        CASE WHEN added THEN give ELSE take END, CASE WHEN added THEN take ELSE give END, NULL, NULL
    FROM pg_default_acl d, pg_identify_object(d.tableoid, d.oid, 0), LATERAL (
        SELECT bool_and(own), privilege_type, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, passing
        FROM (VALUES (true, defaclacl), (false, CASE defaclnamespace WHEN 0 THEN acldefault(translate(defaclobjtype::text, 'S', 's')::"char", defaclrole) END)) a (own, acl),
            aclexplode(nullif(acl, '{}')), LATERAL (SELECT NULL UNION ALL SELECT 'GRANT OPTION' WHERE is_grantable) p (passing)
        GROUP BY 2, 3, 4 HAVING count(*) = 1) g (added, privilege_type, whom, passing),
        concat('ALTER DEFAULT PRIVILEGES FOR ROLE ', defaclrole::regrole, ' IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace) alter,
        concat(privilege_type, ' ON ', CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'ROUTINES' WHEN 'T' THEN 'TYPES'
            WHEN 'n' THEN 'SCHEMAS' ELSE 'LARGE OBJECTS' END) what,
        concat(alter, ' GRANT ', what, ' TO ', whom, ' WITH ' || passing) give, concat(alter, ' REVOKE ', passing || ' FOR ', what, ' FROM ', whom) take
)
-- Parsing runs code too (reading.sql of schema mtm). An ordinary owner runs such a statement itself. A superuser runs it only if no ordinary
-- role can have put code into it: for a function, that would be the constraint of a domain.
SELECT object, coalesce(part_of, ''), facet, rank, value,
    coalesce(CASE WHEN parsed_for IS NULL OR actor.name IS NOT NULL THEN make
        WHEN parsed_for = '{}' THEN CASE WHEN NOT EXISTS (SELECT FROM pg_constraint JOIN pg_type t ON t.oid = contypid JOIN pg_roles o ON o.oid = typowner
            WHERE NOT rolsuper) THEN make END
        WHEN NOT EXISTS (SELECT FROM unnest(parsed_for) r WHERE mtm.controlling_role(r) <> 0) THEN make END, ''),
    coalesce(unmake, ''), coalesce(actor.name, ''),
    coalesce(CASE WHEN facet <> 'definition' THEN NULL WHEN col.name IS NULL THEN (SELECT named.name FROM named WHERE named.relkind = 'r' AND 'table ' || named.name = object)
        WHEN attgenerated = '' AND pg_relation_size(attrelid) BETWEEN 1 AND 1 << 30 THEN format('%s (%s)', relname, (
            SELECT string_agg(quote_ident(a.attname), ', ' ORDER BY a.attnum) FROM col a WHERE a.attrelid = col.attrelid AND a.attgenerated = ''
                AND (a.attnum = col.attnum OR coalesce(a.attnum = ANY ((SELECT conkey FROM pg_constraint WHERE (conrelid, contype) = (a.attrelid, 'p'))::int2[]), true)))) END, '')
FROM fact LEFT JOIN LATERAL (SELECT rolname::text FROM pg_roles
    WHERE oid = coalesce(role, (SELECT relowner FROM pg_class WHERE oid = parsed_for[1])) AND NOT rolsuper) actor (name) ON true
    LEFT JOIN col ON object = 'column ' || col.name
WHERE object = ANY ($1) OR within = ANY ($1) ORDER BY place, object, facet -- columns are added in their order
