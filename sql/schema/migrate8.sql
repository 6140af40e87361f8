-- From version 7 to 8. It runs before the functions are replaced, and must also work where what it drops has never existed.

DROP FUNCTION IF EXISTS mtm.names_full_identity, mtm.computes, mtm.send_filled, mtm.local_databases_in, mtm.is_on_temporary,
    mtm.send_missing(oid), mtm.named_settings(text), mtm.is_temporary(oid, oid, text, boolean);
DO $$
BEGIN
    IF to_regtype('mtm.ddl_state') IS NOT NULL THEN
        ALTER TYPE mtm.ddl_state DROP ATTRIBUTE IF EXISTS rewritten;
    END IF;
END $$;
