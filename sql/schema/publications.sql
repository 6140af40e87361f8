-- Keeps mtm's tables out of users' publications: a subscriber lacks them. PostgreSQL can leave no table out of FOR ALL TABLES, so each node
-- stores such a publication as one of all schemas but mtm, and adds every new schema. The gateway shows it as the user made it.

-- Those publications, by name, which survives a dump. The one row is also a lock. Whoever makes a schema shares it: so a new publication
-- waits for that schema, and a snapshot that is too old to see the publication fails.
CREATE TABLE IF NOT EXISTS mtm.all_tables (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    publications name[] NOT NULL
);
GRANT SELECT ON mtm.all_tables TO public;
DO $$
DECLARE
    existing CONSTANT oid[] := ARRAY(SELECT oid FROM pg_publication WHERE puballtables AND pubname <> 'mtm');
BEGIN
    IF NOT EXISTS (SELECT FROM mtm.all_tables) THEN -- the row would stop their subscribers
        UPDATE pg_publication SET puballtables = false WHERE oid = ANY (existing);
        INSERT INTO mtm.all_tables VALUES (true, '{}');
        UPDATE pg_publication SET puballtables = true WHERE oid = ANY (existing);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION mtm.unpublished_schemas(publication oid) RETURNS SETOF oid
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT n.oid FROM pg_namespace n WHERE nspname <> 'mtm' AND NOT starts_with(nspname, 'pg_')
        AND NOT EXISTS (SELECT FROM pg_publication_namespace WHERE (pnnspid, pnpubid) = (n.oid, publication))
$$;

-- Whether a publication FOR ALL TABLES says more than a list of schemas can: EXCEPT or ALL SEQUENCES, from PostgreSQL 19 on.
CREATE OR REPLACE FUNCTION mtm.is_beyond_schemas(publication oid) RETURNS boolean LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT to_jsonb(p) @> '{"puballsequences": true}' OR EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid) FROM pg_publication p
    WHERE p.oid = publication
$$;

-- Brings them up to date. adopts: also take those that are still stored as FOR ALL TABLES, which needs READ COMMITTED to find all schemas.
-- The entries have no dependencies, so that users' event triggers do not hear of them.
CREATE OR REPLACE FUNCTION mtm.publish_schemas(adopts boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    taken CONSTANT oid[] := ARRAY(SELECT p.oid FROM pg_publication p WHERE puballtables AND pubname <> 'mtm'
        AND (adopts AND NOT mtm.is_beyond_schemas(p.oid) OR EXISTS (SELECT FROM pg_publication_namespace WHERE pnpubid = p.oid)));
    names name[];
BEGIN
    PERFORM FROM mtm.all_tables WHERE taken <> '{}' FOR UPDATE;
    SELECT publications INTO names FROM mtm.all_tables FOR SHARE;
    IF NOT FOUND OR names = '{}' AND taken = '{}' THEN
        RETURN;
    END IF;
    UPDATE pg_publication SET puballtables = false WHERE oid = ANY (taken); -- before any table of ours is written
    names := ARRAY(SELECT pubname FROM pg_publication WHERE pubname = ANY (names) OR oid = ANY (taken) ORDER BY 1);
    UPDATE mtm.all_tables SET publications = names WHERE publications <> names;
    DELETE FROM pg_publication_namespace WHERE pnpubid NOT IN (SELECT oid FROM pg_publication) OR pnnspid NOT IN (SELECT oid FROM pg_namespace);
    -- From 18 on, a running feed heeds new entries only once some schema has changed. One is touched that nobody else is likely to alter.
    WITH added AS (INSERT INTO pg_publication_namespace (oid, pnpubid, pnnspid)
        SELECT pg_nextoid('pg_publication_namespace', 'oid', 'pg_publication_namespace_oid_index'), p.oid, missing
        FROM pg_publication p, mtm.unpublished_schemas(p.oid) missing WHERE pubname = ANY (names) RETURNING pnnspid)
    UPDATE pg_namespace SET nspname = nspname
    WHERE oid = (SELECT pnnspid FROM added ORDER BY pnnspid <> to_regnamespace('information_schema'), pnnspid DESC LIMIT 1);
END $$;

-- During an ALTER PUBLICATION they are FOR ALL TABLES again, so that PostgreSQL allows and refuses what it would. No table of ours may be
-- written meanwhile: this is the last trigger before the command, and mtm.after_publishing the first behind it.
CREATE OR REPLACE FUNCTION mtm.before_publishing() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF tg_tag LIKE '% PUBLICATION' THEN
        PERFORM FROM mtm.all_tables WHERE publications <> '{}' FOR UPDATE;
        UPDATE pg_publication SET puballtables = true
        WHERE tg_tag = 'ALTER PUBLICATION' AND pubname = ANY ((SELECT publications FROM mtm.all_tables FOR SHARE)::name[]);
    ELSIF mtm.rows_written('pg_extension') > 0 THEN -- its script may fill a table in a schema that no command has made
        PERFORM mtm.publish_schemas(false) WHERE EXISTS (SELECT FROM pg_extension WHERE mtm.is_own(xmin));
    END IF;
END $$;

CREATE OR REPLACE FUNCTION mtm.after_publishing() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    defines CONSTANT boolean := tg_tag IN ('CREATE PUBLICATION', 'ALTER PUBLICATION');
    name name;
BEGIN
    PERFORM mtm.publish_schemas(defines AND current_setting('transaction_isolation') LIKE 'read %');
    IF NOT defines OR current_setting('mtm.gateway', true) IS DISTINCT FROM 'on' THEN
        RETURN;
    END IF;
    IF EXISTS (SELECT FROM pg_publication_rel r JOIN pg_class c ON c.oid = r.prrelid WHERE c.relnamespace = 'mtm'::regnamespace AND mtm.is_own(r.xmin))
        OR EXISTS (SELECT FROM pg_publication_namespace WHERE pnnspid = 'mtm'::regnamespace AND mtm.is_own(xmin)) THEN
        RAISE EXCEPTION 'permission denied: the tables of schema mtm cannot be published' USING ERRCODE = 'insufficient_privilege',
            DETAIL = 'They are reserved for mtm.', HINT = 'Name your own tables or schemas, or use FOR ALL TABLES, which leaves them out.';
    END IF;
    FOR name IN SELECT pubname FROM pg_publication WHERE puballtables AND pubname <> 'mtm' AND mtm.is_own(xmin) LOOP
        IF mtm.is_beyond_schemas((SELECT oid FROM pg_publication WHERE pubname = name)) THEN
            RAISE EXCEPTION 'publication "%" cannot combine ALL TABLES with EXCEPT or ALL SEQUENCES', name USING ERRCODE = 'feature_not_supported',
                DETAIL = 'It would include the tables of schema mtm, which a subscriber lacks.',
                HINT = 'Name the tables or schemas to publish, and give the sequences a publication of their own.';
        END IF;
        RAISE WARNING 'on this node, publication "%" includes the tables of schema mtm, which a subscriber lacks', name USING HINT =
            format('Run ALTER PUBLICATION %I OWNER TO CURRENT_USER at the isolation level READ COMMITTED, or use FOR TABLES IN SCHEMA.', name);
    END LOOP;
END $$;

-- Those that were there before: so this script precedes all that write a table of ours.
-- DDL that began without the triggers must end first; if it does not, mtmctl status names the publication.
DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_publication WHERE puballtables AND pubname <> 'mtm') THEN
        LOCK pg_default_acl IN SHARE MODE; -- all DDL locks it before it begins, also in a worker
    END IF;
    PERFORM mtm.publish_schemas(true);
EXCEPTION WHEN lock_not_available THEN
    NULL;
END $$;
