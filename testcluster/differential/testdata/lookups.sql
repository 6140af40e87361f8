-- For each index and partition: a name, and a query that counts the rows that are found through it.
-- An index is asked for each value that its first key has in the table. CASE keeps it from supplying those values itself.
WITH rel AS (SELECT * FROM pg_class
  WHERE oid >= 16384 AND relkind IN ('r', 'm') AND relispopulated AND relpersistence <> 't' AND relnamespace::regnamespace::text NOT IN ('mtm', 'aged'))
SELECT 'rows found through index ' || indexrelid::regclass,
  format('SELECT coalesce(sum(least(n, (SELECT count(*) FROM ONLY %1$s WHERE (%2$s) = wanted AND %3$s))), 0)
    FROM (SELECT CASE WHEN %3$s AND tableoid <> 0 THEN %2$s END AS wanted, count(*) AS n FROM ONLY %1$s GROUP BY 1) keys',
    indrelid::regclass, pg_get_indexdef(indexrelid, 1, false), coalesce(pg_get_expr(indpred, indrelid), 'true'))
FROM rel JOIN pg_index ON indrelid = rel.oid WHERE indisvalid
UNION ALL
SELECT 'rows that belong in partition ' || oid::regclass,
  format('SELECT count(*) FILTER (WHERE %s) FROM %s', coalesce(pg_get_partition_constraintdef(oid), 'true'), oid::regclass)
FROM rel WHERE relispartition
