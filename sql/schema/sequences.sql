-- A node's sequence is derived from the user's definition and the mode: mtm.derive_sequence computes it, and mtm.set_sequence applies it.
-- In mtm.sequences, user_* is the definition, which is equal on all nodes, and set_* is what this node's catalog has for it.
--
-- A stepped sequence has 16 classes (mtm.MaxNodes). If it was created with START a ("anchor") and INCREMENT g ("grain"), node k owns
--     a + (k-1)*g + n*16*g      for every integer n.
-- Only a deal changes that, so two nodes never give the same value, however far each has counted. START is the node's own too, because
-- TRUNCATE ... RESTART IDENTITY goes back to it, and so is the bound to which a cycle wraps.
--
-- Other files: what DDL does (sequences_ddl.sql), what a commit tells (drawn.sql), deals.sql, the first values (heads.sql), setval.sql,
-- monotonic.sql and blocks.sql.

-- The mode for a session that has none. The gateway gives it to each at its start, also in the databases that do not have these settings.
CREATE OR REPLACE FUNCTION mtm.default_sequence_mode() RETURNS text LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN coalesce((SELECT 'dense' FROM mtm.cluster_settings WHERE name = 'route' AND value = 'leader'),
        (SELECT value FROM mtm.cluster_settings WHERE name = 'sequence_mode'), 'step');
END $$;

-- mtm.sequence_mode of this session. The gateway sends it along with each DDL.
CREATE OR REPLACE FUNCTION mtm.sequence_mode() RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    mode text := coalesce(nullif(current_setting('mtm.sequence_mode', true), ''), mtm.default_sequence_mode());
BEGIN
    IF mode NOT IN ('ascending', 'dense', 'step', 'monotonic', 'block', 'off') THEN
        RAISE EXCEPTION 'invalid value for parameter "mtm.sequence_mode": "%"', mode
            USING ERRCODE = 'invalid_parameter_value', HINT = 'Available values: ascending, dense, step, monotonic, block, off.';
    END IF;
    RETURN mode;
END $$;

-- The column that owns a sequence.
CREATE OR REPLACE FUNCTION mtm.owning_column(seq oid, OUT rel oid, OUT attname name, OUT atttypid oid, OUT identity boolean) RETURNS SETOF record
LANGUAGE sql STABLE AS $$
    SELECT a.attrelid, a.attname, a.atttypid, d.deptype = 'i' FROM pg_depend d JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid)
    WHERE d.classid = 'pg_class'::regclass AND d.objid = seq AND d.refclassid = 'pg_class'::regclass AND d.deptype IN ('a', 'i')
$$;

-- This node's role in a sequence that has a head (heads.sql).
CREATE OR REPLACE FUNCTION mtm.owns_head(s mtm.sequences) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN s.stepped AND s.mode IN ('ascending', 'dense') AND s.set_increment = s.grain;
CREATE OR REPLACE FUNCTION mtm.is_parked(s mtm.sequences) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN s.stepped AND s.mode IN ('ascending', 'dense') AND s.set_increment <> s.grain AND div(s.set_start::numeric - s.user_start, s.set_increment) <> 0;
CREATE OR REPLACE FUNCTION mtm.has_head(s mtm.sequences) RETURNS boolean LANGUAGE sql IMMUTABLE RETURN mtm.owns_head(s) OR mtm.is_parked(s);

-- Whether v comes after w, in the direction in which s counts.
CREATE OR REPLACE FUNCTION mtm.is_beyond(s mtm.sequences, v numeric, w numeric) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN (v - w) * s.user_increment > 0;

-- How far v lies behind the last multiple of step, in the direction of step.
CREATE OR REPLACE FUNCTION mtm.phase(v numeric, step numeric) RETURNS numeric LANGUAGE sql IMMUTABLE RETURN mod(mod(v, step) + step, step);

-- The first value from v on that is of this node's class.
CREATE OR REPLACE FUNCTION mtm.class_value(s mtm.sequences, v numeric) RETURNS numeric LANGUAGE sql IMMUTABLE
RETURN v + mtm.phase(s.set_start - v, s.set_increment);

-- The first value from v on that is this node's. It may be out of range.
CREATE OR REPLACE FUNCTION mtm.own_value(s mtm.sequences, v numeric) RETURNS numeric LANGUAGE sql IMMUTABLE
RETURN CASE WHEN NOT s.stepped OR s.mode = 'block' OR mtm.owns_head(s) THEN v
    WHEN (s.set_start - v) * s.set_increment > 0 AND mtm.is_parked(s) THEN s.set_start ELSE coalesce(mtm.class_value(s, v), v) END;

-- The end of the user's range, towards which a sequence counts.
CREATE OR REPLACE FUNCTION mtm.range_end(s mtm.sequences) RETURNS bigint LANGUAGE sql IMMUTABLE
RETURN CASE WHEN s.user_increment > 0 THEN s.user_max ELSE s.user_min END;

-- Where a sequence stands. next: what nextval() would give if nothing bounded it. spare: how many values are logged ahead; 0 after setval().
CREATE OR REPLACE FUNCTION mtm.sequence_place(seq oid, OUT last bigint, OUT called boolean, OUT next numeric, OUT spare bigint) LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('SELECT last_value, is_called, log_cnt FROM %s', seq::regclass) INTO last, called, spare;
    next := last;
    IF called THEN
        next := next + (SELECT seqincrement FROM pg_sequence WHERE seqrelid = seq);
    END IF;
END $$;

-- Has a sequence give v next, or be at its end if v is beyond that.
CREATE OR REPLACE FUNCTION mtm.go_to(seq oid, v numeric) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM setval(seq::regclass, greatest(seqmin, least(seqmax, v))::bigint, v NOT BETWEEN seqmin AND seqmax) FROM pg_sequence WHERE seqrelid = seq;
END $$;

-- Runs DDL that is this node's own. Users' event triggers do not fire, unless they are enabled ALWAYS or REPLICA.
CREATE OR REPLACE FUNCTION mtm.own_ddl(command text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET session_replication_role = replica AS $$
DECLARE
    before CONSTANT boolean := (mtm.state()).own;
BEGIN
    PERFORM mtm.mark('enter'), mtm.change_state('{"own": true}'), mtm.mark('leave');
    EXECUTE command;
    PERFORM mtm.mark('enter'), mtm.change_state(jsonb_build_object('own', before)), mtm.mark('leave');
END $$;

-- Disables the users' event triggers that a command with this tag would fire even where session_replication_role is replica. No other
-- transaction sees that. It returns their states by OID, for mtm.unmute_triggers.
CREATE OR REPLACE FUNCTION mtm.mute_triggers(tag text) RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    firing CONSTANT pg_event_trigger[] := ARRAY(SELECT e FROM pg_event_trigger e WHERE evtenabled IN ('A', 'R') AND left(evtname, 5) NOT IN ('!mtm_', '~mtm_')
        AND (starts_with(evtevent, 'ddl_command') OR evtevent = 'table_rewrite' AND tag = 'ALTER TABLE') AND coalesce(tag = ANY (evttags), true) ORDER BY oid);
    t pg_event_trigger;
    disabled jsonb := '{}';
BEGIN
    FOREACH t IN ARRAY firing LOOP
        PERFORM mtm.allow_writes('pg_event_trigger');
        UPDATE pg_event_trigger SET evtenabled = 'D' WHERE oid = t.oid AND evtenabled = t.evtenabled;
        disabled := CASE WHEN FOUND THEN disabled || jsonb_build_object(t.oid, t.evtenabled) ELSE disabled END;
    END LOOP;
    RETURN disabled;
END $$;

CREATE OR REPLACE FUNCTION mtm.unmute_triggers(disabled jsonb) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    t record;
BEGIN
    IF disabled = '{}' THEN
        RETURN;
    END IF;
    FOR t IN SELECT * FROM jsonb_each_text(disabled) LOOP
        PERFORM mtm.allow_writes('pg_event_trigger');
        UPDATE pg_event_trigger SET evtenabled = t.value WHERE oid = t.key::oid;
    END LOOP;
END $$;

-- Waits for the transactions that use a sequence, and keeps others from it until this one ends. A rollback then undoes how it is moved.
CREATE OR REPLACE FUNCTION mtm.own_sequence(seq oid) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    muted CONSTANT jsonb := mtm.mute_triggers('ALTER SEQUENCE');
BEGIN
    PERFORM mtm.own_ddl(format('ALTER SEQUENCE %s CACHE %s', seq::regclass, seqcache)) FROM pg_sequence WHERE seqrelid = seq;
    PERFORM mtm.unmute_triggers(muted);
END $$;

-- Writes a sequence's row of the catalog. ALTER would wait for all who use it, and fire event triggers.
CREATE OR REPLACE FUNCTION mtm.write_sequence(seq oid, step bigint, start bigint, low bigint, high bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    done text;
BEGIN
    IF EXISTS (SELECT FROM pg_sequence WHERE seqrelid = seq AND (seqincrement, seqstart, seqmin, seqmax) <> (step, start, low, high)) THEN
        done := mtm.allow_writes('pg_sequence');
        UPDATE pg_sequence SET seqincrement = step, seqstart = start, seqmin = low, seqmax = high WHERE seqrelid = seq;
    END IF;
END $$;

-- Gives this node the definition s, which differs from its present one only in what mtm derives.
CREATE OR REPLACE FUNCTION mtm.store_sequence(s mtm.sequences) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE mtm.sequences SET (stepped, anchor, grain, set_increment, set_start, set_min, set_max) = (s.stepped, s.anchor, s.grain, s.set_increment, s.set_start, s.set_min, s.set_max)
    WHERE seqid = s.seqid;
    PERFORM mtm.write_sequence(s.seqid, s.set_increment, s.set_start, s.set_min, s.set_max);
END $$;

-- s as the user wrote it.
CREATE OR REPLACE FUNCTION mtm.unstepped(s mtm.sequences) RETURNS mtm.sequences LANGUAGE sql IMMUTABLE
RETURN ROW(s.seqid, false, s.anchor, s.grain, s.user_increment, s.user_start, s.user_min, s.user_max, s.user_increment, s.user_start, s.user_min, s.user_max, s.mode)::mtm.sequences;

-- Fills stepped and set_* for this node. A sequence is as the user wrote it if it is off or dense, or has no room for the classes.
--
-- A caller may take as many values as the increment says. If that has grown beyond the grain, a node uses only every n-th value of its
-- class. With an odd n, the values a + j*n*g pass through all 16 classes in turn, so the nodes are n*g apart.
CREATE OR REPLACE FUNCTION mtm.derive_sequence(s mtm.sequences, cycles boolean, adopted boolean) RETURNS mtm.sequences LANGUAGE plpgsql AS $$
DECLARE
    n numeric := ceil(abs(s.user_increment::numeric / s.grain));
    step numeric;
    turn numeric;
    first numeric;
BEGIN
    IF adopted AND s.user_increment = 16 * s.grain::numeric THEN -- its increment is the step of an earlier cluster (earlier.go)
        n := 1;
    ELSIF n > 1 AND s.grain % 16 = 0 THEN -- perhaps an older release's copy by LIKE, whose anchors differ between nodes by less than a grain
        n := n + 1;
    END IF;
    n := n + 1 - n % 2;
    step := 16 * n * abs(s.grain::numeric) * sign(s.user_increment::numeric);
    s := mtm.unstepped(s);
    -- A dense one steps if the next leader would repeat what no commit has told it: a pool of ids, which outlasts a rollback, or an unlogged value.
    s.stepped := s.mode <> 'off' AND abs(step) <= least(s.user_max::numeric - s.user_min + 1, 9223372036854775807);
    IF s.stepped AND s.mode = 'dense' AND (cycles OR s.user_increment IN (1, -1)) THEN
        s.stepped := NOT (SELECT relpersistence = 'p' FROM pg_class WHERE oid = s.seqid);
    END IF;
    IF NOT s.stepped THEN
        RETURN s;
    END IF;
    turn := ((SELECT id FROM mtm.node) - 1) * n * n * n % 16; -- the j of this node: n to the fourth is 1 modulo 16
    s.set_increment := step;
    s.set_start := (s.anchor + turn * n * s.grain) % step;
    first := mtm.class_value(s, s.user_start);
    s.set_start := CASE WHEN first BETWEEN s.user_min AND s.user_max THEN first ELSE first - step END;
    IF cycles AND step > 0 THEN
        s.set_min := mtm.class_value(s, s.user_min);
    ELSIF cycles THEN
        s.set_max := mtm.class_value(s, s.user_max);
    END IF;
    RETURN s;
END $$;

-- The value that a sequence must give next, when old becomes s; NULL: it stays where it is. It never goes behind what it has given.
CREATE OR REPLACE FUNCTION mtm.sequence_target(old mtm.sequences, s mtm.sequences) RETURNS numeric LANGUAGE plpgsql AS $$
DECLARE
    place CONSTANT record := mtm.sequence_place(s.seqid);
    target numeric := mtm.own_value(s, place.last);
    altering CONSTANT text := 'ALTER';
BEGIN
    IF s.mode = 'off' THEN
        RETURN NULL;
    ELSIF place.called THEN
        target := CASE WHEN target = place.last OR s.set_increment = s.user_increment THEN target ELSE mtm.own_value(s, place.last::numeric + s.user_increment) END;
        IF target <> place.last AND target = s.set_start AND (s.mode = 'dense' OR s.user_increment <> old.user_increment OR mtm.has_head(old) OR mtm.is_parked(s)) THEN
            RETURN target + s.set_increment; -- at its start it would look unused
        END IF;
        RETURN CASE WHEN target <> place.last AND target BETWEEN s.set_min AND s.set_max THEN target END;
    ELSIF old.mode = 'dense' AND place.last = old.set_start AND place.last <> s.user_start AND (mtm.state()).shown ? s.seqid::text
        AND mtm.command_words(altering) LIKE '% restart %' IS NOT FALSE THEN
        target := target + s.stepped::int * s.set_increment; -- it may have been set to its start, and only look unused
    ELSIF place.last = s.user_start OR place.last = old.set_start AND s.user_start = old.user_start
        AND (old.mode IN ('off', 'dense') OR (s.set_start::numeric - place.last) * s.set_increment >= 0) THEN -- it has given nothing
        target := s.set_start;
    ELSIF s.stepped AND s.user_increment <> old.user_increment AND place.last = mtm.own_value(old, place.last) THEN
        target := mtm.own_value(s, place.last::numeric + s.user_increment); -- it may have been moved here from a value just before
    ELSIF target = s.set_start AND (mtm.is_parked(s) OR s.mode = 'dense' AND NOT EXISTS (SELECT FROM mtm.filled_columns(s.seqid))) THEN
        target := target + s.stepped::int * s.set_increment; -- at its start it would look unused, and no rows would tell otherwise
    END IF;
    RETURN nullif(target, place.last);
END $$;

-- Records the user's definition of a sequence, and gives this node what follows from it in that mode. fresh: it has just been created.
CREATE OR REPLACE FUNCTION mtm.set_sequence(seq oid, fresh boolean, mode text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    cat CONSTANT pg_sequence := (SELECT p FROM pg_sequence p WHERE seqrelid = seq);
    old CONSTANT mtm.sequences := mtm.known_sequence(cat, fresh);
    s mtm.sequences := mtm.defined_sequence(cat, old);
    heads CONSTANT text := current_setting('mtm.sequence_heads', true);
    shown CONSTANT jsonb := (mtm.state()).shown -> seq::text;
    target numeric;
    done text;
BEGIN
    IF shown IS NOT NULL THEN
        PERFORM mtm.stand_back(old, cat);
    END IF;
    IF fresh AND NOT mtm.is_empty('mtm.blocks') THEN
        DELETE FROM mtm.blocks WHERE seqid = seq; -- of a dropped sequence with the same oid
    END IF;
    s.mode := CASE WHEN mode = 'block' AND old.mode <> 'block' AND NOT (fresh AND mtm.may_block(s)) THEN 'step' ELSE mode END;
    IF s.mode = 'block' THEN
        s.stepped := true;
    ELSIF mtm.is_shared(s, cat.seqcycle) AND (CASE WHEN fresh THEN mtm.is_dealt(s) ELSE NOT old.stepped AND (heads = 'bounded' OR old.mode = 'off' OR s = old) END) THEN
        s := mtm.unstepped(s);
    ELSE
        IF fresh AND heads = 'bounded' AND s.mode IN ('ascending', 'dense') THEN -- a copy by LIKE needs none of its source's classes
            s.anchor := s.user_start;
            s.grain := s.user_increment;
        END IF;
        s := mtm.derive_sequence(s, cat.seqcycle, adopted => s.user_increment = old.user_increment AND old.user_increment = old.set_increment);
        IF fresh AND heads IN ('on', 'bounded') OR mtm.has_head(old) THEN
            s := mtm.derive_head(old, s, cat, fresh);
        END IF;
    END IF;
    IF fresh OR s <> old THEN
        IF NOT fresh OR EXISTS (SELECT FROM mtm.sequences WHERE seqid = seq) THEN -- a DELETE of no row would fire the guard too
            DELETE FROM mtm.sequences WHERE seqid = seq;
        END IF;
        INSERT INTO mtm.sequences SELECT (s).* WHERE s.mode <> 'off';
    END IF;
    IF NOT fresh AND s.mode <> old.mode THEN -- so that the gateway reads it again
        done := mtm.allow_writes('pg_sequence');
        UPDATE pg_sequence SET seqcache = seqcache WHERE seqrelid = seq;
    END IF;
    IF s.mode = 'block' THEN
        PERFORM mtm.set_block(old, s);
        RETURN;
    ELSIF (CASE WHEN shown IS NOT NULL AND s.mode = old.mode THEN mtm.deal_after_alter(old, s, cat.seqcycle, shown) END) THEN
        RETURN;
    ELSIF mtm.is_parked(s) AND (CASE WHEN fresh THEN heads = 'bounded' ELSE mtm.last_returned(old) IS NULL AND (mtm.sequence_place(seq)).called END) THEN -- it waits
        done := mtm.write_sequence(seq, s.set_increment, s.set_start, s.set_min, s.set_max);
        PERFORM setval(seq, s.set_start) WHERE fresh OR s.set_start <> old.set_start;
        RETURN;
    ELSIF NOT fresh AND (s.set_increment <> old.set_increment OR mtm.sequence_target(old, s) IS NOT NULL) THEN
        PERFORM mtm.own_sequence(seq);
    END IF;
    IF fresh AND mtm.owns_head(s) THEN
        done := mtm.append_setting('mtm.dealt', format('(%s)', pg_relation_filenode(seq)));
    END IF;
    target := mtm.sequence_target(old, s);
    done := mtm.write_sequence(seq, s.set_increment, s.set_start, s.set_min, s.set_max);
    IF target IS NULL THEN
        RETURN;
    END IF;
    done := mtm.go_to(seq, target);
    IF (SELECT relpersistence = 'u' FROM pg_class WHERE oid = seq) THEN -- a crash takes it back to where it stood when its file was made
        PERFORM mtm.own_sequence(seq);
    ELSIF s.mode = 'dense' AND old.stepped AND NOT s.stepped THEN -- it looks unused, as it does if it was set to a value before its start
        PERFORM mtm.pass_rows(seq);
    END IF;
END $$;

-- Brings all sequences to a mode. keep: those that have one keep it. Whether it is block is decided when a sequence is created: from then on
-- all nodes must agree on it, also those that are away.
CREATE OR REPLACE FUNCTION mtm.adapt_sequences(mode text, keep boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM mtm.sequences m WHERE NOT EXISTS (SELECT FROM pg_sequence p WHERE p.seqrelid = m.seqid);
    PERFORM mtm.set_sequence(c.oid, false, CASE WHEN keep AND m.mode IS NOT NULL THEN m.mode ELSE adapt_sequences.mode END)
    FROM pg_class c LEFT JOIN mtm.sequences m ON m.seqid = c.oid
    WHERE c.relkind = 'S' AND c.relpersistence <> 't' AND c.relnamespace <> 'mtm'::regnamespace AND m.mode IS DISTINCT FROM 'block' ORDER BY c.oid;
    PERFORM mtm.set_watches();
    PERFORM mtm.pass_rows(m.seqid) FROM mtm.sequences m WHERE (m.mode = 'monotonic' OR m.mode = 'ascending' AND NOT keep) AND m.stepped;
END $$;

-- None becomes dense that has a mode: it is not known here how far the other nodes have counted.
--- Converts the current database's sequences to the session's `mtm.sequence_mode`. It acts on one node, so call it on each. Only superusers
--- and members of `mtm_admin` may call it.
---
--- It skips sequences in `block` mode, and converts none to `dense`. If the setting is `block`, it fails with `0A000`, because an absent
--- node may have issued values that the others do not know of.
CREATE OR REPLACE FUNCTION mtm.alter_sequences() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF mtm.sequence_mode() = 'block' THEN
        RAISE EXCEPTION 'an existing sequence cannot be changed to block mode' USING ERRCODE = 'feature_not_supported',
            DETAIL = 'An offline node may have issued values that the other nodes do not know of.',
            HINT = 'Create a sequence that starts after all issued values, and make it the default of the column.';
    END IF;
    PERFORM mtm.mark('command'), mtm.adapt_sequences(mtm.sequence_mode(), mtm.sequence_mode() = 'dense'), mtm.mark('local');
END $$;
