-- The indexes and partitions of the users' logged tables that have pages, as the fields of Subject. $1: only the one of this name, unless empty.
-- $2: only those of this table, unless NULL.
WITH tables AS (
    SELECT c.oid, relowner, relispartition, nspname, format('%I.%I', nspname, relname) AS name
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'm') AND relpersistence = 'p' AND relispopulated AND nspname NOT IN ('information_schema', 'mtm') AND NOT starts_with(nspname, 'pg_')
        AND ($2::text IS NULL OR c.oid = to_regclass($2))
), subjects AS (
    SELECT format('%I.%I', nspname, c.relname) AS name, t.name AS rel, t.oid, t.relowner, pg_relation_size(t.oid) AS bytes, amname::text, indisunique,
        num_nonnulls(indexprs, indpred) > 0, strpos(concat(indexprs, indpred), ':varattno 0 ') > 0,
        coalesce(pg_get_expr(indpred, indrelid), 'true'), k.keys, k.collations,
        -- The planner passes over an index that is newer than the oldest transaction, if it was built over updated rows.
        CASE WHEN k.complete AND NOT (indcheckxmin AND age(i.xmin) <= age(pg_snapshot_xmin(pg_current_snapshot())::xid)) THEN k.operators END
    FROM tables t JOIN pg_index i ON indrelid = t.oid JOIN pg_class c ON c.oid = indexrelid JOIN pg_am m ON m.oid = c.relam, LATERAL (
        SELECT array_agg(concat('(', pg_get_indexdef(indexrelid, n::int, false), ')', '::' || format_type(CASE WHEN y.typtype <> 'p' THEN y.oid
                ELSE (SELECT nullif(typbasetype, 0) FROM pg_attribute JOIN pg_type ON oid = atttypid WHERE (attrelid, attnum) = (indrelid, indkey[n - 1])) END, -1)) ORDER BY n) AS keys,
            array_agg(coalesce(' COLLATE ' || nullif(sorting, 0)::regcollation, '') ORDER BY n) AS collations,
            array_agg(equals ORDER BY n) AS operators, bool_and(equals IS NOT NULL) AS complete
        FROM unnest(indclass::oid[], indcollation::oid[]) WITH ORDINALITY u (class, sorting, n) JOIN pg_opclass o ON o.oid = class JOIN pg_type y ON y.oid = opcintype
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
        '', ARRAY(SELECT quote_ident(attname) FROM pg_attribute WHERE attrelid = t.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum), NULL, NULL
    FROM tables t WHERE relispartition
)
SELECT * FROM subjects _mtm_subjects WHERE $1::text IN ('', name) AND bytes > 0 ORDER BY bytes, name
