-- Any setval() is found by its effect when its transaction commits (drawn.sql). One that a client's statement calls itself runs as
-- mtm.setval(), which never takes the sequence out of its node's class.

-- Precedes setval(), and gives seq. If that is to go backwards, a dense one is noted, so that the other nodes follow. Any other gets a warning:
-- there they stay ahead, or they would repeat the ids that they have given since the caller chose v.
CREATE OR REPLACE FUNCTION mtm.note_set_back(seq regclass, v bigint, called boolean) RETURNS regclass
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    followed boolean;
    cycles boolean;
    back boolean;
BEGIN
    SELECT mode = 'dense' AND NOT stepped, seqcycle,
        ((mtm.sequence_place(seq)).next - coalesce(t.value, v) - coalesce(NOT t.fits, called)::int * seqincrement) * seqincrement > 0 INTO followed, cycles, back
    FROM mtm.sequences m JOIN pg_sequence ON seqrelid = seqid, mtm.setval_target(seq, v, called) t
    WHERE seqid = seq AND mtm.may_use(seq, 'UPDATE') AND v BETWEEN user_min AND user_max AND NOT mtm.may_reset(m);
    IF back AND NOT followed THEN
        RAISE WARNING 'setval sets sequence % back only on this node', seq USING HINT = 'To set it back on all nodes, use ALTER SEQUENCE ... RESTART.';
    ELSIF followed AND (back OR cycles) THEN
        PERFORM mtm.refuse_dense(seq::text) WHERE current_setting('mtm.gateway', true) = 'on' AND current_setting('mtm.route', true) IS DISTINCT FROM 'leader';
        PERFORM mtm.append_setting('mtm.set_back', format('(%s)', seq::oid)) WHERE NOT mtm.is_noted('mtm.set_back', seq::oid::text);
    END IF;
    RETURN seq;
END $$;

-- Whether the session's role has one of those privileges.
CREATE OR REPLACE FUNCTION mtm.may_use(seq oid, privileges text) RETURNS boolean LANGUAGE sql STABLE
RETURN has_sequence_privilege(mtm.client_role(), seq, privileges) IS TRUE;

-- Whether a setting lists an entry, in parentheses.
CREATE OR REPLACE FUNCTION mtm.is_noted(setting text, entry text) RETURNS boolean LANGUAGE sql STABLE
RETURN strpos(coalesce(current_setting(setting, true), ''), '(' || entry || ')') > 0;

-- Tells the other nodes to go forward to a position, or back to it. The commit need not tell them again, if the sequence stays where it is.
CREATE OR REPLACE FUNCTION mtm.say_position(seq oid, v bigint, called boolean, back boolean DEFAULT false) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.must_send(), mtm.say('mtm.setval', json_build_object('v', 1, 'schema', n.nspname, 'name', c.relname, 'value', v, 'called', called, 'back', back)::text)
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = seq;
    PERFORM mtm.note_told(seq);
END $$;

CREATE OR REPLACE FUNCTION mtm.note_told(seq oid) RETURNS text LANGUAGE sql VOLATILE
RETURN set_config('mtm.positions_told', right(format('%s(%s %s)', current_setting('mtm.positions_told', true), seq, (mtm.sequence_place(seq)).next), 10000), true);

-- For a worker. It stays ahead rather than abort a session that has looked at the sequence.
CREATE OR REPLACE FUNCTION mtm.follow_set_back(schema text, name text, v bigint, called boolean) RETURNS void LANGUAGE plpgsql STRICT AS $$
DECLARE
    seq CONSTANT regclass := to_regclass(format('%I.%I', schema, name));
BEGIN
    IF EXISTS (SELECT FROM mtm.sequences WHERE seqid = seq AND mode = 'dense' AND NOT stepped) AND NOT mtm.is_used_here(seq, false) AND mtm.lock_sequence(seq) THEN
        PERFORM setval(seq, v, called);
    END IF;
END $$;

-- What setval(seq, v, called) is to set here: the first value of this node's class that nextval() may give then. fits: there is one; else
-- the end of the range, as given. An ascending sequence has given the first from v on instead, so its last value is not behind v.
-- NULL if the sequence is not stepped, this node owns its head, or v is not in its range.
CREATE OR REPLACE FUNCTION mtm.setval_target(seq oid, v bigint, called boolean, OUT value bigint, OUT fits boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s mtm.sequences;
    next numeric;
BEGIN
    SELECT * INTO s FROM mtm.sequences WHERE seqid = seq AND stepped AND mode <> 'block' AND v BETWEEN user_min AND user_max;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    s := mtm.as_in_catalog(s);
    IF mtm.owns_head(s) THEN
        RETURN;
    ELSIF mtm.shares_values(s, pg_sequence_last_value(seq)) THEN -- the transaction may have drawn so, and its commit must know
        PERFORM mtm.append_setting('mtm.set_astray', format('(%s)', seq)) WHERE NOT mtm.is_noted('mtm.set_astray', seq::text);
        s.set_start := pg_sequence_last_value(seq);
    END IF;
    fits := NOT called OR s.mode NOT IN ('ascending', 'dense');
    next := mtm.own_value(s, v::numeric + (called AND fits)::int * s.user_increment);
    value := greatest(s.set_min, least(s.set_max, next));
    fits := fits AND value = next AND NOT ((s.mode = 'dense' OR mtm.is_parked(s)) AND next = s.set_start AND v <> s.user_start); -- there it would look unused
END $$;

-- Who may set a sequence may tell the other nodes so: checked as who does it. Nothing stays in the table.
CREATE OR REPLACE FUNCTION mtm.may_setval() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT has_sequence_privilege(NEW.seq, 'UPDATE') THEN
        RAISE EXCEPTION 'permission denied for sequence %', NEW.seq USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN NEW;
END $$;
CREATE OR REPLACE FUNCTION mtm.say_setval() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s CONSTANT mtm.sequences := (SELECT m FROM mtm.sequences m WHERE seqid = NEW.seq AND mode = 'block');
BEGIN
    IF s.seqid IS NULL THEN
        PERFORM mtm.say_position(NEW.seq, NEW.v, NEW.called) FROM pg_class WHERE oid = NEW.seq AND relpersistence = 'p';
    ELSIF NEW.v BETWEEN s.user_min AND s.user_max THEN
        PERFORM mtm.renew_block(NEW.seq), mtm.open_block(NEW.seq, NEW.v::numeric + NEW.called::int * s.user_increment);
    ELSE
        RAISE EXCEPTION 'setval: value % is out of bounds for sequence "%" (%..%)', NEW.v, (SELECT relname FROM pg_class WHERE oid = NEW.seq), s.user_min, s.user_max
            USING ERRCODE = 'numeric_value_out_of_range';
    END IF;
    RETURN NULL;
END $$;

-- Tells the other nodes that setval() was called. It hands its value on.
CREATE OR REPLACE FUNCTION mtm.setval_done(seq regclass, v bigint, called boolean, done bigint) RETURNS bigint
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('mtm.gateway', true) = 'on' AND (SELECT relpersistence = 'p' FROM pg_class WHERE oid = seq) THEN
        INSERT INTO mtm.setvals VALUES (seq, v, called);
    END IF;
    RETURN v;
END $$;

-- One of mode block is not set here and now: its numbers, and the time, are the cluster's (blocks.sql).
CREATE OR REPLACE FUNCTION mtm.is_block(seq oid) RETURNS boolean LANGUAGE sql STABLE
AS $$ SELECT EXISTS (SELECT FROM mtm.blocks WHERE seqid OPERATOR(pg_catalog.=) seq) $$;

-- setval() as clients call it, through the gateway. Functions in SQL, which PostgreSQL puts in place of the call: errors look as ever.
--- Sets a sequence like `setval`, but keeps this node on values that no other node uses. The other nodes
--- [follow](sequences.md#setval) at the commit. The caller needs `UPDATE` on the sequence.
---
--- Use it in functions, triggers and `DO` blocks, where a plain `setval` can make concurrent transactions fail with `40001`. In a top-level
--- statement, the [gateway](glossary.md#gateway) turns `setval` into `mtm.setval`.
CREATE OR REPLACE FUNCTION mtm.setval(seq regclass, v bigint, called boolean) RETURNS bigint LANGUAGE sql VOLATILE AS $$
    SELECT mtm.setval_done(seq, v, called, CASE WHEN mtm.is_block(seq) OR mtm.set_by_deal(seq, v, called) THEN v ELSE pg_catalog.setval(mtm.note_set_back(seq, v, called),
        coalesce((mtm.setval_target(seq, v, called)).value, v), coalesce(NOT (mtm.setval_target(seq, v, called)).fits, called)) END)
$$;
CREATE OR REPLACE FUNCTION mtm.setval(seq regclass, v bigint) RETURNS bigint LANGUAGE sql VOLATILE AS $$ SELECT mtm.setval(seq, v, true) $$;

-- Takes this node's sequence along when setval() was called on another: forward only, for what it has given it must not give again.
CREATE OR REPLACE FUNCTION mtm.follow_setval(schema text, name text, v bigint, called boolean) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    seq CONSTANT regclass := to_regclass(format('%I.%I', schema, name));
    cat CONSTANT pg_sequence := (SELECT p FROM pg_sequence p WHERE seqrelid = seq);
    s CONSTANT mtm.sequences := mtm.known_sequence(cat, false);
    next CONSTANT numeric := v::numeric + called::int * s.user_increment;
BEGIN
    IF cat.seqrelid IS NULL THEN
        RETURN;
    ELSIF s.mode = 'block' THEN
        UPDATE mtm.blocks SET first = NULL, last = NULL WHERE seqid = seq AND (v::numeric - first) * s.user_increment >= 0;
    ELSIF mtm.owns_head(s) AND mtm.is_beyond(s, mtm.fence_of(s), next) THEN
        NULL;
    ELSIF (called OR (s.mode = 'dense' AND s.stepped OR mtm.has_head(s)) AND v <> s.user_start) AND NOT cat.seqcycle AND s.mode IN ('ascending', 'dense') THEN
        PERFORM mtm.follow_drawn(seq, v, NULL);
    END IF;
    PERFORM mtm.advance(seq, next - sign(s.user_increment::numeric));
    IF (next - (mtm.sequence_place(seq)).next) * s.user_increment > 0 THEN -- it cycles, or its range ends before
        PERFORM mtm.go_to(seq, mtm.own_value(s, next));
    END IF;
END $$;

-- The gateway calls this before (lift) and after code that calls setval(). PostgreSQL would refuse a value outside this node's own bounds,
-- so the sequences that have such bounds, and that the role may set, have the user's meanwhile. A block sequence is opened for that.
-- Afterwards, what the code has only set returns to its class at once, before others draw.
CREATE OR REPLACE FUNCTION mtm.lift_bounds(lift boolean, cycles boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    watched CONSTANT jsonb := nullif(current_setting('mtm.watched', true), ''); -- mtm.watch_sets and mtm.deal_sets have read these
    s mtm.sequences;
    reads bigint;
    once boolean; -- the transaction has read the sequence's page once, so it has not drawn before
BEGIN
    IF current_setting('transaction_read_only') = 'on' OR NOT mtm.restore_gateway() THEN
        RETURN;
    END IF;
    FOR s IN SELECT * FROM mtm.sequences WHERE ((set_min <> user_min OR set_max <> user_max) AND set_increment <> grain OR mode = 'block') AND mtm.may_use(seqid, 'UPDATE')
        AND (cycles OR mode = 'block') ORDER BY seqid
    LOOP
        IF s.mode <> 'block' AND lift THEN
            PERFORM mtm.write_sequence(s.seqid, s.set_increment, s.set_start, s.user_min, s.user_max);
        ELSIF s.mode <> 'block' THEN
            PERFORM mtm.set_sequence(s.seqid, false, s.mode);
        ELSIF lift AND NOT (SELECT open FROM mtm.blocks WHERE seqid = s.seqid) THEN
            PERFORM mtm.renew_block(s.seqid);
            PERFORM mtm.open_block(seqid, next) FROM mtm.blocks WHERE seqid = s.seqid;
        END IF;
    END LOOP;
    FOR s IN SELECT m.* FROM mtm.sequences m JOIN pg_sequence ON seqrelid = seqid WHERE NOT lift AND stepped AND NOT mtm.owns_head(m)
        AND seqid IN (SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock')
    LOOP
        reads := pg_stat_get_xact_blocks_fetched(s.seqid) - CASE WHEN watched ? s.seqid::text THEN 2 ELSE 0 END;
        once := reads = 1;
        PERFORM mtm.append_setting('mtm.set_again', format('(%s)', s.seqid)) WHERE s.mode <> 'block' AND reads > 2;
        PERFORM mtm.return_to_class(s, true) FROM mtm.sequence_place(s.seqid) WHERE spare = 0 AND mtm.shares_values(s, last) AND mtm.may_use(s.seqid, 'UPDATE')
            AND (once OR NOT EXISTS (SELECT FROM mtm.unkeyed_columns(s.seqid))); -- else other nodes must go on meeting it here
        PERFORM mtm.append_setting('mtm.only_set', format('(%s %s)', s.seqid, mtm.returned_at(s.seqid))) WHERE FOUND AND once;
    END LOOP;
END $$;
