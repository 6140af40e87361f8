-- What replays the transactions of release 0.7.0, from a peer or from a journal, and reads the heads that it has stored.
-- That release takes no deals, and the owner of its heads has no bound.
-- A node of this release owns none of them, and stays parked behind their first 2,048 values.

CREATE OR REPLACE FUNCTION mtm.fence_070(s mtm.sequences) RETURNS numeric LANGUAGE sql IMMUTABLE
RETURN s.user_start + least(128, div(mtm.range_end(s)::numeric - s.user_start + s.user_increment, 32 * s.user_increment::numeric)) * 16 * s.user_increment;

-- The fence behind which this node stays, if 0.7.0 gives s a head, or NULL. kept is the one that it has had.
CREATE OR REPLACE FUNCTION mtm.parked_070(s mtm.sequences, cat pg_sequence, kept numeric) RETURNS numeric LANGUAGE sql IMMUTABLE
RETURN CASE WHEN kept BETWEEN s.user_min AND s.user_max AND NOT mtm.is_beyond(s, mtm.fence_070(s), kept) THEN kept
    WHEN s.mode = 'ascending' AND s.user_increment % 16 <> 0 AND s.anchor = s.user_start AND (mtm.fence_070(s) - s.user_start) / s.user_increment >= 16 * cat.seqcache::numeric
        THEN mtm.fence_070(s) END;

-- The requests of 0.7.0 that concern a parked node:
--   reset  no node has committed a value, so what a rollback has left here must not fail the new bounds that follow;
--   drop   the owner has given up the head, in which it had counted to v;
--   claim  the origin wants to become the owner;
--   widen  the owner is in a bulk load, so the others go far ahead of that.
-- The last two only avoid gaps and errors, and this node refuses them if it can.
CREATE OR REPLACE FUNCTION mtm.follow_070(s mtm.sequences, request text, v bigint, refusable boolean) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF request IN ('claim', 'widen') AND refusable THEN
        RAISE EXCEPTION 'another node is using sequence %', s.seqid::regclass USING ERRCODE = 'serialization_failure';
    ELSIF request = 'widen' THEN
        PERFORM mtm.advance(s.seqid, s.user_start + 16777216::numeric * s.user_increment);
    ELSIF request = 'reset' AND mtm.has_head(s) THEN
        PERFORM mtm.own_sequence(s.seqid), setval(s.seqid, s.user_start, false);
    ELSIF request = 'drop' AND mtm.has_head(s) THEN
        s := mtm.derive_sequence(s, false, false);
        PERFORM mtm.own_sequence(s.seqid), mtm.store_sequence(s), mtm.stand_at(s, mtm.own_value(s, v), true);
    END IF;
END $$;

-- For mtm.follow_drawn, when the owner has counted beyond its head, through the values of all classes.
CREATE OR REPLACE FUNCTION mtm.meet_overrun_070(seq regclass, refusable boolean) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF mtm.is_used_here(seq, true) THEN
        IF refusable THEN
            RAISE EXCEPTION 'a transaction of another node is using sequence %', seq USING ERRCODE = 'serialization_failure',
                DETAIL = 'Both may have got the same value.', HINT = 'The transaction might succeed if retried.';
        END IF;
        PERFORM mtm.await_sequence(seq); -- which aborts them
    END IF;
    PERFORM mtm.own_sequence(seq) FROM pg_sequence WHERE seqrelid = seq AND seqcache > 1; -- that voids what sessions have cached
END $$;
