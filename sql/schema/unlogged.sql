-- Logical decoding does not see the rows of an unlogged table. So with many writers, a table that a statement leaves unlogged is made logged at once,
-- by further statements, which the peers replay like any others. Only local tables, and those of a database with one writer, stay unlogged.
--
-- A table that is unlogged all the same has rows of its own on each node. SET LOGGED *gathers* such a table: the origin's rows become those of all
-- nodes. The report names it, and a peer that has rows in it refuses the transaction (logrep/internal/executor/unlogged.go).

-- The value of mtm.route for the whole of this database; NULL: the cluster's applies.
CREATE OR REPLACE FUNCTION mtm.database_route() RETURNS text LANGUAGE sql STABLE AS $$
    SELECT :route
$$;

-- Whether this session runs on the leader of a database with one writer. Only the main database has the cluster's route, so mtmd is asked for it.
CREATE OR REPLACE FUNCTION mtm.is_sole_writer() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF lower(current_setting('mtm.route', true)) IS DISTINCT FROM 'leader' THEN
        RETURN false;
    END IF;
    RETURN coalesce(mtm.database_route(), mtm.ask('route', 'null') #>> '{}') = 'leader';
END $$;

-- Whether this transaction has created a table.
CREATE OR REPLACE FUNCTION mtm.is_new_table(rel oid) RETURNS boolean LANGUAGE sql VOLATILE AS $$
    SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = rel AND attname = 'ctid' AND mtm.written_since(xmin, cmin, 0))
$$;

-- The statements that make logged these unlogged tables and sequences. A sequence counts only if a replicated table owns it, whose rows will outlast
-- a crash that would reset the sequence.
-- PostgreSQL refuses a table that refers to an unlogged one, and tables may refer to each other: so their foreign keys have another type meanwhile.
-- SET LOGGED does nothing to a partitioned table, which has no files.
CREATE OR REPLACE FUNCTION mtm.logging_statements(rels oid[]) RETURNS text[] LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    among CONSTANT text := 'OPERATOR(pg_catalog.=) ANY (%L::pg_catalog.regclass[]::pg_catalog.oid[])';
    retype CONSTANT text := 'UPDATE pg_catalog.pg_constraint SET contype = %L WHERE contype OPERATOR(pg_catalog.=) %L AND conrelid %s AND confrelid %s';
    parents CONSTANT regclass[] := ARRAY(SELECT oid FROM pg_class WHERE oid = ANY (rels) AND relkind = 'p');
    rel regclass;
    referenced regclass[];
    statement text;
    statements text[] := '{}';
BEGIN
    FOR rel IN SELECT oid FROM pg_class WHERE oid = ANY (rels) AND relkind = 'r' ORDER BY oid LOOP
        statement := format('ALTER TABLE %s SET LOGGED', rel);
        referenced := ARRAY(SELECT confrelid FROM pg_constraint WHERE conrelid = rel AND contype = 'f' AND confrelid = ANY (rels) AND confrelid <> rel);
        IF referenced <> '{}' THEN
            statement := concat_ws('; ', format(retype, 'F', 'f', format(among, ARRAY[rel]), format(among, referenced)), statement,
                format(retype, 'f', 'F', format(among, ARRAY[rel]), format(among, referenced)));
        END IF;
        statements := statements || statement;
    END LOOP;
    IF parents <> '{}' THEN
        statements := statements || ('UPDATE pg_catalog.pg_class SET relpersistence = ''p'' WHERE oid '
            || format(among, parents || ARRAY(SELECT indexrelid::regclass FROM pg_index WHERE indrelid = ANY (parents))));
    END IF;
    RETURN statements || ARRAY(SELECT format('ALTER SEQUENCE %s SET LOGGED', s.oid::regclass)
        FROM pg_class s, mtm.owning_column(s.oid) o, LATERAL (SELECT * FROM pg_class WHERE oid = o.rel OFFSET 0) t
        WHERE s.oid = ANY (rels) AND s.relkind = 'S' AND (t.relpersistence = 'p' OR t.oid = ANY (parents)) AND t.oid NOT IN (SELECT relid::oid FROM mtm.local_tables)
        ORDER BY s.oid);
END $$;

-- Runs one of those. To build an index again may call functions that rely on the usual search_path.
CREATE OR REPLACE FUNCTION mtm.run_logging(statement text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET session_replication_role = replica AS $$
DECLARE
    refusal text;
BEGIN
    PERFORM set_config('search_path', mtm.server_path(), true);
    EXECUTE statement;
EXCEPTION WHEN invalid_table_definition THEN
    GET STACKED DIAGNOSTICS refusal = MESSAGE_TEXT;
    RAISE EXCEPTION 'a replicated table cannot reference an unlogged table, whose rows are not replicated' USING ERRCODE = 'invalid_table_definition',
        DETAIL = refusal, HINT = 'Run ALTER TABLE ... SET LOGGED for the referenced table first.';
END $$;

-- For the installation in a database with many writers, whose other nodes will be copies. A subscription could not fill a replicated table.
CREATE OR REPLACE FUNCTION mtm.log_existing_tables() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.run_logging(statement) FROM unnest(mtm.logging_statements(
        ARRAY(SELECT oid FROM pg_class WHERE relpersistence = 'u' AND relnamespace <> 'mtm'::regnamespace
            EXCEPT SELECT srrelid FROM pg_subscription_rel))) statement;
END $$;

-- Notes a table that becomes unlogged, or is gathered. A node that is away could not refuse to lose its rows.
CREATE OR REPLACE FUNCTION mtm.on_persistence() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    rel CONSTANT regclass := pg_event_trigger_table_rewrite_oid();
    away int;
BEGIN
    IF pg_event_trigger_table_rewrite_reason() & 1 = 0 OR (mtm.state()).announcer IS NULL OR mtm.has_clause('logs') THEN
        RETURN;
    ELSIF pg_relation_is_publishable(rel) THEN -- it is still logged
        PERFORM mtm.append_setting('mtm.ddl_touched', ',' || jsonb_build_object('unlogged', rel::oid)::text);
        RETURN;
    ELSIF mtm.is_new_table(rel) OR mtm.listed('mtm.ddl_touched') @> jsonb_build_array(jsonb_build_object('unlogged', rel::oid))
        OR rel IN (SELECT relid FROM mtm.local_tables) OR mtm.is_sole_writer() THEN
        RETURN;
    END IF;
    SELECT min(id) INTO away FROM mtm.live_state(), unnest(gen_configured) id WHERE id <> ALL (gen_members_online);
    IF away IS NOT NULL THEN
        RAISE EXCEPTION 'unlogged table % cannot become logged while node % is not online', rel, away USING ERRCODE = 'object_not_in_prerequisite_state',
            DETAIL = 'Each node has its own rows in the table, and those of that node would be lost.', HINT = 'Start the node, or drop it from the cluster.';
    END IF;
    PERFORM mtm.append_setting('mtm.ddl_touched', ',' || jsonb_build_object('gathered',
        jsonb_build_object('schema', object_names[1], 'name', object_names[2]))::text) FROM pg_identify_object_as_address('pg_class'::regclass, rel, 0);
END $$;

-- Runs a statement of mtm.logging_statements between two statements of the client's, and has the peers replay it.
CREATE OR REPLACE FUNCTION mtm.announce_logging(statement text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    muted CONSTANT jsonb := mtm.mute_triggers(CASE WHEN starts_with(statement, 'ALTER SEQUENCE') THEN 'ALTER SEQUENCE' ELSE 'ALTER TABLE' END);
BEGIN
    PERFORM mtm.mark('enter command'), mtm.change_state('{"announcer": "nested", "depth": 1, "scope": "permanent", "recomputed": null}');
    PERFORM mtm.say('mtm.ddl', mtm.begin_ddl(jsonb_build_object('v', 1, 'text', statement, 'clauses', 'logs', 'search_path', mtm.server_path(), 'settings', mtm.ddl_settings())));
    PERFORM mtm.run_logging(statement);
    PERFORM mtm.end_ddl(), mtm.mark('sent leave');
    PERFORM mtm.unmute_triggers(muted);
END $$;

-- Called when a client's statement has ended on its origin: makes logged what that has left unlogged.
CREATE OR REPLACE FUNCTION mtm.finish_unlogged() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    touched CONSTANT jsonb := mtm.listed('mtm.ddl_touched');
    rels oid[];
    statement text;
BEGIN
    IF touched @? '$[*].gathered' THEN
        PERFORM mtm.refuse_beside_previous();
    END IF;
    rels := ARRAY(SELECT c.oid FROM jsonb_to_recordset(touched) x (class oid, object oid, unlogged oid),
            LATERAL (SELECT * FROM pg_class WHERE oid = coalesce(unlogged, CASE WHEN class = 'pg_class'::regclass THEN object END) AND relpersistence = 'u' OFFSET 0) c
        WHERE relkind = 'S' OR unlogged IS NOT NULL OR mtm.is_new_table(c.oid));
    IF rels = '{}' OR mtm.is_sole_writer() THEN
        RETURN;
    END IF;
    FOREACH statement IN ARRAY mtm.logging_statements(ARRAY(SELECT unnest(rels) EXCEPT SELECT relid::oid FROM mtm.local_tables)) LOOP
        PERFORM mtm.announce_logging(statement);
    END LOOP;
    PERFORM mtm.deal_restarted(); -- an unused sequence gets the head that an unlogged one cannot have
END $$;

-- For a statement that has ended with its command: one in a function, or one after which users' event triggers fire. mtm.announce is for the others.
CREATE OR REPLACE FUNCTION mtm.on_statement_end() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    state CONSTANT mtm.ddl_state := mtm.state();
BEGIN
    IF state.announcer IS NOT NULL OR state.since IS NULL OR state.own OR state.scope IS DISTINCT FROM 'permanent' OR tg_tag = 'REINDEX' THEN
        RETURN;
    ELSIF tg_event = 'ddl_command_end' THEN
        PERFORM mtm.finish_unlogged();
    ELSIF state.unreported AND mtm.listed('mtm.ddl_touched') @? '$[*].gathered' THEN
        RAISE EXCEPTION 'SET LOGGED must be a statement of its own here' USING ERRCODE = 'feature_not_supported',
            DETAIL = 'The statement also fires an sql_drop event trigger, so the other nodes cannot check that they lose no rows.',
            HINT = 'Run ALTER TABLE ... SET LOGGED by itself.';
    END IF;
END $$;
