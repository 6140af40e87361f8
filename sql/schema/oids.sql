-- Definitions whose meaning depends on an OID. Each node has its own OIDs, so it would put a row into another partition, compute another value, or
-- enforce another constraint. PostgreSQL hashes an enum by its label's OID, and hashes and sorts regclass and its relatives by theirs.

-- Which of these partitioned tables, generation expressions, checks and unique indexes are such, once for each catalog row that they are made of.
-- It reads parsed expressions. oids.go runs the same query where there is no schema mtm.
CREATE OR REPLACE FUNCTION mtm.oid_dependent(oid[]) RETURNS TABLE (definition text, written_by xid, written_at cid) LANGUAGE plpgsql SET work_mem = 64 AS $$
BEGIN
    RETURN QUERY WITH RECURSIVE defined (class, id, rel, use, type, tree, wrote, command) AS ( -- use: h and r are the strategies of a partition key
        SELECT 'pg_class'::regclass::oid, partrelid, partrelid,
            CASE WHEN k.attnum <> 0 OR t.typtype <> 'b' OR t.typname IN ('oid', 'aclitem') OR t.typelem <> 0 THEN partstrat::text ELSE 'value' END,
            (SELECT atttypid FROM pg_attribute WHERE (attrelid, attnum) = (partrelid, k.attnum)), CASE k.attnum WHEN 0 THEN partexprs::text END, made.xmin, made.cmin
        FROM pg_partitioned_table JOIN pg_attribute made ON (made.attrelid, made.attnum) = (partrelid, -1), unnest(partattrs::int2[], partclass::oid[]) k (attnum, class),
            LATERAL (SELECT * FROM pg_type WHERE oid = (SELECT opcintype FROM pg_opclass WHERE oid = k.class) OFFSET 0) t WHERE partrelid = ANY ($1)
        UNION ALL SELECT d.tableoid, d.oid, adrelid, CASE atttypid WHEN 'oid'::regtype THEN 'number' ELSE 'value' END, NULL, adbin::text, d.xmin, d.cmin
        FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE d.oid = ANY ($1) AND attgenerated = 's'
        UNION ALL SELECT tableoid, oid, conrelid, 'check', NULL, conbin::text, xmin, cmin FROM pg_constraint WHERE oid = ANY ($1) AND contype = 'c' AND conislocal
        UNION ALL SELECT 'pg_class'::regclass, indexrelid, indrelid, 'value', NULL, concat(indexprs, indpred), xmin, cmin
        FROM pg_index WHERE indexrelid = ANY ($1) AND (indisunique OR indisexclusion)
    ), parts (class, id, use, type, function, tree, wrote, command) AS ( -- with the types and functions in them, at any depth
        SELECT class, id, use, type, NULL::oid, tree COLLATE "C", wrote, command FROM defined WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = rel AND relpersistence = 't' OFFSET 0)
        UNION SELECT p.class, p.id, p.use, n.type, n.function, n.tree, coalesce(n.wrote, p.wrote), coalesce(n.command, p.command) FROM parts p, LATERAL (
            SELECT NULL::oid, oid, prosqlbody::text, xmin, cmin FROM pg_proc WHERE oid = ANY (ARRAY(SELECT (regexp_matches(p.tree, ' :(?:op)?funcid ([0-9]+)', 'g'))[1]::oid))
            UNION ALL SELECT m[2]::oid, NULL, NULL, NULL, NULL FROM regexp_matches(p.tree, ' :(vartype|consttype|resulttype|funcresulttype|opresulttype|typeId) ([0-9]+)', 'g') m
                WHERE NOT (m[1] = 'consttype' AND m[2]::oid IN ('regconfig'::regtype, 'regdictionary'::regtype))
            UNION ALL SELECT 'regclass'::regtype, NULL, NULL, NULL, NULL WHERE strpos(p.tree, ' :varattno -6 ') > 0 -- tableoid
            UNION ALL SELECT unnest(ARRAY[typbasetype, typelem]), NULL, NULL, NULL, NULL FROM pg_type WHERE oid = p.type
            UNION ALL SELECT rngsubtype, NULL, NULL, NULL, NULL FROM pg_range WHERE rngtypid = p.type OR rngmultitypid = p.type
            UNION ALL SELECT atttypid, NULL, NULL, xmin, cmin FROM pg_attribute WHERE attrelid = (SELECT typrelid FROM pg_type WHERE oid = p.type) AND attnum > 0
            OFFSET 0) n (type, function, tree, wrote, command)
    ), naming AS (
        SELECT oid, typname FROM pg_type WHERE typname BETWEEN 'regclass' AND 'regtype' AND oid < 10000
    ), judged AS (
        SELECT p.*, bool_or(type IN (SELECT oid FROM naming)) OVER whole AS has_name,
            bool_or((SELECT typtype = 'e' OR oid = 'aclitem'::regtype FROM pg_type WHERE oid = type)) OVER whole AS has_label,
            -- prosrc is the symbol of a built-in function. Of a body that is a string the catalog knows no more, so a mention counts as a call.
            bool_or(use = 'h' OR f.prosrc ~* '[[:<:]](hash(enum|oid|_aclitem|_array|_record|_range|_multirange)(_?extended)?|satisfies_hash_partition)[[:>:]]') OVER whole AS hashes,
            bool_or(use IN ('r', 'number')
                OR tree ~ ' :resulttype (23 [^{}]* :relabelformat 1|(1028|2[36] [^{}]* :relabelformat) [^{}]*}[)]?$)' -- a cast to a number, but not just to compare
                OR tree ~ ' :(varattno -6|resulttype 26) [^{}]*} :resulttype (?!1028 )[^{}]* :coerceformat' -- the number as text
                OR f.prosqlbody IS NULL AND f.prosrc NOT IN ('oideq', 'oidne')
                    AND f.proargtypes::oid[] && ('oid'::regtype::oid || ARRAY(SELECT oid FROM naming WHERE typname NOT IN ('regconfig', 'regdictionary')))) OVER whole AS counts
        FROM parts p LEFT JOIN LATERAL (SELECT * FROM pg_proc WHERE oid = p.function OFFSET 0) f ON true WINDOW whole AS (PARTITION BY class, id, use)
    )
    SELECT CASE o.type WHEN 'table' THEN 'partition key of table' WHEN 'default value' THEN 'generation expression' ELSE o.type END || ' ' || o.identity, wrote, command
    FROM (SELECT * FROM judged WHERE hashes AND (has_name OR has_label) OR counts AND has_name AND use <> 'check' OFFSET 0) j, pg_identify_object(class, id, 0) o;
END $$;

-- For mtm.report_ddl: refuses what a statement has made such, itself or through a type or function. What was such before stays usable.
CREATE OR REPLACE FUNCTION mtm.refuse_oid_dependent(touched jsonb, since bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    culprit text;
BEGIN
    IF NOT EXISTS (SELECT FROM jsonb_to_recordset(touched) x (class oid, object oid) WHERE class IN ('pg_class'::regclass, 'pg_type'::regclass)
        OR class = 'pg_proc'::regclass AND EXISTS (SELECT FROM pg_depend WHERE (refclassid, refobjid) = (class, object) OFFSET 0)) THEN
        RETURN;
    END IF;
    WITH RECURSIVE affected (class, id) AS (
        SELECT * FROM jsonb_to_recordset(touched) x (class oid, object oid) WHERE class IN ('pg_class'::regclass, 'pg_type'::regclass, 'pg_proc'::regclass)
        UNION SELECT n.* FROM affected, LATERAL (SELECT classid, objid FROM pg_depend WHERE (refclassid, refobjid) = (class, id)
            UNION ALL SELECT 'pg_type'::regclass, reltype FROM pg_class WHERE class = 'pg_class'::regclass AND oid = id AND relkind = 'c' OFFSET 0) n
    )
    SELECT (SELECT min(definition) FROM mtm.oid_dependent(ids) WHERE mtm.written_since(written_by, written_at, since)) INTO culprit
    FROM (SELECT array_agg(id) AS ids FROM affected WHERE CASE class
        WHEN 'pg_constraint'::regclass THEN (SELECT contype = 'c' FROM pg_constraint WHERE oid = id)
        WHEN 'pg_attrdef'::regclass THEN (SELECT attgenerated <> '' FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE oid = id)
        WHEN 'pg_class'::regclass THEN coalesce((SELECT num_nonnulls(indexprs, indpred) > 0 FROM pg_index WHERE indexrelid = id),
            (SELECT true FROM pg_partitioned_table WHERE partrelid = id)) END) candidates WHERE ids IS NOT NULL;
    IF culprit IS NOT NULL THEN
        RAISE EXCEPTION '% depends on OIDs, which differ between nodes', culprit USING ERRCODE = '0A000',
            DETAIL = 'The hash of an enum is that of an OID. So are the hash, the order and the number of tableoid, regclass and similar types.',
            HINT = 'Partition by LIST, or use a text column that has the label or name.';
    END IF;
END $$;
