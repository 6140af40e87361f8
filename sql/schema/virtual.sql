-- PostgreSQL 18 refuses UPDATE and DELETE of a published table that has a virtual generated column and REPLICA IDENTITY FULL, because it cannot
-- publish that column. Other nodes do not need the column: they find the row by the columns from which it is computed.
--
-- A session checks a table against the publications once, and keeps the verdict until it reads the table's definition again. So mtm has the
-- check made in a subtransaction that hides mtm's publication, and rolls that subtransaction back. Logical decoding never sees the hidden
-- publication, and a user's own publication still counts. If the session loses the verdict, the statement fails as it would have.

-- Has PostgreSQL check a table as it does before a DELETE, and reports whether the table passes. With hidden, mtm's publication does not count.
-- It gives NULL for a table that another session has locked or dropped, and never waits: the caller's statement may not use the table at all.
-- For the same reason, a client's session evaluates none of the table's expressions and policies. To hide them is as dear as to hide the publication,
-- so only the check with hidden does, and such a table fails the other.
CREATE OR REPLACE FUNCTION mtm.passes_publications(rel regclass, hidden boolean) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET constraint_exclusion = off SET lock_timeout = '10ms' AS $$
DECLARE
    probe CONSTANT text := 'EXPLAIN DELETE FROM ONLY %s WHERE false';
    computes boolean;
    denied boolean;
    target text := rel;
    role oid;
    runner name;
    answer record;
BEGIN
    EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE NOWAIT', rel);
    computes := current_setting('mtm.gateway', true) = 'on' AND (mtm.plans_expressions(rel) OR EXISTS (SELECT FROM pg_rewrite WHERE ev_class = rel));
    PERFORM mtm.pin_name(rel);
    role := mtm.controlling_role(rel);
    denied := role <> 0 AND strpos(mtm.granted(role, rel), 'd') = 0;
    IF NOT hidden AND (computes OR denied) THEN
        RAISE EXCEPTION USING ERRCODE = 'invalid_column_reference';
    ELSIF role <> 0 THEN
        runner := CASE WHEN mtm.has_runner(role) THEN mtm.runner_name(role) ELSE (mtm.lend_runner(role)).runner END;
        IF denied THEN -- no policy applies to a superuser's view
            target := mtm.lend_view(role, rel, 'DELETE');
        END IF;
    END IF;
    IF hidden THEN
        FOR n IN 1..1000 LOOP -- Sessions take turns by polling, for about a second: a lock wait would be settled as a conflict.
            UPDATE pg_publication SET pubupdate = false, pubdelete = false
            WHERE oid = (SELECT oid FROM pg_publication WHERE pubname = 'mtm' FOR NO KEY UPDATE SKIP LOCKED);
            EXIT WHEN FOUND;
            PERFORM pg_sleep(0.001);
        END LOOP;
    END IF;
    IF computes THEN
        PERFORM mtm.hide_expressions(rel), set_config('session_replication_role', 'replica', true); -- a rule's action would be planned
    END IF;
    PERFORM set_config('transaction_read_only', 'on', true);
    IF role = 0 THEN
        EXECUTE format(probe, target);
    ELSE
        EXECUTE format('CALL mtm.%I($1, NULL, NULL)', runner) INTO answer USING ARRAY[format(probe, target)];
    END IF;
    RAISE EXCEPTION USING ERRCODE = 'MTM00';
EXCEPTION
    WHEN SQLSTATE 'MTM00' THEN RETURN true;
    WHEN invalid_column_reference OR insufficient_privilege THEN RETURN false;
    WHEN OTHERS THEN RETURN NULL;
END $$;

-- Lets this session update and delete rows of those of the tables that PostgreSQL would refuse, and gives false if one stays refused.
-- NULL stands for all tables without a key, and with every also for those that a user has given REPLICA IDENTITY FULL; only that reads all of pg_class.
-- The function changes nothing, and leaves no lock.
CREATE OR REPLACE FUNCTION mtm.allow_changes(rels oid[], every boolean DEFAULT false) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    rel oid;
    allowed boolean := true;
BEGIN
    IF current_setting('transaction_read_only')::boolean THEN
        RETURN true;
    END IF;
    every := every OR current_setting('transaction_isolation') = 'serializable'; -- such transactions would conflict in mtm.full_identity
    BEGIN
        rels := ARRAY(SELECT id FROM unnest(coalesce(rels, CASE WHEN every THEN ARRAY(SELECT oid FROM pg_class WHERE relreplident = 'f')
                ELSE ARRAY(SELECT relid FROM mtm.full_identity) END)) id
            WHERE EXISTS (SELECT FROM pg_attribute WHERE attrelid = id AND attgenerated = 'v' OFFSET 0)
                AND EXISTS (SELECT FROM pg_class WHERE oid = id AND relkind = 'r' AND relreplident = 'f' OFFSET 0));
        RAISE EXCEPTION USING ERRCODE = 'MTM00';
    EXCEPTION WHEN SQLSTATE 'MTM00' THEN
        NULL;
    END;
    FOREACH rel IN ARRAY rels LOOP
        IF NOT mtm.passes_publications(rel, false) THEN
            PERFORM mtm.reload_table(rel);
            allowed := mtm.passes_publications(rel, true) IS NOT FALSE AND allowed;
        END IF;
    END LOOP;
    RETURN allowed;
END $$;
