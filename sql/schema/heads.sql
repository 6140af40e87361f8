-- The *head* of a stepped sequence in ascending or dense mode is a range that begins with its first values, and ends before its *fence*. A node's role in it is in its
-- row of mtm.sequences, and so in its catalog:
--   the owner  has the user's increment, and the head's last value as its bound. So it counts as one server would, and only within the head;
--   any other  is parked: it has the step of its class, and the class's first value from the fence on as its START.
-- A parked node *waits* while it stands at that START, which it never returns. A deal (deals.sql) can then bring it back into the head.

-- The fence of a head that begins at first, in whole rounds of the classes, and not beyond limit_. NULL: there is no head. It has 2^24 values,
-- or half of what is left. With a large increment it spans only 2^27, so that a column of type int can skip it, but has some 2,000 values.
CREATE OR REPLACE FUNCTION mtm.head_fence(s mtm.sequences, first numeric, limit_ numeric) RETURNS numeric LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    step CONSTANT numeric := 16::numeric * s.user_increment;
    fence numeric := first + step * least(1048576, greatest(128, div(134217728, abs(step))), div(mtm.range_end(s) - first + s.user_increment, 2 * step));
BEGIN
    IF div(fence - s.user_start, step) IN (127, 128) THEN -- the gateway would take it for one of release 0.7.0
        fence := fence - 2 * step;
    END IF;
    IF limit_ <> 'Infinity' AND mtm.is_beyond(s, fence, limit_) THEN
        fence := limit_;
    END IF;
    RETURN CASE WHEN s.stepped AND s.mode IN ('ascending', 'dense') AND mtm.is_beyond(s, fence, first)
        AND (SELECT relpersistence = 'p' FROM pg_class WHERE oid = s.seqid) THEN fence END;
END $$;

-- The fence of the head that a sequence has; on a parked node, a value less than a step beyond it.
CREATE OR REPLACE FUNCTION mtm.fence_of(s mtm.sequences) RETURNS numeric LANGUAGE sql IMMUTABLE
RETURN CASE WHEN NOT mtm.owns_head(s) THEN s.set_start WHEN s.set_max <> s.user_max THEN s.set_max::numeric + s.user_increment
    WHEN s.set_min <> s.user_min THEN s.set_min::numeric + s.user_increment ELSE mtm.fence_070(s) END;

CREATE OR REPLACE FUNCTION mtm.is_waiting(s mtm.sequences, last bigint) RETURNS boolean LANGUAGE sql IMMUTABLE RETURN mtm.is_parked(s) AND last = s.set_start;

-- The owner's definition. Its START must lie within its bounds, since TRUNCATE ... RESTART IDENTITY goes there.
CREATE OR REPLACE FUNCTION mtm.as_owner(s mtm.sequences, fence numeric) RETURNS mtm.sequences LANGUAGE plpgsql AS $$
BEGIN
    s.set_increment := s.user_increment;
    s.set_min := CASE WHEN s.user_increment < 0 THEN fence - s.user_increment ELSE s.user_min END;
    s.set_max := CASE WHEN s.user_increment > 0 THEN fence - s.user_increment ELSE s.user_max END;
    s.set_start := greatest(s.set_min, least(s.set_max, s.user_start));
    RETURN s;
END $$;

-- For mtm.set_sequence: s, as derived for this node's class, with its role. The node on which a client creates a sequence is the owner.
-- An ALTER keeps the roles while the head fits the definition; where it does not, a deal follows.
CREATE OR REPLACE FUNCTION mtm.derive_head(old mtm.sequences, s mtm.sequences, cat pg_sequence, fresh boolean) RETURNS mtm.sequences LANGUAGE plpgsql AS $$
DECLARE
    fence numeric := CASE WHEN fresh THEN mtm.head_fence(s, s.user_start, 'Infinity') ELSE mtm.fence_of(old) END;
BEGIN
    IF s.mode NOT IN ('ascending', 'dense') OR NOT s.stepped OR cat.seqcycle OR s.grain <> s.user_increment OR (SELECT relpersistence <> 'p' FROM pg_class WHERE oid = s.seqid) THEN
        RETURN s;
    ELSIF (CASE WHEN fresh AND mtm.is_empty('mtm.local_tables') THEN false ELSE NOT mtm.is_followed(s) END) THEN
        RETURN s;
    ELSIF current_setting('mtm.sequence_heads', true) IS DISTINCT FROM 'bounded' AND NOT mtm.owns_head(old) THEN
        fence := mtm.parked_070(s, cat, CASE WHEN NOT fresh THEN fence END);
    END IF;
    IF (mtm.class_value(s, fence) BETWEEN s.user_min AND s.user_max) IS NOT TRUE THEN
        RETURN s;
    ELSIF (CASE WHEN fresh THEN current_setting('mtm.gateway', true) = 'on' AND current_setting('mtm.sequence_heads') = 'bounded' ELSE mtm.owns_head(old) END) THEN
        RETURN mtm.as_owner(s, fence);
    END IF;
    s.set_start := mtm.class_value(s, fence);
    RETURN s;
END $$;

-- s with the role that PostgreSQL uses, which a transaction's snapshot may not show yet.
CREATE OR REPLACE FUNCTION mtm.as_in_catalog(s mtm.sequences) RETURNS mtm.sequences LANGUAGE plpgsql AS $$
BEGIN
    IF s.stepped AND s.mode IN ('ascending', 'dense') AND NOT (pg_sequence_parameters(s.seqid)).cycle_option THEN
        SELECT increment, start_value, minimum_value, maximum_value INTO s.set_increment, s.set_start, s.set_min, s.set_max FROM pg_sequence_parameters(s.seqid);
    END IF;
    RETURN s;
END $$;

-- mtm.own_sequence, if that takes no more than 500 ms, during which new users wait. It does not wait for another caller.
-- Under that name, a worker's wait is no conflict, which would abort the users.
CREATE OR REPLACE FUNCTION mtm.try_own_sequence(seq oid) RETURNS boolean LANGUAGE plpgsql SET lock_timeout = '500ms' SET application_name = 'mtm_patient' AS $$
BEGIN
    PERFORM FROM mtm.sequences WHERE seqid = seq FOR UPDATE NOWAIT;
    PERFORM mtm.own_sequence(seq);
    RETURN true;
EXCEPTION WHEN lock_not_available OR deadlock_detected OR serialization_failure OR internal_error THEN -- the last: its row of the catalog was being updated
    RETURN false;
END $$;

-- Whether another transaction that is older than that uses a sequence.
CREATE OR REPLACE FUNCTION mtm.is_held_long(seq oid) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (WITH l AS MATERIALIZED (SELECT * FROM pg_lock_status())
        SELECT FROM l WHERE relation = seq AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
            AND mode <> 'AccessShareLock' AND pid IS DISTINCT FROM pg_backend_pid()
            AND clock_timestamp() - interval '500 ms' > coalesce((SELECT xact_start FROM pg_stat_get_activity(NULL) a WHERE a.pid = l.pid),
                (SELECT min(prepared) FROM pg_prepared_xact() JOIN l x ON x.transactionid = transaction WHERE x.virtualtransaction = l.virtualtransaction)));
END $$;

-- Gives the head that this node owns to node heir, or ends it if that is NULL. It is false if the sequence's users do not make way.
CREATE OR REPLACE FUNCTION mtm.hand_over(seq oid, heir int) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF NOT mtm.try_own_sequence(seq) THEN
        RETURN false;
    END IF;
    PERFORM mtm.make_deal(m, 'handover', last, called, CASE WHEN heir IS NOT NULL THEN mtm.fence_of(m) END, heir)
    FROM mtm.sequences m, mtm.sequence_place(seq) WHERE seqid = seq AND mtm.owns_head(m);
    RETURN true;
END $$;

-- Whether the owner, which stands at last, has used less than three quarters of the head.
CREATE OR REPLACE FUNCTION mtm.head_has_room(s mtm.sequences, last bigint) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN (last::numeric - s.anchor) / s.user_increment < (mtm.fence_of(s) - s.anchor) / s.user_increment * 0.75;

-- Whether it still counts: until it has returned 1,024 values.
CREATE OR REPLACE FUNCTION mtm.is_young(s mtm.sequences, last bigint) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN (last::numeric - s.anchor) / s.user_increment < 1023 AND mtm.head_has_room(s, last);

-- For mtm.drawn_among, of a sequence that counts by the user's increment: whether the commit has only to tell its position.
-- To end a head reads pg_locks, and fails beside a long transaction. If every commit tried, a busy server's would all become that long. So while
-- there is room, only the one tries that has drawn every 64th value.
CREATE OR REPLACE FUNCTION mtm.may_count(seq oid, standing text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    reads CONSTANT bigint := pg_stat_get_xact_blocks_fetched(seq);
    last CONSTANT bigint := pg_sequence_last_value(seq); -- as an argument, the call would keep the functions below from being inlined
    s mtm.sequences;
BEGIN
    SELECT * INTO s FROM mtm.sequences WHERE seqid = seq;
    IF s.stepped IS NOT TRUE THEN
        RETURN s.mode = 'dense' AND standing = 'leader';
    ELSIF mtm.owns_head(s) AND mtm.is_young(s, last) THEN
        RETURN true;
    END IF;
    RETURN mtm.owns_head(s) AND mtm.head_has_room(s, last)
        AND ((currval(seq)::numeric - s.anchor) / s.user_increment + 1) % 64 >= greatest(reads * (pg_sequence_parameters(seq)).cache_size, 1);
END $$;

-- The heads among these sequences that this node waits for or owns, for the daemon (package seqalloc). One that is being altered is waited for.
CREATE OR REPLACE FUNCTION mtm.heads(seqs oid[], OUT seq oid, OUT name text, OUT file oid, OUT owned boolean) RETURNS SETOF record
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
    SELECT seqid, seqid::regclass::text, pg_relation_filenode(seqid), mtm.owns_head(m) FROM mtm.sequences m
    WHERE seqid = ANY (seqs) AND CASE WHEN pg_relation_filenode(seqid) IS NULL THEN false WHEN mtm.is_parked(m) THEN mtm.is_waiting(m, (mtm.sequence_place(seqid)).last) ELSE mtm.owns_head(m) END
$$;

-- For the daemon: hands heads over, each to its heir or to none. The outcome is 'dealt' if there is a deal to commit. Otherwise the sequence
-- is in use: a transaction is still 'drawing' from it, or is only 'holding' it. After a wait in vain, it waits for no other.
CREATE OR REPLACE FUNCTION mtm.hand_heads_over(seqs oid[], heirs int[]) RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    outcome text;
    waited boolean := false;
    last bigint;
BEGIN
    PERFORM set_config('mtm.gateway', 'on', true); -- so that its writes to the catalog get the marks without which capture refuses them
    FOR i IN 1..cardinality(seqs) LOOP
        CONTINUE WHEN (CASE WHEN waited THEN mtm.is_used_here(seqs[i], false) ELSE false END);
        last := (mtm.sequence_place(seqs[i])).last;
        IF mtm.hand_over(seqs[i], nullif(heirs[i], 0)) THEN
            outcome := 'dealt';
        ELSE
            waited := true;
            outcome := coalesce(outcome, CASE WHEN last = (mtm.sequence_place(seqs[i])).last THEN 'holding' ELSE 'drawing' END);
        END IF;
    END LOOP;
    RETURN outcome;
END $$;

-- Parks the owner without a deal, and without waiting for the sequence's users. mtm.pass_head must follow, at once but after the commit: a
-- session that has not read the new definition fails beyond its bound.
CREATE OR REPLACE FUNCTION mtm.leave_head(seq oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' SET application_name = 'mtm_patient' AS $$
DECLARE
    s mtm.sequences;
    parked mtm.sequences;
BEGIN
    SELECT * INTO s FROM mtm.sequences m WHERE seqid = seq AND mtm.owns_head(m) FOR UPDATE;
    IF FOUND THEN
        parked := mtm.derive_sequence(s, false, false);
        parked.set_start := mtm.class_value(parked, mtm.fence_of(s));
        PERFORM mtm.store_sequence(parked);
    END IF;
END $$;

-- Takes a parked node out of the head. The lock is against a second caller.
CREATE OR REPLACE FUNCTION mtm.pass_head(seq oid) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    LOCK TABLE mtm.version IN EXCLUSIVE MODE;
    PERFORM setval(seq, mtm.own_value(m, last)::bigint) FROM mtm.sequences m, mtm.sequence_place(seq) WHERE seqid = seq AND mtm.is_parked(m) AND mtm.shares_values(m, last);
    RAISE EXCEPTION USING ERRCODE = 'MTM00'; -- which releases the lock
EXCEPTION WHEN SQLSTATE 'MTM00' THEN
END $$;

-- For mtm.follow_drawn on the owner, when another node has drawn behind the fence. If the transaction can be refused, the worker gets an
-- error, leaves the head in a transaction of its own (package executor), and comes again. To wait for an ALTER is a conflict.
CREATE OR REPLACE FUNCTION mtm.meet_head(seq oid, refusable boolean) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM mtm.sequences m WHERE seqid = seq AND mtm.owns_head(m) FOR UPDATE;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    UPDATE pg_sequence SET seqcache = seqcache WHERE seqrelid = seq; -- not every ALTER locks the other row
    IF refusable THEN
        RAISE EXCEPTION 'another node is using the first values of sequence %', seq::regclass USING ERRCODE = 'serialization_failure',
            HINT = 'The transaction might succeed if retried.', CONSTRAINT = 'mtm_head', COLUMN = seq;
    END IF;
    PERFORM mtm.leave_head(seq), mtm.pass_head(seq);
END $$;

-- Whether an error's message, in whatever language, has the name of a sequence.
CREATE OR REPLACE FUNCTION mtm.names_sequence(message text, seq oid) RETURNS boolean LANGUAGE sql STABLE
RETURN (SELECT message ~ (E'\\W' || regexp_replace(relname, E'(\\W)', E'\\\\\\1', 'g') || E'\\W') FROM pg_class WHERE oid = seq);

-- Whether it has the last value of a head, which this node may have left since. Another bound is one that the failed transaction itself has set.
CREATE OR REPLACE FUNCTION mtm.names_head_end(message text, s mtm.sequences) RETURNS boolean LANGUAGE sql STABLE
RETURN EXISTS (SELECT FROM generate_series(1, CASE WHEN mtm.owns_head(s) THEN 1 ELSE 16 END) back
    WHERE message ~ format('[(.]%s[).]', mtm.fence_of(s) - back * s.user_increment::numeric));

-- For the daemon, when nextval() or setval() has failed with this message: the heads that this node has used up, or whose bounds refused a value.
CREATE OR REPLACE FUNCTION mtm.spent_heads(message text) RETURNS SETOF oid LANGUAGE sql SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
    SELECT seqid FROM mtm.sequences m WHERE (set_min <> user_min OR set_max <> user_max OR mode = 'block')
        AND CASE WHEN mtm.owns_head(m) AND pg_relation_filenode(seqid) IS NOT NULL THEN NOT mtm.is_beyond(m, mtm.fence_of(m), (mtm.sequence_place(seqid)).next)
            OR strpos(message, format('(%s..%s)', set_min, set_max)) > 0 AND mtm.names_sequence(message, seqid) END
$$;

-- Has the other nodes run mtm.follow_head, before the statement that is running.
CREATE OR REPLACE FUNCTION mtm.say_head(seq oid, request text, v bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.must_send(), mtm.say('mtm.head', json_build_object('schema', n.nspname, 'name', c.relname, 'request', request, 'value', v)::text)
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = seq;
END $$;

-- For a worker. stood and the result are as for mtm.follow_deal.
CREATE OR REPLACE FUNCTION mtm.follow_head(schema text, name text, request text, v bigint, refusable boolean, stood jsonb) RETURNS jsonb
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s mtm.sequences;
BEGIN
    SELECT * INTO s FROM mtm.sequences WHERE seqid = to_regclass(format('%I.%I', schema, name)) FOR UPDATE;
    IF FOUND AND request = 'stand' THEN
        RETURN jsonb_build_object(s.seqid, mtm.stand_by(s, v)) || stood;
    ELSIF FOUND THEN
        PERFORM mtm.follow_070(s, request, v, refusable);
    END IF;
    RETURN stood;
END $$;

-- Makes a sequence one without a head, when no commit will tell of its draws any more. Only the owner can bring the other nodes back.
CREATE OR REPLACE FUNCTION mtm.end_head(seq oid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    old mtm.sequences;
    s mtm.sequences;
BEGIN
    SELECT * INTO old FROM mtm.sequences WHERE seqid = seq FOR UPDATE;
    s := mtm.derive_sequence(old, false, false);
    PERFORM mtm.own_sequence(seq);
    IF mtm.owns_head(old) AND mtm.may_deal(old) THEN
        PERFORM mtm.make_deal(old, 'alter', last, called, NULL) FROM mtm.sequence_place(seq);
    ELSE
        PERFORM mtm.store_sequence(s), mtm.stand_at(s, mtm.own_value(s, last), called) FROM mtm.sequence_place(seq);
    END IF;
END $$;
