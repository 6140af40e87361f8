-- The indexes and partitions of the users' logged tables that have pages, as the fields of Subject. $1: only the one of this name, unless empty.
-- $2: only those of this table, unless NULL.
WITH tables AS (
    SELECT c.oid, relowner, reltoastrelid, relispartition, nspname, format('%I.%I', nspname, relname) AS name,
        NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND num_nonnulls(indexprs, indpred) > 0)
            AND NOT EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = c.oid AND 'e' = ANY (stxkind)) AS plain
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'm') AND relpersistence = 'p' AND relispopulated AND nspname NOT IN ('information_schema', 'mtm') AND NOT starts_with(nspname, 'pg_')
        AND ($2::text IS NULL OR c.oid = to_regclass($2))
), subjects AS (
    SELECT format('%I.%I', nspname, c.relname) AS name, t.name AS rel, t.oid, t.relowner, pg_relation_size(t.oid) AS bytes, amname::text, indisunique,
        num_nonnulls(indexprs, indpred) > 0, strpos(concat(indexprs, indpred), ':varattno 0 ') > 0,
        coalesce(pg_get_expr(indpred, indrelid), 'true'), k.keys, k.collations,
        CASE WHEN k.complete AND usable THEN k.operators END, CASE WHEN amname = 'btree' AND usable THEN k.ordering END, k.bounds,
        ARRAY(SELECT quote_ident(attname) FROM pg_attribute WHERE attrelid = t.oid AND attnum = ANY (indkey) ORDER BY attnum), plain, indexrelid AS index
    FROM tables t JOIN pg_index i ON indrelid = t.oid JOIN pg_class c ON c.oid = indexrelid JOIN pg_am m ON m.oid = c.relam,
    -- The planner passes over an index that is newer than the oldest transaction, if it was built over updated rows.
    LATERAL (SELECT NOT (indcheckxmin AND age(i.xmin) <= age(pg_snapshot_xmin(pg_current_snapshot())::xid))) x (usable), LATERAL (
        SELECT array_agg(concat('(', pg_get_indexdef(indexrelid, n::int, false), ')', '::' || format_type(CASE WHEN y.typtype <> 'p' THEN y.oid
                ELSE (SELECT nullif(typbasetype, 0) FROM pg_attribute JOIN pg_type ON oid = atttypid WHERE (attrelid, attnum) = (indrelid, indkey[n - 1])) END, -1)) ORDER BY n) AS keys,
            array_agg(coalesce(' COLLATE ' || nullif(sorting, 0)::regcollation, '') ORDER BY n) AS collations,
            array_agg(equals ORDER BY n) AS operators, bool_and(equals IS NOT NULL) AS complete,
            array_agg(concat(' USING ', sorts[1 + (flags & 1)], ' NULLS ', CASE flags & 2 WHEN 0 THEN 'LAST' ELSE 'FIRST' END) ORDER BY n) AS ordering,
            (SELECT array_agg(format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) ORDER BY amopstrategy DESC)
                FROM pg_opclass f JOIN pg_amop ON (amopfamily, amoplefttype, amoprighttype) = (f.opcfamily, f.opcintype, f.opcintype)
                JOIN pg_operator p ON p.oid = amopopr WHERE f.oid = indclass[0] AND amopstrategy IN (2, 5)) AS bounds
        FROM unnest(indclass::oid[], indcollation::oid[]) WITH ORDINALITY u (class, sorting, n) JOIN pg_opclass o ON o.oid = class JOIN pg_type y ON y.oid = opcintype
        CROSS JOIN LATERAL ( -- the direction of the scan in which the first key ascends, and the operators < and >
            SELECT indoption[n - 1] # (3 * (indoption[0] & 1)), ARRAY(SELECT format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname)
                FROM pg_amop JOIN pg_operator p ON p.oid = amopopr
                WHERE (amopfamily, amoplefttype, amoprighttype) = (o.opcfamily, y.oid, y.oid) AND amopstrategy IN (1, 5) ORDER BY amopstrategy)) d (flags, sorts)
        LEFT JOIN LATERAL ( -- the index must have the equality of GROUP BY
            SELECT format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) AS equals
            FROM pg_opclass usual JOIN pg_am b ON b.oid = usual.opcmethod AND b.amname = 'btree'
            JOIN pg_amop a ON (amopfamily, amoplefttype, amoprighttype, amopstrategy) = (usual.opcfamily, y.oid, y.oid, 3) JOIN pg_operator p ON p.oid = amopopr
            WHERE usual.opcdefault AND usual.opcintype = y.oid AND (m.amname IN ('btree', 'hash') OR m.amname IN ('gin', 'gist', 'spgist') AND indexprs IS NOT NULL)
                AND EXISTS (SELECT FROM pg_amop WHERE amopopr = p.oid AND amopfamily = o.opcfamily) LIMIT 1) e ON true) k
    WHERE indisvalid AND NOT starts_with(c.relname, '_mtm_')
    UNION ALL
    SELECT name, name, oid, relowner, pg_relation_size(oid), '', false,
        EXISTS (SELECT FROM pg_partition_ancestors(oid) JOIN pg_partitioned_table ON partrelid = relid WHERE partexprs IS NOT NULL), false,
        '', ARRAY(SELECT quote_ident(attname) FROM pg_attribute WHERE attrelid = t.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum), NULL, NULL, NULL, NULL, NULL, false, 0
    FROM tables t WHERE relispartition
    UNION ALL
    SELECT 'the TOAST index of ' || name, name, t.oid, relowner, pg_relation_size(t.oid), 'toast', false, false, false, '', NULL, NULL, NULL, NULL, NULL, NULL, plain, indexrelid
    FROM tables t JOIN pg_index ON indrelid = reltoastrelid AND indisvalid
)
SELECT * FROM subjects _mtm_subjects WHERE $1::text IN ('', name) AND (bytes > 0 OR amname = 'btree' AND pg_relation_size(index) > current_setting('block_size')::int) -- its table may have lost all pages
ORDER BY bytes, name
