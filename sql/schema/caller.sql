-- The role whose rights count in one of mtm's SECURITY DEFINER functions, which cannot see its caller's current_user. That is the session's role.
--
-- It is NULL where another role's code may run in the session without that role's trust: in another role's runner, and in a security-restricted
-- operation such as ANALYZE, REINDEX or REFRESH. Every caller must take NULL for no rights. Code can add lines to the stack, but remove none.
CREATE OR REPLACE FUNCTION mtm.client_role() RETURNS name LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    role CONSTANT name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role')::name END;
    stack text;
BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    IF strpos(stack, '"run as ') > 0
        AND EXISTS (SELECT FROM regexp_matches(stack, '"run as ([0-9]+)', 'g') m WHERE m[1] <> (SELECT oid::text FROM pg_roles WHERE rolname = role)) THEN
        RETURN NULL;
    END IF;
    EXECUTE 'CLOSE "mtm.client_role"'; -- a restricted operation, or a parallel worker, refuses that before it looks for the cursor
    RETURN role;
EXCEPTION
    WHEN invalid_cursor_name THEN RETURN role;
    WHEN insufficient_privilege OR invalid_transaction_state THEN RETURN NULL;
END $$;
