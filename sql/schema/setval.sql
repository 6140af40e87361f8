-- setval() through the gateway. It keeps a sequence in its node's class (sequences.sql), and takes the other nodes along: forwards, and
-- for a dense one (drawn.sql) also backwards.

-- Gives seq, and notes it if it is dense and is to go backwards. It precedes setval().
CREATE OR REPLACE FUNCTION mtm.note_set_back(seq regclass, v bigint, called boolean) RETURNS regclass
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s pg_sequence;
    next numeric;
BEGIN
    SELECT p.* INTO s FROM mtm.sequences JOIN pg_sequence p ON seqrelid = seqid WHERE seqid = seq AND mode = 'dense' AND NOT stepped;
    IF NOT FOUND OR NOT mtm.may_use(seq, 'UPDATE') THEN
        RETURN seq;
    END IF;
    EXECUTE format('SELECT last_value::numeric + is_called::int * $1 FROM %s', seq) INTO next USING s.seqincrement;
    IF s.seqcycle OR (next - v - called::int * s.seqincrement) * s.seqincrement > 0 THEN
        PERFORM mtm.refuse_dense(seq::text) WHERE current_setting('mtm.gateway', true) = 'on' AND current_setting('mtm.route', true) IS DISTINCT FROM 'leader';
        PERFORM mtm.append_setting('mtm.set_back', ' ' || seq::oid) WHERE strpos(concat(current_setting('mtm.set_back', true), ' '), ' ' || seq::oid || ' ') = 0;
    END IF;
    RETURN seq;
END $$;

-- Whether the session's role has one of those privileges.
CREATE OR REPLACE FUNCTION mtm.may_use(seq oid, privileges text) RETURNS boolean LANGUAGE sql STABLE
RETURN has_sequence_privilege(coalesce(nullif(current_setting('role'), 'none'), session_user), seq, privileges);

-- Has the other nodes go back to where dense sequences stand. With the lock, each other transaction that draws from it is finished here
-- before, or begins when this one is prepared on all nodes. So none is followed in vain. Without the lock they stay ahead, which leaves a gap.
CREATE OR REPLACE FUNCTION mtm.say_set_back(seqs oid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    seq regclass;
    last bigint;
    called boolean;
BEGIN
    FOR seq IN SELECT seqid FROM mtm.sequences JOIN pg_sequence ON seqrelid = seqid WHERE seqid = ANY (seqs) AND mode = 'dense' AND NOT stepped LOOP
        EXIT WHEN NOT (mtm.may_use(seq, 'UPDATE') AND mtm.try_lock_sequence(seq));
        EXECUTE format('SELECT last_value, is_called FROM %s', seq) INTO last, called;
        PERFORM mtm.must_send(), mtm.say('mtm.setval',
            json_build_object('v', 1, 'schema', n.nspname, 'name', c.relname, 'value', last, 'called', called, 'back', true)::text)
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = seq;
    END LOOP;
END $$;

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
-- NULL if the sequence is not stepped, or v not in its range.
CREATE OR REPLACE FUNCTION mtm.setval_target(seq oid, v bigint, called boolean, OUT value bigint, OUT fits boolean)
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s mtm.sequences;
    up boolean;
    next numeric;
    base numeric;
BEGIN
    SELECT * INTO s FROM mtm.sequences WHERE seqid = seq AND stepped AND mode <> 'block' AND v BETWEEN user_min AND user_max;
    IF s.seqid IS NULL THEN
        RETURN;
    END IF;
    up := s.set_increment > 0;
    base := s.anchor::numeric + ((SELECT id FROM mtm.node) - 1) * s.grain::numeric;
    IF s.mode IN ('ascending', 'dense') AND mtm.shares_values(s, pg_sequence_last_value(seq)) THEN -- only a commit that has it alone may end that
        s.set_start := pg_sequence_last_value(seq);
        base := s.set_start;
    END IF;
    next := mtm.in_class(CASE WHEN NOT called THEN v::numeric WHEN up THEN v::numeric + 1 ELSE v::numeric - 1 END,
        base, 16 * abs(s.grain::numeric), up);
    fits := next BETWEEN s.set_min AND s.set_max;
    value := CASE WHEN fits THEN next WHEN up THEN s.set_max ELSE s.set_min END;
    IF fits AND called AND s.mode IN ('ascending', 'dense') THEN
        value := mtm.next_in_class(s, v);
        fits := false;
    END IF;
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
BEGIN
    IF EXISTS (SELECT FROM mtm.blocks WHERE seqid = NEW.seq) THEN
        PERFORM mtm.setval_block(NEW.seq, NEW.v, NEW.called);
        RETURN NULL;
    END IF;
    PERFORM mtm.must_send(),
        mtm.say('mtm.setval', json_build_object('v', 1, 'schema', n.nspname, 'name', c.relname, 'value', NEW.v, 'called', NEW.called)::text)
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = NEW.seq AND c.relpersistence = 'p';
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
CREATE OR REPLACE FUNCTION mtm.is_block(seq oid) RETURNS boolean LANGUAGE sql STABLE AS $$ SELECT EXISTS (SELECT FROM mtm.blocks WHERE seqid = seq) $$;

-- setval() as clients call it, through the gateway. Functions in SQL, which PostgreSQL puts in place of the call: errors look as ever.
CREATE OR REPLACE FUNCTION mtm.setval(seq regclass, v bigint, called boolean) RETURNS bigint LANGUAGE sql VOLATILE AS $$
    SELECT mtm.setval_done(seq, v, called, CASE WHEN mtm.is_block(seq) THEN v ELSE pg_catalog.setval(mtm.note_set_back(seq, v, called),
        coalesce((mtm.setval_target(seq, v, called)).value, v), coalesce(NOT (mtm.setval_target(seq, v, called)).fits, called)) END)
$$;
CREATE OR REPLACE FUNCTION mtm.setval(seq regclass, v bigint) RETURNS bigint LANGUAGE sql VOLATILE AS $$
    SELECT mtm.setval_done(seq, v, true, CASE WHEN mtm.is_block(seq) THEN v ELSE pg_catalog.setval(mtm.note_set_back(seq, v, true),
        coalesce((mtm.setval_target(seq, v, true)).value, v), coalesce(NOT (mtm.setval_target(seq, v, true)).fits, true)) END)
$$;

-- Takes this node's sequence along when setval() was called on another: forward only, for what it has given it must not give again.
CREATE OR REPLACE FUNCTION mtm.follow_setval(schema text, name text, v bigint, called boolean) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    seq regclass := to_regclass(format('%I.%I', schema, name));
    p pg_sequence;
    target record;
    next numeric;
    steps numeric;
BEGIN
    SELECT * INTO p FROM pg_sequence WHERE seqrelid = seq;
    IF p.seqrelid IS NULL THEN
        RETURN;
    END IF;
    IF called AND NOT p.seqcycle AND EXISTS (SELECT FROM mtm.sequences WHERE seqid = seq AND mode IN ('ascending', 'dense')) THEN
        PERFORM mtm.follow_drawn(seq, v, NULL);
    END IF;
    target := mtm.setval_target(seq, v, called);
    IF target.fits IS NULL THEN
        target.fits := v BETWEEN p.seqmin AND p.seqmax AND NOT called;
        target.value := greatest(p.seqmin, least(p.seqmax, v));
    END IF;
    EXECUTE format('SELECT last_value::numeric + CASE WHEN is_called AND $1 THEN $2 ELSE 0 END FROM %s', seq) INTO next USING target.fits, p.seqincrement;
    steps := ceil((target.value - next) / p.seqincrement);
    IF steps > 0 AND target.fits AND NOT p.seqcycle THEN
        PERFORM mtm.advance(seq, target.value - sign(p.seqincrement::numeric));
    ELSIF steps > 0 THEN
        PERFORM setval(seq, target.value, NOT target.fits);
    END IF;
END $$;

REVOKE ALL ON FUNCTION mtm.may_use, mtm.say_set_back, mtm.follow_set_back, mtm.may_setval, mtm.say_setval, mtm.follow_setval FROM public;
