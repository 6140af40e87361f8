-- mtm.sessions: who is behind the gateway's connections to this PostgreSQL. The reader asks the daemon (ask.sql), so opening a session costs
-- nothing.

-- Every role sees all rows. As in pg_stat_activity and pg_stat_ssl, what describes the client is NULL unless the reader has the privileges
-- of the session's role or of pg_read_all_stats.
CREATE OR REPLACE FUNCTION mtm.list_sessions(OUT pid int, OUT datname name, OUT usename name, OUT application_name text, OUT client_addr inet,
    OUT client_port int, OUT via_node int, OUT ssl boolean, OUT ssl_version text, OUT ssl_cipher text, OUT client_dn text, OUT hba_line int)
RETURNS SETOF record LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    reader name := mtm.client_role();
    answer json;
BEGIN
    IF pg_is_in_recovery() THEN -- a standby has no gateway
        RETURN;
    END IF;
    answer := mtm.ask('sessions', NULL);
    PERFORM pg_stat_clear_snapshot(); -- else pg_stat_activity is as old as the transaction, and a pid may have passed to another role since
    RETURN QUERY
    SELECT a.pid, a.datname, a.usename, a.application_name, c.client_addr, c.client_port, c.via_node, c.ssl, c.ssl_version, c.ssl_cipher,
        c.client_dn, c.hba_line
    FROM json_array_elements(answer -> 'rows') AS e (session)
    JOIN pg_stat_activity a ON a.pid = (e.session ->> 'pid')::int AND a.usesysid IS NOT NULL
    LEFT JOIN LATERAL json_to_record(e.session) AS c (client_addr inet, client_port int, via_node int, ssl boolean, ssl_version text,
        ssl_cipher text, client_dn text, hba_line int)
        ON pg_has_role(reader, 'pg_read_all_stats', 'USAGE') OR pg_has_role(reader, a.usesysid, 'USAGE');
END $$;

--- Lists this node's clients, in all databases, with their real address and TLS state. `pg_stat_activity` and `pg_stat_ssl` describe only
--- the connection from `mtmd` to PostgreSQL.
---
--- @pid, @datname, @usename, @application_name As in `pg_stat_activity`.
--- @client_addr, @client_port The client's address and port.
--- @via_node The node to which the client connected, if that node relays the session to this one, the [leader](one-writer.md). Otherwise
---   NULL.
--- @ssl, @ssl_version, @ssl_cipher Whether the client uses TLS, and its version and cipher.
--- @client_dn The subject of the client's certificate, if an authority in `client_tls_ca` has signed it.
--- @hba_line The line of `mtmd`'s `hba_file` that admitted the client. NULL if there were no rules then.
---
--- Every role sees all rows, but the columns from `client_addr` on are NULL without the privileges of the session's role or of
--- `pg_read_all_stats`.
CREATE OR REPLACE VIEW mtm.sessions AS SELECT * FROM mtm.list_sessions();
GRANT SELECT ON mtm.sessions TO public;

-- Lets PostgreSQL stream the calling transaction, which the gateway is about to hold open. An error between the parts of one row (an upsert
-- and its confirmation, TOAST chunks and their row, the rows of a COPY batch) leaves the transaction marked as incomplete, even after the
-- rollback to a savepoint. Logical decoding then streams nothing of it until it inserts another row. This row means nothing to capture.
CREATE OR REPLACE FUNCTION mtm.allow_streaming() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('transaction_read_only') = 'off' THEN
        PERFORM mtm.say('', '');
    END IF;
END $$;

-- The id of the transaction's current command. Only a row tells it, so each call uses two ids.
CREATE OR REPLACE FUNCTION mtm.command_id() RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    place tid;
    command cid;
BEGIN
    INSERT INTO mtm.said (prefix, content) VALUES ('', '') RETURNING ctid, cmin INTO place, command;
    DELETE FROM mtm.said WHERE ctid = place;
    RETURN command::text;
END $$;

-- Runs the triggers that deferred triggers have deferred again, until a round has written nothing. The COMMIT of a transaction that is held
-- open comes too late for them. They must see the client's role and search_path.
CREATE OR REPLACE FUNCTION mtm.fire_deferred() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    before pg_catalog.int8;
    after pg_catalog.int8;
BEGIN
    LOOP
        before := after;
        IF pg_catalog.current_setting('transaction_read_only') OPERATOR(pg_catalog.=) 'off' THEN
            after := mtm.command_id();
        END IF;
        EXIT WHEN (after OPERATOR(pg_catalog.-) before) OPERATOR(pg_catalog.<=) 2;
        SET CONSTRAINTS ALL IMMEDIATE;
        EXIT WHEN after IS NULL;
    END LOOP;
END $$;

-- Fails if a server of postgres_fdw is gone from which the transaction has read, as its COMMIT would. To begin a scan in a subtransaction
-- sends that server a SAVEPOINT, and reads no row. A server is left out if the caller can reach it only with another role's rights.
CREATE OR REPLACE FUNCTION mtm.ping_foreign_servers() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    list CONSTANT regproc := (SELECT p.oid FROM pg_extension e JOIN pg_proc p ON p.pronamespace = extnamespace
        WHERE extname = 'postgres_fdw' AND proname = 'postgres_fdw_get_connections' AND probin = '$libdir/postgres_fdw'
            AND has_schema_privilege(extnamespace, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE'));
    rel regclass;
BEGIN
    IF list IS NULL THEN
        RETURN;
    END IF;
    FOR rel IN EXECUTE format($q$SELECT min(ftrelid) FROM pg_locks JOIN pg_foreign_table ON ftrelid = relation JOIN pg_foreign_server s ON s.oid = ftserver
        WHERE pid = pg_backend_pid() AND srvname IN (SELECT server_name FROM %s()) AND has_any_column_privilege(ftrelid, 'SELECT') GROUP BY ftserver$q$, list)
    LOOP
        BEGIN
            EXECUTE format('SELECT FROM ONLY %s LIMIT 0', rel);
        EXCEPTION WHEN insufficient_privilege OR undefined_object OR SQLSTATE '2F003' THEN -- the role has no usable mapping
        END;
    END LOOP;
END $$;

-- Keeps the ROLLBACK that follows from advancing the session's replication origin.
CREATE OR REPLACE FUNCTION mtm.forget_origin_position() RETURNS void LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS 'SELECT pg_replication_origin_xact_reset()';
