-- What a commit tells the other nodes of sequences. They move theirs at least as far before they vote. It tells the position
--   - of each ascending or dense one that it has drawn from, so that a value which is drawn after the commit, on any node, is beyond its own;
--   - of each that it has set or restarted, in any mode.
--
-- A dense sequence is as the user wrote it on all nodes, so only the leader may draw. Another *shares* its values with other nodes if it has no
-- room for classes, or PostgreSQL's own setval() has taken it out of its class. Then a transaction that draws from it conflicts with those of
-- other nodes that do. A value that they have committed already meets a unique key, or else mtm.check_new_values.
--
-- A setval() that stays in the class may leave no trace. So the gateway says in mtm.sets whether the transaction's code has 'named' that
-- function, or may have called it in another way ('maybe').

CREATE OR REPLACE FUNCTION mtm.shares_values(s mtm.sequences, last bigint) RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    own CONSTANT numeric := mtm.own_value(s, last);
BEGIN
    RETURN CASE WHEN s.stepped THEN own <> last AND own BETWEEN s.set_min AND s.set_max ELSE s.mode NOT IN ('dense', 'off') END;
END $$;

-- The file that says when a sequence last returned to its class: a row would go with a rollback. Sequences share at most 1024 of them.
CREATE OR REPLACE FUNCTION mtm.return_file(seq oid) RETURNS text LANGUAGE sql IMMUTABLE RETURN 'pg_stat_tmp/mtm_returned_' || (seq::bigint % 1024)::text;

-- That time, if this transaction had begun. 0: the file is being written.
CREATE OR REPLACE FUNCTION mtm.returned_at(seq oid) RETURNS numeric LANGUAGE plpgsql AS $$
BEGIN
    IF (pg_stat_file(mtm.return_file(seq), true)).modification > now() - interval '2 s' THEN -- it has whole seconds; a crash may have garbled an older file
        RETURN (SELECT at FROM CAST('0' || pg_read_file(mtm.return_file(seq)) AS numeric) at
            WHERE at = 0 OR at BETWEEN extract(epoch FROM now()) AND extract(epoch FROM clock_timestamp()) + 1);
    END IF;
    RETURN NULL;
END $$;

-- Whether other nodes follow a sequence's draws. They do not if its table is not replicated; but a dense one may stop stepping, or fill another.
CREATE OR REPLACE FUNCTION mtm.is_followed(s mtm.sequences) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF (s.mode <> 'off' OR (SELECT relpersistence = 'p' FROM pg_class WHERE oid = s.seqid)) AND NOT EXISTS (SELECT FROM pg_depend d
        WHERE d.classid = 'pg_class'::regclass AND d.objid = s.seqid AND d.refclassid = 'pg_class'::regclass AND d.deptype IN ('a', 'i')
            AND (d.refobjid IN (SELECT relid FROM mtm.local_tables)
                OR s.mode <> 'dense' AND NOT EXISTS (SELECT FROM pg_class WHERE oid IN (d.refobjid, s.seqid) AND relpersistence = 'p'))) THEN
        RETURN true;
    END IF;
    RETURN s.mode = 'dense' AND EXISTS (SELECT FROM mtm.filled_columns(s.seqid) WHERE rel NOT IN (SELECT relid FROM mtm.local_tables));
END $$;

-- Whether a commit tells the position of a sequence that it has only drawn from.
CREATE OR REPLACE FUNCTION mtm.is_told(s mtm.sequences) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN s.mode IN ('dense', 'ascending') AND NOT (s.stepped AND (SELECT seqcycle FROM pg_sequence WHERE seqrelid = s.seqid)) AND mtm.is_followed(s);
END $$;

-- The schemas of the session's search_path. NULL if they may have changed since the transaction began, or if asking would create the temporary schema.
CREATE OR REPLACE FUNCTION mtm.session_schemas() RETURNS name[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN CASE WHEN pg_catalog.pg_conf_load_time() OPERATOR(pg_catalog.<) pg_catalog.now() AND (pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.<>) 0
        OR pg_catalog.strpos(pg_catalog.lower(pg_catalog.current_setting('search_path') COLLATE pg_catalog."C"), 'pg_temp') OPERATOR(pg_catalog.=) 0)
        THEN pg_catalog.current_schemas(false) END;
END $$;

-- mtm.drawn for a transaction whose code can draw only from these sequences, and sets none. A draw from one of counted shows in the statistics; one
-- from silent may not. Those with names, in one of schemas, are counted too. regular: the gateway knows that each is told, and is stepped or counts by one,
-- and on the leader that none has a head.
-- The lists err towards too many, so they will do where it is harmless to carry a position in vain: if the transaction has
-- only drawn, and in its node's classes. Otherwise it returns NULL, and the gateway calls mtm.drawn. The array is empty if there is nothing to tell.
--
-- Most commits run this, and PostgreSQL sets up each expression anew in every transaction. So it has few, and regular sequences need no query.
CREATE OR REPLACE FUNCTION mtm.drawn_among(counted oid[], silent oid[], schemas name[], names name[], regular boolean, standing text) RETURNS text[]
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $$
DECLARE
    seq oid;
    usable boolean;
    told boolean;
    class record;
    entries text;
BEGIN
    IF cardinality(counted) > 16 OR names <> '{}' THEN
        counted := ARRAY(SELECT r FROM unnest(counted || ARRAY(SELECT to_regclass(format('%I.%I', s, n))::oid FROM unnest(schemas) s, unnest(names) n)) r
            WHERE pg_stat_get_xact_blocks_fetched(r) <> 0);
    END IF;
    FOREACH seq IN ARRAY counted || silent LOOP
        CONTINUE WHEN pg_stat_get_xact_blocks_fetched(seq) = 0 AND seq <> ALL (silent);
        IF NOT regular THEN
            SELECT stepped OR mode = 'dense' AND standing IN ('leader', 'asking'), mtm.is_told(s) INTO usable, told FROM mtm.sequences s WHERE seqid = seq
                AND CASE WHEN mode <> 'block' THEN pg_stat_get_xact_blocks_fetched(seq) <> 0 OR mtm.own_last(seq) IS NOT NULL END; -- a cached value reads no page
            IF NOT usable OR current_setting('mtm.old_snapshot', true) = 'true' THEN
                RAISE EXCEPTION USING ERRCODE = 'MTM00'; -- which releases what was locked in vain
            END IF;
            CONTINUE WHEN NOT FOUND;
        END IF;
        class := pg_sequence_parameters(seq);
        IF ((class.increment % 16 = 0 OR standing = 'asking' OR regular AND standing = 'leader' OR mtm.may_count(seq, standing))
            AND NOT (regular AND class.cycle_option) AND (currval(seq) - class.start_value) / class.increment >= 0 -- else it may be in another node's head
            AND (currval(seq) - class.start_value) % class.increment = 0 AND (pg_sequence_last_value(seq) - class.start_value) % class.increment = 0
            AND (pg_stat_file(mtm.return_file(seq), true) IS NULL OR mtm.returned_at(seq) IS NULL)) IS NOT TRUE THEN
            RAISE EXCEPTION USING ERRCODE = 'MTM00';
        END IF;
        entries := CASE WHEN told IS FALSE THEN entries ELSE concat(entries, ', ', to_json(seq::regclass), ': {"last": ', pg_sequence_last_value(seq), '}') END;
    END LOOP;
    -- After the flush, the session's next transaction starts with no counts.
    RETURN CASE WHEN entries IS NOT NULL AND pg_stat_force_next_flush() IS NOT NULL THEN ARRAY[concat('{', substr(entries, 3), '}')] ELSE '{}' END;
EXCEPTION WHEN OTHERS THEN -- also, one is being altered or dropped
    RETURN NULL;
END $$;

-- The session's last value of a sequence. NULL: it has drawn none, or none since DISCARD SEQUENCES, or has left the sequence uncalled.
CREATE OR REPLACE FUNCTION mtm.own_last(seq oid) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN currval(seq);
EXCEPTION WHEN object_not_in_prerequisite_state THEN
    RETURN NULL;
END $$;

-- Tells the other nodes of a sequence that the transaction may have set or restarted. leads: it may take them back.
--
-- With the lock, each other transaction that draws from a dense sequence is finished here before, or begins when this one is prepared on all
-- nodes. So none is followed in vain. Without the lock they stay ahead, which leaves a gap.
CREATE OR REPLACE FUNCTION mtm.tell_set(s mtm.sequences, leads boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    place CONSTANT record := mtm.sequence_place(s.seqid);
    news CONSTANT boolean := NOT mtm.is_noted('mtm.positions_told', s.seqid || ' ' || place.next);
    evident CONSTANT boolean := news AND place.spare = 0 AND current_setting('mtm.sets', true) = 'named';
BEGIN
    IF news AND (CASE WHEN s.mode = 'block' THEN evident AND NOT (SELECT open FROM mtm.blocks WHERE seqid = s.seqid)
        WHEN place.called THEN evident OR s.mode NOT IN ('ascending', 'dense')
        WHEN place.last <> s.set_start THEN true -- the start may be where it was set to, unless CREATE or a restart has given it a new file
        ELSE evident OR current_setting('mtm.sets', true) = 'maybe' AND NOT (SELECT mtm.is_own(xmin) FROM pg_class WHERE oid = s.seqid) END) THEN
        PERFORM mtm.say_position(s.seqid, place.last, place.called);
    END IF;
    IF s.mode = 'dense' AND NOT mtm.has_head(s) AND (evident OR place.last <> s.set_start OR current_setting('mtm.sets', true) = 'maybe' AND NOT (SELECT mtm.is_own(xmin) FROM pg_class WHERE oid = s.seqid))
        AND place.last <> s.user_start AND mtm.own_value(s, place.last) = s.set_start THEN -- there it would look unused
        PERFORM mtm.advance(s.seqid, s.set_start);
    END IF;
    PERFORM mtm.append_setting('mtm.set_back', format('(%s)', s.seqid)) WHERE evident AND s.mode = 'dense' AND NOT s.stepped;
    IF leads AND s.mode = 'dense' AND NOT s.stepped AND mtm.is_noted('mtm.set_back', s.seqid::text)
        AND mtm.may_use(s.seqid, 'UPDATE') AND mtm.try_lock_sequence(s.seqid) THEN
        PERFORM mtm.say_position(s.seqid, last, called, back => true) FROM mtm.sequence_place(s.seqid);
    END IF;
END $$;

-- Takes a sequence back into this node's class, for good and without waiting for its users: what they draw meanwhile is of another class.
-- The lock is against a second caller. only_set: the session has not drawn since its setval(), so its currval() may change.
CREATE OR REPLACE FUNCTION mtm.return_to_class(s mtm.sequences, only_set boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    file CONSTANT text := current_setting('data_directory') || '/' || mtm.return_file(s.seqid);
BEGIN
    LOCK TABLE mtm.version IN EXCLUSIVE MODE;
    EXECUTE format('COPY (SELECT extract(epoch FROM clock_timestamp()) + 1) TO %L', file); -- for those who commit before the true time is there
    PERFORM CASE WHEN called AND only_set THEN setval(s.seqid, mtm.own_value(s, last)::bigint)::text
        ELSE mtm.go_to(s.seqid, mtm.own_value(s, last::numeric + called::int * s.user_increment))::text END
    FROM mtm.sequence_place(s.seqid) WHERE mtm.shares_values(s, last);
    EXECUTE format('COPY (SELECT extract(epoch FROM clock_timestamp())) TO %L', file);
    RAISE EXCEPTION USING ERRCODE = 'MTM00'; -- which releases the lock
EXCEPTION WHEN SQLSTATE 'MTM00' THEN
END $$;

-- Whether own_last, the session's last value, is of another node's class, and no earlier commit has dealt with it. On a parked node, a value of
-- the head is the owner's if a setval() has just been there. Otherwise it is of the time when this node owned the head, as is one that
-- precedes the classes of the last deal.
CREATE OR REPLACE FUNCTION mtm.has_foreign_value(s mtm.sequences, own_last bigint) RETURNS boolean LANGUAGE sql STABLE
RETURN s.mode <> 'block' AND mtm.shares_values(s, own_last) AND NOT mtm.is_noted('mtm.foreign_values', s.seqid || ' ' || own_last)
    AND CASE WHEN mtm.is_parked(s) AND mtm.own_value(s, own_last) = s.set_start
            OR s.mode IN ('ascending', 'dense') AND s.stepped AND (own_last::numeric - s.anchor) / s.grain < 16 THEN mtm.returned_at(s.seqid) IS NOT NULL
        ELSE (own_last::numeric - s.set_start) % (16 * s.grain::numeric) <> 0 END;

CREATE OR REPLACE FUNCTION mtm.note_foreign(seq oid, own_last bigint) RETURNS text LANGUAGE sql VOLATILE
RETURN set_config('mtm.foreign_values', right(format('%s(%s %s)', current_setting('mtm.foreign_values', true), seq, own_last), 10000), false);

-- For the commit of a transaction that has used a sequence which is out of its class (astray), or has been. It returns whether the
-- transaction may share values with an open one of another node. One that has not set the sequence itself is refused if that node may have
-- committed them already: only while an ascending sequence is astray do such commits meet it here (mtm.follow_drawn).
CREATE OR REPLACE FUNCTION mtm.settle_class(s mtm.sequences, own_last bigint, astray boolean, cycles boolean) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    sets CONSTANT boolean := coalesce(current_setting('mtm.sets', true), '') <> '';
    place CONSTANT record := mtm.sequence_place(s.seqid);
    only_set CONSTANT boolean := sets AND astray AND place.spare = 0 AND (place.last = own_last OR NOT place.called) IS TRUE
        AND NOT mtm.is_noted('mtm.set_astray', s.seqid::text);
    drew CONSTANT boolean := NOT only_set AND NOT cycles AND (CASE WHEN astray THEN mtm.shares_values(s, coalesce(own_last, place.last))
        ELSE mtm.has_foreign_value(s, own_last) END);
BEGIN
    PERFORM mtm.return_to_class(s, only_set) WHERE astray;
    IF drew AND NOT sets AND (NOT astray OR s.mode IN ('step', 'monotonic')) AND NOT (SELECT mtm.is_own(xmin) FROM pg_class WHERE oid = s.seqid) THEN
        DISCARD SEQUENCES;
        RAISE EXCEPTION 'sequence % has given a value of another node', s.seqid::regclass USING ERRCODE = 'serialization_failure',
            DETAIL = 'A concurrent setval had taken it out of this node''s class.', HINT = 'The transaction might succeed if retried.';
    END IF;
    PERFORM mtm.note_foreign(s.seqid, own_last);
    RETURN drew;
END $$;

-- The columns that a sequence fills, if this transaction has written their tables, and no unique key would stop a value that is given twice.
CREATE OR REPLACE FUNCTION mtm.unkeyed_columns(seq oid, OUT rel oid, OUT attname name) RETURNS SETOF record LANGUAGE sql AS $$
    SELECT rel, attname FROM (SELECT *, count(*) OVER () AS filled FROM mtm.filled_columns(seq)) c
    WHERE rel IN (SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock') AND NOT EXISTS (SELECT FROM pg_index
        WHERE filled = 1 AND indrelid = rel AND indisunique AND indisvalid AND indnkeyatts = 1 AND indkey[0] = attnum AND indpred IS NULL)
$$;

-- The values that this transaction has written to such columns.
CREATE OR REPLACE FUNCTION mtm.unkeyed_values(seq oid) RETURNS bigint[] LANGUAGE plpgsql AS $$
BEGIN
    RETURN ARRAY(SELECT v::bigint FROM mtm.unkeyed_columns(seq) c,
        mtm.read_as(c.rel, format('SELECT %I::text FROM t WHERE age(xmin) <= %s AND mtm.is_own(xmin)', c.attname, age(pg_current_xact_id()::xid))) v);
END $$;

-- How many of them are in a row that meets a condition.
CREATE OR REPLACE FUNCTION mtm.repeated(seq oid, written bigint[], condition text) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT count(DISTINCT v) FROM mtm.filled_columns(seq) c,
        mtm.read_plainly(c.rel, format('SELECT %1$I::text FROM t WHERE %1$I IN (SELECT unnest(%L::bigint[])) AND %s', c.attname, written, condition)) v WHERE written <> '{}');
END $$;

-- For a worker, whose transaction may have values of any class in such columns. The sequence passes those of this node. It is false if another
-- transaction may have one of them: an open one is looked for first, so that none commits unseen. A row that it has updated may be another's too.
-- With meant, so many of them repeat older rows, and the origin has refused other nodes' draws for as long as it was seen out of its class.
CREATE OR REPLACE FUNCTION mtm.check_new_values(s mtm.sequences, meant bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    written CONSTANT bigint[] := mtm.unkeyed_values(s.seqid);
BEGIN
    PERFORM mtm.advance(s.seqid, v) FROM (SELECT v FROM unnest(written) v WHERE v = mtm.own_value(s, v) ORDER BY v::numeric * s.user_increment DESC LIMIT 1) furthest;
    RETURN CASE WHEN mtm.is_used_here(s.seqid, written = '{}') THEN false
        WHEN meant IS NULL AND EXISTS (SELECT FROM unnest(written) v WHERE v = mtm.own_value(s, v) GROUP BY v HAVING count(*) > 1) THEN false
        ELSE mtm.repeated(s.seqid, written, 'NOT mtm.is_own(xmin)') <= coalesce(meant, 0) END;
END $$;

-- mtm.own_sequence, unless that may have to disable a user's event trigger: then it is false, and does nothing.
CREATE OR REPLACE FUNCTION mtm.lock_sequence(seq regclass) RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_event_trigger WHERE evtenabled IN ('A', 'R') AND evtname !~ '^[!~]mtm_' AND starts_with(evtevent, 'ddl_command')) THEN
        RETURN false;
    END IF;
    PERFORM mtm.own_sequence(seq);
    RETURN true;
END $$;

-- The same for a client's commit, which does not wait for long.
CREATE OR REPLACE FUNCTION mtm.try_lock_sequence(seq regclass) RETURNS boolean LANGUAGE plpgsql SET lock_timeout = '100ms' AS $$
BEGIN
    RETURN mtm.lock_sequence(seq);
EXCEPTION WHEN lock_not_available OR deadlock_detected OR read_only_sql_transaction THEN
    RETURN false;
END $$;

-- Only waits, as mtm.lock_sequence does.
CREATE OR REPLACE FUNCTION mtm.await_sequence(seq regclass) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF mtm.lock_sequence(seq) THEN
        RAISE EXCEPTION USING ERRCODE = 'MTM00'; -- which lets go of the lock
    END IF;
    RETURN false;
EXCEPTION WHEN SQLSTATE 'MTM00' THEN
    RETURN true;
END $$;

CREATE OR REPLACE FUNCTION mtm.refuse_dense(seq text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION 'only the leader can use sequence %', seq USING ERRCODE = 'object_not_in_prerequisite_state',
        DETAIL = 'Its mode is dense, so two nodes would give the same values.',
        HINT = 'Connect with mtm.route = leader, or use a sequence of mode ascending.';
END $$;

-- What the gateway tells the other nodes of them, as JSON; NULL: nothing. standing is that of the session: it was routed to the 'leader',
-- or to a 'former' one, or is an 'other'. 'asking' is for finding out whether a transaction without writes has anything to tell.
-- may_lock: the transaction is about to end, so it may keep others from a sequence.
CREATE OR REPLACE FUNCTION mtm.drawn(standing text, may_lock boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    SET quote_all_identifiers = off AS $$
DECLARE
    -- The transaction has a lock on each sequence that it has used or looked at. The view pg_sequences, which looks at all, may be among these.
    used CONSTANT oid[] := ARRAY(SELECT relation FROM pg_lock_status() WHERE pid = pg_backend_pid() AND (mode = 'RowExclusiveLock' OR relation = 'pg_sequences'::regclass));
    flushed CONSTANT boolean := pg_stat_force_next_flush() IS NULL; -- PERFORM would start an executor
    sets CONSTANT text := coalesce(current_setting('mtm.sets', true), '');
    cat pg_sequence;
    s mtm.sequences;
    last bigint;    -- with what the session has cached; NULL: it is uncalled
    sure boolean;   -- the transaction has not merely looked
    own_last bigint;
    reads bigint;   -- of its page: one for each setval() or draw
    shared boolean;
    returned numeric; -- to its class, before this commit
    traceless boolean; -- it may have left its class, and been set back into it
    unseen text;
    restarted boolean;
    positions jsonb;
BEGIN
    IF current_setting('mtm.old_snapshot', true) = 'true' THEN -- set by the gateway; pg_identify_object ignores the snapshot
        FOR unseen IN SELECT o.identity FROM pg_lock_status() l, pg_identify_object('pg_class'::regclass, l.relation, 0) o
            WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock' AND o.type = 'sequence' AND NOT EXISTS (SELECT FROM pg_sequence WHERE seqrelid = l.relation)
        LOOP
            RAISE EXCEPTION 'sequence % is newer than the snapshot of this transaction', unseen USING ERRCODE = 'serialization_failure',
                HINT = 'The transaction might succeed if retried.';
        END LOOP;
    END IF;
    IF current_setting('mtm.lifted', true) <> '' THEN
        PERFORM mtm.restore_fences();
    END IF;
    FOR cat IN SELECT * FROM pg_sequence WHERE seqrelid = ANY (used) LOOP
        s := mtm.known_sequence(cat, false);
        CONTINUE WHEN s.mode IN ('off', 'block') AND sets <> 'named' OR NOT mtm.is_followed(s);
        reads := pg_stat_get_xact_blocks_fetched(s.seqid);
        s := mtm.as_in_catalog(s);
        returned := mtm.returned_at(s.seqid);
        last := pg_sequence_last_value(s.seqid);
        IF (sets = 'named' OR sets = 'maybe' AND s.mode IN ('step', 'monotonic') OR last IS NULL AND pg_current_xact_id_if_assigned() IS NOT NULL)
            AND current_setting('transaction_read_only') = 'off' THEN
            PERFORM mtm.tell_set(s, may_lock AND standing = 'leader');
        END IF;
        own_last := mtm.own_last(s.seqid);
        sure := own_last IS NOT NULL OR 'pg_sequences'::regclass <> ALL (used);
        own_last := CASE WHEN reads <> 0 OR cat.seqcache > 1 OR current_setting('track_counts') = 'off' THEN own_last END; -- else it may precede a deal
        restarted := restarted OR last IS NULL;
        CONTINUE WHEN mtm.is_waiting(s, last) AND own_last IS DISTINCT FROM last; -- it has only looked
        IF mtm.owns_head(s) AND standing <> 'asking' THEN
            IF may_lock AND sure AND current_setting('transaction_read_only') = 'off' AND NOT mtm.is_young(s, last) THEN
                PERFORM mtm.hand_over(s.seqid, NULL) WHERE NOT mtm.is_held_long(s.seqid);
            END IF;
            positions := nullif(coalesce(positions, '{}') || jsonb_strip_nulls(jsonb_build_object(s.seqid::regclass,
                CASE WHEN last IS NOT NULL THEN jsonb_build_object('last', last) END)), '{}');
            CONTINUE;
        END IF;
        shared := mtm.shares_values(s, coalesce(last, (mtm.sequence_place(s.seqid)).last)); -- also if it may only have looked
        IF sure AND s.stepped AND s.mode <> 'block' AND current_setting('transaction_read_only') = 'off' AND standing <> 'asking'
            AND (shared OR mtm.shares_values(s, own_last)) THEN
            shared := mtm.settle_class(s, own_last, shared, cat.seqcycle);
        ELSIF standing = 'asking' AND s.stepped AND 'pg_sequences'::regclass <> ALL (used) AND current_setting('transaction_read_only') = 'off'
            AND mtm.has_foreign_value(s, own_last) THEN
            RETURN '{}';
        END IF;
        IF s.stepped AND s.mode <> 'block' AND (reads <> 1 OR cat.seqcache > 1) AND mtm.returned_at(s.seqid) IS NOT NULL THEN -- own_last does not tell all
            shared := shared OR NOT mtm.is_noted('mtm.only_set', s.seqid || ' ' || mtm.returned_at(s.seqid)) AND EXISTS (SELECT FROM mtm.unkeyed_columns(s.seqid));
        END IF;
        traceless := NOT shared AND mtm.is_noted('mtm.set_again', s.seqid::text) AND EXISTS (SELECT FROM mtm.unkeyed_columns(s.seqid));
        shared := shared OR traceless;
        last := coalesce(last, CASE WHEN shared AND s.stepped AND sure THEN own_last END);
        CONTINUE WHEN last IS NULL OR cat.seqcycle AND s.stepped OR s.mode NOT IN ('ascending', 'dense') AND (cat.seqcycle OR NOT shared)
            OR NOT sure AND standing = 'asking';
        IF s.mode <> 'dense' OR s.stepped OR standing IN ('leader', 'asking') THEN
            positions := coalesce(positions, '{}') || jsonb_build_object(s.seqid::regclass, jsonb_build_object('last', last, 'shared', shared, 'meant',
                CASE WHEN cat.seqcycle THEN reads
                WHEN traceless AND EXISTS (SELECT FROM mtm.unkeyed_columns(s.seqid) WHERE pg_stat_get_xact_tuples_updated(rel) + pg_stat_get_xact_tuples_deleted(rel) > 0) THEN NULL
                WHEN traceless OR shared AND s.stepped AND s.mode = 'ascending' AND sets = 'named' AND (returned IS NULL OR mtm.is_noted('mtm.only_set', s.seqid || ' ' || returned))
                    THEN mtm.repeated(s.seqid, mtm.unkeyed_values(s.seqid), 'age(xmin) > ' || age(pg_current_xact_id()::xid)) END));
            IF cat.seqcycle AND standing <> 'asking' AND current_setting('transaction_read_only') = 'off' THEN
                PERFORM mtm.note_cycle(s.seqid, last, pg_current_xact_id());
            END IF;
        ELSIF sure AND standing = 'former' THEN
            RAISE EXCEPTION 'could not commit values of sequence % because the leader has changed', s.seqid::regclass USING ERRCODE = 'serialization_failure',
                HINT = 'Connect again, and retry the transaction.';
        ELSIF sure THEN
            PERFORM mtm.refuse_dense(s.seqid::regclass::text);
        END IF;
    END LOOP;
    IF restarted AND standing <> 'asking' AND current_setting('transaction_read_only') = 'off' THEN -- perhaps, by a TRUNCATE in a function
        PERFORM mtm.deal_restarted();
    END IF;
    RETURN positions;
END $$;

-- Moves a sequence that cycles to seen, unless it has just passed that: transactions are applied in any order. It has not if the draws of the
-- transaction itself lead there. The lock is against a second worker.
CREATE OR REPLACE FUNCTION mtm.follow_cycle(s pg_sequence, seen bigint, draws bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    size CONSTANT numeric := s.seqmax::numeric - s.seqmin + 1;
    passed numeric;
BEGIN
    LOCK TABLE mtm.version IN EXCLUSIVE MODE;
    passed := mod((pg_sequence_last_value(s.seqrelid)::numeric - seen) * sign(s.seqincrement::numeric) + size, size);
    PERFORM setval(s.seqrelid, seen) WHERE seen BETWEEN s.seqmin AND s.seqmax AND (passed < size / 4 AND size - passed > coalesce(draws, 0) * abs(s.seqincrement::numeric) * s.seqcache) IS NOT TRUE;
    PERFORM mtm.note_cycle(s.seqrelid, seen, NULL) WHERE pg_sequence_last_value(s.seqrelid) = seen;
    RAISE EXCEPTION USING ERRCODE = 'MTM00'; -- which lets go of the lock
EXCEPTION WHEN SQLSTATE 'MTM00' THEN
END $$;

-- For a worker: moves a sequence on until its last value is at or beyond seen, or its range has no more. As in mtm.advance, only nextval()
-- moves it, because others may call that meanwhile.
--
-- shared is as the origin has found it. NULL: the transaction may be committed already, and is not refused.
CREATE OR REPLACE FUNCTION mtm.follow_drawn(seq regclass, seen bigint, shared boolean, meant bigint DEFAULT NULL) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    last bigint;
    s pg_sequence;
    m mtm.sequences;
    here boolean; -- it shares its values on this node
    class record := pg_sequence_parameters(seq);
BEGIN
    -- Most commits need only a few steps in this node's class, and no query. The owner of a head does not have seen within its bounds.
    IF NOT shared AND class.increment % 16 = 0 AND seen BETWEEN class.minimum_value AND class.maximum_value THEN
        last := pg_sequence_last_value(seq);
        class := pg_sequence_parameters(seq); -- as it is with the lock
        IF class.cache_size = 1 AND NOT class.cycle_option AND class.increment % 16 = 0 AND (last::numeric - class.start_value) % class.increment = 0
            AND (last::numeric - class.start_value) * class.increment >= 0 AND div(seen::numeric - last, class.increment) < 64
            AND seen BETWEEN class.minimum_value AND class.maximum_value THEN
            BEGIN
                WHILE CASE WHEN class.increment > 0 THEN last < seen ELSE last > seen END LOOP
                    last := nextval(seq);
                END LOOP;
                RETURN;
            EXCEPTION WHEN sequence_generator_limit_exceeded THEN -- as below
            END;
        END IF;
    END IF;
    SELECT * INTO m FROM mtm.sequences WHERE seqid = seq;
    IF mtm.owns_head(m) THEN -- before the lock, for which a deal would wait
        PERFORM mtm.meet_head(seq, shared IS NOT NULL);
        SELECT * INTO m FROM mtm.sequences WHERE seqid = seq;
    END IF;
    last := pg_sequence_last_value(seq);
    SELECT * INTO s FROM pg_sequence WHERE seqrelid = seq;
    IF NOT FOUND THEN
        RETURN;
    ELSIF s.seqcycle THEN
        -- A report of draws that did not commit (untold.sql) does not conflict with the users here, and so might take them back.
        PERFORM mtm.follow_cycle(s, seen, meant) WHERE CASE WHEN m.mode = 'ascending' AND NOT shared THEN NOT mtm.is_used_here(seq, true) ELSE true END;
    ELSIF (s.seqincrement, s.seqstart) <> (m.set_increment, m.set_start) THEN -- it has waited for a transaction that changed them
        SELECT * INTO m FROM mtm.sequences WHERE seqid = seq;
        IF mtm.owns_head(m) THEN
            PERFORM mtm.follow_drawn(seq, seen, shared, meant);
            RETURN;
        END IF;
    END IF;
    IF (s.seqstart::numeric - last) * s.seqincrement > 0 AND mtm.is_parked(m) THEN -- a setval() has taken it into the head, or a crash has left it there
        PERFORM mtm.return_to_class(m, false);
        last := pg_sequence_last_value(seq);
    END IF;
    BEGIN
        WHILE NOT s.seqcycle AND (last IS NULL OR CASE WHEN s.seqincrement > 0 THEN last < seen ELSE last > seen END) LOOP
            IF s.seqcache > 1 THEN
                DISCARD SEQUENCES; -- a value from this session's cache would not move it
            END IF;
            IF (seen::numeric - last) / s.seqincrement > 64 THEN
                PERFORM mtm.advance(seq, greatest(s.seqmin, least(s.seqmax, seen))::numeric - s.seqincrement);
            END IF;
            last := CASE WHEN nextval(seq) IS NOT NULL THEN pg_sequence_last_value(seq) END;
        END LOOP;
    EXCEPTION WHEN sequence_generator_limit_exceeded THEN -- this node's class ends before seen, and a dump must not
        PERFORM mtm.go_to(seq, seen::numeric + s.seqincrement) WHERE m.stepped AND m.mode IN ('ascending', 'dense');
    END;
    here := mtm.shares_values(m, last); -- its steps have kept its class
    IF meant = -1 THEN
        PERFORM mtm.meet_overrun_070(seq, shared);
        RETURN;
    ELSIF (CASE WHEN shared AND m.stepped THEN NOT mtm.check_new_values(m, meant) -- whoever draws from now on is beyond seen
        WHEN shared OR shared IS NOT NULL AND here AND m.stepped THEN mtm.is_used_here(seq, true) END) THEN
        -- Without classes, the other transaction meets this one on its origin in the same way. So to wait is a conflict as about a row,
        -- which one of the two wins.
        IF m.stepped OR NOT mtm.await_sequence(seq) THEN
            RAISE EXCEPTION 'a transaction of another node is using sequence %', seq || CASE WHEN m.stepped
                THEN ', or a row has the value already: in code, call mtm.setval instead of setval' ELSE '' END USING ERRCODE = 'serialization_failure',
                DETAIL = 'Both may have got the same value.', HINT = 'The transaction might succeed if retried.';
        END IF;
    END IF;
    IF (here AND (m.stepped OR shared IS NULL) OR shared) AND s.seqcache > 1 AND NOT mtm.lock_sequence(seq) AND shared IS NOT NULL THEN -- that voids what sessions have cached
        RAISE EXCEPTION 'another node may have cached the same values of sequence %', seq USING ERRCODE = 'feature_not_supported',
            DETAIL = 'An event trigger that is enabled ALWAYS or REPLICA prevents discarding them.', HINT = 'Give the sequence CACHE 1.';
    END IF;
END $$;

-- Whether a transaction that began on this node holds a lock on a sequence. Those of other nodes meet the caller's on their own.
-- drawing: nor does one count that a user has prepared on all nodes, for they have followed it.
CREATE OR REPLACE FUNCTION mtm.is_used_here(seq oid, drawing boolean) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    remote CONSTANT text := format('^mtm-(?!%s-)', (SELECT id FROM mtm.node));
    before CONSTANT xid[] := ARRAY(SELECT transaction FROM pg_prepared_xact() WHERE gid ~ remote OR drawing AND gid IN (SELECT gid FROM mtm.prepared));
BEGIN
    RETURN EXISTS (WITH l AS MATERIALIZED (SELECT * FROM pg_lock_status())
        SELECT FROM l WHERE relation = seq AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND mode <> 'AccessShareLock'
            AND pid IS DISTINCT FROM pg_backend_pid()
            AND NOT EXISTS (SELECT FROM pg_stat_get_activity(NULL) a WHERE a.pid = l.pid AND application_name IN ('mtm_apply', 'mtm_patient')
                AND usesysid = (SELECT oid FROM pg_authid WHERE rolname = session_user))
            AND NOT EXISTS (SELECT FROM l x WHERE l.pid IS NULL AND x.virtualtransaction = l.virtualtransaction
                AND (x.transactionid = ANY (before) OR x.transactionid IN (SELECT transaction FROM pg_prepared_xact() WHERE gid ~ remote))));
END $$;

-- Refuses a transaction of the leader whose ID the other nodes have not been told to pass (package leader).
CREATE OR REPLACE FUNCTION mtm.check_xid(below xid8) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF pg_catalog.pg_current_xact_id() OPERATOR(pg_catalog.>=) below THEN
        RAISE EXCEPTION 'the leader has used up its range of transaction IDs' USING ERRCODE = 'serialization_failure',
            DETAIL = 'A further range is being allocated.', HINT = 'The transaction might succeed if retried.';
    END IF;
END $$;
