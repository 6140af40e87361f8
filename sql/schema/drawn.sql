-- Sequences of mode ascending or dense. A transaction that has drawn from one carries its position to the other nodes, which move theirs
-- at least as far before they vote. So a value that is drawn after a commit, on any node, is beyond those of that transaction.
--
-- An ascending sequence has a class on each node (sequences.sql). A dense one is as the user wrote it on all, so only the leader may draw.
--
-- An ascending one *shares* its values with other nodes if it has no room for classes, or PostgreSQL's own setval(), in a stored function,
-- has taken it out of its class. Then a transaction that draws from it conflicts with those of other nodes that do.

-- Relations among which are all sequences of those modes that this transaction has drawn from or looked at. It holds a lock on each.
-- The view pg_sequences, which looks at all, may be among them.
--
-- pg_locks tells exactly, but takes longer than a small transaction. The session's counts of page reads are cheap, and err only towards too
-- many: they include its last transactions, unless they were flushed since. They will do where it is harmless to carry a position in vain.
CREATE OR REPLACE FUNCTION mtm.used_sequences(standing text) RETURNS oid[] LANGUAGE plpgsql AS $$
DECLARE
    counted boolean; -- a value from the cache reads no page
    used oid[];
    harmless boolean;
BEGIN
    SELECT count(*) < 500 AND bool_and(seqcache = 1) IS NOT FALSE AND current_setting('track_counts') = 'on',
        array_agg(seqrelid) FILTER (WHERE pg_stat_get_xact_blocks_fetched(seqrelid) <> 0)
    INTO counted, used FROM (SELECT seqrelid, seqcache FROM pg_sequence LIMIT 500) s;
    IF counted THEN
        SELECT array_agg(seqid), bool_and(standing <> 'asking' AND (stepped OR mode = 'dense' AND standing = 'leader')) INTO used, harmless
        FROM mtm.sequences WHERE seqid = ANY (used) AND mode IN ('dense', 'ascending');
        IF used IS NULL THEN
            RETURN NULL;
        END IF;
        PERFORM pg_stat_force_next_flush();
        IF harmless AND mtm.may_look_at(used) THEN
            RETURN used;
        END IF;
    END IF;
    RETURN ARRAY(SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid() AND (mode = 'RowExclusiveLock' OR relation = 'pg_sequences'::regclass));
END $$;

-- Locks sequences as a draw does, unless one is being altered or dropped.
CREATE OR REPLACE FUNCTION mtm.may_look_at(seqs oid[]) RETURNS boolean LANGUAGE plpgsql SET lock_timeout = '1ms' AS $$
DECLARE
    seq oid;
    last bigint;
BEGIN
    FOREACH seq IN ARRAY seqs LOOP
        last := pg_sequence_last_value(seq);
    END LOOP;
    RETURN true;
EXCEPTION WHEN OTHERS THEN
    RETURN false;
END $$;

-- Those of mtm.used_sequences that other nodes follow, and where they stand. sure: it has not merely looked. dense: only the leader may draw.
CREATE OR REPLACE FUNCTION mtm.drawn_sequences(used oid[], may_lock boolean, OUT seq regclass, OUT sure boolean, OUT dense boolean, OUT shared boolean, OUT last bigint)
RETURNS SETOF record LANGUAGE plpgsql STRICT AS $$
DECLARE
    m mtm.sequences;
BEGIN
    FOR m IN SELECT q.* FROM mtm.sequences q, LATERAL (SELECT * FROM pg_sequence WHERE seqrelid = q.seqid OFFSET 0) s
        WHERE q.seqid = ANY (used) AND q.mode IN ('dense', 'ascending') AND NOT (s.seqcycle AND q.stepped)
            AND NOT EXISTS (SELECT FROM pg_depend d -- the table that owns it is not replicated
                WHERE d.classid = 'pg_class'::regclass AND d.objid = q.seqid AND d.refclassid = 'pg_class'::regclass AND d.deptype IN ('a', 'i')
                    AND (d.refobjid IN (SELECT relid FROM mtm.local_tables) OR q.mode = 'ascending' -- a dense one may stop stepping
                        AND NOT EXISTS (SELECT FROM pg_class WHERE oid IN (d.refobjid, q.seqid) AND relpersistence = 'p')))
    LOOP
        seq := m.seqid;
        dense := m.mode = 'dense' AND NOT m.stepped;
        last := pg_sequence_last_value(seq); -- with what the session has cached; NULL after a restart
        CONTINUE WHEN last IS NULL;
        BEGIN
            sure := currval(seq) IS NOT NULL;
        EXCEPTION WHEN object_not_in_prerequisite_state THEN
            sure := 'pg_sequences'::regclass <> ALL (used); -- it has run DISCARD SEQUENCES
        END;
        shared := mtm.shares_values(m, last); -- also if it may only have looked
        IF sure AND shared AND m.stepped AND may_lock AND mtm.may_use(seq, 'USAGE, UPDATE') AND mtm.try_lock_sequence(seq) THEN
            last := pg_sequence_last_value(seq);
            last := setval(seq, mtm.next_in_class(m, last));
        END IF;
        RETURN NEXT;
    END LOOP;
END $$;

-- The first value of this node's class from v on; v if the range has none.
CREATE OR REPLACE FUNCTION mtm.next_in_class(s mtm.sequences, v bigint) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
DECLARE
    next CONSTANT numeric := mtm.in_class(v, s.set_start, 16 * abs(s.grain::numeric), s.set_increment > 0);
BEGIN
    RETURN CASE WHEN next BETWEEN s.set_min AND s.set_max THEN next ELSE v END;
END $$;

CREATE OR REPLACE FUNCTION mtm.shares_values(s mtm.sequences, last bigint) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN s.stepped THEN last <> mtm.next_in_class(s, last) ELSE s.mode = 'ascending' END
$$;

-- Waits for the transactions that use a sequence, and keeps others from it until this one ends. A rollback then undoes how it is moved.
-- It is false, and does nothing, if a user's event trigger would fire.
CREATE OR REPLACE FUNCTION mtm.lock_sequence(seq regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET session_replication_role = replica AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_event_trigger WHERE evtenabled IN ('A', 'R') AND evtname !~ '^[!~]mtm_' AND starts_with(evtevent, 'ddl_command')) THEN
        RETURN false;
    END IF;
    EXECUTE format('ALTER SEQUENCE %s CACHE %s', seq, (SELECT seqcache FROM pg_sequence WHERE seqrelid = seq));
    RETURN true;
END $$;

-- The same for a client's commit, which does not wait for long.
CREATE OR REPLACE FUNCTION mtm.try_lock_sequence(seq regclass) RETURNS boolean LANGUAGE plpgsql SET lock_timeout = '100ms' AS $$
BEGIN
    RETURN mtm.lock_sequence(seq);
EXCEPTION WHEN lock_not_available OR deadlock_detected OR read_only_sql_transaction THEN
    RETURN false;
END $$;

-- Only waits, as mtm.lock_sequence does.
CREATE OR REPLACE FUNCTION mtm.await_sequence(seq regclass) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF mtm.lock_sequence(seq) THEN
        RAISE EXCEPTION USING ERRCODE = 'MTM00'; -- which lets go of the lock
    END IF;
    RETURN false;
EXCEPTION WHEN SQLSTATE 'MTM00' THEN
    RETURN true;
END $$;

CREATE OR REPLACE FUNCTION mtm.refuse_dense(seq text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION 'only the leader can use sequence %', seq USING ERRCODE = 'object_not_in_prerequisite_state',
        DETAIL = 'Its mode is dense, so two nodes would give the same values.',
        HINT = 'Connect with mtm.route = leader, or use a sequence of mode ascending.';
END $$;

-- What the gateway tells the other nodes of them, as JSON; NULL: nothing. standing is that of the session: it was routed to the 'leader',
-- or to a 'former' one, or is an 'other'. 'asking' is for finding out whether a transaction without writes has anything to tell.
-- may_lock: the transaction is about to end, so it may keep others from a sequence.
CREATE OR REPLACE FUNCTION mtm.drawn(standing text, may_lock boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off
    SET quote_all_identifiers = off AS $$
DECLARE
    positions text;
    refused text;
BEGIN
    IF may_lock AND standing = 'leader' AND current_setting('mtm.set_back', true) <> '' THEN
        PERFORM mtm.say_set_back(string_to_array(trim(current_setting('mtm.set_back')), ' ')::oid[]);
    END IF;
    SELECT json_object_agg(seq, json_build_object('last', last, 'shared', shared)),
        min(seq::text) FILTER (WHERE dense AND standing IN ('former', 'other')) INTO positions, refused
    FROM mtm.drawn_sequences(mtm.used_sequences(standing), may_lock) WHERE sure OR standing = 'leader' OR NOT dense AND standing <> 'asking';
    IF refused IS NOT NULL AND standing = 'former' THEN
        RAISE EXCEPTION 'could not commit values of sequence % because the leader has changed', refused USING ERRCODE = 'serialization_failure',
            HINT = 'Connect again, and retry the transaction.';
    ELSIF refused IS NOT NULL THEN
        PERFORM mtm.refuse_dense(refused);
    END IF;
    RETURN positions;
END $$;

-- Moves a sequence that cycles to seen, unless it has just passed that: transactions are applied in any order. The lock is against a second worker.
CREATE OR REPLACE FUNCTION mtm.follow_cycle(s pg_sequence, seen bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    size CONSTANT numeric := s.seqmax::numeric - s.seqmin + 1;
    passed numeric;
BEGIN
    LOCK TABLE mtm.version IN EXCLUSIVE MODE;
    passed := mod((pg_sequence_last_value(s.seqrelid)::numeric - seen) * sign(s.seqincrement::numeric) + size, size);
    PERFORM setval(s.seqrelid, seen) WHERE seen BETWEEN s.seqmin AND s.seqmax AND (passed < size / 4) IS NOT TRUE;
    RAISE EXCEPTION USING ERRCODE = 'MTM00'; -- which lets go of the lock
EXCEPTION WHEN SQLSTATE 'MTM00' THEN
    NULL;
END $$;

-- For a worker: moves a sequence on until its last value is at or beyond seen, or its range has no more. As in mtm.advance, only nextval()
-- moves it, because others may call that meanwhile.
--
-- shared is as the origin has found it. NULL: the transaction may be committed already, and is not refused.
CREATE OR REPLACE FUNCTION mtm.follow_drawn(seq regclass, seen bigint, shared boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    last bigint := pg_sequence_last_value(seq);
    s pg_sequence;
    m mtm.sequences;
    here boolean; -- it shares its values on this node
BEGIN
    SELECT * INTO s FROM pg_sequence WHERE seqrelid = seq;
    IF NOT FOUND THEN
        RETURN;
    ELSIF s.seqcycle THEN
        PERFORM mtm.follow_cycle(s, seen);
        RETURN;
    END IF;
    SELECT * INTO m FROM mtm.sequences WHERE seqid = seq;
    WHILE last IS NULL OR CASE WHEN s.seqincrement > 0 THEN last < seen ELSE last > seen END LOOP
        IF s.seqcache > 1 THEN
            DISCARD SEQUENCES; -- a value from this session's cache would not move it
        END IF;
        IF (seen::numeric - last) / s.seqincrement > 64 THEN
            PERFORM mtm.advance(seq, greatest(s.seqmin, least(s.seqmax, seen))::numeric - s.seqincrement);
        END IF;
        BEGIN
            last := nextval(seq);
        EXCEPTION WHEN sequence_generator_limit_exceeded THEN
            EXIT;
        END;
        last := pg_sequence_last_value(seq);
    END LOOP;
    here := mtm.shares_values(m, last); -- its steps have kept its class
    IF (shared OR shared IS NOT NULL AND here AND m.stepped) AND mtm.is_used_here(seq, true) THEN -- whoever draws from now on is beyond seen
        -- Without classes, the other transaction meets this one on its origin in the same way. So to wait is a conflict as about a row,
        -- which one of the two wins.
        IF m.stepped OR NOT mtm.await_sequence(seq) THEN
            RAISE EXCEPTION 'a transaction of another node is using sequence %', seq USING ERRCODE = 'serialization_failure',
                DETAIL = 'Both may have got the same value.', HINT = 'The transaction might succeed if retried.';
        END IF;
    END IF;
    IF (here OR shared) AND s.seqcache > 1 AND NOT mtm.lock_sequence(seq) AND shared IS NOT NULL THEN -- that voids what sessions have cached
        RAISE EXCEPTION 'another node may have cached the same values of sequence %', seq USING ERRCODE = 'feature_not_supported',
            DETAIL = 'An event trigger that is enabled ALWAYS or REPLICA prevents discarding them.', HINT = 'Give the sequence CACHE 1.';
    END IF;
END $$;

-- Whether a transaction that began on this node holds a lock on a sequence. Those of other nodes meet the caller's on their own.
-- drawing: nor does one count that a user has prepared on all nodes, for they have followed it.
CREATE OR REPLACE FUNCTION mtm.is_used_here(seq oid, drawing boolean) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    remote CONSTANT text := format('^mtm-(?!%s-)', (SELECT id FROM mtm.node));
    before CONSTANT xid[] := ARRAY(SELECT transaction FROM pg_prepared_xact() WHERE gid ~ remote OR drawing AND gid IN (SELECT gid FROM mtm.prepared));
BEGIN
    RETURN EXISTS (WITH l AS MATERIALIZED (SELECT * FROM pg_lock_status())
        SELECT FROM l WHERE relation = seq AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND mode <> 'AccessShareLock'
            AND pid IS DISTINCT FROM pg_backend_pid()
            AND NOT EXISTS (SELECT FROM pg_stat_get_activity(NULL) a WHERE a.pid = l.pid AND application_name = 'mtm_apply'
                AND usesysid = (SELECT oid FROM pg_authid WHERE rolname = session_user))
            AND NOT EXISTS (SELECT FROM l x WHERE l.pid IS NULL AND x.virtualtransaction = l.virtualtransaction
                AND (x.transactionid = ANY (before) OR x.transactionid IN (SELECT transaction FROM pg_prepared_xact() WHERE gid ~ remote))));
END $$;

-- Refuses a transaction of the leader whose ID the other nodes have not been told to pass (package routing).
CREATE OR REPLACE FUNCTION mtm.check_xid(below xid8) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF pg_catalog.pg_current_xact_id() OPERATOR(pg_catalog.>=) below THEN
        RAISE EXCEPTION 'the leader has used up its range of transaction IDs' USING ERRCODE = 'serialization_failure',
            DETAIL = 'A further range is being allocated.', HINT = 'The transaction might succeed if retried.';
    END IF;
END $$;

REVOKE ALL ON FUNCTION mtm.used_sequences, mtm.may_look_at, mtm.drawn_sequences, mtm.next_in_class, mtm.shares_values, mtm.lock_sequence, mtm.try_lock_sequence,
    mtm.await_sequence, mtm.refuse_dense, mtm.follow_cycle, mtm.follow_drawn, mtm.is_used_here FROM public;
