-- What a session asks mtmd's desk (channel.sql), in any kind of transaction and on any connection.
--
-- The outcome of a transaction waits until all pending journal records are durable: an acceptance decides nothing until it is on disk. A
-- transaction that changed nothing replicated is in no journal. Once the state machine has forgotten it, the answer is NULL, never 'aborted'.

-- Returns the value of the desk's answer, or raises its error. The desk trusts every request, so the caller must check the client's rights.
CREATE OR REPLACE FUNCTION mtm.ask(kind text, argument jsonb) RETURNS json
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    answer json;
    failure json;
BEGIN
    IF pg_is_in_recovery() THEN
        RAISE EXCEPTION 'this server cannot answer: it is a standby, without an mtmd' USING ERRCODE = '55000', HINT = 'Ask a node.';
    ELSIF NOT (SELECT alive FROM mtm.daemon()) THEN
        RAISE EXCEPTION 'this node cannot answer: its mtmd is not running' USING ERRCODE = '55000', HINT = 'Ask another node.';
    END IF;
    PERFORM mtm.fill_spares();
    answer := mtm.request((SELECT pid FROM mtm.daemon_state), kind, argument);
    failure := answer -> 'error';
    IF answer IS NULL THEN
        RAISE EXCEPTION 'this node''s mtmd has not answered within 5 s' USING ERRCODE = '55000', HINT = 'Try again, or ask another node.';
    ELSIF failure IS NULL THEN
        RETURN answer -> 'value';
    ELSIF failure->>'detail' <> '' AND failure->>'hint' <> '' THEN
        RAISE EXCEPTION USING ERRCODE = failure->>'code', MESSAGE = failure->>'msg', DETAIL = failure->>'detail', HINT = failure->>'hint';
    ELSIF failure->>'detail' <> '' THEN
        RAISE EXCEPTION USING ERRCODE = failure->>'code', MESSAGE = failure->>'msg', DETAIL = failure->>'detail';
    ELSIF failure->>'hint' <> '' THEN
        RAISE EXCEPTION USING ERRCODE = failure->>'code', MESSAGE = failure->>'msg', HINT = failure->>'hint';
    END IF;
    RAISE EXCEPTION USING ERRCODE = failure->>'code', MESSAGE = failure->>'msg';
END $$;

--- Reports whether a transaction has committed. After a commit has failed with [`08007`](transactions.md#unknown-outcomes), pass it the
--- [GID](glossary.md#gid) from the error's message. It works on any node, at any isolation level, and in a read-only transaction.
---
--- | result | meaning |
--- |---|---|
--- | `committed` | The transaction has committed. This is final. |
--- | `aborted` | It has not committed and never will, so you can run it again. |
--- | `in progress` | The cluster has not decided yet. Ask again. |
--- | NULL | No reachable node knows the transaction. It may still have committed, so do not simply run it again. |
--- | error `55000` | This node's `mtmd` is not running or has not answered within 5 s, or the server is a standby. Ask another node. |
--- | error `22023` | The argument is not a GID. |
CREATE OR REPLACE FUNCTION mtm.outcome(gid text) RETURNS text
LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF gid !~ '^mtm-[1-9][0-9]?-[0-9]{1,20}-[0-9]{1,20}$' THEN
        RAISE EXCEPTION '"%" is not a valid cluster transaction identifier', gid USING ERRCODE = '22023',
            HINT = 'An identifier looks like mtm-1-7-42. It is in the DETAIL of SQLSTATE 08007, and mtm.last_gid() returns it.';
    END IF;
    RETURN nullif(mtm.ask('outcome', to_jsonb(gid)) #>> '{}', '');
END $$;

--- Returns the GID of your session's last transaction that committed on all nodes. It returns NULL if there is none, and on a direct
--- connection.
CREATE OR REPLACE FUNCTION mtm.last_gid() RETURNS text
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT nullif(mtm.ask('last_gid', NULL) #>> '{}', '');
END;
