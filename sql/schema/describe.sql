-- Definitions as text that is free of OIDs, so that nodes can compare what a DDL statement did (replay.sql).
--
-- A definition is a set of parts. Of each part, "shape" is what all versions of PostgreSQL print alike, and "printed" what one major
-- version prints. What each node has of its own is left out: replica identities, the steps of sequences, mtm's triggers, storage.
-- With "since", a command id, only the parts are listed that this transaction wrote from that command on; with NULL, all are.
-- Callers fix the settings that spell names and constants: see mtm.describe.

CREATE OR REPLACE FUNCTION mtm.written_since(wrote xid, command cid, since bigint) RETURNS boolean LANGUAGE sql VOLATILE AS $$
    SELECT CASE WHEN since IS NULL THEN true
        WHEN age(wrote) > 0 OR command::text::bigint < since THEN false
        WHEN wrote = pg_current_xact_id()::xid THEN true
        ELSE mtm.is_own(wrote) END
$$;

-- Privileges in a fixed order. MAINTAIN is not in all versions.
CREATE OR REPLACE FUNCTION mtm.describe_rights(acl aclitem[]) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF coalesce(cardinality(acl), 0) = 0 THEN
        RETURN '';
    END IF;
    RETURN (SELECT coalesce(string_agg(DISTINCT item, ', ' ORDER BY item), '') FROM (
        SELECT format('%s to %s%s', privilege_type, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE pg_get_userbyid(grantee) END,
            CASE WHEN is_grantable THEN ' with grant option' END) COLLATE "C"
        FROM aclexplode(acl) WHERE privilege_type <> 'MAINTAIN') x (item));
END $$;

-- Whether an object needs one of this session's temporary objects, and so goes when the session ends.
CREATE OR REPLACE FUNCTION mtm.needs_temporary(class oid, object oid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF pg_my_temp_schema() = 0 THEN
        RETURN false;
    END IF;
    RETURN EXISTS (SELECT FROM pg_depend d, pg_identify_object(d.refclassid, d.refobjid, 0) o
        WHERE d.classid = class AND d.objid = object AND d.deptype = 'n' AND o.schema ~ '^pg_temp');
END $$;

CREATE OR REPLACE FUNCTION mtm.describe_relation(rel oid, since bigint) RETURNS TABLE (part text, shape text, printed text)
LANGUAGE plpgsql AS $$
DECLARE
    c record;
    parents regclass[] := '{}';
BEGIN
    SELECT *, mtm.written_since(xmin, cmin, since) AS touched INTO c FROM pg_class WHERE oid = rel;
    IF c.relkind IN ('i', 'I') THEN
        RETURN QUERY SELECT 'index', format('on %s unique %s primary %s', x.indrelid::regclass, x.indisunique, x.indisprimary), pg_get_indexdef(rel)
            FROM pg_index x WHERE x.indexrelid = rel AND (c.touched OR mtm.written_since(x.xmin, x.cmin, since));
        RETURN;
    END IF;
    IF c.touched THEN
        IF c.relkind <> 'S' AND NOT mtm.is_empty('pg_inherits') THEN
            parents := ARRAY(SELECT inhparent FROM pg_inherits WHERE inhrelid = rel ORDER BY inhseqno);
        END IF;
        part := 'relation';
        shape := format('kind %s persistence %s owner %s row security %s %s parents %s', c.relkind, c.relpersistence, pg_get_userbyid(c.relowner),
            c.relrowsecurity, c.relforcerowsecurity, parents);
        printed := concat_ws(' ', CASE c.relkind WHEN 'p' THEN pg_get_partkeydef(rel) END, pg_get_expr(c.relpartbound, rel));
        RETURN NEXT;
        part := 'privileges';
        shape := mtm.describe_rights(coalesce(c.relacl, acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner)));
        printed := '';
        RETURN NEXT;
    END IF;
    IF c.relkind = 'S' THEN
        RETURN;
    ELSIF c.relkind = 'f' THEN
        RETURN QUERY SELECT 'server', format('%I %s', s.srvname, f.ftoptions), ''
            FROM pg_foreign_table f JOIN pg_foreign_server s ON s.oid = f.ftserver WHERE f.ftrelid = rel AND mtm.written_since(f.xmin, f.cmin, since);
    END IF;
    RETURN QUERY SELECT format('column %I', a.attname),
            concat_ws(' ', format_type(a.atttypid, a.atttypmod), 'collate ' || nullif(a.attcollation, 0)::regcollation, CASE WHEN a.attnotnull THEN 'not null' END,
                'identity ' || nullif(a.attidentity::text, ''), 'generated ' || nullif(a.attgenerated::text, ''), a.attfdwoptions),
            CASE WHEN d.oid IS NULL OR mtm.needs_temporary('pg_attrdef'::regclass, d.oid) THEN '' ELSE pg_get_expr(d.adbin, rel) END
        FROM pg_attribute a LEFT JOIN pg_attrdef d ON d.adrelid = rel AND d.adnum = a.attnum
        WHERE a.attrelid = rel AND a.attnum > 0 AND NOT a.attisdropped
            AND (mtm.written_since(a.xmin, a.cmin, since) OR d.oid IS NOT NULL AND mtm.written_since(d.xmin, d.cmin, since));
    -- NOT NULL is a constraint from 18 on only, and the names of a foreign key's parts differ between versions.
    RETURN QUERY SELECT format('constraint %I', k.conname), format('kind %s valid %s deferrable %s', k.contype, k.convalidated, k.condeferrable),
            pg_get_constraintdef(k.oid)
        FROM pg_constraint k WHERE k.conrelid = rel AND k.contype NOT IN ('n', 't') AND k.conparentid = 0 AND mtm.written_since(k.xmin, k.cmin, since);
    IF c.relhastriggers THEN
        RETURN QUERY SELECT format('trigger %I', t.tgname), format('calls %s when %s enabled %s', t.tgfoid::regprocedure, t.tgtype, t.tgenabled), pg_get_triggerdef(t.oid)
            FROM pg_trigger t WHERE t.tgrelid = rel AND NOT t.tgisinternal AND NOT starts_with(t.tgfoid::regproc::text, 'mtm.')
                AND mtm.written_since(t.xmin, t.cmin, since);
    END IF;
    IF c.relhasrules THEN
        RETURN QUERY SELECT format('rule %I', r.rulename), format('on %s instead %s', r.ev_type, r.is_instead), pg_get_ruledef(r.oid)
            FROM pg_rewrite r WHERE r.ev_class = rel AND mtm.written_since(r.xmin, r.cmin, since);
    END IF;
    IF NOT mtm.is_empty('pg_policy') THEN
        RETURN QUERY SELECT format('policy %I', p.polname),
                format('for %s permissive %s to %s', p.polcmd, p.polpermissive, ARRAY(SELECT r::regrole::text COLLATE "C" FROM unnest(p.polroles) r ORDER BY 1)),
                format('using %s check %s', pg_get_expr(p.polqual, rel), pg_get_expr(p.polwithcheck, rel))
            FROM pg_policy p WHERE p.polrelid = rel AND mtm.written_since(p.xmin, p.cmin, since);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION mtm.describe_routine(routine oid, since bigint) RETURNS TABLE (part text, shape text, printed text)
LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY SELECT x.* FROM pg_proc p, LATERAL (VALUES ('routine',
            format('kind %s returns %s volatility %s strict %s definer %s owner %s settings %s body %s', p.prokind, p.prorettype::regtype, p.provolatile,
                p.proisstrict, p.prosecdef, pg_get_userbyid(p.proowner), p.proconfig,
                CASE WHEN p.prokind <> 'a' THEN left(encode(sha256(convert_to(p.prosrc, getdatabaseencoding())), 'hex'), 16) END),
            concat_ws(' ', pg_get_function_arguments(p.oid), pg_get_function_sqlbody(p.oid))),
        ('privileges', mtm.describe_rights(coalesce(p.proacl, acldefault('f', p.proowner))), '')) x
    WHERE p.oid = routine AND mtm.written_since(p.xmin, p.cmin, since);
END $$;

CREATE OR REPLACE FUNCTION mtm.describe_type(type oid, since bigint) RETURNS TABLE (part text, shape text, printed text)
LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY SELECT 'type',
            format('kind %s owner %s base %s not null %s', t.typtype, pg_get_userbyid(t.typowner), format_type(t.typbasetype, t.typtypmod), t.typnotnull),
            coalesce(pg_get_expr(t.typdefaultbin, 0), '')
        FROM pg_type t WHERE t.oid = type AND mtm.written_since(t.xmin, t.cmin, since);
    RETURN QUERY SELECT 'labels', array_agg(e.enumlabel ORDER BY e.enumsortorder)::text, ''
        FROM pg_enum e WHERE e.enumtypid = type HAVING bool_or(mtm.written_since(e.xmin, e.cmin, since));
    RETURN QUERY SELECT format('constraint %I', k.conname), format('valid %s', k.convalidated), pg_get_constraintdef(k.oid)
        FROM pg_constraint k WHERE k.contypid = type AND k.contype = 'c' AND mtm.written_since(k.xmin, k.cmin, since);
END $$;

-- The parts of an object of any class. Of those not named here a statement's text says all, and only their existence is compared.
CREATE OR REPLACE FUNCTION mtm.describe(class regclass, object oid, since bigint) RETURNS TABLE (part text, shape text, printed text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC'
    SET bytea_output = 'hex' SET extra_float_digits = 3 SET lc_monetary = 'C' SET quote_all_identifiers = off SET standard_conforming_strings = on
    SET plan_cache_mode = force_generic_plan SET jit = off AS $$
BEGIN
    CASE class
    WHEN 'pg_class'::regclass THEN
        RETURN QUERY SELECT * FROM mtm.describe_relation(object, since);
    WHEN 'pg_proc'::regclass THEN
        RETURN QUERY SELECT * FROM mtm.describe_routine(object, since);
    WHEN 'pg_type'::regclass THEN
        RETURN QUERY SELECT * FROM mtm.describe_type(object, since);
    WHEN 'pg_namespace'::regclass THEN
        RETURN QUERY SELECT x.*, '' FROM pg_namespace n, LATERAL (VALUES ('schema', 'owner ' || pg_get_userbyid(n.nspowner) COLLATE "default"),
            ('privileges', mtm.describe_rights(coalesce(n.nspacl, acldefault('n', n.nspowner))))) x
        WHERE n.oid = object AND mtm.written_since(n.xmin, n.cmin, since);
    WHEN 'pg_extension'::regclass THEN
        RETURN QUERY SELECT 'extension', 'schema ' || e.extnamespace::regnamespace, 'version ' || e.extversion COLLATE "default"
        FROM pg_extension e WHERE e.oid = object AND mtm.written_since(e.xmin, e.cmin, since);
    ELSE
    END CASE;
END $$;

-- The name by which mtm.find_object finds an object on another node; NULL for the classes that have no parts.
CREATE OR REPLACE FUNCTION mtm.object_name(class regclass, object oid) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF class = 'pg_extension'::regclass THEN
        RETURN (SELECT extname FROM pg_extension WHERE oid = object);
    ELSIF class = 'pg_type'::regclass THEN
        RETURN (SELECT format('%s.%I', typnamespace::regnamespace, typname) FROM pg_type WHERE oid = object);
    END IF;
    RETURN CASE class WHEN 'pg_class'::regclass THEN object::regclass::text WHEN 'pg_proc'::regclass THEN object::regprocedure::text
        WHEN 'pg_namespace'::regclass THEN object::regnamespace::text END;
END $$;

-- Not by to_regtype and to_regprocedure, which know no shell types.
CREATE OR REPLACE FUNCTION mtm.find_object(class regclass, name text) RETURNS oid LANGUAGE plpgsql STABLE AS $$
DECLARE
    path name[];
BEGIN
    IF class = 'pg_extension'::regclass THEN
        RETURN (SELECT oid FROM pg_extension WHERE extname = find_object.name);
    ELSIF class = 'pg_namespace'::regclass THEN
        RETURN to_regnamespace(name);
    ELSIF class = 'pg_class'::regclass THEN
        RETURN to_regclass(name);
    END IF;
    path := parse_ident(name, false);
    IF class = 'pg_proc'::regclass THEN
        RETURN (SELECT p.oid FROM pg_proc p WHERE p.proname = path[cardinality(path)] AND p.oid::regprocedure::text = find_object.name);
    END IF;
    RETURN (SELECT t.oid FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace WHERE n.nspname = path[1] AND t.typname = path[2]);
END $$;

-- Options, as the catalogs keep them, in the form of WITH (separator '=') or OPTIONS (separator ' ').
CREATE OR REPLACE FUNCTION mtm.option_list(options text[], separator text, prefix text DEFAULT '') RETURNS text LANGUAGE sql STABLE AS $$
    SELECT string_agg(format('%s%I%s%L', prefix, split_part(o, '=', 1), separator, substr(o, strpos(o, '=') + 1)), ', ' ORDER BY n)
    FROM unnest(options) WITH ORDINALITY x (o, n)
$$;

-- Statements that make a table as it is, without rows. NULL if it has parents or sequences of its own, or is of a composite type.
CREATE OR REPLACE FUNCTION mtm.create_statements(rel regclass) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET DateStyle = 'ISO, MDY' SET IntervalStyle = 'postgres' SET TimeZone = 'UTC'
    SET bytea_output = 'hex' SET extra_float_digits = 3 SET lc_monetary = 'C' SET standard_conforming_strings = on AS $$
DECLARE
    c pg_class;
    kind text;
    columns text;
BEGIN
    SELECT * INTO c FROM pg_class WHERE oid = rel;
    IF c.reloftype <> 0 OR EXISTS (SELECT FROM pg_inherits WHERE inhrelid = rel) OR EXISTS (SELECT FROM pg_depend d JOIN pg_sequence s ON s.seqrelid = d.objid
        WHERE d.classid = 'pg_class'::regclass AND d.refclassid = 'pg_class'::regclass AND d.refobjid = rel) THEN
        RETURN NULL;
    END IF;
    kind := CASE WHEN c.relkind = 'f' THEN 'FOREIGN TABLE' WHEN c.relpersistence = 'u' THEN 'UNLOGGED TABLE' ELSE 'TABLE' END;
    SELECT string_agg(concat_ws(' ', quote_ident(a.attname), format_type(a.atttypid, a.atttypmod),
            'COMPRESSION ' || CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END, 'OPTIONS (' || mtm.option_list(a.attfdwoptions, ' ') || ')',
            'COLLATE ' || nullif(a.attcollation, t.typcollation)::regcollation,
            (SELECT format('CONSTRAINT %I', conname) FROM pg_constraint WHERE conrelid = rel AND contype = 'n' AND conkey[1] = a.attnum), CASE WHEN a.attnotnull THEN 'NOT NULL' END,
            CASE a.attgenerated WHEN '' THEN 'DEFAULT ' ELSE 'GENERATED ALWAYS AS ' END || '(' || pg_get_expr(d.adbin, rel) || ')',
            CASE a.attgenerated WHEN 's' THEN 'STORED' END), ', ' ORDER BY a.attnum) INTO columns
    FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
        LEFT JOIN pg_attrdef d ON d.adrelid = rel AND d.adnum = a.attnum AND NOT mtm.needs_temporary('pg_attrdef'::regclass, d.oid)
    WHERE a.attrelid = rel AND a.attnum > 0 AND NOT a.attisdropped;
    RETURN concat_ws(' ', format('CREATE %s %s (%s)', kind, rel, columns), 'PARTITION BY ' || pg_get_partkeydef(rel),
            (SELECT format('USING %I', amname) FROM pg_am WHERE oid = c.relam),
            'WITH (' || nullif(concat_ws(', ', mtm.option_list(c.reloptions, '='),
                (SELECT mtm.option_list(reloptions, '=', 'toast.') FROM pg_class WHERE oid = c.reltoastrelid)), '') || ')',
            (SELECT format('TABLESPACE %I', spcname) FROM pg_tablespace WHERE oid = c.reltablespace),
            (SELECT concat_ws(' ', 'SERVER', quote_ident(s.srvname), 'OPTIONS (' || mtm.option_list(f.ftoptions, ' ') || ')')
                FROM pg_foreign_table f JOIN pg_foreign_server s ON s.oid = f.ftserver WHERE f.ftrelid = rel))
        || ARRAY(SELECT format('ALTER TABLE %s ALTER %I SET STORAGE %s', rel, a.attname,
                CASE a.attstorage WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' ELSE 'EXTENDED' END)
            FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid WHERE a.attrelid = rel AND a.attnum > 0 AND a.attstorage <> t.typstorage)
        || ARRAY(SELECT format('ALTER TABLE %s ADD CONSTRAINT %I %s', rel, conname, pg_get_constraintdef(oid))
            FROM pg_constraint WHERE conrelid = rel AND contype <> 'n' AND conparentid = 0 ORDER BY oid)
        || ARRAY(SELECT pg_get_indexdef(x.indexrelid) FROM pg_index x
            WHERE x.indrelid = rel AND NOT EXISTS (SELECT FROM pg_constraint k WHERE k.conrelid = rel AND k.conindid = x.indexrelid AND k.contype <> 'f'))
        || ARRAY(SELECT pg_get_statisticsobjdef(oid) FROM pg_statistic_ext WHERE stxrelid = rel)
        || ARRAY(SELECT format('COMMENT ON %s %s IS %L', CASE WHEN d.objsubid > 0 THEN 'COLUMN' WHEN o.class = 'pg_constraint'::regclass THEN 'CONSTRAINT' ELSE i.type END,
                i.identity, d.description)
            FROM (SELECT 'pg_class'::regclass, rel::oid UNION ALL SELECT 'pg_class', indexrelid FROM pg_index WHERE indrelid = rel
                UNION ALL SELECT 'pg_constraint', oid FROM pg_constraint WHERE conrelid = rel AND contype <> 'n') o (class, object)
                JOIN pg_description d ON d.classoid = o.class AND d.objoid = o.object, pg_identify_object(d.classoid, d.objoid, d.objsubid) i);
END $$;
