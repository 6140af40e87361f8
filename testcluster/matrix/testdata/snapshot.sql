-- Writes the query that lists a server's state: a line for each row of each catalog, and one for the rows of each table in schema s.
-- It takes the catalogs and their columns from the server, so that it covers those of a new version too. OIDs are replaced by their objects' names.
-- Of the large catalogs, the query lists only rows that were written after this one ran.
WITH catalog AS (
    SELECT oid, relname, relisshared FROM pg_class WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r'
        AND relname <> ALL ('{pg_statistic,pg_statistic_ext_data,pg_replication_origin}')
), shown AS (
    SELECT c.oid, attnum, attname, CASE
        WHEN attname IN ('objid', 'refobjid', 'objoid') THEN format('pg_describe_object(%s, %s, 0)', replace(attname, 'obj', 'class'), attname)
        WHEN k.pktable = 'pg_largeobject_metadata'::regclass THEN quote_ident(attname)
        WHEN k.pktable IS NOT NULL AND k.is_array THEN format('ARRAY(SELECT pg_describe_object(%s, o, 0) FROM unnest(%I::oid[]) o)', k.pktable::oid, attname)
        WHEN k.pktable IS NOT NULL THEN format('pg_describe_object(%s, %I, 0)', k.pktable::oid, attname)
        WHEN atttypid = 'pg_node_tree'::regtype THEN format($$md5(regexp_replace(%I, '-?\d+', '', 'g'))$$, attname)
        WHEN attname = 'datacl' THEN $$ARRAY(SELECT unnest(coalesce(datacl, acldefault('d', datdba)))::text ORDER BY 1)$$
        WHEN attname = 'spcacl' THEN $$ARRAY(SELECT unnest(coalesce(spcacl, acldefault('t', spcowner)))::text ORDER BY 1)$$
        WHEN attname = 'setconfig' THEN $$ARRAY(SELECT s FROM unnest(setconfig) s WHERE s <> 'default_transaction_read_only=on' ORDER BY 1)$$
        -- With many writers, an unlogged table is logged.
        WHEN attname = 'relpersistence' THEN $$replace(relpersistence::text, 'u', 'p')$$
        -- Some releases keep a number of the server's own here, as the column's version.
        WHEN attname = 'attoptions' THEN $$ARRAY(SELECT o FROM unnest(attoptions) o WHERE o !~ '^pg_attver=')$$
        ELSE quote_ident(attname) END AS value
    FROM catalog c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0
        LEFT JOIN pg_get_catalog_foreign_keys() k ON k.fktable = c.oid AND k.fkcols = ARRAY[attname::text] AND k.pkcols = '{oid}'
    WHERE attname <> 'oid'
        -- Storage and statistics are each server's own.
        AND attname !~ '^(rel(filenode|pages|tuples|all.*|frozenxid|minmxid)|dat(frozenxid|minmxid)|indcheckxmin)$'
        -- mtm gives each node its own values of a sequence, and a replica identity to a table without a key.
        AND attname !~ '^(seq(start|increment|min|max)|relreplident)$'
        -- Before 16, the grantor of a membership has no effect.
        AND (attname <> 'grantor' OR current_setting('server_version_num')::int >= 160000)
)
SELECT string_agg(format('SELECT concat_ws('' '', %L, %s) FROM %I WHERE %s', relname,
    (SELECT string_agg(format('%L || (%s)::text', attname || '=', value), ', ' ORDER BY attnum) FROM shown WHERE oid = c.oid), relname,
    CASE relname
        WHEN 'pg_db_role_setting' THEN $$setconfig <> '{default_transaction_read_only=on}'$$
        WHEN 'pg_shdepend' THEN $$dbid IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) AND $$ || recent
        WHEN 'pg_namespace' THEN $$nspname !~ '^pg_' AND $$ || recent
        ELSE CASE WHEN relisshared THEN 'true' ELSE recent END END), E'\nUNION ALL ')
    || $$
UNION ALL SELECT concat('rows of ', relname, ': ', xpath('//t/text()', query_to_xml(format('SELECT t::text FROM ONLY %s t ORDER BY 1', oid::regclass), true, false, '')))
    FROM pg_class WHERE relnamespace = to_regnamespace('s') AND relkind IN ('r', 'm') AND relispopulated
UNION ALL SELECT concat('configuration ', name, '=', setting) FROM pg_file_settings WHERE name = 'geqo_effort'$$
FROM catalog c, format('age(xmin) BETWEEN 0 AND (SELECT age(%L::xid))', xid(pg_snapshot_xmax(pg_current_snapshot()))) recent
