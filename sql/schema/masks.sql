-- What the gateway calls in a client's query to show a sequence as the user defined it (package statement's definitions.go).

-- Stands for PostgreSQL's function of that name, which checks the caller's privileges.
CREATE OR REPLACE FUNCTION mtm.pg_sequence_parameters(sequence_oid oid, OUT start_value bigint, OUT minimum_value bigint, OUT maximum_value bigint,
    OUT increment bigint, OUT cycle_option boolean, OUT cache_size bigint, OUT data_type oid)
LANGUAGE sql STABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(user_start, p.start_value), coalesce(user_min, p.minimum_value), coalesce(user_max, p.maximum_value),
        coalesce(user_increment, p.increment), p.cycle_option, p.cache_size, p.data_type
    FROM pg_catalog.pg_sequence_parameters(sequence_oid) p LEFT JOIN mtm.sequences ON seqid = sequence_oid AND stepped
$$;

-- The sequence of an identity column, if it is stepped. The planner charges the cost to all columns, though few are identity columns,
-- so a higher one would have it compile the caller's query.
CREATE OR REPLACE FUNCTION mtm.identity_sequence(nsp name, rel name, att int) RETURNS mtm.sequences
LANGUAGE sql STABLE STRICT PARALLEL SAFE COST 1 SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT s FROM mtm.sequences s WHERE stepped AND seqid = (
        SELECT objid FROM (SELECT classid, objid, deptype FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND refobjsubid = att
            AND refobjid = (SELECT oid FROM pg_class WHERE relname = rel AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = nsp))
            OFFSET 0) d
        WHERE classid = 'pg_class'::regclass AND deptype = 'i' LIMIT 1)
$$;
