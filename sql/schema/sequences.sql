-- Sequences: every node gives ids of its own class, so ids never meet, and adding a node changes nothing.
--
-- A sequence that was created with START a INCREMENT g has 16 classes (mtm.MaxNodes); node k owns the values
--     a + (k-1)*g + n*16*|g|      for every integer n.
-- "anchor" a and "grain" g are fixed when the sequence is created: an ALTER that redefined them would need to know how
-- far the other nodes have counted. Whatever the user alters later, the sequence
--     steps by 16*lcm(|g|,|i|), i his increment: a multiple of 16*|g|, so it never leaves its class;
--     starts and restarts at the first value of its class at or after the one he names, in the direction of i;
--     wraps, if it cycles, to the first value of its class in the range.
-- No node has to know what another does, or whether the user has named a value that happens to be the one set here.
-- START too is the node's own, because TRUNCATE ... RESTART IDENTITY goes back to it without asking anybody.
--
-- Not stepped, and so exactly as the user wrote it: a sequence whose range has no room for 16 classes (MAXVALUE 5), one
-- whose step does not fit in a bigint, temporary ones, and what is created under mtm.sequence_mode = off.
-- A client that takes i ids after each nextval (blocks of its own) is safe if the sequence was created with that
-- INCREMENT. setval() of PostgreSQL may leave the class, and mtm.alter_sequences() mends that; but what clients write as setval() runs as
-- mtm.setval() (setval.sql), which does not leave it, and takes the other nodes along.
--
-- An ascending sequence does all that, and goes on past what other nodes have drawn; a dense one does only the latter: drawn.sql. A monotonic
-- one goes on past the values in other nodes' rows: monotonic.sql. A block sequence is another matter: blocks.sql.
--
-- mtm.sequences: user_* is what the user asked for, set_* what the catalog got for it. A catalog value that is no longer set_*
-- is the user's new wish.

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

-- The member of a class nearest to v, not below it (up) or not above it; base is any member, width the distance.
CREATE OR REPLACE FUNCTION mtm.in_class(v numeric, base numeric, width numeric, up boolean) RETURNS numeric
LANGUAGE sql IMMUTABLE
RETURN CASE WHEN up THEN base + width * ceil((v - base) / width) ELSE base + width * floor((v - base) / width) END;

-- The column that owns a sequence.
CREATE OR REPLACE FUNCTION mtm.owner_of(seq oid, OUT attname name, OUT atttypid oid) RETURNS SETOF record
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT a.attname, a.atttypid FROM pg_depend d JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid)
    WHERE d.classid = 'pg_class'::regclass AND d.objid = seq AND d.refclassid = 'pg_class'::regclass AND d.refobjsubid > 0 AND d.deptype IN ('a', 'i')
$$;

-- The stepped sequence from which LIKE ... INCLUDING IDENTITY has just copied this node's values to another; NULL if there is none. Only the
-- text of the statement tells. The copy counts in wider steps, but what the user asked for is the source's.
CREATE OR REPLACE FUNCTION mtm.copied_sequence(copy pg_sequence) RETURNS mtm.sequences
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    sent text;
    source mtm.sequences;
BEGIN
    GET DIAGNOSTICS sent = PG_CONTEXT; -- has the statement, if it is in a function
    sent := current_query() || ';' || sent;
    SELECT m.* INTO source FROM mtm.sequences m
        JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = m.seqid AND d.refclassid = 'pg_class'::regclass AND d.deptype = 'i'
        JOIN pg_class t ON t.oid = d.refobjid
    WHERE m.stepped AND m.mode <> 'block' AND mtm.sequence_mode() <> 'block' AND m.seqid <> copy.seqrelid
        AND m.user_max::numeric - m.user_min >= 16 * abs(m.set_increment::numeric)
        AND (m.set_min, m.set_max, m.set_start, m.set_increment) = (copy.seqmin, copy.seqmax, copy.seqstart, copy.seqincrement)
        AND (SELECT a FROM mtm.owner_of(m.seqid) a) = (SELECT a FROM mtm.owner_of(copy.seqrelid) a)
        AND sent ~* (E'\\mlike\\s+' || mtm.name_pattern(t.relname) || E'\\s+(excluding\\s+\\w+\\s+|including\\s+\\w+\\s+)*including\\s+(all|identity)\\M')
    LIMIT 1;
    RETURN source;
END $$;

-- A regular expression for a relation's name as a statement may spell it, with or without quotes and a schema.
CREATE OR REPLACE FUNCTION mtm.name_pattern(relname name) RETURNS text LANGUAGE sql IMMUTABLE
RETURN E'(("[^"]*"|[\\w$]+)\\s*\\.\\s*)?"?' || regexp_replace(replace(relname, '"', '""'), E'([][\\\\^$.|?*+(){}])', E'\\\\\\1', 'g') || '"?';

-- Whether the user's running ALTER gives an option of a stepped sequence the very value that was set here in the place of the user's, such
-- as INCREMENT BY 16. The catalog does not change then, so only the text of the statement tells.
CREATE OR REPLACE FUNCTION mtm.names_value(s mtm.sequences, option text, ours bigint, users bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    stack text;
    clause text := E'\\m' || option || E'\\s+((by|with)\\s+)?' || ours || E'\\M';
BEGIN
    IF ours = users OR s.mode = 'block' THEN
        RETURN false;
    END IF;
    GET DIAGNOSTICS stack = PG_CONTEXT; -- has the statement, if it is in a function
    IF stack !~ E'on_ddl"?\\(' OR stack ~ E'on_ddl"?\\(.*set_sequence"?\\(' THEN -- no ALTER, or ours
        RETURN false;
    END IF;
    stack := current_query() || ';' || stack;
    RETURN stack ~* clause AND stack ~* (SELECT E'\\malter\\s+(sequence\\s+(if\\s+exists\\s+)?' || mtm.name_pattern(c.relname)
            || coalesce(E'|table\\s+(if\\s+exists\\s+)?(only\\s+)?' || mtm.name_pattern(t.relname), '') || E')\\s[^;]*' || clause
        FROM pg_class c
            LEFT JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.refclassid = 'pg_class'::regclass AND d.deptype = 'i'
            LEFT JOIN pg_class t ON t.oid = d.refobjid
        WHERE c.oid = s.seqid);
END $$;

-- What the user wants of a sequence now, from the catalog and from what is remembered. fresh: it has just been created.
CREATE OR REPLACE FUNCTION mtm.sequence_wish(seq oid, fresh boolean) RETURNS mtm.sequences
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    cat pg_sequence;
    s mtm.sequences;
BEGIN
    SELECT * INTO STRICT cat FROM pg_sequence WHERE seqrelid = seq;
    IF fresh AND cat.seqincrement % 16 = 0 THEN
        s := mtm.copied_sequence(cat);
    END IF;
    IF s.seqid IS NOT NULL THEN
        -- Its classes are made of the copied values, so they do not depend on whether a node has found the source.
        s.seqid := seq;
        s.anchor := cat.seqstart;
        s.grain := cat.seqincrement;
        RETURN s;
    ELSIF NOT fresh THEN
        SELECT * INTO s FROM mtm.sequences WHERE seqid = seq;
    ELSE -- LIKE ... INCLUDING IDENTITY copies the range that this node has of a block sequence, of a column of that name and type
        SELECT * INTO s FROM mtm.sequences m WHERE m.mode = 'block' AND m.seqid <> seq
            AND (m.set_min, m.set_max, m.set_start, m.set_increment) = (cat.seqmin, cat.seqmax, cat.seqstart, cat.seqincrement)
            ORDER BY (SELECT (a.attname, a.atttypid) FROM mtm.owner_of(seq) a) IS NOT DISTINCT FROM (SELECT (a.attname, a.atttypid) FROM mtm.owner_of(m.seqid) a) DESC LIMIT 1;
        IF FOUND THEN
            cat.seqstart := s.user_start;
            cat.seqmin := s.user_min;
            cat.seqmax := s.user_max;
        END IF;
        s.seqid := NULL;
    END IF;
    IF s.seqid IS NULL THEN
        RETURN ROW(seq, false, cat.seqstart, cat.seqincrement,
            cat.seqincrement, cat.seqstart, cat.seqmin, cat.seqmax,
            cat.seqincrement, cat.seqstart, cat.seqmin, cat.seqmax, 'step')::mtm.sequences;
    END IF;
    IF s.mode = 'block' AND cat.seqstart <> s.set_start THEN -- before_ddl has given the user's values back: all are what he wants now
        s.user_start := cat.seqstart;
        s.user_min := cat.seqmin;
        s.user_max := cat.seqmax;
    END IF;
    IF cat.seqincrement <> s.set_increment OR mtm.names_value(s, 'increment', s.set_increment, s.user_increment) THEN
        s.user_increment := cat.seqincrement;
    END IF;
    IF cat.seqmin <> s.set_min THEN s.user_min := cat.seqmin; END IF;
    IF cat.seqmax <> s.set_max THEN s.user_max := cat.seqmax; END IF;
    IF cat.seqstart <> s.set_start OR mtm.names_value(s, 'start', s.set_start, s.user_start) THEN
        s.user_start := cat.seqstart;
    END IF;
    s.user_start := greatest(s.user_min, least(s.user_max, s.user_start));
    RETURN s;
END $$;

-- Fills set_* of a wish for node k: the class of k, or the user's own values if it cannot be stepped.
CREATE OR REPLACE FUNCTION mtm.sequence_plan(s mtm.sequences, k int, cycles boolean) RETURNS mtm.sequences
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    width numeric := 16 * abs(s.grain::numeric);
    base numeric := s.anchor::numeric + (k - 1) * s.grain::numeric;
    step numeric := 16 * lcm(abs(s.grain::numeric), abs(s.user_increment::numeric)) * sign(s.user_increment);
    up boolean := s.user_increment > 0;
    first numeric;
    -- The next leader would give again what no commit has told it of: a client's pool of ids, which outlasts a rollback, or any unlogged value.
    dense CONSTANT boolean := s.mode = 'dense' AND (cycles OR s.user_increment IN (1, -1))
        AND (SELECT relpersistence = 'p' FROM pg_class WHERE oid = s.seqid);
BEGIN
    IF abs(s.user_increment::numeric) = width THEN -- it stays in its class as it is: the step of an earlier cluster (earlier.go)
        step := s.user_increment;
    END IF;
    s.set_increment := s.user_increment;
    s.set_start := s.user_start;
    s.set_min := s.user_min;
    s.set_max := s.user_max;
    s.stepped := s.user_max::numeric - s.user_min + 1 >= width AND abs(step) <= 9223372036854775807;
    IF NOT s.stepped OR dense THEN
        s.stepped := false;
        RETURN s;
    END IF;
    s.set_increment := step;
    first := mtm.in_class(s.user_start, base, width, up);
    IF first NOT BETWEEN s.user_min AND s.user_max THEN -- START is so near the end that no member of the class follows
        first := mtm.in_class(CASE WHEN up THEN s.user_max ELSE s.user_min END, base, width, NOT up);
    END IF;
    s.set_start := first;
    IF cycles AND up THEN
        s.set_min := mtm.in_class(s.user_min, base, width, true);
    ELSIF cycles THEN
        s.set_max := mtm.in_class(s.user_max, base, width, false);
    END IF;
    RETURN s;
END $$;

-- Where a stepped sequence must restart; NULL: where it is will do. It never goes back behind what it has given.
CREATE OR REPLACE FUNCTION mtm.sequence_restart(s mtm.sequences, k int, cycles boolean, last bigint, called boolean)
RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    width numeric := 16 * abs(s.grain::numeric);
    base numeric := s.anchor::numeric + (k - 1) * s.grain::numeric;
    up boolean := s.set_increment > 0;
    member numeric := mtm.in_class(last, base, width, up);
BEGIN
    IF member = last AND last BETWEEN s.set_min AND s.set_max THEN
        RETURN NULL;
    ELSIF NOT called AND last = s.user_start THEN
        RETURN s.set_start;
    ELSIF called AND last BETWEEN s.set_min AND s.set_max AND abs(s.user_increment::numeric) <> width THEN -- not the step of an earlier cluster
        member := mtm.in_class(last::numeric + s.user_increment, base, width, up);
    END IF;
    IF member BETWEEN s.set_min AND s.set_max THEN
        RETURN member;
    ELSIF cycles THEN
        RETURN CASE WHEN up THEN s.set_min ELSE s.set_max END;
    END IF;
    RETURN NULL; -- exhausted
END $$;

CREATE OR REPLACE FUNCTION mtm.as_replica(statement text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET session_replication_role = replica AS $$
BEGIN
    EXECUTE statement;
END $$;

-- Brings one sequence to the given mode. It runs the ALTER with session_replication_role = replica, so that event triggers of the
-- user do not see it. Our own does, and finds nothing left to do: the row is written first.
--
-- A change of that setting drops all plans of the session. So the commonest case goes without: a new stepped sequence, inside a statement
-- that the gateway has announced, in a database without users' event triggers.
CREATE OR REPLACE FUNCTION mtm.set_sequence(seq oid, fresh boolean, mode text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    cat pg_sequence;
    s mtm.sequences := mtm.sequence_wish(seq, fresh);
    had_class CONSTANT boolean := s.stepped;
    k int := (SELECT id FROM mtm.node);
    command text;
    last bigint;
    called boolean;
    target bigint;
    changed boolean;
BEGIN
    IF mode = 'block' AND current_setting('session_replication_role') <> 'replica' THEN
        PERFORM mtm.as_replica(format('SELECT mtm.set_sequence(%L, %L, %L)', seq, fresh, mode));
        RETURN;
    END IF;
    IF fresh THEN
        DELETE FROM mtm.blocks WHERE seqid = seq; -- of a dropped sequence with the same oid
    ELSIF mode = 'block' AND EXISTS (SELECT FROM mtm.blocks WHERE seqid = seq) THEN
        PERFORM mtm.block_altered(seq);
        RETURN;
    END IF;
    IF mode = 'block' AND fresh AND mtm.may_block(s) THEN
        PERFORM mtm.make_block(s);
        RETURN;
    ELSIF mode = 'block' THEN
        mode := 'step';
    END IF;
    SELECT * INTO STRICT cat FROM pg_sequence WHERE seqrelid = seq;
    EXECUTE format('SELECT last_value, is_called FROM %s', seq::regclass) INTO last, called;
    IF fresh AND NOT called AND last = cat.seqstart THEN
        last := s.user_start;
    END IF;
    IF mode <> 'off' THEN
        s.mode := mode;
        s := mtm.sequence_plan(s, k, cat.seqcycle);
        INSERT INTO mtm.sequences AS m SELECT (s).*
            ON CONFLICT (seqid) DO UPDATE SET (stepped, anchor, grain, user_increment, user_start, user_min, user_max,
                set_increment, set_start, set_min, set_max, mode) = ROW(s.stepped, s.anchor, s.grain, s.user_increment, s.user_start,
                s.user_min, s.user_max, s.set_increment, s.set_start, s.set_min, s.set_max, s.mode)
            WHERE m IS DISTINCT FROM s;
    ELSE
        s.stepped := false;
        s.set_increment := s.user_increment;
        s.set_start := s.user_start;
        s.set_min := s.user_min;
        s.set_max := s.user_max;
        DELETE FROM mtm.sequences WHERE seqid = seq;
    END IF;
    IF s.stepped THEN
        target := mtm.sequence_restart(s, k, cat.seqcycle, last, called);
    ELSIF mode = 'dense' AND NOT called AND last = cat.seqstart AND had_class AND s.set_start <> last THEN
        target := s.set_start; -- it steps no more, and stands at the start of this node's class
    END IF;
    changed := (cat.seqincrement, cat.seqstart, cat.seqmin, cat.seqmax)
        IS DISTINCT FROM (s.set_increment, s.set_start, s.set_min, s.set_max);
    IF changed OR target IS NOT NULL THEN
        command := format('ALTER SEQUENCE %s INCREMENT BY %s MINVALUE %s MAXVALUE %s START WITH %s',
            seq::regclass, s.set_increment, s.set_min, s.set_max, s.set_start)
            || coalesce(' RESTART WITH ' || target, '');
        IF fresh AND mode IN ('step', 'ascending') AND (mtm.state()).announcer = 'gateway' AND NOT mtm.others_fire('ddl_command_start,ddl_command_end') THEN
            PERFORM mtm.note_own(true);
            EXECUTE command;
            PERFORM mtm.note_own(NULL);
        ELSE
            PERFORM mtm.as_replica(command);
        END IF;
    END IF;
    IF s.stepped AND target IS NULL AND NOT called
        AND last <> mtm.in_class(last, s.anchor::numeric + (k - 1) * s.grain::numeric, 16 * abs(s.grain::numeric), true) THEN
        -- Restarted behind the last value of its class: exhausted, though it has not given what it stands at.
        PERFORM setval(seq::regclass, CASE WHEN s.set_increment > 0 THEN s.set_max ELSE s.set_min END, true);
    END IF;
END $$;

-- Brings all sequences to a mode. keep: those that have one keep it. Whether it is block is decided when a sequence is created: from then on
-- all nodes must agree on it, also those that are away.
CREATE OR REPLACE FUNCTION mtm.adapt_sequences(mode text, keep boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    seq record;
BEGIN
    DELETE FROM mtm.sequences m WHERE NOT EXISTS (SELECT FROM pg_sequence p WHERE p.seqrelid = m.seqid);
    FOR seq IN
        SELECT c.oid, m.mode FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN mtm.sequences m ON m.seqid = c.oid
        WHERE c.relkind = 'S' AND c.relpersistence <> 't' AND n.nspname <> 'mtm' ORDER BY c.oid
    LOOP
        CONTINUE WHEN seq.mode = 'block';
        PERFORM mtm.set_sequence(seq.oid, false, CASE WHEN keep AND seq.mode IS NOT NULL THEN seq.mode ELSE mode END);
    END LOOP;
    PERFORM mtm.set_watches(), mtm.catch_up();
END $$;

-- Brings all sequences to this session's mtm.sequence_mode: those that existed before, and those that setval() led astray. None becomes
-- dense that has a mode: it is not known here how far the other nodes have counted.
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

REVOKE ALL ON FUNCTION mtm.as_replica, mtm.owner_of, mtm.copied_sequence, mtm.names_value, mtm.sequence_wish, mtm.sequence_plan, mtm.sequence_restart, mtm.set_sequence, mtm.adapt_sequences, mtm.alter_sequences
    FROM public;
GRANT EXECUTE ON FUNCTION mtm.alter_sequences TO mtm_admin;
