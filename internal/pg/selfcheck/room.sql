-- Fails if the server could not prepare one more small transaction. Advisory locks, unlike weak locks on tables, always need the shared table.
DO $$
BEGIN
    PERFORM pg_try_advisory_xact_lock_shared('pg_locks'::regclass::oid::int4, n) FROM generate_series(1, 64) n;
    IF (SELECT count(*) FROM pg_prepared_xact()) >= current_setting('max_prepared_transactions')::int THEN
        RAISE EXCEPTION 'max_prepared_transactions is reached' USING ERRCODE = 'out_of_memory';
    END IF;
END $$
