-- A setval() that goes back, or off the values that the increment allows, is a deal (deals.sql), so that it acts on all nodes.

-- Whether a setval() that has next returned next needs a deal, if this node stood at last. One that goes forward within the classes does
-- not. Nor does one that goes back by less than a step, as to the largest id of a table: this node has only followed the others that far.
CREATE OR REPLACE FUNCTION mtm.needs_reset(s mtm.sequences, last bigint, next numeric) RETURNS boolean LANGUAGE sql STABLE
RETURN CASE WHEN NOT s.stepped THEN true
    WHEN s.grain <> s.user_increment OR mtm.phase(next - s.anchor, s.grain) <> 0 THEN true
    WHEN mtm.owns_head(s) THEN NOT mtm.is_beyond(s, mtm.fence_of(s), next)
    ELSE NOT mtm.is_beyond(s, next, last::numeric - s.set_increment + s.user_increment)
        OR NOT mtm.is_beyond(s, next, last) AND NOT mtm.is_beyond(s, next, s.user_start::numeric + s.set_increment) END;

-- Has all nodes go on from a position. It gets a new head, unless it lies far ahead in the present one, as that of a dump may.
CREATE OR REPLACE FUNCTION mtm.reset_sequence(seq oid, last bigint, called boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    s mtm.sequences;
BEGIN
    SELECT * INTO s FROM mtm.sequences WHERE seqid = seq FOR UPDATE;
    PERFORM mtm.own_sequence(seq);
    PERFORM mtm.make_deal(s, 'reset', last, called, CASE WHEN NOT (mtm.has_head(s) AND 2 * (last::numeric - s.anchor) / (mtm.fence_of(s) - s.anchor) >= 1) THEN 'Infinity'::numeric END);
END $$;

-- For mtm.setval: whether it has set the sequence by a deal. Otherwise PostgreSQL's setval() follows, with its errors.
CREATE OR REPLACE FUNCTION mtm.set_by_deal(seq regclass, v bigint, called boolean) RETURNS boolean
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s mtm.sequences;
BEGIN
    SELECT * INTO s FROM mtm.sequences m WHERE seqid = seq AND v BETWEEN user_min AND user_max AND current_setting('transaction_read_only') = 'off'
        AND mtm.may_use(seq, 'UPDATE') AND mtm.may_reset(m);
    IF (CASE WHEN FOUND THEN NOT mtm.needs_reset(mtm.as_in_catalog(s), (mtm.sequence_place(seq)).last, v::numeric + called::int * s.user_increment) ELSE true END) THEN
        RETURN false;
    END IF;
    PERFORM mtm.reset_sequence(seq, v, called);
    PERFORM setval(seq, v) FROM mtm.sequence_place(seq) p WHERE p.called AND p.last = v; -- for currval()
    RETURN true;
END $$;

-- The gateway calls this and mtm.deal_sets around code that may call PostgreSQL's setval(), which shows only by its effect. It notes where the
-- candidates stand; NULL stands for all sequences. With lifts, an owner gets the user's bounds instead, so that a value behind its head
-- is not refused. That conflicts with the sequence's deals. It waits for no lock, and keeps none on a sequence.
CREATE OR REPLACE FUNCTION mtm.watch_sets(candidates oid[], lifts boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $$
DECLARE
    s mtm.sequences;
    entries text[] := '{}';
BEGIN
    FOR s IN SELECT * FROM mtm.sequences WHERE seqid = ANY (coalesce(candidates, ARRAY(SELECT seqid FROM mtm.sequences)))
        AND (mode = 'ascending' OR mode = 'dense' AND stepped) AND (lifts OR set_increment <> grain OR NOT stepped)
        AND current_setting('transaction_read_only') = 'off' AND current_setting('mtm.gateway', true) = 'on' AND mtm.may_use(seqid, 'UPDATE') ORDER BY seqid
    LOOP
        BEGIN
            IF NOT mtm.owns_head(s) THEN
                entries := entries || format('"%s": %s', s.seqid, to_json(mtm.sequence_place(s.seqid)));
                RAISE EXCEPTION USING ERRCODE = 'MTM00';
            END IF;
            PERFORM mtm.write_sequence(seqid, set_increment, set_start, user_min, user_max), mtm.append_setting('mtm.lifted', ' ' || seqid)
            FROM (SELECT * FROM mtm.sequences m WHERE seqid = s.seqid AND mtm.owns_head(m) FOR UPDATE) owned;
        EXCEPTION WHEN SQLSTATE 'MTM00' OR lock_not_available OR serialization_failure OR undefined_table OR syntax_error THEN -- the last two: it was dropped
        END;
    END LOOP;
    PERFORM set_config('mtm.watched', '{' || array_to_string(entries, ',') || '}', true);
END $$;

-- Gives the owners their bounds again. A commit does so too, since the code may commit.
CREATE OR REPLACE FUNCTION mtm.restore_fences() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.write_sequence(seqid, set_increment, set_start, set_min, set_max) FROM mtm.sequences m
    WHERE seqid = ANY (string_to_array(ltrim(current_setting('mtm.lifted', true)), ' ')::oid[]) AND mtm.owns_head(m);
    PERFORM set_config('mtm.lifted', '', true);
END $$;

-- Has all nodes follow what the code has set back. One that does not step shows a setval() by having no values logged ahead.
CREATE OR REPLACE FUNCTION mtm.deal_sets() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    watched CONSTANT jsonb := nullif(current_setting('mtm.watched', true), '');
    s mtm.sequences;
    before jsonb;
    place record;
BEGIN
    FOR s IN SELECT m.* FROM mtm.sequences m JOIN pg_sequence ON seqrelid = seqid WHERE (watched ? seqid::text OR mtm.owns_head(m))
        AND seqid = ANY (ARRAY(SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock')) ORDER BY seqid
    LOOP
        CONTINUE WHEN current_setting('transaction_read_only') = 'on' OR NOT mtm.may_reset(s) OR NOT mtm.may_use(s.seqid, 'UPDATE');
        before := watched -> s.seqid::text;
        SELECT * INTO place FROM mtm.sequence_place(s.seqid) p
        WHERE to_jsonb(p) IS DISTINCT FROM before AND NOT mtm.is_noted('mtm.positions_told', s.seqid || ' ' || next)
            AND CASE WHEN s.stepped THEN mtm.needs_reset(s, (before ->> 'last')::bigint, last::numeric + called::int * s.user_increment)
                ELSE spare = 0 OR NOT mtm.is_beyond(s, next, (before ->> 'next')::numeric) END;
        CONTINUE WHEN NOT FOUND;
        -- Only the deal's new file keeps the position. If the commit fails, a second attempt then has an effect to show.
        PERFORM mtm.stand_at(s, (before ->> 'last')::numeric, (before ->> 'called')::boolean) WHERE mtm.is_beyond(s, (before ->> 'next')::numeric, place.next);
        PERFORM mtm.reset_sequence(s.seqid, place.last, place.called);
    END LOOP;
    PERFORM mtm.restore_fences();
END $$;
