-- Each sequence that can run out, and what ends it first: its own bound, or the type of a column that it fills or that refers to such a one.
-- The caller defines steps: each sequence as its user wrote it, and its stride in a cluster. A descending one is mirrored.
-- The caller also puts seqcolumn.Links in place of the FROM item that begins with a colon.
, filled (seq, rel, num) AS (
    SELECT sequence_id, table_id, column_number::int FROM :links JOIN steps ON seqrelid = sequence_id
    UNION
    SELECT seq, conrelid, conkey[array_position(confkey, num::int2)] FROM filled JOIN pg_constraint ON confrelid = rel AND num = ANY (confkey)
), typed (seq, name, type, modifier) AS (
    SELECT seq, format('column %s.%I (%s)', rel::regclass, attname, format_type(atttypid, atttypmod)), atttypid, atttypmod
    FROM filled JOIN pg_attribute ON (attrelid, attnum) = (rel, num)
    UNION ALL
    SELECT seq, name, typbasetype, typtypmod FROM typed JOIN pg_type t ON t.oid = type AND typtype = 'd'
), bounds (seq, name, bound) AS (
    -- The modifier of numeric has the precision in its upper half, and the scale in 11 bits with a sign.
    SELECT seq, name, CASE type WHEN 'int2'::regtype THEN 32767 WHEN 'int4'::regtype THEN 2147483647 WHEN 'numeric'::regtype THEN
        CASE WHEN modifier >= 4 THEN 10::numeric ^ (((modifier - 4) >> 16) - ((((modifier - 4) & 2047) # 1024) - 1024)) - 1 END END FROM typed
)
SELECT DISTINCT ON (1) seqrelid::regclass::text COLLATE "C",
    has_table_privilege(seqrelid, 'SELECT') IS TRUE AND has_schema_privilege(relnamespace, 'USAGE') IS TRUE, coalesce(name, 'its own bound'),
    increment::float8, abs(stride)::float8, start::float8, coalesce(bound, own)::float8
FROM steps JOIN pg_class c ON c.oid = seqrelid CROSS JOIN LATERAL (SELECT CASE WHEN increment > 0 THEN high ELSE -low::numeric END) o (own)
    LEFT JOIN bounds ON seq = seqrelid AND (bound < own OR bound = own AND NOT seqcycle)
WHERE relpersistence <> 't' AND relnamespace::regnamespace::text <> 'mtm' AND (bound IS NOT NULL OR NOT seqcycle)
    AND high::numeric - low >= 15 * abs(increment::numeric) -- one with fewer than 16 values does not step
ORDER BY 1, bound, name
