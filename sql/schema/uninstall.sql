-- Gives the user's objects back as he made them, before the schema goes.

DO $$
DECLARE
    name text;
BEGIN
    IF to_regprocedure('mtm.user_objects()') IS NOT NULL THEN
        FOR name IN SELECT mtm.user_objects() LOOP
            RAISE EXCEPTION '% would be dropped with schema mtm', name USING ERRCODE = 'dependent_objects_still_exist',
                HINT = 'Move it to another schema (ALTER ... SET SCHEMA), or drop it. SELECT mtm.user_objects() lists all such objects.';
        END LOOP;
    END IF;
    FOR name IN SELECT evtname FROM pg_event_trigger WHERE evtname ~ '^[!~]mtm_' LOOP
        EXECUTE format('DROP EVENT TRIGGER %I', name);
    END LOOP;
END $$;

DO $$
DECLARE
    t record;
BEGIN
    IF to_regprocedure('mtm.hidden_indexes()') IS NOT NULL THEN
        FOR t IN SELECT name FROM mtm.hidden_indexes() LOOP
            EXECUTE 'DROP INDEX ' || t.name;
        END LOOP;
    END IF;
    PERFORM mtm.release_block(seqid) FROM mtm.blocks;
    PERFORM set_config('mtm.sequence_mode', 'off', true);
    PERFORM mtm.alter_sequences();
    PERFORM mtm.set_identity(c.oid, 'default') FROM mtm.full_identity m JOIN pg_class c ON c.oid = m.relid WHERE c.relreplident = 'f';
    PERFORM mtm.set_checks(rel, 'A', 'O') FROM (SELECT DISTINCT tgrelid FROM pg_trigger
        WHERE tgfoid = 'unique_key_recheck'::regproc AND tgisinternal AND tgenabled = 'A') d (rel);
    EXECUTE format('ALTER DATABASE %I SET default_transaction_read_only TO %s', current_database(), coalesce((SELECT quote_literal(guard_before) FROM mtm.node), 'DEFAULT'));
END $$;

DROP PUBLICATION IF EXISTS mtm;

DO $$
DECLARE
    made CONSTANT boolean := (SELECT made_role FROM mtm.node);
BEGIN
    IF to_regclass('mtm.all_tables') IS NOT NULL THEN -- after the last write to our tables, which they would publish
        WITH whole AS (UPDATE pg_publication SET puballtables = true FROM mtm.all_tables WHERE pubname = ANY (publications) RETURNING oid),
            entries AS (DELETE FROM pg_publication_namespace WHERE pnpubid IN (TABLE whole) RETURNING tableoid, oid)
        DELETE FROM pg_depend WHERE (classid, objid) IN (TABLE entries);
    END IF;
    DROP SCHEMA mtm CASCADE;
    -- The role is the whole server's. It stays if others made it, or if somebody gave it rights that we do not know.
    BEGIN
        IF made THEN
            DROP ROLE mtm_admin;
        END IF;
    EXCEPTION WHEN dependent_objects_still_exist OR undefined_object THEN
        NULL;
    END;
END $$;
