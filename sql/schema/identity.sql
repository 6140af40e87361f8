-- Whether the running ALTER TABLE says REPLICA IDENTITY FULL of a table: from then on that is the user's own, and outlasts a new key and
-- the uninstallation. If the table had our FULL the catalog does not change, so only the text of the statement tells.
CREATE OR REPLACE FUNCTION mtm.names_full_identity(rel oid) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    sent text;
BEGIN
    GET DIAGNOSTICS sent = PG_CONTEXT; -- has the statement, if it is in a function
    sent := current_query() || ';' || sent;
    IF sent !~* E'replica\\s+identity\\s+full' THEN
        RETURN false;
    END IF;
    RETURN sent ~* (E'\\malter\\s+table\\s+(if\\s+exists\\s+)?(only\\s+)?' || mtm.name_pattern((SELECT relname FROM pg_class WHERE oid = rel))
        || E'\\s+([^;]*,\\s*)?replica\\s+identity\\s+full\\M');
END $$;
REVOKE ALL ON FUNCTION mtm.names_full_identity FROM public;
