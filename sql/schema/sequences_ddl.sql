-- How the user's definition of a sequence is read from the catalog after DDL.
--
-- An ALTER runs against the user's definition: mtm.before_ddl *shows* that in the catalog, so PostgreSQL checks the statement against it, and
-- leaves the new definition there. Afterwards the node's own values return.

-- It needs the client's search_path, and looks nothing up in that.
CREATE OR REPLACE FUNCTION mtm.before_ddl() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
    done pg_catalog.text;
BEGIN
    done := mtm.show_sequences(tg_tag, pg_catalog.current_setting('search_path'));
END $$;

-- PostgreSQL does not tell beforehand which sequence will be altered. To show all would give the same definitions, but lock them all.
CREATE OR REPLACE FUNCTION mtm.show_sequences(tag text, path text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    state mtm.ddl_state := mtm.state();
    words text;
    any_option boolean; -- else only bounds of the node's own could be in the way
    bounds boolean;
    restarts boolean;
    reshapes boolean;   -- it may change what a deal depends on
    deals boolean;
    seq oid;
    s mtm.sequences;
BEGIN
    IF state.words = 'light' OR state.own OR mtm.is_empty('mtm.sequences') THEN
        RETURN;
    END IF;
    words := mtm.command_words(tag);
    bounds := words LIKE ANY ('{"% minvalue %","% maxvalue %"}');
    IF bounds AND current_setting('mtm.gateway', true) = 'on' THEN
        PERFORM mtm.say_position(seqid, last, called) FROM (SELECT m.* FROM mtm.sequences m JOIN pg_sequence ON seqrelid = seqid -- all nodes check it against new bounds
            JOIN pg_lock_status() l ON relation = seqid WHERE pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND m.mode <> 'block' AND NOT mtm.may_deal(m)
                AND mtm.is_followed(m) OFFSET 0) used,
            mtm.sequence_place(seqid) WHERE last <> set_start;
    END IF;
    any_option := words IS NULL OR words LIKE ANY ('{"% increment %","% start %"}') AND (tag = 'ALTER SEQUENCE' OR words LIKE '% set %');
    restarts := words LIKE '% restart %';
    reshapes := any_option OR bounds OR restarts OR words LIKE ANY (ARRAY['% cycle %', CASE tag WHEN 'ALTER SEQUENCE' THEN '% as %' ELSE '% type %' END]);
    IF NOT reshapes AND mtm.is_empty('mtm.sequences_narrowed', true) THEN
        RETURN;
    END IF;
    FOR seq IN SELECT m.seqid FROM mtm.sequences m
            JOIN pg_class c ON c.oid = CASE tag WHEN 'ALTER SEQUENCE' THEN m.seqid ELSE (SELECT rel FROM mtm.owning_column(m.seqid) WHERE identity) END
        WHERE CASE WHEN m.mode IN ('ascending', 'dense') AND reshapes THEN true
                ELSE m.stepped AND NOT mtm.owns_head(m) AND (any_option OR m.set_min <> m.user_min OR m.set_max <> m.user_max OR m.mode = 'block') END
            AND mtm.is_among(c.relname, words)
            AND (SELECT mtm.is_among(nspname, words || mtm.words(path)) OR nspname IN (SELECT rolname FROM pg_authid) -- "$user"
                FROM pg_namespace WHERE oid = c.relnamespace)
        ORDER BY 1
    LOOP
        PERFORM FROM mtm.blocks WHERE seqid = seq FOR UPDATE; -- an allocation moves the bounds
        PERFORM FROM mtm.sequences WHERE seqid = seq FOR UPDATE; -- and so does a deal
        UPDATE pg_sequence SET seqcache = seqcache WHERE seqrelid = seq; -- not FOR UPDATE: with a savepoint, the WAL could show a later update as a deletion
        CONTINUE WHEN NOT FOUND;
        SELECT * INTO s FROM mtm.sequences WHERE seqid = seq;
        deals := mtm.may_deal(s);
        IF deals THEN
            PERFORM mtm.own_sequence(seq) FROM mtm.sequence_place(seq) WHERE restarts AND NOT called;
        ELSIF s.mode = 'block' AND restarts IS NOT FALSE THEN -- one value is lost, so that a restart at that very value shows
            PERFORM mtm.advance(seq, last) FROM mtm.sequence_place(seq) WHERE NOT called AND current_setting('mtm.gateway', true) = 'on';
        ELSIF s.mode = 'dense' AND s.set_start <> s.user_start AND NOT mtm.has_head(s) THEN -- this transaction may have set it to its start, where it would look unused
            PERFORM mtm.advance(seq, last) FROM mtm.sequence_place(seq), pg_lock_status() l JOIN pg_class c ON c.oid = relation
            WHERE last = s.set_start AND relation = seq AND pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND NOT mtm.is_own(c.xmin);
        END IF;
        PERFORM mtm.stand_aside(s) WHERE current_setting('mtm.ddl_replay', true) = 'on';
        PERFORM mtm.write_sequence(seq, s.user_increment, s.user_start, s.user_min, s.user_max);
        state.shown := coalesce(state.shown, '{}') || (SELECT jsonb_build_object(seq, CASE WHEN NOT called THEN last END) FROM mtm.sequence_place(seq));
        PERFORM mtm.before_restart(s) WHERE deals AND restarts;
    END LOOP;
    PERFORM mtm.change_state(jsonb_build_object('shown', state.shown));
END $$;

-- Ends that for the sequences that are shown, unless they are done already. A rewrite of a table needs it too, for it may draw.
CREATE OR REPLACE FUNCTION mtm.settle_shown(done oid[] DEFAULT '{}') RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF (mtm.state()).shown IS NOT NULL THEN
        PERFORM mtm.set_sequence(seqid, false, mode) FROM jsonb_object_keys((mtm.state()).shown) shown JOIN mtm.sequences ON seqid = shown::oid
            JOIN pg_sequence ON seqrelid = seqid WHERE seqid <> ALL (done);
        PERFORM mtm.change_state('{"shown": null}');
    END IF;
END $$;

-- A sequence's row of mtm.sequences, or one of mode off that stands for it.
--
-- LIKE ... INCLUDING IDENTITY copies this node's values. Its source has the same values, for a column of that name and type, in a table
-- that this transaction has locked, or in the root of a partition that it has locked. The copy gets its definition and its classes.
CREATE OR REPLACE FUNCTION mtm.known_sequence(cat pg_sequence, fresh boolean) RETURNS mtm.sequences LANGUAGE plpgsql AS $$
DECLARE
    tag CONSTANT text := 'CREATE TABLE';
    s mtm.sequences;
BEGIN
    IF NOT fresh THEN
        SELECT * INTO s FROM mtm.sequences WHERE seqid = cat.seqrelid;
        IF FOUND THEN
            RETURN s;
        END IF;
    ELSIF (cat.seqincrement % 16 = 0 OR NOT mtm.is_empty('mtm.sequences_bounded', true)) AND mtm.command_words(tag) LIKE '% including %' IS NOT FALSE THEN
        SELECT m.* INTO s FROM mtm.owning_column(cat.seqrelid) copy, mtm.sequences m, mtm.owning_column(m.seqid) source,
            LATERAL (SELECT (m.set_min, m.set_max, m.set_start, m.set_increment) = (cat.seqmin, cat.seqmax, cat.seqstart, cat.seqincrement)) c (equal)
        WHERE m.stepped AND (equal OR current_setting('transaction_isolation') IN ('repeatable read', 'serializable') AND m.mode IN ('ascending', 'dense')
                AND (SELECT currtid2('pg_sequence', ctid) <> ctid FROM pg_sequence WHERE seqrelid = m.seqid))
            AND copy.identity AND source.identity AND (copy.attname, copy.atttypid) = (source.attname, source.atttypid)
            AND source.rel IN (SELECT unnest(ARRAY[relation, pg_partition_root(relation)::oid]) FROM pg_lock_status() WHERE pid = pg_backend_pid() AND relation <> copy.rel)
        ORDER BY equal DESC;
        IF (s.set_min, s.set_max, s.set_start, s.set_increment) <> (cat.seqmin, cat.seqmax, cat.seqstart, cat.seqincrement) THEN -- LIKE ignores the snapshot
            RAISE EXCEPTION 'sequence % has changed since the snapshot of this transaction', s.seqid::regclass USING ERRCODE = 'serialization_failure',
                HINT = 'The transaction might succeed if retried.';
        END IF;
    END IF;
    RETURN ROW(cat.seqrelid, false, coalesce(s.anchor, cat.seqstart), coalesce(s.grain, cat.seqincrement),
        coalesce(s.user_increment, cat.seqincrement), coalesce(s.user_start, cat.seqstart), coalesce(s.user_min, cat.seqmin), coalesce(s.user_max, cat.seqmax),
        cat.seqincrement, cat.seqstart, cat.seqmin, cat.seqmax, 'off')::mtm.sequences;
END $$;

-- s with the definition that it has now: the catalog's values if it is shown, and else those of them that mtm has not put there.
CREATE OR REPLACE FUNCTION mtm.defined_sequence(cat pg_sequence, s mtm.sequences) RETURNS mtm.sequences LANGUAGE plpgsql AS $$
DECLARE
    shown CONSTANT boolean := (mtm.state()).shown ? s.seqid::text;
BEGIN
    s.user_increment := CASE WHEN shown OR cat.seqincrement <> s.set_increment THEN cat.seqincrement ELSE s.user_increment END;
    s.user_min := CASE WHEN shown OR cat.seqmin <> s.set_min THEN cat.seqmin ELSE s.user_min END;
    s.user_max := CASE WHEN shown OR cat.seqmax <> s.set_max THEN cat.seqmax ELSE s.user_max END;
    s.user_start := greatest(s.user_min, least(s.user_max, CASE WHEN shown OR cat.seqstart <> s.set_start THEN cat.seqstart ELSE s.user_start END));
    RETURN s;
END $$;

-- The same for those that may get a deal, before the statement is said to be done: only until then does mtm.say_head overtake it.
CREATE OR REPLACE FUNCTION mtm.settle_dealt() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    s mtm.sequences;
BEGIN
    FOR s IN SELECT m.* FROM jsonb_object_keys((mtm.state()).shown) shown JOIN mtm.sequences m ON seqid = shown::oid JOIN pg_sequence ON seqrelid = seqid
        WHERE mtm.may_deal(m)
    LOOP
        PERFORM mtm.set_sequence(s.seqid, false, s.mode);
        PERFORM mtm.change_state(jsonb_build_object('shown', (mtm.state()).shown - s.seqid::text));
    END LOOP;
END $$;

-- For mtm.on_ddl.
CREATE OR REPLACE FUNCTION mtm.sequences_changed(tag text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    r record;
    old mtm.sequences;
    done text;
BEGIN
    IF (mtm.state()).own THEN
        RETURN;
    END IF;
    FOR r IN SELECT c.oid, c.relkind, c.relnamespace, c.relpersistence, bool_or(d.command_tag = 'CREATE SEQUENCE') AS fresh
        FROM pg_event_trigger_ddl_commands() d, LATERAL (SELECT * FROM pg_class WHERE oid = d.objid OFFSET 0) c
        WHERE d.classid = 'pg_class'::regclass AND (c.relkind = 'S' OR tag = 'ALTER TABLE') AND c.relpersistence <> 't' AND d.schema_name <> 'mtm'
        GROUP BY 1, 2, 3, 4
    LOOP
        IF r.relkind <> 'S' THEN -- SET LOGGED and SET UNLOGGED take its sequences along, and do not report them
            CONTINUE WHEN NOT EXISTS (SELECT FROM pg_depend d, LATERAL (SELECT FROM pg_sequence WHERE seqrelid = d.objid OFFSET 0) s
                WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = r.oid);
            PERFORM mtm.set_sequence(m.seqid, false, m.mode) FROM pg_depend d JOIN mtm.sequences m ON m.seqid = d.objid
            WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = r.oid AND d.classid = 'pg_class'::regclass
                AND (m.mode = 'dense' AND m.stepped = (r.relpersistence = 'p') OR mtm.has_head(m) AND r.relpersistence <> 'p') AND ((mtm.state()).shown ? m.seqid::text) IS NOT TRUE;
        ELSIF r.fresh AND r.relnamespace = to_regnamespace('repack') THEN
            -- pg_repack replays its log in the order of this sequence, which must be that of each row's changes, whichever node made them.
            PERFORM mtm.refuse_direct_repack(), mtm.set_sequence(r.oid, true, 'monotonic');
        ELSIF r.fresh THEN
            done := mtm.set_sequence(r.oid, true, mtm.sequence_mode());
        ELSE
            SELECT * INTO old FROM mtm.sequences WHERE seqid = r.oid;
            done := mtm.set_sequence(r.oid, false, coalesce(old.mode, mtm.sequence_mode()));
            IF old.mode IN ('step', 'monotonic') THEN -- the values that a caller takes now must not be those of a node that was ahead
                PERFORM mtm.pass_rows(r.oid) FROM mtm.sequences WHERE seqid = r.oid AND set_increment <> old.set_increment;
            END IF;
        END IF;
    END LOOP;
    IF (mtm.state()).shown IS NOT NULL THEN
        PERFORM mtm.settle_shown(ARRAY(SELECT objid FROM pg_event_trigger_ddl_commands()));
    END IF;
    IF mtm.has_rows('mtm.blocks') THEN -- a sequence may have got a new name with its schema or table
        UPDATE mtm.blocks SET seqid = seqid FROM pg_class c, pg_event_trigger_ddl_commands() d
        WHERE c.oid = seqid AND tag IN ('ALTER SCHEMA', 'ALTER TABLE') AND d.objid IN (c.relnamespace, (SELECT rel FROM mtm.owning_column(seqid)));
        PERFORM mtm.set_watches();
    ELSIF mtm.has_rows('mtm.sequences_monotonic', 'mtm.sequences JOIN pg_sequence ON seqrelid = seqid WHERE mode = ''monotonic''') THEN
        PERFORM mtm.set_watches();
    END IF;
END $$;
