-- The replicated databases beside this one, their home. The table is empty in those.
CREATE TABLE IF NOT EXISTS mtm.databases (
    id bigint PRIMARY KEY,       -- the same on all nodes
    datoid oid NOT NULL UNIQUE,  -- on this one
    since pg_lsn NOT NULL,       -- what was written to it before is not replicated
    due_name name                -- of a copy that still has its hidden name
);
REVOKE ALL ON mtm.databases FROM public;
GRANT SELECT ON mtm.databases TO public;

-- The databases of this node into which an order to add them may have installed schema mtm. If the order has failed, mtmd takes it out again.
CREATE TABLE IF NOT EXISTS mtm.additions (datoid oid PRIMARY KEY);
REVOKE ALL ON mtm.additions FROM public;

-- The databases share only a few catalogs. So each replicated one has a replication origin as its label, which nothing uses. A label outlasts
-- its database for a while, because dropping an origin locks their catalog until the transaction ends.
CREATE OR REPLACE FUNCTION mtm.label_databases() RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT pg_replication_origin_create('mtm_database_' || oid) FROM pg_database
    WHERE (datname = current_database() OR oid IN (SELECT datoid FROM mtm.databases)) AND pg_replication_origin_oid('mtm_database_' || oid) IS NULL
$$;

-- The replicated databases, as any of them sees them. In a cluster that replicates its home alone, and will go on to do so, a direct
-- connection sees none: there it may change the home's options and settings on its own node.
CREATE OR REPLACE FUNCTION mtm.replicated_databases() RETURNS SETOF oid LANGUAGE sql STABLE ROWS 3 SET search_path = pg_catalog, pg_temp AS $$
    SELECT oid FROM (
        SELECT oid, count(*) OVER () FROM pg_database JOIN pg_replication_origin ON roname = 'mtm_database_' || oid WHERE datname !~ '^mtm_gone_[0-9a-f]{16}$'
    ) labelled (oid, n) WHERE n > 1
    UNION SELECT oid FROM pg_database, mtm.cluster_settings WHERE datname = current_database() AND (name, value) = ('all_databases', 'on')
    UNION SELECT oid FROM pg_database WHERE datname = current_database() AND current_setting('mtm.gateway', true) = 'on'
$$;

-- A database is created and dropped in no transaction. So mtmd does that under a hidden name, and a transaction only renames it.
-- kind: 'new' before it counts, 'gone' afterwards, 'old' for an empty one that it has replaced, or the twin that other nodes copy.
CREATE OR REPLACE FUNCTION mtm.hidden_database(kind text, id bigint) RETURNS name LANGUAGE sql IMMUTABLE
RETURN 'mtm_' || kind || '_' || lpad(to_hex(id), 16, '0');

-- The rename fails if the database has sessions, and keeps new ones out until the transaction ends.
CREATE OR REPLACE FUNCTION mtm.rename_database(old name, new name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    EXECUTE format('ALTER DATABASE %I RENAME TO %I', old, new);
END $$;

-- Gives a hidden database its name. With replace, mtmd has found a database of that name to be empty.
CREATE OR REPLACE FUNCTION mtm.show_database(id bigint, wanted name, replace boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.rename_database(wanted, mtm.hidden_database('old', id)) FROM pg_database
    WHERE replace AND datname = wanted AND datname <> current_database() AND oid NOT IN (SELECT datoid FROM mtm.databases);
    PERFORM mtm.rename_database(mtm.hidden_database('new', id), wanted);
END $$;

-- Applies the message mtm.database, whose content is a schema.DatabaseOrder.
CREATE OR REPLACE FUNCTION mtm.apply_database(content text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    o record;
    present name; -- of the database that the order needs: the one to change, or the template
BEGIN
    SELECT * INTO o FROM json_to_record(content::json) AS (verb text, id bigint, name name, template_id bigint, origin int);
    SELECT datname INTO present FROM mtm.databases JOIN pg_database ON oid = datoid WHERE id = coalesce(o.template_id, o.id);
    CASE o.verb
    WHEN 'create' THEN
        IF o.template_id IS NOT NULL THEN -- nothing may commit there before the copy counts
            PERFORM mtm.rename_database(present, mtm.hidden_database('old', o.id));
            PERFORM mtm.rename_database(mtm.hidden_database('old', o.id), present);
        END IF;
        PERFORM mtm.show_database(o.id, o.name, false);
    WHEN 'add' THEN
        PERFORM mtm.show_database(o.id, o.name, true) FROM mtm.node WHERE id <> o.origin;
    WHEN 'rename' THEN
        UPDATE mtm.databases SET id = id WHERE id = o.id;
        PERFORM mtm.rename_database(present, o.name);
    WHEN 'drop' THEN
        DELETE FROM mtm.databases WHERE id = o.id;
        IF present IS NOT NULL THEN -- else it was dropped here by hand
            PERFORM mtm.rename_database(present, mtm.hidden_database('gone', o.id));
            EXECUTE format('ALTER DATABASE %I ALLOW_CONNECTIONS false', mtm.hidden_database('gone', o.id));
        END IF;
    END CASE;
    IF o.verb IN ('create', 'add') THEN
        INSERT INTO mtm.databases VALUES (o.id, (SELECT oid FROM pg_database WHERE datname = o.name), pg_current_wal_insert_lsn());
        PERFORM mtm.label_databases();
    END IF;
END $$;
