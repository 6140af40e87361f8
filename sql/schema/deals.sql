-- A *deal* tells all nodes anew which values of a sequence each may return. One node makes it, in a replicated transaction that has the
-- sequence to itself. Each node takes it with a new file, so no session counts on by the old definition, and a rollback undoes it.
-- docs/contributing/design-sql.md has the argument that no value is returned twice.

DO $$
BEGIN
    IF to_regtype('mtm.deal') IS NOT NULL THEN
        RETURN;
    END IF;
    CREATE TYPE mtm.deal AS (
        schema text,
        name text,
        kind text,       -- 'reset': what the nodes have returned no longer counts. 'alter': it does. 'handover': a parked node may also stay parked.
        anchor bigint,   -- of the classes, whose grain is the user's increment
        last numeric,    -- where the sequence stands, as setval() takes it
        called boolean,
        fence numeric,   -- the first value behind the head (heads.sql); NULL: there is none
        heir int,        -- the node that gets the head; NULL: the origin
        disjoint boolean -- no node may have drawn beyond last, for those values now belong to others
    );
END $$;

-- Whether all nodes take deals, as the session or the DDL's origin knows it, and take them for this sequence.
CREATE OR REPLACE FUNCTION mtm.is_dealt(s mtm.sequences) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN current_setting('mtm.sequence_heads', true) = 'bounded' AND s.mode IN ('ascending', 'dense') THEN mtm.is_followed(s) ELSE false END;
END $$;

-- Whether this session makes the deals of a sequence.
CREATE OR REPLACE FUNCTION mtm.may_deal(s mtm.sequences) RETURNS boolean LANGUAGE sql STABLE
RETURN current_setting('mtm.gateway', true) IS NOT DISTINCT FROM 'on' AND mtm.is_dealt(s);

-- The same for setval() and TRUNCATE. A sequence that is dense and does not step needs no lock for them: only the leader draws from it.
CREATE OR REPLACE FUNCTION mtm.may_reset(s mtm.sequences) RETURNS boolean LANGUAGE sql STABLE RETURN (s.stepped OR s.mode <> 'dense') AND mtm.may_deal(s);

-- Whether a deal leaves a sequence without classes. In its class, one that cycles would repeat after a sixteenth of its range, and one with
-- fewer than 32 values has no room for a head.
CREATE OR REPLACE FUNCTION mtm.is_shared(s mtm.sequences, cycles boolean) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN s.mode = 'ascending' AND cycles OR s.mode IN ('ascending', 'dense') AND s.user_max::numeric - s.user_min < 31 * abs(s.user_increment::numeric);

-- s with this node's class after a deal.
CREATE OR REPLACE FUNCTION mtm.dealt_sequence(s mtm.sequences, cycles boolean) RETURNS mtm.sequences LANGUAGE plpgsql AS $$
BEGIN
    s.grain := s.user_increment;
    RETURN CASE WHEN mtm.is_shared(s, cycles) THEN mtm.unstepped(s) ELSE mtm.derive_sequence(s, cycles, false) END;
END $$;

-- The last value that this node may have returned, unless a deal by another node covers it.
CREATE OR REPLACE FUNCTION mtm.last_returned(s mtm.sequences) RETURNS bigint LANGUAGE sql
RETURN (SELECT last FROM mtm.sequence_place(s.seqid) WHERE called AND NOT mtm.is_waiting(s, last));

-- Has a sequence stand at v, or at the last value of its range that is a whole number of increments before v.
-- The session's currval() stays: setval() gives it back in a file that is rolled back.
CREATE OR REPLACE FUNCTION mtm.stand_at(s mtm.sequences, v numeric, called boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    own_last CONSTANT bigint := mtm.own_last(s.seqid);
BEGIN
    IF mtm.is_beyond(s, v, mtm.range_end(s)) THEN
        v := mtm.range_end(s) - mtm.phase(mtm.range_end(s) - v, s.user_increment);
        called := true;
    END IF;
    PERFORM setval(s.seqid, greatest(s.set_min, least(s.set_max, v))::bigint, called);
    IF own_last BETWEEN s.set_min AND s.set_max AND own_last <> mtm.own_last(s.seqid) THEN
        BEGIN
            PERFORM mtm.own_sequence(s.seqid), setval(s.seqid, own_last);
            RAISE EXCEPTION USING ERRCODE = 'MTM00';
        EXCEPTION WHEN SQLSTATE 'MTM00' THEN
        END;
    END IF;
END $$;

-- Gives this node its part of a deal. The caller has the sequence to itself. returned: as mtm.last_returned, behind which it stays.
CREATE OR REPLACE FUNCTION mtm.take_deal(s mtm.sequences, d mtm.deal, owns boolean, returned bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    cycles CONSTANT boolean := (pg_sequence_parameters(s.seqid)).cycle_option;
BEGIN
    s.anchor := d.anchor;
    s := mtm.dealt_sequence(s, cycles);
    IF d.fence IS NOT NULL AND owns AND mtm.is_beyond(s, returned, d.last) IS NOT TRUE THEN
        s := mtm.as_owner(s, d.fence);
    ELSE
        IF d.fence IS NOT NULL THEN
            s.set_start := mtm.class_value(s, d.fence);
            d.last := s.set_start;
            d.called := true;
        END IF;
        IF NOT cycles AND NOT mtm.is_beyond(s, d.last, returned) THEN
            d.last := returned;
            d.called := true;
        END IF;
        d.last := mtm.own_value(s, d.last);
    END IF;
    PERFORM mtm.store_sequence(s), mtm.stand_at(s, d.last, d.called);
    PERFORM mtm.note_cycle(s.seqid, last, NULL) FROM mtm.sequence_place(s.seqid) WHERE cycles AND called;
    PERFORM mtm.own_sequence(oid) FROM pg_class WHERE oid = s.seqid AND relpersistence = 'u'; -- a crash takes it back to where it stood when its file was made
END $$;

-- Makes a deal by which the sequence goes on from a position. The caller has it to itself. The classes stay if the increment and the
-- position's residue do. fence: 'Infinity' opens a new head; a number keeps one that ends there at the latest.
CREATE OR REPLACE FUNCTION mtm.make_deal(s mtm.sequences, kind text, last numeric, called boolean, fence numeric, heir int DEFAULT NULL, disjoint boolean DEFAULT false)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    step CONSTANT numeric := 16::numeric * s.user_increment;
    first CONSTANT numeric := last + called::int * s.user_increment::numeric;
    anchor numeric := first - mtm.phase(first - s.anchor, step) + mtm.phase(first - s.anchor, s.user_increment);
    d mtm.deal;
BEGIN
    IF fence <> 'Infinity' THEN
        anchor := s.anchor; -- it tells how much of the head is used
    END IF;
    s.anchor := CASE WHEN abs(anchor) < 2::numeric ^ 63 THEN anchor WHEN abs(step) < 2::numeric ^ 63 THEN mod(anchor, step) ELSE s.user_start END;
    fence := CASE WHEN kind = 'handover' AND mtm.is_beyond(s, fence, first) THEN fence -- or a small head would shrink with each
        ELSE mtm.head_fence(mtm.dealt_sequence(s, (pg_sequence_parameters(s.seqid)).cycle_option), first, fence) END;
    d := ROW(NULL, NULL, kind, s.anchor, last, called, fence, heir, disjoint);
    SELECT n.nspname, c.relname INTO d.schema, d.name FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = s.seqid;
    PERFORM mtm.take_deal(s, d, heir IS NULL, NULL), mtm.must_send(), mtm.say('mtm.deal', to_json(d)::text), mtm.note_dealt(s.seqid);
END $$;

-- Notes that the other nodes have this file of a sequence and its position, so that the commit need not tell them.
CREATE OR REPLACE FUNCTION mtm.note_dealt(seq oid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.append_setting('mtm.dealt', format('(%s)', pg_relation_filenode(seq))), mtm.note_told(seq);
END $$;

-- For a worker. A deal must not make a node the owner in recovery: it may have owned that head before it lost its data.
-- stood has what mtm.stand_by has returned, by OID; the result is what remains of that. A setting would not outlast the replay of DDL.
CREATE OR REPLACE FUNCTION mtm.follow_deal(message text, refusable boolean, stood jsonb) RETURNS jsonb
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    d CONSTANT mtm.deal := json_populate_record(NULL::mtm.deal, message::json);
    seq CONSTANT regclass := to_regclass(format('%I.%I', d.schema, d.name));
    owns CONSTANT boolean := refusable AND d.heir IS NOT DISTINCT FROM (SELECT id FROM mtm.node);
    s mtm.sequences := (SELECT m FROM mtm.sequences m WHERE seqid = seq);
    returned bigint;
BEGIN
    IF d.kind = 'handover' AND NOT mtm.owns_head(s) THEN
        IF (CASE WHEN d.fence IS NULL OR owns THEN NOT mtm.try_own_sequence(seq) ELSE true END) THEN
            RETURN stood;
        END IF;
    ELSIF s.seqid IS NOT NULL THEN
        PERFORM FROM mtm.sequences WHERE seqid = seq FOR UPDATE;
        PERFORM mtm.own_sequence(seq);
    ELSE
        RETURN stood;
    END IF;
    SELECT * INTO s FROM mtm.sequences WHERE seqid = seq;
    returned := CASE WHEN d.kind = 'reset' THEN NULL WHEN stood ? seq::oid::text THEN (stood ->> seq::oid::text)::bigint ELSE mtm.last_returned(s) END;
    IF refusable AND d.disjoint AND mtm.is_beyond(s, returned, d.last) AND mtm.is_beyond(s, mtm.range_end(s), d.last) THEN
        RAISE EXCEPTION 'node % has returned values of sequence % that no commit has told', (SELECT id FROM mtm.node), seq USING ERRCODE = 'serialization_failure',
            DETAIL = 'With the new definition, another node would return them again.',
            HINT = format('Retry. If the ALTER is in a function, run SELECT setval(%L, %s) first.', seq, returned);
    END IF;
    PERFORM mtm.take_deal(s, d, owns, returned);
    RETURN stood - seq::oid::text;
END $$;

-- For a worker, before an ALTER that a deal will follow. PostgreSQL checks new bounds against the position, and a replay must not fail.
-- So the sequence stands where it does on the origin. The result is mtm.last_returned from before that.
CREATE OR REPLACE FUNCTION mtm.stand_by(s mtm.sequences, v bigint, OUT returned bigint) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.own_sequence(s.seqid);
    returned := mtm.last_returned(s);
    PERFORM mtm.store_sequence(mtm.derive_sequence(s, (pg_sequence_parameters(s.seqid)).cycle_option, false)) WHERE mtm.has_head(s);
    PERFORM setval(s.seqid, v) FROM pg_sequence WHERE seqrelid = s.seqid AND v BETWEEN seqmin AND seqmax;
END $$;

-- The same during a replay, for a sequence that the same statement has made, as an extension's script does. No message could come between.
CREATE OR REPLACE FUNCTION mtm.stand_aside(s mtm.sequences) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM setval(s.seqid, s.user_start, false), mtm.append_setting('mtm.aside', format('(%s)', s.seqid))
    FROM mtm.sequence_place(s.seqid) WHERE mtm.is_waiting(s, last) AND mtm.is_new_table(s.seqid) AND mtm.is_dealt(s);
END $$;

-- Undoes that after the ALTER, unless the new bounds forbid it. A deal then follows.
CREATE OR REPLACE FUNCTION mtm.stand_back(old mtm.sequences, cat pg_sequence) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF mtm.is_noted('mtm.aside', old.seqid::text) THEN
        PERFORM set_config('mtm.aside', replace(current_setting('mtm.aside'), format('(%s)', old.seqid), ''), true);
        PERFORM setval(old.seqid, old.set_start) WHERE old.set_start BETWEEN cat.seqmin AND cat.seqmax;
    END IF;
END $$;

-- On the origin, before an ALTER with RESTART: has an uncalled sequence stand called until the deal, so that any restart shows.
CREATE OR REPLACE FUNCTION mtm.before_restart(s mtm.sequences) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.stand_at(s, last, true), mtm.append_setting('mtm.standing', format('(%s)', s.seqid))
    FROM mtm.sequence_place(s.seqid) WHERE NOT called AND NOT mtm.is_waiting(s, last);
END $$;

-- For the daemon: mtm.last_returned of a sequence that another node is about to alter. One that is locked counts as unused.
CREATE OR REPLACE FUNCTION mtm.returned_here(name text) RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' AS $$
BEGIN
    RETURN (SELECT mtm.last_returned(m) FROM mtm.sequences m WHERE seqid = to_regclass(name) AND stepped);
EXCEPTION WHEN lock_not_available THEN
    RETURN NULL;
END $$;

-- The position from which other classes begin, so that they cover no value that a transaction of another node has rolled back. The gateway
-- has asked the nodes for theirs, and says so in mtm.returned. A node may have drawn since then, so a series skips 64 draws; or 4,096 if
-- a node has not answered; but no more than a sixteenth of what is left. A node that is beyond the position refuses. One that is away cannot,
-- and may have drawn behind the head, so the head is skipped too. NULL: no node has drawn.
CREATE OR REPLACE FUNCTION mtm.beyond_all(old mtm.sequences, s mtm.sequences, last numeric, called boolean) RETURNS numeric LANGUAGE plpgsql AS $$
DECLARE
    told CONSTANT jsonb := nullif(current_setting('mtm.returned', true), '');
    way CONSTANT numeric := sign(s.user_increment::numeric);
    step CONSTANT numeric := abs(old.set_increment::numeric) * CASE WHEN mtm.owns_head(old) THEN 16 ELSE 1 END;
    asked CONSTANT boolean := (told -> 'last' ? s.seqid::text) IS TRUE;
    draws CONSTANT int := CASE WHEN asked AND told -> 'whole' = 'true' THEN 64 ELSE 4096 END;
    away CONSTANT boolean := CASE WHEN asked THEN draws > 64 ELSE (SELECT gen_members_online @> gen_configured FROM mtm.live_state()) IS NOT TRUE END;
    far numeric := (SELECT max(v::numeric * way) FROM jsonb_array_elements_text(nullif(told -> 'last' -> s.seqid::text, 'null')) v);
BEGIN
    far := greatest(far, CASE WHEN called THEN last * way END, CASE WHEN away AND mtm.owns_head(old) THEN mtm.fence_of(old) * way END);
    IF far IS NOT NULL AND (away OR NOT mtm.owns_head(old)) THEN
        far := far + greatest(step, least(draws * step, abs(mtm.range_end(s) - last) / 16));
    END IF;
    RETURN CASE WHEN far IS NOT NULL THEN last + s.user_increment * ceil(greatest(far - last * way, 0) / abs(s.user_increment::numeric)) END;
END $$;

-- Makes the deal that an ALTER from old to s calls for, if any. uncalled: where the sequence stood before it, if it stood uncalled.
-- New bounds need none if they hold the position of a node that waits, which is behind the head.
CREATE OR REPLACE FUNCTION mtm.deal_after_alter(old mtm.sequences, s mtm.sequences, cycles boolean, uncalled jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    place CONSTANT record := mtm.sequence_place(s.seqid);
    dealt CONSTANT mtm.sequences := mtm.dealt_sequence(s, cycles);
    stands CONSTANT boolean := mtm.is_noted('mtm.standing', s.seqid::text);
    restarted CONSTANT boolean := NOT place.called AND (stands OR uncalled <> to_jsonb(place.last));
    called CONSTANT boolean := place.called AND uncalled = 'null';
    touched CONSTANT boolean := (SELECT mtm.is_own(xmin) FROM pg_class WHERE oid = s.seqid); -- the statement may have been about another
    reshaped CONSTANT boolean := touched AND (dealt.stepped <> old.stepped OR dealt.grain <> old.grain);
    last CONSTANT numeric := CASE WHEN reshaped AND NOT called AND place.last = old.set_start AND old.anchor = old.user_start AND NOT mtm.has_head(old) THEN old.user_start
        WHEN old.stepped THEN place.last + mtm.phase(old.anchor::numeric - place.last, old.grain) ELSE place.last END; -- it may stand at its old end
    bounded CONSTANT boolean := (s.user_min, s.user_max) <> (old.user_min, old.user_max) AND NOT mtm.is_waiting(old, place.last);
    beyond numeric;
BEGIN
    IF NOT (restarted OR reshaped OR stands OR bounded) OR NOT mtm.may_deal(s) THEN
        RETURN false;
    END IF;
    PERFORM mtm.own_sequence(s.seqid), set_config('mtm.standing', replace(current_setting('mtm.standing', true), format('(%s)', s.seqid), ''), true);
    PERFORM mtm.say_head(s.seqid, 'stand', place.last);
    IF restarted OR sign(s.user_increment) <> sign(old.user_increment)
        OR mtm.owns_head(old) AND mtm.is_new_table(s.seqid) THEN -- no other node has returned a value of it, whatever its replay has drawn
        PERFORM mtm.make_deal(s, 'reset', place.last, called, 'Infinity');
    ELSIF reshaped AND old.stepped THEN
        beyond := mtm.beyond_all(old, s, last, called);
        PERFORM mtm.make_deal(s, 'alter', coalesce(beyond, last), beyond IS NOT NULL, CASE WHEN mtm.owns_head(old) OR beyond IS NULL THEN 'Infinity'::numeric END, NULL, true);
    ELSE
        PERFORM mtm.make_deal(s, 'alter', last, called, CASE WHEN mtm.owns_head(old) THEN mtm.fence_of(old) WHEN NOT old.stepped THEN 'Infinity' END);
    END IF;
    RETURN true;
END $$;

-- Deals the sequences that TRUNCATE ... RESTART IDENTITY has restarted, for which no event trigger fires. The gateway calls it after that
-- statement. Other DDL takes the same lock. But a sequence with a head stands uncalled at the catalog's START only if none of its values has
-- been committed, and any other counts only if its table is empty.
CREATE OR REPLACE FUNCTION mtm.deal_restarted() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s mtm.sequences;
BEGIN
    FOR s IN SELECT m.* FROM mtm.sequences m JOIN pg_sequence ON seqrelid = seqid
        WHERE seqid = ANY (ARRAY(SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')) ORDER BY seqid
    LOOP
        CONTINUE WHEN mtm.is_noted('mtm.dealt', pg_relation_filenode(s.seqid)::text) OR NOT mtm.may_reset(s);
        CONTINUE WHEN (SELECT called OR last <> s.set_start FROM mtm.sequence_place(s.seqid));
        CONTINUE WHEN NOT mtm.has_head(s) AND (SELECT bool_and(pg_relation_size(coalesce(part.relid, rel)) = 0)
            FROM mtm.owning_column(s.seqid) LEFT JOIN pg_partition_tree(rel) part ON true) IS NOT TRUE;
        PERFORM mtm.own_sequence(s.seqid), mtm.make_deal(s, 'reset', s.user_start, false, 'Infinity');
    END LOOP;
END $$;
