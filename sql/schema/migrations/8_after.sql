-- Renews the sequences whose increment was altered. One that a prepared transaction holds is left to its next ALTER: it must not keep
-- the node from being upgraded.
DO $$
DECLARE
    s record;
BEGIN
    FOR s IN SELECT seqid, mode FROM mtm.sequences JOIN pg_sequence ON seqrelid = seqid WHERE stepped AND mode <> 'block' AND user_increment <> grain LOOP
        BEGIN
            PERFORM mtm.set_sequence(s.seqid, false, s.mode);
            PERFORM mtm.pass_rows(s.seqid) WHERE s.mode IN ('step', 'monotonic');
        EXCEPTION WHEN lock_not_available THEN
            RAISE WARNING 'sequence % is in use and keeps its step', s.seqid::regclass USING HINT = 'Repeat its ALTER SEQUENCE ... INCREMENT.';
        END;
    END LOOP;
END $$;
