-- A dump taken on a direct connection includes schema mtm, whose tables name sequences and tables by OID. After its restore those OIDs mean
-- other objects, or none. This finds the objects again, so that they can be given back. Such a database lacks our internal triggers, which
-- pg_dump leaves out.
DO $$
DECLARE
    sequences mtm.sequences[];
    blocks mtm.blocks[];
    keyless oid[];
BEGIN
    IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'mtm.local_tables'::regclass AND tgname = 'b_make') THEN
        RETURN;
    END IF;
    -- A sequence is known by the values that mtm gave it. Rows with equal ones can differ in their mode, as the owner of a head and a dense
    -- sequence do. Ascending is preferred, because all nodes can use it. Owners of heads can differ in the user's bound: the widest that fits the type is.
    SELECT array_agg(jsonb_populate_record(m.*, jsonb_build_object('seqid', p.seqrelid))),
        array_agg(jsonb_populate_record(b.*, jsonb_build_object('seqid', p.seqrelid))) FILTER (WHERE b.seqid IS NOT NULL)
    INTO sequences, blocks
    FROM pg_sequence p
        CROSS JOIN LATERAL (SELECT s.seqid FROM mtm.sequences s
            WHERE (s.set_increment, s.set_start, s.set_min, s.set_max) = (p.seqincrement, p.seqstart, p.seqmin, p.seqmax)
                AND greatest(s.user_max, -1 - s.user_min::numeric) < 2::numeric ^ (8 * (SELECT typlen FROM pg_type WHERE oid = p.seqtypid) - 1)
            ORDER BY s.user_increment = s.set_increment DESC, s.seqid = p.seqrelid DESC, s.user_max::numeric - s.user_min DESC, s.mode = 'ascending' DESC LIMIT 1) best
        JOIN mtm.sequences m ON m.seqid = best.seqid
        LEFT JOIN mtm.blocks b ON b.seqid = m.seqid;
    DELETE FROM mtm.sequences;
    DELETE FROM mtm.blocks;
    INSERT INTO mtm.sequences SELECT * FROM unnest(sequences);
    INSERT INTO mtm.blocks SELECT * FROM unnest(blocks);

    -- A user's FULL looks like ours. It is taken for ours only if we had as many as there are tables without a key.
    keyless := ARRAY(SELECT c.oid FROM pg_class c WHERE c.relkind = 'r' AND c.relreplident = 'f'
        AND NOT EXISTS (SELECT FROM pg_index x WHERE x.indrelid = c.oid AND x.indisprimary AND x.indimmediate));
    IF cardinality(keyless) <> (SELECT count(*) FROM mtm.full_identity) THEN
        keyless := '{}';
    END IF;
    DELETE FROM mtm.full_identity;
    INSERT INTO mtm.full_identity SELECT unnest(keyless);
END $$;
