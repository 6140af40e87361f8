-- One server stores only the verifier of a role's password. So the password must get into nothing that mtm writes, or has PostgreSQL log.
-- The gateway removes it from a client's own statement (sql/gateway/internal/feature/ddl), and mtm.tell_passwords sends the verifier.

-- Whether PostgreSQL's parser reads all of a text without an error, and ends outside of strings and comments. Nothing is run: the last
-- character is valid nowhere, and PostgreSQL parses a whole string first.
CREATE OR REPLACE FUNCTION mtm.begins_sql(source text) RETURNS boolean LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' SET client_min_messages = error SET log_min_messages = error AS $$
BEGIN
    EXECUTE source || E' {\n}';
    RETURN false;
EXCEPTION WHEN syntax_error THEN
    RETURN SQLERRM = 'syntax error at or near "{"';
END $$;

-- A text of several statements, in which each that gives a role a password ends with PASSWORD ''. The pattern only proposes places, and the parser
-- decides. It reads the text once for each place, and for each semicolon up to the end of such a statement.
CREATE OR REPLACE FUNCTION mtm.without_passwords(sent text) RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    done text := '';
    rest text := sent;
    place int;
BEGIN
    WHILE strpos(sent, ';') > 0 LOOP
        place := regexp_instr(rest COLLATE "C", E'password(?=\\s*(?:[''$/-]|e''|u&''))', 1, 1, 1, 'i');
        EXIT WHEN place = 0;
        done := done || left(rest, place - 1);
        rest := substr(rest, place);
        CONTINUE WHEN NOT mtm.begins_sql(done || $p$ '' VALID UNTIL ''$p$); -- only a role takes that
        place := 0;
        LOOP
            place := place + strpos(substr(rest, place + 1) || ';', ';');
            EXIT WHEN place > length(rest) OR mtm.begins_sql(done || left(rest, place));
        END LOOP;
        done := done || $p$ ''$p$;
        rest := substr(rest, place);
    END LOOP;
    RETURN done || rest;
END $$;

-- mtm may cancel or refuse a statement that one server would run, and PostgreSQL logs the text of a statement that fails. After this, it logs
-- only the messages of the transaction's errors. Any role may call it: a block with EXCEPTION hides more. The details stay on a server that
-- logs statements, because they have the parameters.
CREATE OR REPLACE FUNCTION mtm.hide_statements() RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN concat(set_config('log_min_error_statement', 'panic', true),
        CASE WHEN current_setting('log_statement') IN ('none', 'ddl') THEN set_config('log_error_verbosity', 'terse', true) END);
END $$;
