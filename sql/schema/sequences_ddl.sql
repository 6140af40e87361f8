-- What DDL does to sequences.

-- A cyclic sequence has bounds of its own on each node (sequences.sql), and so has one of mode block (blocks.sql), and PostgreSQL would refuse START or RESTART WITH a value
-- between the user's bound and that. So before an ALTER the user's bounds come back; on_ddl sets ours again. This writes
-- the catalog: an ALTER here would fire on_ddl at once. Those concerned are found by name, in the statement that the client
-- sent; if it calls a function which alters some sequence, it may be any of them. Nearly always there is none.
CREATE OR REPLACE FUNCTION mtm.has_cycles() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    found boolean;
BEGIN
    IF mtm.is_empty('mtm.sequences_bounded', true) THEN
        RETURN false;
    END IF;
    BEGIN
        found := EXISTS (SELECT FROM mtm.sequences WHERE set_min <> user_min OR set_max <> user_max OR mode = 'block');
        RAISE EXCEPTION USING ERRCODE = 'MTM00'; -- as in mtm.identity_work
    EXCEPTION WHEN SQLSTATE 'MTM00' THEN
        RETURN found;
    END;
END $$;

CREATE OR REPLACE FUNCTION mtm.before_ddl() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    any_of_them boolean;
    sent text;
    stack text;
    state mtm.ddl_state := mtm.state();
    seq record;
BEGIN
    IF mtm.is_light() OR NOT mtm.has_cycles() THEN
        RETURN;
    END IF;
    GET DIAGNOSTICS stack = PG_CONTEXT;
    sent := lower(current_query());
    any_of_them := tg_tag = 'ALTER SEQUENCE' AND sent !~ E'alter\\s+sequence';
    state.restarts := sent || lower(stack) ~ E'\\mrestart\\M' AND current_setting('mtm.gateway', true) = 'on'
        AND current_setting('session_replication_role') <> 'replica' AND strpos(stack, 'mtm.set_sequence(oid,boolean,text)') = 0;
    PERFORM mtm.set_state(state);
    IF strpos(stack, 'mtm.renew_block(oid)') > 0 OR strpos(stack, 'mtm.set_sequence(oid,boolean,text)') > 0 THEN
        RETURN; -- an ALTER of ours has set all bounds that it needs; other sequences it must neither lock nor advance
    END IF;
    -- Who draws, and moves the bounds, is waited for: beside him the UPDATE would find nothing, and PostgreSQL refuse what the user's bounds allow.
    -- Names are told roughly, so nothing stays locked.
    BEGIN
        PERFORM FROM mtm.blocks b JOIN pg_class c ON c.oid = b.seqid
            LEFT JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = c.oid
                AND d.refclassid = 'pg_class'::regclass AND d.deptype IN ('a', 'i')
            LEFT JOIN pg_class o ON o.oid = d.refobjid
            WHERE any_of_them OR strpos(sent, lower(c.relname)) > 0 OR strpos(sent, lower(o.relname)) > 0
            ORDER BY b.seqid FOR UPDATE OF b;
        RAISE EXCEPTION USING ERRCODE = 'MTM00';
    EXCEPTION WHEN SQLSTATE 'MTM00' THEN
    END;
    FOR seq IN UPDATE pg_sequence p SET seqmin = m.user_min, seqmax = m.user_max, seqstart = CASE m.mode WHEN 'block' THEN m.user_start ELSE p.seqstart END
    FROM mtm.sequences m JOIN pg_class c ON c.oid = m.seqid
        LEFT JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = c.oid
            AND d.refclassid = 'pg_class'::regclass AND d.deptype IN ('a', 'i')
        LEFT JOIN pg_class o ON o.oid = d.refobjid
    WHERE p.seqrelid = m.seqid AND (m.set_min <> m.user_min OR m.set_max <> m.user_max OR m.mode = 'block')
        AND (p.seqmin, p.seqmax) = (m.set_min, m.set_max) AND (m.mode <> 'block' OR p.seqstart = m.set_start)
        AND (any_of_them OR strpos(sent, lower(c.relname)) > 0 OR strpos(sent, lower(o.relname)) > 0)
    RETURNING m.seqid, m.mode
    LOOP
        IF state.restarts AND seq.mode = 'block' THEN -- one value is lost, or else "uncalled" would not tell that it was restarted
            PERFORM mtm.advance(seq.seqid, place.last) FROM mtm.block_place(seq.seqid) place WHERE NOT place.called;
        END IF;
    END LOOP;
END $$;

-- Sets again what before_ddl opened and nobody altered.
CREATE OR REPLACE FUNCTION mtm.close_bounds() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE pg_sequence p SET seqmin = m.set_min, seqmax = m.set_max, seqstart = CASE m.mode WHEN 'block' THEN m.set_start ELSE p.seqstart END
    FROM mtm.sequences m
    WHERE p.seqrelid = m.seqid AND (m.set_min <> m.user_min OR m.set_max <> m.user_max OR m.mode = 'block')
        AND (p.seqmin, p.seqmax) = (m.user_min, m.user_max) AND (m.mode <> 'block' OR p.seqstart = m.user_start)
$$;

-- For mtm.on_drop.
CREATE OR REPLACE FUNCTION mtm.sequences_dropped() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF mtm.has_blocks() THEN -- also, this waits for who is drawing
        DELETE FROM mtm.blocks b USING pg_event_trigger_dropped_objects() d WHERE d.classid = 'pg_class'::regclass AND d.objid = b.seqid AND d.objsubid = 0;
        DELETE FROM mtm.sequences m USING pg_event_trigger_dropped_objects() d WHERE m.mode = 'block' AND d.classid = 'pg_class'::regclass AND d.objid = m.seqid AND d.objsubid = 0;
    END IF;
END $$;

-- For mtm.on_ddl.
CREATE OR REPLACE FUNCTION mtm.sequences_changed(tag text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    r record;
    mode text;
    has text;
BEGIN
    IF tag = 'ALTER SCHEMA' THEN
        IF mtm.has_blocks() THEN
            UPDATE mtm.blocks b SET seqid = seqid FROM pg_class c, pg_event_trigger_ddl_commands() d
            WHERE c.oid = b.seqid AND d.classid = 'pg_namespace'::regclass AND d.objid = c.relnamespace;
        END IF;
        RETURN;
    END IF;
    FOR r IN
        SELECT d.objid, c.relkind, c.relpersistence, bool_or(d.command_tag = 'CREATE SEQUENCE') AS fresh
        FROM pg_event_trigger_ddl_commands() d, LATERAL (SELECT * FROM pg_class WHERE oid = d.objid OFFSET 0) c
        WHERE d.classid = 'pg_class'::regclass AND c.relkind IN ('S', 'r', 'p') AND d.schema_name IS DISTINCT FROM 'mtm'
        GROUP BY 1, 2, 3
    LOOP
        IF r.relkind <> 'S' THEN
            -- SET LOGGED and SET UNLOGGED take its sequences along, and do not report them.
            IF tag = 'ALTER TABLE' AND EXISTS (SELECT FROM pg_depend d, LATERAL (SELECT * FROM pg_class WHERE oid = d.objid OFFSET 0) s
                WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = r.objid AND d.classid = 'pg_class'::regclass AND s.relkind = 'S')
            THEN
                PERFORM mtm.set_sequence(m.seqid, false, m.mode) FROM pg_depend d JOIN mtm.sequences m ON m.seqid = d.objid
                WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = r.objid AND d.classid = 'pg_class'::regclass AND m.mode = 'dense'
                    AND m.stepped = (r.relpersistence = 'p');
            END IF;
            CONTINUE;
        END IF;
        mode := coalesce(mode, mtm.sequence_mode());
        has := CASE WHEN NOT r.fresh THEN (SELECT m.mode FROM mtm.sequences m WHERE m.seqid = r.objid) END;
        IF r.relpersistence = 't' THEN
            CONTINUE;
        ELSIF r.fresh AND (SELECT relnamespace FROM pg_class WHERE oid = r.objid) = to_regnamespace('repack') THEN
            -- pg_repack replays its log in the order of this sequence, which must be that of each row's changes, whichever node made them.
            PERFORM mtm.refuse_direct_repack();
            PERFORM mtm.set_sequence(r.objid, true, 'monotonic');
        ELSIF mode <> 'off' OR has = 'block' THEN
            PERFORM mtm.set_sequence(r.objid, r.fresh, coalesce(has, mode));
        ELSIF r.fresh THEN -- of a dropped sequence with the same oid
            DELETE FROM mtm.sequences WHERE seqid = r.objid;
            DELETE FROM mtm.blocks WHERE seqid = r.objid;
        END IF;
    END LOOP;
    IF mtm.has_blocks() THEN -- sequences go to another schema with their tables
        UPDATE mtm.blocks b SET seqid = seqid FROM mtm.block_owners() o, pg_event_trigger_ddl_commands() d
        WHERE o.seq = b.seqid AND tag = 'ALTER TABLE' AND d.classid = 'pg_class'::regclass AND d.objid = o.rel;
        PERFORM mtm.set_truncates();
    END IF;
    IF mtm.has_monotonic() THEN
        PERFORM mtm.set_watches();
    END IF;
    IF mtm.has_cycles() THEN
        PERFORM mtm.close_bounds();
    END IF;
END $$;

REVOKE ALL ON FUNCTION mtm.has_cycles, mtm.close_bounds, mtm.before_ddl, mtm.sequences_dropped, mtm.sequences_changed FROM public;
