-- Transactions that users prepared (PREPARE TRANSACTION 'x'). PostgreSQL holds such a transaction under a name of ours on every
-- node, until a transaction of its own orders what becomes of it; logrep/capture/user.go is the other side.

CREATE TABLE IF NOT EXISTS mtm.prepared (
    name text PRIMARY KEY,          -- as the user gave it
    gid text NOT NULL UNIQUE,       -- as PostgreSQL has it
    owner name NOT NULL,
    prepared timestamptz NOT NULL,
    commits boolean                 -- what was ordered, until it is done here; NULL: nothing yet
);
REVOKE ALL ON mtm.prepared FROM public;
GRANT SELECT ON mtm.prepared TO public;

-- They are for a statement of their own: in a function of a SECURITY DEFINER's they would not see whose rights are meant.
CREATE OR REPLACE FUNCTION mtm.by_itself(stack text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF strpos(stack, E'\n') > 0 THEN
        RAISE EXCEPTION 'a transaction cannot be prepared or finished from a function' USING ERRCODE = '0A000',
            HINT = 'Use PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED.';
    END IF;
END $$;

-- Announces what this session has prepared as gid. Only the transaction that the gateway prepares next, under the name in gid, may: capture
-- refuses any other. It is not held for certain before the transaction that calls this is committed.
-- It may wait for another with the same name, and what it has prepared holds its rows meanwhile, perhaps against that one on another
-- node: then nobody but the timeout ends it (simulator, -referee, seed 1323 of the time).
CREATE OR REPLACE FUNCTION mtm.announce_prepared(gid text, name text) RETURNS void
LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s'
AS $$
#variable_conflict use_column
DECLARE
    x record;
    stack text;
BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    PERFORM mtm.by_itself(stack);
    SELECT p.prepared, p.owner, p.transaction INTO x FROM pg_prepared_xacts p
    WHERE p.gid = announce_prepared.gid AND p.database = current_database()
        AND mtm.client_role() IS NOT NULL AND pg_has_role(session_user, p.owner, 'MEMBER'); -- PREPARE has ended a SET LOCAL ROLE
    IF NOT FOUND OR gid !~ '^mtm-[1-9][0-9]?-[0-9]+-[0-9]+-user$' THEN
        RAISE EXCEPTION 'this session has not prepared "%"', gid USING ERRCODE = '55000';
    END IF;
    PERFORM mtm.refuse_change(format('table %s, which the transaction has locked,', b.rel)) FROM mtm.blocking_locks() b
        JOIN pg_locks l ON l.virtualtransaction = b.virtualtransaction WHERE b.pid IS NULL AND l.transactionid = x.transaction AND l.granted;
    IF EXISTS (SELECT FROM pg_prepared_xacts p JOIN pg_locks x ON x.locktype = 'transactionid' AND x.transactionid = p.transaction AND x.granted
            JOIN pg_locks l ON l.virtualtransaction = x.virtualtransaction AND l.relation = 'mtm.prepared'::regclass AND l.mode = 'RowExclusiveLock'
            WHERE p.gid = announce_prepared.gid AND x.pid IS NULL AND l.pid IS NULL) THEN
        RAISE EXCEPTION 'cannot PREPARE a transaction that has ended a prepared transaction' USING ERRCODE = '0A000',
            HINT = 'Use COMMIT PREPARED or ROLLBACK PREPARED by itself.';
    END IF;
    IF (SELECT count(*) FROM mtm.prepared) >= current_setting('max_prepared_transactions')::int / 10 THEN
        RAISE EXCEPTION 'maximum number of prepared transactions reached' USING ERRCODE = '53200',
            DETAIL = 'User-prepared transactions are limited to a tenth of max_prepared_transactions.',
            HINT = format('Increase max_prepared_transactions (currently %s).', current_setting('max_prepared_transactions'));
    END IF;
    INSERT INTO mtm.prepared VALUES (name, gid, x.owner, x.prepared) ON CONFLICT (name) DO NOTHING;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'transaction identifier "%" is already in use', name USING ERRCODE = '42710';
    END IF;
END $$;

-- The row that this writes is the order, so one that is rolled back to a savepoint is none.
--- Ends a transaction of [`PREPARE TRANSACTION`](transactions.md#two-phase-commit), with a commit if `commits` is true, and otherwise with a
--- rollback. Unlike `COMMIT PREPARED`, it can run in a transaction block, and takes effect when the block commits. The caller must be a
--- superuser or the role that prepared the transaction.
---
--- It fails with `42704` if no prepared transaction has the name. It fails with `0A000` in a function, in a transaction that is itself
--- being prepared, and in one that uses something that PostgreSQL cannot prepare, such as a temporary table.
CREATE OR REPLACE FUNCTION mtm.finish_prepared(name text, commits boolean) RETURNS void
LANGUAGE plpgsql VOLATILE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
    x mtm.prepared;
    stack text;
BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    PERFORM mtm.by_itself(stack);
    SELECT * INTO x FROM mtm.prepared p WHERE p.name = finish_prepared.name AND p.commits IS NULL FOR UPDATE;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'prepared transaction with identifier "%" does not exist', name USING ERRCODE = '42704';
    END IF;
    IF NOT EXISTS (SELECT FROM mtm.client_role() role JOIN pg_roles ON rolname = role WHERE rolname = x.owner OR rolsuper) THEN
        RAISE EXCEPTION 'permission denied to finish prepared transaction' USING ERRCODE = '42501',
            HINT = 'Must be superuser or the user that prepared the transaction.';
    END IF;
    IF NOT EXISTS (SELECT FROM pg_prepared_xacts p WHERE p.gid = x.gid) THEN
        RAISE EXCEPTION 'prepared transaction "%" is missing on this node', name USING ERRCODE = '55000',
            DETAIL = format('PostgreSQL does not have "%s" any more; it was finished on a direct connection.', x.gid);
    END IF;
    UPDATE mtm.prepared p SET commits = finish_prepared.commits WHERE p.name = x.name;
    PERFORM mtm.must_send(); -- the other nodes must hear of it, whoever calls this
END $$;

-- The gids in the caller's snapshot. A scan of a range of tids takes no predicate lock, which a SERIALIZABLE caller would keep.
CREATE OR REPLACE FUNCTION mtm.pending_gids() RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_tidscan = on SET jit = off AS $$
BEGIN
    RETURN (SELECT coalesce(string_agg(gid, ' '), '') FROM mtm.prepared WHERE ctid >= '(0,0)');
END $$;
