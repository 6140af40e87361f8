-- Monotonic sequences: what a node gives is beyond every value that came to it in rows of other nodes, in columns that count by that
-- sequence. Triggers on their tables, for who applies rows only, see what comes, and move this node's sequence on, before the row is
-- committed anywhere. The sequence stays in the node's class (sequences.sql), so ids never meet; what was moved on and rolled back leaves gaps.

-- Moves a sequence on until what it gives next is beyond seen. Others may call nextval() meanwhile, and nothing may ever go back: so
-- it is nextval() that moves it, by the whole way at once. For that the step is another, in a sub-transaction that nobody else sees and that is
-- rolled back; what nextval() did stays. The bound makes it fail, and be tried again, if others have moved the sequence on meanwhile, so that
-- many who do this at once do not drive it before them. If nothing of the range is beyond seen, it stays where it is.
--
-- PostgreSQL logs a sequence 32 steps ahead, and then not again for those: a long step among them would be lost in a crash. A cache that
-- is larger than that makes it log, and the bound leaves only the one value to cache. A short way is gone by the sequence's own steps.
CREATE OR REPLACE FUNCTION mtm.advance(seq oid, seen numeric) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s pg_sequence;
    called boolean;
    next numeric;
    n numeric;          -- how many values are to be passed over
    slack numeric;      -- how many more others may have taken
BEGIN
    SELECT * INTO s FROM pg_sequence WHERE seqrelid = seq;
    IF NOT FOUND OR s.seqcycle THEN
        RETURN;
    END IF;
    LOOP
        SELECT p.called, p.next INTO called, next FROM mtm.sequence_place(seq) p;
        n := floor((seen - next) / s.seqincrement) + 1;
        IF n <= 0 OR next + n * s.seqincrement NOT BETWEEN s.seqmin AND s.seqmax THEN
            RETURN;
        END IF;
        BEGIN
            n := least(n, floor(9e18 / abs(s.seqincrement)));
            n := CASE WHEN called AND n > 8 THEN n ELSE 1 END; -- nextval() gives the first value as it is
            IF n = 1 AND s.seqcache = 1 THEN
                PERFORM nextval(seq::regclass);
                CONTINUE;
            END IF;
            slack := 8 + floor(n / 8);
            UPDATE pg_sequence SET seqcache = CASE WHEN n = 1 THEN 1 ELSE 64 END,
                seqincrement = n * s.seqincrement,
                seqmax = CASE WHEN s.seqincrement > 0 THEN least(s.seqmax, next + (n - 1 + slack) * s.seqincrement) ELSE s.seqmax END,
                seqmin = CASE WHEN s.seqincrement < 0 THEN greatest(s.seqmin, next + (n - 1 + slack) * s.seqincrement) ELSE s.seqmin END
            WHERE seqrelid = seq;
            PERFORM nextval(seq::regclass);
            RAISE EXCEPTION USING ERRCODE = 'MTM00';
        EXCEPTION WHEN SQLSTATE 'MTM00' OR sequence_generator_limit_exceeded THEN
        END;
    END LOOP;
END $$;

-- Arguments: the sequence, the number of the column.
CREATE OR REPLACE FUNCTION mtm.watch() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    col name;
    extreme text;
    seen bigint;
BEGIN
    SELECT a.attname, CASE WHEN s.seqincrement > 0 THEN 'max' ELSE 'min' END INTO col, extreme
    FROM pg_attribute a, pg_sequence s
    WHERE a.attrelid = TG_RELID AND a.attnum = TG_ARGV[1]::int2 AND NOT a.attisdropped AND s.seqrelid = TG_ARGV[0]::oid;
    IF FOUND THEN
        EXECUTE format('SELECT %s(%I) FROM mtm_seen', extreme, col) INTO seen;
        PERFORM mtm.advance(TG_ARGV[0]::oid, seen);
    END IF;
    RETURN NULL;
END $$;

-- The columns of whole numbers whose default or identity is a sequence, in their tables and in what inherits from those.
CREATE OR REPLACE FUNCTION mtm.filled_columns(seq oid, OUT rel oid, OUT attname name, OUT attnum int2) RETURNS SETOF record LANGUAGE sql STABLE AS $$
    WITH RECURSIVE family (rel, col) AS (
        SELECT table_id, column_name FROM :links WHERE sequence_id = seq AND link <> 'owner' -- install.go puts seqcolumn.Links there
        UNION SELECT i.inhrelid, f.col FROM family f JOIN pg_inherits i ON i.inhparent = f.rel)
    SELECT f.rel, f.col, a.attnum FROM family f JOIN pg_class c ON c.oid = f.rel AND c.relkind = 'r' AND c.relpersistence = 'p'
        JOIN pg_attribute a ON a.attrelid = f.rel AND a.attname = f.col
        JOIN pg_type t ON t.oid = a.atttypid AND coalesce(nullif(t.typbasetype, 0), t.oid) = ANY ('{int2,int4,int8}'::regtype[])
$$;

-- Gives tables the triggers of monotonic and block sequences, and no others. They count as PostgreSQL's own, so that they show neither
-- in \d nor in a dump. ENABLE or DISABLE TRIGGER ALL may have changed where they fire.
CREATE OR REPLACE FUNCTION mtm.set_watches() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    work jsonb;
    w record;
BEGIN
    BEGIN
        WITH wanted (rel, name, fires, event, action) AS (
            SELECT c.rel, format('mtm_%s_%s_%s', seqid, c.attnum, op)::name, 'R'::"char", op,
                format('REFERENCING NEW TABLE AS mtm_seen EXECUTE FUNCTION mtm.watch(%s, %s)', seqid, c.attnum)
            FROM mtm.sequences, mtm.filled_columns(seqid) c, unnest('{insert,update}'::text[]) op WHERE mode = 'monotonic' AND stepped
            UNION SELECT c.oid, 'mtm_truncated', 'A', 'truncate', 'EXECUTE FUNCTION mtm.truncated()'
            FROM mtm.blocks, mtm.owning_column(seqid) o, pg_class c WHERE c.oid = o.rel AND c.relkind IN ('r', 'p'))
        SELECT jsonb_agg(j) INTO work FROM (wanted FULL JOIN (SELECT tgrelid AS rel, tgname AS name, tgenabled FROM pg_trigger
            WHERE tgfoid IN ('mtm.watch'::regproc, 'mtm.truncated'::regproc)) t USING (rel, name)) j WHERE fires IS DISTINCT FROM tgenabled;
        RAISE EXCEPTION USING ERRCODE = 'MTM00'; -- which releases the locks, as in mtm.has_rows
    EXCEPTION WHEN SQLSTATE 'MTM00' THEN
    END;
    FOR w IN SELECT * FROM jsonb_to_recordset(work) x (rel oid, name name, fires "char", event text, action text, tgenabled "char") LOOP
        IF w.fires IS NULL THEN
            PERFORM mtm.own_ddl(format('DROP TRIGGER %I ON %s', w.name, w.rel::regclass));
            CONTINUE;
        ELSIF w.tgenabled IS NULL THEN
            PERFORM mtm.own_ddl(format('CREATE TRIGGER %I AFTER %s ON %s %s', w.name, w.event, w.rel::regclass, w.action));
        END IF;
        UPDATE pg_trigger SET tgisinternal = true, tgenabled = w.fires WHERE (tgrelid, tgname) = (w.rel, w.name);
        UPDATE pg_class SET relhastriggers = true WHERE oid = w.rel; -- so that sessions look again
    END LOOP;
END $$;

-- Has a sequence go on at least one increment past the rows that are here, except those at the end of its range or beyond.
CREATE OR REPLACE FUNCTION mtm.pass_rows(seq oid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.advance(seq, v::numeric + s.user_increment - sign(s.user_increment::numeric)) FROM mtm.sequences s, mtm.filled_columns(seq) c,
        mtm.read_plainly(c.rel, format(CASE WHEN s.user_increment > 0 THEN 'SELECT max(%1$I)::text FROM t WHERE %1$I < %2$L::bigint'
            ELSE 'SELECT min(%1$I)::text FROM t WHERE %1$I > %2$L::bigint' END, c.attname, mtm.range_end(s))) v
    WHERE s.seqid = seq;
END $$;
