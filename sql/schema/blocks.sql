-- Block sequences: small, dense numbers. A node gives values out of a range that is its own; a cluster-wide transaction draws it.
--
-- mtm.blocks.next is the first value that nobody has drawn, the same on all nodes. Who draws writes it, and has all nodes write it, in one
-- transaction: two who draw at once meet at that row. The bounds in the catalog (set_min, set_max) are those of the node's range, so that
-- nextval() stops at its end, and setval() of PostgreSQL stays in it. A range is put to use when its transaction is committed:
--   - directly behind the range in use: MAXVALUE moves;
--   - else the sequence is set to the value before it, called, which with the old MAXVALUE gives nothing, and then MAXVALUE moves. Sessions
--     that have not heard of it yet only stop too soon, and so does PostgreSQL after a crash in between.
-- Values that sessions have in their caches are of ranges that were this node's.
--
-- CREATE, RESTART, TRUNCATE ... RESTART IDENTITY and setval() begin anew: whose transaction does that has the sequence to itself, by
-- PostgreSQL's locks and a new file, so the sequence is "open": nothing bounds it, and the end of the transaction (close_block) takes as drawn
-- what it gave, and some more for this node. The other nodes are told where it goes on, and lose their ranges in the same transaction.
-- START in the catalog is the last value of the range: where the sequence is found there, uncalled, TRUNCATE ... RESTART IDENTITY has been.
-- (Were that missed, the node would give a value of its own twice; only one that has none would give one that may be another's.)
--
-- DDL locks the row in mtm.blocks, so that names, by which nodes speak of sequences, do not change while somebody draws.

-- How many values are drawn: at first, and at most.
CREATE OR REPLACE FUNCTION mtm.block_sizes(OUT least_ bigint, OUT most bigint) LANGUAGE sql IMMUTABLE AS 'SELECT 32, 65536';

-- Whether a sequence that has just been created may have mode block: logged, not CYCLE, with room.
CREATE OR REPLACE FUNCTION mtm.may_block(s mtm.sequences) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT c.relpersistence = 'p' AND NOT p.seqcycle
        AND (s.user_max::numeric - s.user_min) / abs(s.user_increment::numeric) >= 16 * (mtm.block_sizes()).least_
    FROM pg_sequence p JOIN pg_class c ON c.oid = p.seqrelid WHERE p.seqrelid = s.seqid
$$;

-- Sets the bounds in the catalog. PostgreSQL wants two values between them, at least; the one that is added is one that nextval() has passed.
CREATE OR REPLACE FUNCTION mtm.fence_block(seq oid, one bigint, other bigint, start bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE mtm.sequences SET set_start = start, set_increment = user_increment,
        set_min = least(one, other) - (one = other AND user_increment > 0)::int,
        set_max = greatest(one, other) + (one = other AND user_increment < 0)::int WHERE seqid = seq;
    PERFORM mtm.write_sequence(seq, set_increment, set_start, set_min, set_max) FROM mtm.sequences WHERE seqid = seq;
END $$;

-- Leaves this node without values. The sequence has a new file in this transaction, or nobody uses it.
CREATE OR REPLACE FUNCTION mtm.empty_block(seq oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    v CONSTANT bigint := CASE WHEN user_increment > 0 THEN greatest(user_start, user_min + 1) ELSE least(user_start, user_max - 1) END
        FROM mtm.sequences WHERE seqid = seq;
BEGIN
    PERFORM mtm.fence_block(seq, v, v, v), setval(seq::regclass, v, true);
    UPDATE mtm.blocks SET open = false, first = NULL, last = NULL, size = (mtm.block_sizes()).least_, drawn = NULL, since = clock_timestamp() WHERE seqid = seq;
END $$;

-- Begins anew at v, which may be past the end. The sequence has a new file in this transaction.
CREATE OR REPLACE FUNCTION mtm.open_block(seq oid, v numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.fence_block(seq, user_min, user_max, mtm.range_end(s)), mtm.go_to(seq, v) FROM mtm.sequences s WHERE seqid = seq;
    INSERT INTO mtm.blocks VALUES (seq, v, (mtm.block_sizes()).least_, NULL, NULL, NULL, true, clock_timestamp())
        ON CONFLICT (seqid) DO UPDATE SET next = v, size = excluded.size, first = NULL, last = NULL, drawn = NULL, open = true, since = excluded.since;
    PERFORM mtm.must_send();
END $$;

-- Gives the sequence a new file, and the user's bounds, in this transaction; nobody else can use it until its end.
CREATE OR REPLACE FUNCTION mtm.renew_block(seq oid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE mtm.blocks SET seqid = seq WHERE seqid = seq;
    PERFORM mtm.write_sequence(seq, user_increment, user_start, user_min, user_max) FROM mtm.sequences WHERE seqid = seq;
    PERFORM mtm.own_ddl(format('ALTER SEQUENCE %s RESTART', seq::regclass));
END $$;

-- Tells the other nodes where drawing goes on. start: the first value drawn; NULL: the sequence began anew.
CREATE OR REPLACE FUNCTION mtm.say_block(seq oid, start numeric, next numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.say('mtm.block', json_build_object('v', 1, 'schema', n.nspname, 'name', c.relname, 'start', start::text, 'next', next::text)::text)
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = seq;
END $$;

-- At the end of a transaction that opened a sequence: where a client's session did so, this node has what comes next; else it has nothing.
CREATE OR REPLACE FUNCTION mtm.close_block() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    seq CONSTANT oid := NEW.seqid;
    b mtm.blocks;
    s mtm.sequences;
    place record;
    bound bigint;
    n numeric;
    last bigint;
BEGIN
    SELECT * INTO b FROM mtm.blocks WHERE seqid = seq AND open FOR UPDATE;
    SELECT * INTO s FROM mtm.sequences WHERE seqid = seq;
    IF b.seqid IS NULL OR s.seqid IS NULL THEN
        RETURN NULL;
    END IF;
    place := mtm.sequence_place(seq);
    IF current_setting('mtm.gateway', true) IS DISTINCT FROM 'on' THEN -- what was given here, by a statement that ran on all nodes, is
        UPDATE mtm.blocks SET next = place.next WHERE seqid = seq AND (place.next - next) * s.user_increment > 0;
        PERFORM mtm.empty_block(seq);
        RETURN NULL;
    END IF;
    bound := mtm.range_end(s);
    n := least(b.size, floor((bound - place.next) / s.user_increment) + 1);
    IF n < 2 THEN -- the end
        PERFORM mtm.fence_block(seq, bound, bound, bound), setval(seq::regclass, bound, true);
        b.next := greatest(place.next * sign(s.user_increment), (bound::numeric + s.user_increment) * sign(s.user_increment)) * sign(s.user_increment);
    ELSE
        last := place.next + (n - 1) * s.user_increment;
        PERFORM mtm.fence_block(seq, place.next::bigint, last, last);
        b.next := last::numeric + s.user_increment;
    END IF;
    UPDATE mtm.blocks SET next = b.next, open = false WHERE seqid = seq;
    PERFORM mtm.say_block(seq, NULL, b.next);
    RETURN NULL;
END $$;

-- What another node's transaction has drawn, or begun anew (start is NULL).
CREATE OR REPLACE FUNCTION mtm.follow_block(schema text, name text, start numeric, upto numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    seq oid := to_regclass(format('%I.%I', schema, name));
    b mtm.blocks;
BEGIN
    SELECT * INTO b FROM mtm.blocks WHERE seqid = seq FOR UPDATE;
    IF b.seqid IS NULL THEN
        RETURN; -- dropped
    ELSIF start IS NULL THEN
        PERFORM mtm.renew_block(seq), mtm.empty_block(seq);
    ELSIF (start - b.next) * sign((SELECT seqincrement FROM pg_sequence WHERE seqrelid = seq)) < 0 THEN
        RAISE EXCEPTION 'the range starting at % of sequence % is already allocated', start, seq::regclass USING ERRCODE = 'serialization_failure',
            DETAIL = format('On this node, the first unallocated value is %s.', b.next), HINT = 'The transaction might succeed if retried.';
    END IF;
    UPDATE mtm.blocks SET next = upto WHERE seqid = seq;
END $$;

-- For mtm.set_sequence: fits this node's range to the definition s. A sequence that has come to stand at an uncalled value is restarted.
CREATE OR REPLACE FUNCTION mtm.set_block(old mtm.sequences, s mtm.sequences) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    seq CONSTANT oid := s.seqid;
    place CONSTANT record := mtm.sequence_place(seq);
    before CONSTANT jsonb := (mtm.state()).shown -> seq::text;
    low CONSTANT bigint := greatest(s.user_min, least(s.user_max, old.set_min));
    high CONSTANT bigint := greatest(s.user_min, least(s.user_max, old.set_max));
    b mtm.blocks;
    target numeric; -- where it begins anew
BEGIN
    UPDATE mtm.blocks SET seqid = seq WHERE seqid = seq RETURNING * INTO b;
    IF (SELECT seqcycle OR relpersistence <> 'p' FROM pg_sequence JOIN pg_class c ON c.oid = seqrelid WHERE seqrelid = seq) THEN
        RAISE EXCEPTION 'a sequence in block mode cannot become CYCLE or UNLOGGED' USING ERRCODE = 'feature_not_supported',
            DETAIL = 'Its values would be repeated on other nodes.', HINT = 'Create one with mtm.sequence_mode = step.';
    ELSIF NOT place.called AND place.last = old.set_start AND before IS NULL THEN
        target := s.user_start;
    ELSIF b.seqid IS NULL OR sign(s.user_increment) <> sign(old.user_increment)
        OR NOT place.called AND (before <> to_jsonb(place.last) OR place.last NOT BETWEEN old.set_min AND old.set_max) THEN
        target := place.next;
    ELSIF NOT b.open AND s.user_increment::numeric / old.user_increment > 1 THEN -- what a caller takes would reach into another range
        target := b.next - old.user_increment + s.user_increment;
    END IF;
    IF target IS NOT NULL AND (b.open IS NOT FALSE OR current_setting('mtm.gateway', true) = 'on') THEN
        PERFORM mtm.open_block(seq, target);
    ELSIF target IS NOT NULL THEN
        PERFORM mtm.empty_block(seq);
    ELSIF b.open THEN
        PERFORM mtm.fence_block(seq, s.user_min, s.user_max, mtm.range_end(s));
    ELSE
        PERFORM mtm.fence_block(seq, low, high, CASE WHEN s.user_increment > 0 THEN high ELSE low END);
        IF low = high AND NOT place.called THEN -- it would look like TRUNCATE ... RESTART IDENTITY
            PERFORM setval(seq::regclass, low, true);
        END IF;
        IF b.first + s.user_increment::numeric NOT BETWEEN s.user_min AND s.user_max OR b.first NOT BETWEEN s.user_min AND s.user_max THEN
            UPDATE mtm.blocks SET first = NULL, last = NULL WHERE seqid = seq; -- drawn, and beyond the new bounds
        ELSIF b.last NOT BETWEEN s.user_min AND s.user_max THEN
            UPDATE mtm.blocks SET last = first + div(mtm.range_end(s)::numeric - first, s.user_increment) * s.user_increment WHERE seqid = seq;
        END IF;
    END IF;
END $$;

-- Triggers of tables that own block sequences: was it TRUNCATE ... RESTART IDENTITY?
CREATE OR REPLACE FUNCTION mtm.truncated() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM CASE WHEN current_setting('mtm.gateway', true) = 'on' THEN mtm.open_block(seqid, user_start) ELSE mtm.empty_block(seqid) END
    FROM (SELECT m.* FROM mtm.sequences m, mtm.owning_column(seqid) o WHERE mode = 'block' AND o.rel = TG_RELID OFFSET 0) s, mtm.sequence_place(seqid) place
    WHERE NOT place.called AND place.last = set_start;
    RETURN NULL;
END $$;

-- Gives a sequence back to PostgreSQL: it goes on behind all that was drawn.
CREATE OR REPLACE FUNCTION mtm.release_block(seq oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM mtm.renew_block(seq), mtm.go_to(seq, next) FROM mtm.blocks WHERE seqid = seq;
    DELETE FROM mtm.blocks WHERE seqid = seq;
    DELETE FROM mtm.sequences WHERE seqid = seq;
END $$;

-- What there is to be done for a sequence. asked: somebody waits for numbers; else nobody draws a first block soon after the sequence began anew, for
-- whoever did that may not be done with it, and would meet who draws. ahead: what was drawn follows what is in use. switch: it does not, and it is time to leave what is in
-- use. want: how many values are to be drawn now; NULL: none.
CREATE OR REPLACE FUNCTION mtm.block_work(seq oid, asked boolean, OUT b mtm.blocks, OUT s mtm.sequences, OUT ahead boolean, OUT switch boolean, OUT want bigint)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    ends bigint;        -- the last value in use
    rest numeric;       -- values left of those in use
    following numeric;  -- the value that nextval() gives
    width numeric;      -- as many as those, at least
BEGIN
    SELECT * INTO b FROM mtm.blocks WHERE seqid = seq AND NOT open;
    SELECT * INTO s FROM mtm.sequences WHERE seqid = b.seqid;
    IF s.seqid IS NULL THEN
        RETURN;
    END IF;
    ends := CASE WHEN s.user_increment > 0 THEN s.set_max ELSE s.set_min END;
    following := (mtm.sequence_place(seq)).next;
    rest := greatest(0, floor((ends - following) / s.user_increment) + 1);
    -- If INCREMENT was another, nextval() may pass by the end, and give what is between it and the first, which is somebody else's.
    ahead := b.first IS NOT NULL AND b.first = ends::numeric + s.user_increment AND mod(following - b.first, s.user_increment) = 0;
    width := (s.set_max::numeric - s.set_min) / abs(s.user_increment::numeric) + 1;
    switch := b.first IS NOT NULL AND NOT ahead AND rest <= least(b.size, width) / 8;
    IF b.first IS NULL AND rest <= b.size / 2 AND (asked OR b.drawn IS NOT NULL OR b.since < clock_timestamp() - interval '5 s') AND floor((mtm.range_end(s) - b.next) / s.user_increment) >= 1 THEN
        want := CASE WHEN b.drawn IS NULL THEN b.size
            WHEN rest = 0 THEN least(8 * b.size, (mtm.block_sizes()).most)
            WHEN b.drawn > clock_timestamp() - interval '3 s' THEN least(2 * b.size, (mtm.block_sizes()).most)
            WHEN b.drawn < clock_timestamp() - interval '1 min' THEN greatest(b.size / 2, (mtm.block_sizes()).least_)
            ELSE b.size END;
    END IF;
END $$;

-- Puts to use what was drawn, if it is time; at_once: even if values in use are lost by that.
CREATE OR REPLACE FUNCTION mtm.use_block(seq oid, at_once boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    w record;
    g bigint;
    behind bigint;
BEGIN
    PERFORM FROM mtm.blocks WHERE seqid = seq FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    w := mtm.block_work(seq, false);
    g := (w.s).user_increment;
    behind := (w.b).last;
    IF w.ahead THEN
        PERFORM mtm.fence_block(seq, CASE WHEN g > 0 THEN (w.s).set_min ELSE (w.s).set_max END, behind, behind);
    ELSIF w.switch OR at_once AND (w.b).first IS NOT NULL THEN
        PERFORM mtm.fence_block(seq, (w.b).first - g, behind, behind), setval(seq::regclass, (w.b).first - g, true),
            mtm.fence_block(seq, (w.b).first, behind, behind);
    ELSE
        RETURN;
    END IF;
    UPDATE mtm.blocks SET first = NULL, last = NULL WHERE seqid = seq;
END $$;

-- Puts to use what was drawn, where it is time, and says how many values are to be drawn for which sequences. The daemon calls it, time
-- and again, in a transaction by itself. A sequence that somebody has locked comes next time.
CREATE OR REPLACE FUNCTION mtm.tend_blocks(asked boolean, OUT seq oid, OUT want bigint) RETURNS SETOF record
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' AS $$
DECLARE
    w record;
BEGIN
    PERFORM set_config('synchronous_commit', 'off', true); -- the sooner other sessions see the new bounds; what is lost in a crash is repeated
    FOR seq IN SELECT seqid FROM mtm.blocks WHERE NOT open LOOP
        BEGIN
            w := mtm.block_work(seq, asked);
            IF w.ahead OR w.switch THEN
                PERFORM mtm.use_block(seq, false);
                w := mtm.block_work(seq, asked);
            END IF;
            RETURN QUERY SELECT seq, w.want WHERE w.want IS NOT NULL;
        EXCEPTION WHEN lock_not_available OR undefined_table OR internal_error THEN
        END;
    END LOOP;
END $$;

-- Draws n values for this node, or as many as there are, in a cluster-wide transaction; fewer than two are none. It returns whether it did.
-- patient: it waits for who else draws.
CREATE OR REPLACE FUNCTION mtm.draw_block(seq oid, n bigint, patient boolean DEFAULT true) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
DECLARE
    b mtm.blocks;
    g numeric;
    most numeric;
BEGIN
    IF patient THEN
        PERFORM FROM mtm.blocks WHERE seqid = seq FOR UPDATE;
    END IF;
    SELECT * INTO b FROM mtm.blocks WHERE seqid = seq AND NOT open FOR UPDATE SKIP LOCKED;
    SELECT s.user_increment, floor((mtm.range_end(s) - b.next) / s.user_increment) + 1 INTO g, most
    FROM mtm.sequences s WHERE s.seqid = b.seqid;
    IF b.next - g NOT BETWEEN -9223372036854775808 AND 9223372036854775807 THEN -- use_block sets that
        b.next := b.next + g;
        most := most - 1;
    END IF;
    most := least(n, most);
    IF g IS NULL OR most < 2 THEN
        RETURN false;
    END IF;
    UPDATE mtm.blocks SET next = b.next + most * g, last = b.next + (most - 1) * g, drawn = clock_timestamp(),
        first = CASE WHEN b.last + g = b.next AND mod(b.last - b.first, g) = 0 THEN b.first ELSE b.next END WHERE seqid = seq;
    PERFORM mtm.say_block(seq, b.next, b.next + most * g);
    RETURN true;
END $$;
CREATE OR REPLACE FUNCTION mtm.draw_blocks(seqs oid[], wants bigint[]) RETURNS int
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    x record;
    drawn int := 0;
BEGIN
    FOR x IN SELECT * FROM unnest(seqs, wants) u (seq, want) ORDER BY 1 LOOP
        IF mtm.draw_block(x.seq, x.want, false) THEN
            UPDATE mtm.blocks SET size = x.want WHERE seqid = x.seq;
            drawn := drawn + 1;
        END IF;
    END LOOP;
    RETURN drawn;
END $$;

--- Allocates `n` values of a sequence in [block mode](sequences.md#block-mode) to this node. Call it before a bulk load, because a `COPY`
--- or a transaction block fails with `40001` when the node runs out of values. The caller needs `USAGE` on the sequence.
---
--- A rollback does not undo the call, and the rest of the node's previous allocation may be skipped. The call fails with `22023` unless `n`
--- is between 2 and 1,000,000,000, and with `55000` if the sequence is not in block mode.
CREATE OR REPLACE FUNCTION mtm.reserve_numbers(seq regclass, n bigint) RETURNS void
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT mtm.may_use(seq, 'USAGE') THEN
        RAISE EXCEPTION 'permission denied for sequence %', seq USING ERRCODE = 'insufficient_privilege';
    ELSIF n NOT BETWEEN 2 AND 1000000000 THEN
        RAISE EXCEPTION 'cannot reserve % sequence values', n USING ERRCODE = 'invalid_parameter_value', HINT = 'The count must be between 2 and 1000000000.';
    ELSIF NOT mtm.is_block(seq) THEN
        RAISE EXCEPTION 'sequence % is not in block mode', seq USING ERRCODE = 'object_not_in_prerequisite_state',
            HINT = 'Its values do not need to be reserved.';
    ELSIF NOT (SELECT open FROM mtm.blocks WHERE seqid = seq) THEN
        PERFORM mtm.ask('numbers', jsonb_build_object('sequence', seq::oid::int8, 'count', n));
    END IF;
END $$;

-- Whether an error of nextval() or setval(), in whatever language, is about the end of a range of this node's: a block, or a head.
CREATE OR REPLACE FUNCTION mtm.is_block_end(message text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM mtm.sequences m LEFT JOIN mtm.blocks b ON b.seqid = m.seqid, mtm.range_end(m) bound
        WHERE (m.mode = 'block' OR mtm.has_head(m)) AND mtm.names_sequence(message, m.seqid)
        AND strpos(message, '(' || bound || ')') = 0 -- the end of all
        AND strpos(message, format('(%s..%s)', m.user_min, m.user_max)) = 0
        AND CASE WHEN mtm.has_head(m) THEN mtm.names_head_end(message, m)
            ELSE b.first IS NOT NULL OR b.drawn > clock_timestamp() - interval '5 s' OR floor((bound - b.next) / m.user_increment) >= 1 END)
    OR EXISTS (SELECT FROM mtm.sequences WHERE (set_min <> user_min OR set_max <> user_max) AND strpos(message, format('(%s..%s)', set_min, set_max)) > 0)
$$;
