-- The head of an ascending sequence is its first values. One node, the owner, counts through them by the user's increment, as one server would.
-- Every other node is parked: its class begins behind the head. docs/design-sql.md has the argument that no value is committed twice.
--
-- The role of a node is in its row of mtm.sequences, and so in its catalog:
--   owner      has the user's increment and START;
--   contested  is an owner whose START is a value of its class beyond all that other nodes have committed. It parks as soon as it can;
--   parked     has the step of its class, and the class's first value behind the head as its START.
-- A node changes its role only while it has the sequence to itself (mtm.own_sequence), so no session counts on by an old increment.
-- A parked sequence stands uncalled at its START only if no value has been committed since its creation or restart.

-- The sequences that this node owns and that are contested, for mtm.tend_heads. wide: the other nodes are beyond mtm.wide_end.
CREATE TABLE IF NOT EXISTS mtm.contested (seqid oid PRIMARY KEY, wide boolean NOT NULL);
REVOKE ALL ON mtm.contested FROM public;

-- The first value behind the head, which has 2048 values, or half of a small range, in whole rounds of the classes.
CREATE OR REPLACE FUNCTION mtm.head_end(s mtm.sequences) RETURNS numeric LANGUAGE sql IMMUTABLE
RETURN s.user_start + least(128, div(mtm.range_end(s)::numeric - s.user_start + s.user_increment, 32 * s.user_increment::numeric)) * 16 * s.user_increment;

-- How far into the head a value is: below 1 for the head's own. The owner parks at 0.5, so that the rest is left to transactions in flight.
CREATE OR REPLACE FUNCTION mtm.head_used(s mtm.sequences, v numeric) RETURNS numeric LANGUAGE sql IMMUTABLE
RETURN (v - s.user_start + s.user_increment - sign(s.user_increment::numeric)) / (mtm.head_end(s) - s.user_start);

-- The end of a head that was widened for a bulk load.
CREATE OR REPLACE FUNCTION mtm.wide_end(s mtm.sequences) RETURNS numeric LANGUAGE sql IMMUTABLE RETURN s.user_start + 16777216::numeric * s.user_increment;

-- Whether other nodes may give v too, as the owner s knows it.
CREATE OR REPLACE FUNCTION mtm.is_overrun(s mtm.sequences, v numeric) RETURNS boolean LANGUAGE sql STABLE
RETURN mtm.head_used(s, v) >= 1 AND NOT (s.set_start <> s.user_start AND (mtm.wide_end(s) - v) / s.user_increment >= 1
    AND EXISTS (SELECT FROM mtm.contested WHERE seqid = s.seqid AND wide));

-- The definition of a node that is parked.
CREATE OR REPLACE FUNCTION mtm.parked(s mtm.sequences) RETURNS mtm.sequences LANGUAGE plpgsql AS $$
BEGIN
    s := mtm.derive_sequence(s, false, false);
    s.set_start := mtm.class_value(s, mtm.head_end(s));
    RETURN s;
END $$;

-- For mtm.set_sequence: s, as derived for this node's class, with its role if it can have a head. The node on which a client creates or
-- restarts it is the owner. An owner is known by an increment that is no step, and LIKE copies its START as the anchor.
CREATE OR REPLACE FUNCTION mtm.derive_head(old mtm.sequences, s mtm.sequences, cat pg_sequence, fresh boolean) RETURNS mtm.sequences LANGUAGE plpgsql AS $$
DECLARE
    behind CONSTANT numeric := mtm.head_end(s);
    owns boolean := current_setting('mtm.gateway', true) = 'on';
    place record;
BEGIN
    IF s.mode <> 'ascending' OR NOT s.stepped OR cat.seqcycle OR s.user_increment % 16 = 0 OR (s.anchor, s.grain) <> (s.user_start, s.user_increment)
        OR (behind - s.user_start) / s.user_increment < 16 * cat.seqcache::numeric OR (SELECT relpersistence <> 'p' FROM pg_class WHERE oid = s.seqid) THEN
        RETURN s;
    ELSIF (CASE WHEN fresh AND mtm.is_empty('mtm.local_tables') THEN false ELSE NOT mtm.is_followed(s) END) THEN
        RETURN s;
    ELSIF NOT fresh THEN
        place := mtm.sequence_place(s.seqid);
        owns := mtm.head_used(s, place.last) < 1 AND CASE WHEN mtm.owns_head(old) THEN old.set_start = old.user_start ELSE owns AND NOT place.called END;
        PERFORM mtm.say_head(s.seqid, 'park') WHERE owns AND NOT mtm.owns_head(old);
    END IF;
    IF owns THEN
        s.set_increment := s.user_increment;
        s.set_start := s.user_start;
    ELSE
        s.set_start := mtm.class_value(s, behind);
    END IF;
    RETURN s;
END $$;

-- Gives this node the definition s, and has its sequence stand at v, or at the end of its range. The session's currval() stays: setval()
-- gives it back in a file that is rolled back.
CREATE OR REPLACE FUNCTION mtm.take_role(s mtm.sequences, v numeric, called boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    own_last CONSTANT bigint := mtm.own_last(s.seqid);
BEGIN
    UPDATE mtm.sequences SET set_increment = s.set_increment, set_start = s.set_start WHERE seqid = s.seqid;
    PERFORM mtm.write_sequence(s.seqid, s.set_increment, s.set_start, s.set_min, s.set_max);
    PERFORM setval(s.seqid, greatest(s.set_min, least(s.set_max, v))::bigint, called OR v NOT BETWEEN s.set_min AND s.set_max);
    IF own_last BETWEEN s.set_min AND s.set_max AND own_last <> mtm.own_last(s.seqid) THEN
        BEGIN
            PERFORM mtm.own_sequence(s.seqid), setval(s.seqid, own_last);
            RAISE EXCEPTION USING ERRCODE = 'MTM00';
        EXCEPTION WHEN SQLSTATE 'MTM00' THEN
        END;
    END IF;
END $$;

-- The first value of a parked definition from the furthest of these on.
CREATE OR REPLACE FUNCTION mtm.own_beyond(s mtm.sequences, VARIADIC seen numeric[]) RETURNS numeric LANGUAGE sql IMMUTABLE
RETURN mtm.own_value(s, (SELECT CASE WHEN s.user_increment > 0 THEN max(v) ELSE min(v) END FROM unnest(seen) v));

-- Parks this node if it is the owner, beyond seen if that is not NULL. It waits for the sequence's users.
CREATE OR REPLACE FUNCTION mtm.leave_head(seq oid, seen bigint DEFAULT NULL) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    s mtm.sequences;
BEGIN
    SELECT * INTO s FROM mtm.sequences m WHERE seqid = seq AND mtm.owns_head(m) FOR UPDATE;
    IF FOUND THEN
        PERFORM mtm.own_sequence(seq);
        PERFORM mtm.take_role(p, mtm.own_beyond(p, last, seen, s.set_start), called OR seen IS NOT NULL OR s.user_start <> ANY (ARRAY[last, s.set_start]))
        FROM mtm.parked(s) p, mtm.sequence_place(seq);
    END IF;
END $$;

-- The same if it takes no more than 250 ms, during which new users wait. It does not wait for a transaction that is older than that, nor for
-- another caller. Under that name, a worker's wait is no conflict, which would abort the users.
CREATE OR REPLACE FUNCTION mtm.try_leave_head(seq oid, seen bigint DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '250ms' SET application_name = 'mtm_patient' AS $$
BEGIN
    PERFORM FROM mtm.sequences WHERE seqid = seq FOR UPDATE NOWAIT;
    IF EXISTS (WITH l AS MATERIALIZED (SELECT * FROM pg_lock_status())
        SELECT FROM l WHERE relation = seq AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
            AND mode <> 'AccessShareLock' AND pid IS DISTINCT FROM pg_backend_pid()
            AND clock_timestamp() - interval '250 ms' > coalesce((SELECT xact_start FROM pg_stat_get_activity(NULL) a WHERE a.pid = l.pid),
                (SELECT min(prepared) FROM pg_prepared_xact() JOIN l x ON x.transactionid = transaction WHERE x.virtualtransaction = l.virtualtransaction))) THEN
        RAISE lock_not_available;
    END IF;
    PERFORM mtm.leave_head(seq, seen);
    RETURN true;
EXCEPTION WHEN lock_not_available OR deadlock_detected OR serialization_failure OR internal_error THEN -- the last: its row of the catalog was being updated
    RETURN false;
END $$;

-- Makes the owner s contested, beyond seen. The caller has locked its row.
CREATE OR REPLACE FUNCTION mtm.contest_head(s mtm.sequences, seen numeric, wide boolean) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF s.set_start = s.user_start THEN
        INSERT INTO mtm.contested VALUES (s.seqid, wide) ON CONFLICT (seqid) DO UPDATE SET wide = excluded.wide;
    END IF;
    s.set_start := greatest(s.set_min, least(s.set_max, mtm.own_beyond(mtm.parked(s), seen, s.set_start)));
    UPDATE mtm.sequences SET set_start = s.set_start WHERE seqid = s.seqid;
    PERFORM mtm.write_sequence(s.seqid, s.set_increment, s.set_start, s.set_min, s.set_max);
END $$;

-- For a worker, when another node has drawn up to seen: parks the owner, or else makes it contested. To wait for an ALTER is a conflict.
CREATE OR REPLACE FUNCTION mtm.leave_or_contest(seq oid, seen bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    s mtm.sequences;
BEGIN
    SELECT * INTO s FROM mtm.sequences m WHERE seqid = seq AND mtm.owns_head(m) FOR UPDATE;
    IF FOUND AND NOT mtm.try_leave_head(seq, seen) THEN
        PERFORM mtm.contest_head(s, seen, false);
    END IF;
END $$;

-- The same for a transaction that can be refused. It fails rather than abort another.
CREATE OR REPLACE FUNCTION mtm.yield_head(seq oid, seen bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' SET application_name = 'mtm_patient' AS $$
BEGIN
    PERFORM mtm.leave_or_contest(seq, seen);
END $$;

-- For mtm.follow_drawn on the owner. If the transaction can be refused, the worker gets an error, calls mtm.yield_head in a transaction of its own
-- (package executor), and comes again: the sequence's users must see a contest before the vote, and must not wait for a prepared transaction.
CREATE OR REPLACE FUNCTION mtm.meet_head(s mtm.sequences, seen bigint, shared boolean) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF shared IS NULL THEN
        PERFORM mtm.leave_head(s.seqid, seen) WHERE NOT mtm.is_used_here(s.seqid, false);
        PERFORM mtm.leave_or_contest(s.seqid, seen);
    ELSIF s.set_start = s.user_start OR (seen::numeric - s.set_start) * s.user_increment > 0 THEN
        RAISE EXCEPTION 'another node is using the first values of sequence %', s.seqid::regclass USING ERRCODE = 'serialization_failure',
            HINT = 'The transaction might succeed if retried.', COLUMN = s.seqid || ' ' || seen;
    ELSIF shared OR NOT mtm.is_overrun(s, seen) OR mtm.is_overrun(s, (mtm.sequence_place(s.seqid)).last) THEN
        PERFORM mtm.leave_head(s.seqid, seen); -- its users may have the same values, so to wait for them is a conflict as about a row
    END IF;
END $$;

-- For the daemon, each second: parks a contested owner whose users have left without a commit. One at most, so that its lock ends at once.
CREATE OR REPLACE FUNCTION mtm.tend_heads() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    seq oid;
    written xid;
BEGIN
    FOR seq, written IN SELECT seqid, xmin FROM mtm.contested LOOP
        IF NOT EXISTS (SELECT FROM mtm.sequences m JOIN pg_sequence ON seqrelid = seqid WHERE seqid = seq AND mtm.owns_head(m) AND set_start <> user_start) THEN
            DELETE FROM mtm.contested WHERE seqid = seq AND xmin = written; -- not if it has just become contested again
        ELSIF mtm.try_leave_head(seq) THEN
            RETURN;
        END IF;
    END LOOP;
END $$;

-- For mtm.drawn_among, of a sequence that counts by the user's increment: whether the commit has only to tell its position.
CREATE OR REPLACE FUNCTION mtm.may_count(seq oid, start bigint, standing text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    s mtm.sequences;
BEGIN
    SELECT * INTO s FROM mtm.sequences WHERE seqid = seq;
    RETURN CASE WHEN s.stepped THEN start = s.user_start AND mtm.head_used(s, pg_sequence_last_value(seq)) < 0.5 ELSE standing = 'leader' END;
END $$;

-- For mtm.drawn on the owner: what the other nodes are told; NULL: nothing. Values behind the head are those of all classes. No other node
-- has committed one unless the owner is contested, and each checks that none of its open transactions has one (meant = -1).
CREATE OR REPLACE FUNCTION mtm.close_head(s mtm.sequences, may_leave boolean) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    place CONSTANT record := mtm.sequence_place(s.seqid); -- its query makes the session read the catalog again, whatever its snapshot
    start CONSTANT bigint := (pg_sequence_parameters(s.seqid)).start_value;
    contested CONSTANT boolean := start <> s.user_start;
    own_last CONSTANT bigint := coalesce(mtm.own_last(s.seqid), place.last);
    overrun boolean;
BEGIN
    s.set_start := start;
    overrun := mtm.is_overrun(s, own_last) -- a restart leaves currval() as it was, and meets the users of all nodes itself
        AND (place.called OR mtm.head_used(s, place.last) >= 1 OR NOT (SELECT mtm.is_own(xmin) FROM pg_class WHERE oid = s.seqid));
    IF overrun AND contested THEN
        RAISE EXCEPTION 'sequence % may have given values of another node', s.seqid::regclass USING ERRCODE = 'serialization_failure',
            DETAIL = 'Another node began to use it while a transaction on this node was using its first values.',
            HINT = 'Retry when that transaction has ended.';
    END IF;
    PERFORM mtm.note_foreign(s.seqid, own_last) WHERE mtm.head_used(s, own_last) >= 1;
    PERFORM mtm.try_leave_head(s.seqid) WHERE may_leave AND (contested OR mtm.head_used(s, place.last) >= 0.5);
    RETURN CASE WHEN overrun THEN jsonb_build_object('last', place.last, 'shared', true, 'meant', -1) WHEN place.called THEN jsonb_build_object('last', place.last) END;
END $$;

-- Has the other nodes run mtm.follow_head.
CREATE OR REPLACE FUNCTION mtm.say_head(seq oid, request text, v bigint DEFAULT 0) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.must_send(), mtm.say('mtm.head', json_build_object('schema', n.nspname, 'name', c.relname, 'request', request, 'value', v)::text)
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = seq;
END $$;

-- Makes this node the owner of a sequence that is parked and unused. The caller has the sequence to itself.
CREATE OR REPLACE FUNCTION mtm.open_head(s mtm.sequences, request text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF (SELECT called OR last <> s.set_start FROM mtm.sequence_place(s.seqid)) OR NOT mtm.is_followed(s) THEN
        RETURN false;
    END IF;
    s.set_increment := s.user_increment;
    s.set_start := s.user_start;
    PERFORM mtm.take_role(s, s.user_start, false), mtm.say_head(s.seqid, request);
    RETURN true;
END $$;

-- Moves a parked node beyond a widened head. It is false if a session may have drawn or cached a value before that.
CREATE OR REPLACE FUNCTION mtm.pass_wide(s mtm.sequences) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF (SELECT seqcache > 1 FROM pg_sequence WHERE seqrelid = s.seqid) THEN
        RETURN false;
    END IF;
    PERFORM mtm.advance(s.seqid, mtm.wide_end(s));
    RETURN NOT mtm.is_used_here(s.seqid, false);
END $$;

-- For the daemon, before a client first draws on a parked node. It returns whether there is a request to commit.
CREATE OR REPLACE FUNCTION mtm.ask_for_head(seq oid, request text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '20ms' AS $$
DECLARE
    s mtm.sequences;
    place record;
BEGIN
    SELECT m.* INTO s FROM mtm.sequences m JOIN pg_sequence ON seqrelid = seqid WHERE seqid = seq AND mtm.is_parked(m) AND mtm.is_followed(m);
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    place := mtm.sequence_place(seq);
    IF place.last <> s.set_start OR request = 'claim' AND place.called THEN
        RETURN false;
    ELSIF request = 'claim' THEN
        PERFORM set_config('mtm.gateway', 'on', true); -- so that its writes to the catalog get the marks without which capture refuses them
        SELECT * INTO s FROM mtm.sequences m WHERE seqid = seq AND mtm.is_parked(m) FOR UPDATE;
        RETURN CASE WHEN NOT FOUND THEN false WHEN mtm.lock_sequence(seq) THEN mtm.open_head(s, request) ELSE false END;
    ELSIF request = 'widen' AND NOT (CASE WHEN (mtm.range_end(s)::numeric - s.user_start) / (mtm.wide_end(s) - s.user_start) >= 64 THEN mtm.pass_wide(s) ELSE false END) THEN
        RETURN false;
    END IF;
    PERFORM mtm.say_head(seq, request);
    RETURN true;
END $$;

-- For a worker. The requests are:
--   park   the origin has restarted the sequence, and is its owner;
--   reset  no node has committed a value, so what a rollback has left here must not fail the new bounds that follow;
--   drop   the owner has given up the head, in which it had counted to v;
--   claim  the origin is the owner, unless a node has used the sequence. Two claims meet at its row;
--   yield  the origin is about to draw, so the owner parks if it can;
--   widen  it could not, and is in a bulk load: the others go far ahead of that.
-- Package seqalloc knows two errors by their words.
CREATE OR REPLACE FUNCTION mtm.follow_head(schema text, name text, request text, v bigint, refusable boolean) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    seq CONSTANT regclass := to_regclass(format('%I.%I', schema, name));
    s mtm.sequences := (SELECT m FROM mtm.sequences m WHERE seqid = seq);
    granted boolean := true;
BEGIN
    IF request = 'drop' THEN
        PERFORM mtm.drop_head(seq, v) WHERE mtm.has_head(s);
    ELSIF request = 'reset' THEN
        SELECT * INTO s FROM mtm.sequences m WHERE seqid = seq AND mtm.has_head(m) FOR UPDATE;
        IF FOUND THEN
            PERFORM mtm.own_sequence(seq);
            PERFORM mtm.take_role(p, p.set_start, false) FROM mtm.parked(s) p;
        END IF;
    ELSIF request = 'yield' AND NOT refusable THEN -- it must not wait: a user's prepared transaction may end only later in the recovery
        PERFORM mtm.try_leave_head(seq);
    ELSIF request = 'park' OR NOT refusable THEN
        PERFORM FROM mtm.sequences WHERE seqid = seq FOR UPDATE;
        PERFORM mtm.leave_head(seq);
        PERFORM mtm.pass_wide(m) FROM mtm.sequences m WHERE seqid = seq AND request = 'widen';
    ELSIF request = 'claim' THEN
        SELECT * INTO s FROM mtm.sequences WHERE seqid = seq FOR UPDATE;
        granted := mtm.has_head(s) AND NOT (mtm.owns_head(s) AND mtm.is_used_here(seq, false));
        PERFORM mtm.leave_head(seq) WHERE granted;
        granted := granted AND (SELECT NOT called AND last = set_start FROM mtm.sequences, mtm.sequence_place(seq) WHERE seqid = seq);
    ELSIF mtm.owns_head(s) THEN
        SELECT * INTO s FROM mtm.sequences m WHERE seqid = seq AND mtm.owns_head(m) FOR UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            RAISE EXCEPTION 'the first values of sequence % are being given up', seq USING ERRCODE = 'serialization_failure';
        ELSIF request = 'widen' THEN
            granted := s.set_start = s.user_start;
            PERFORM mtm.contest_head(s, mtm.wide_end(s), true) WHERE granted;
        ELSIF NOT mtm.try_leave_head(seq) AND s.set_start = s.user_start THEN
            IF mtm.head_used(s, (mtm.sequence_place(seq)).last) >= 0.5 THEN
                RAISE EXCEPTION 'a bulk load is using the first values of sequence %', seq USING ERRCODE = 'serialization_failure';
            END IF;
        END IF;
    ELSIF request = 'widen' THEN
        granted := mtm.pass_wide(s);
    END IF;
    IF granted IS NOT TRUE THEN
        RAISE EXCEPTION 'another node is using sequence %', seq USING ERRCODE = 'serialization_failure';
    END IF;
END $$;

-- Makes a sequence one without a head, which goes on behind v.
CREATE OR REPLACE FUNCTION mtm.drop_head(seq oid, v bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.own_sequence(seq);
    PERFORM mtm.take_role(s, mtm.own_value(s, v), true) FROM mtm.sequences m, mtm.derive_sequence(m, false, false) s WHERE m.seqid = seq;
END $$;

-- Makes a sequence one without a head, when no commit will tell of its draws any more.
CREATE OR REPLACE FUNCTION mtm.end_head(seq oid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM mtm.sequences WHERE seqid = seq FOR UPDATE;
    PERFORM mtm.own_sequence(seq), mtm.leave_head(seq);
    PERFORM mtm.take_role(s, CASE WHEN called OR last <> m.set_start THEN last ELSE s.set_start END, called)
    FROM mtm.sequences m, mtm.derive_sequence(m, false, false) s, mtm.sequence_place(seq) WHERE m.seqid = seq;
END $$;

-- Where the narrowest type ends that a statement with these words may give a sequence. NULL: the words are unknown.
CREATE OR REPLACE FUNCTION mtm.narrowest_end(words text) RETURNS numeric LANGUAGE sql IMMUTABLE
RETURN CASE WHEN words IS NULL THEN NULL WHEN words NOT LIKE ALL ('{"% as %","% type %"}') THEN 'Infinity'::numeric
    WHEN words LIKE ANY ('{"% smallint %","% int2 %"}') THEN 32767 WHEN words LIKE ANY ('{"% integer %","% int %","% int4 %"}') THEN 2147483647 ELSE 'Infinity' END;

-- Whether a type with that end may not hold the head of a sequence, or a widened one.
CREATE OR REPLACE FUNCTION mtm.head_passes(s mtm.sequences, type_end numeric) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN greatest(abs(s.user_start::numeric), abs(mtm.wide_end(s) + 32::numeric * s.user_increment)) >= type_end;

-- Before an ALTER of a sequence that has a head. PostgreSQL checks new bounds against the position, so a parked node must come back if it can:
-- to the start if the sequence is unused, and else to where the owner stands. Only the origin knows which, so it tells the others.
-- bounds: the statement may change them, and does not restart the sequence; NULL: unknown.
CREATE OR REPLACE FUNCTION mtm.show_head(seq oid, bounds boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    tells CONSTANT boolean := bounds IS NOT FALSE AND current_setting('mtm.gateway', true) IS NOT DISTINCT FROM 'on';
    s mtm.sequences;
    place record;
BEGIN
    SELECT * INTO s FROM mtm.sequences WHERE seqid = seq FOR UPDATE;
    place := mtm.sequence_place(seq);
    IF NOT (CASE WHEN mtm.owns_head(s) THEN tells ELSE NOT place.called AND place.last = s.set_start END) THEN
        RETURN;
    END IF;
    PERFORM mtm.own_sequence(seq);
    place := mtm.sequence_place(seq);
    IF mtm.owns_head(s) AND s.set_start <> s.user_start THEN -- it is contested, so the bounds must hold what the others have drawn
        PERFORM mtm.leave_head(seq);
    ELSIF NOT place.called AND place.last = s.set_start THEN
        PERFORM mtm.say_head(seq, 'reset') WHERE tells;
        PERFORM setval(seq, s.user_start, false);
    ELSIF mtm.owns_head(s) AND bounds THEN
        PERFORM mtm.say_head(seq, 'drop', place.last), mtm.drop_head(seq, place.last);
    END IF;
END $$;

-- Makes this node the owner of the sequences that TRUNCATE ... RESTART IDENTITY has restarted. The gateway calls it after that statement.
CREATE OR REPLACE FUNCTION mtm.reopen_heads() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s mtm.sequences;
BEGIN
    FOR s IN SELECT m.* FROM mtm.sequences m JOIN pg_sequence ON seqrelid = seqid WHERE mtm.is_parked(m) AND current_setting('mtm.gateway', true) = 'on'
        AND seqid = ANY (ARRAY(SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')) ORDER BY seqid
    LOOP
        PERFORM mtm.open_head(s, 'park');
    END LOOP;
END $$;
