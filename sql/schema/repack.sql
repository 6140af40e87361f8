-- pg_repack copies a table, logs the changes since then by a trigger, applies them to the copy, and swaps the files of the two. All of that is
-- replicated, except the swap. So the copy must have the table's rows, or its node would differ: this script keeps ordinary roles from
-- spoiling it, and the audit checks the swap (logrep/internal/audit/swap.go).

-- For the sequence of pg_repack's log. On a direct connection that log is this node's alone, and lacks other nodes' changes or their order.
CREATE OR REPLACE FUNCTION mtm.refuse_direct_repack() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('mtm.gateway', true) IS DISTINCT FROM 'on' AND current_setting('session_replication_role') <> 'replica' THEN
        RAISE EXCEPTION 'pg_repack cannot run on a direct connection' USING ERRCODE = 'feature_not_supported',
            DETAIL = 'It could lose changes that other nodes make meanwhile.', HINT = 'Connect it to the gateway''s port.';
    END IF;
END $$;

-- The work tables, and the table that they are for. Their names have its OID on the node that pg_repack uses; other nodes know it by the
-- type of the log's rows. copy is NULL until it is made.
CREATE OR REPLACE FUNCTION mtm.repack_runs(OUT rel oid, OUT log oid, OUT copy oid) RETURNS SETOF record LANGUAGE sql STABLE AS $$
    SELECT t.typrelid, l.oid, to_regclass(format('repack.%I', 'table_' || substr(l.relname, 5)))::oid
    FROM pg_class l JOIN pg_authid o ON o.oid = l.relowner JOIN pg_attribute a ON a.attrelid = l.oid JOIN pg_type t ON t.oid = a.atttypid
    WHERE l.relname >= 'log_' AND l.relname < 'log`' AND l.relnamespace = to_regnamespace('repack') AND o.rolsuper AND a.attname = 'row'
        AND EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_repack')
$$;

-- For mtm.nested_ddl. After a failure pg_repack locks the table in a function, and drops the log. Other nodes would take that lock last, and
-- deadlock with each writer that has the table and needs the log.
CREATE OR REPLACE FUNCTION mtm.say_repack_locks() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.say_ddl(format('LOCK TABLE ONLY %s', rel::regclass)), mtm.must_send() FROM mtm.repack_runs()
    WHERE rel IN (SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock');
END $$;

-- For mtm.on_ddl, on each node.
CREATE OR REPLACE FUNCTION mtm.follow_repack(tag text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    run record;
BEGIN
    IF tag NOT IN ('CREATE TABLE', 'CREATE TABLE AS', 'CREATE TRIGGER', 'DROP TRIGGER') THEN
        RETURN;
    END IF;
    FOR run IN SELECT r.*, t.tgargs, t.oid IN (SELECT objid FROM pg_event_trigger_ddl_commands()) AS fresh, x.relowner, x.relowner <> y.relowner AS lent
        FROM mtm.repack_runs() r JOIN pg_class x ON x.oid = r.rel LEFT JOIN pg_class y ON y.oid = r.copy
            LEFT JOIN pg_trigger t ON t.tgrelid = r.rel AND t.tgname = 'repack_trigger'
    LOOP
        IF starts_with(tag, 'CREATE TABLE') THEN -- row security without a policy keeps out pg_write_all_data
            UPDATE pg_class SET relrowsecurity = true WHERE oid IN (run.log, run.copy) AND oid IN (SELECT objid FROM pg_event_trigger_ddl_commands());
        ELSIF tag = 'CREATE TRIGGER' AND run.fresh AND position('repack.log_' IN run.tgargs) = 0 THEN
            RAISE EXCEPTION 'this version of pg_repack cannot rewrite a table in a cluster' USING ERRCODE = 'feature_not_supported',
                DETAIL = 'Its trigger finds the log by the OID of the table, which differs between nodes.', HINT = 'Use pg_repack 1.4, --only-indexes, or VACUUM FULL.';
        ELSIF tag = 'DROP TRIGGER' AND run.tgargs IS NULL AND run.lent THEN -- the swap has done this on its node, and then dropped the trigger
            PERFORM mtm.own_ddl(format('ALTER TABLE %s OWNER TO %s', run.copy::regclass, run.relowner::regrole));
        END IF;
    END LOOP;
END $$;
