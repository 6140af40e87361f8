-- The facts of a DDL statement that only its text has, or that are needed before it runs. mtmd's lexer reads them (internal/sqltoken).
--   many       its effect depends on which objects there are, so it waits for all who make some
--   code       it may run users' code, whose writes must be counted
--   extension  it may run a script, which can read the session's first search_path
--   database   it may name a database that is not replicated
--   like       it may copy a temporary table, or a hidden index
--   full       REPLICA IDENTITY FULL, which changes no catalog if the table has mtm's
--   casts      no USING computes a column's new values
-- The gateway adds the names of the application's settings that the session has set. Each has a dot.
CREATE OR REPLACE FUNCTION mtm.has_clause(clause text) RETURNS boolean LANGUAGE sql STABLE
RETURN coalesce(clause = ANY (string_to_array(CASE WHEN current_setting('mtm.ddl_replay', true) = 'on' AND (mtm.state()).words IS NULL
    THEN current_setting('mtm.replayed_clauses', true) ELSE (mtm.state()).words END, ' ')), false);

-- No lexer sees DDL in a function before it runs. It takes the safe way, unless its tag rules a clause out, or its text lacks the letters
-- of a keyword, which has no other spelling.
CREATE OR REPLACE FUNCTION mtm.assumed_clauses(tag text, sent text) RETURNS text LANGUAGE plpgsql SET client_min_messages = error AS $$
DECLARE
    letters CONSTANT text := lower(sent COLLATE "C");
    says_full boolean;
BEGIN
    IF tag = 'ALTER TABLE' AND letters LIKE '%replica%identity%full%' THEN
        BEGIN -- PostgreSQL's parser takes SIMPLE in the place of any other FULL. Nothing runs: no statement ends with a comma
            EXECUTE replace(letters, 'full', 'simple') || E'\n,';
        EXCEPTION WHEN syntax_error THEN
            says_full := SQLERRM = 'syntax error at or near "simple"';
        END;
    END IF;
    RETURN concat_ws(' ', CASE WHEN says_full THEN 'full' END,
        CASE WHEN tag IN ('ALTER DEFAULT PRIVILEGES', 'DROP OWNED') OR tag IN ('GRANT', 'REVOKE') AND letters LIKE '%on%all%in%schema%' THEN 'many' END,
        CASE WHEN mtm.runs_code(tag) AND (tag <> 'CREATE TABLE' OR letters LIKE '%partition%') THEN 'code' END,
        CASE WHEN tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN 'extension' END,
        CASE WHEN letters LIKE '%like%' THEN 'like' END, CASE WHEN tag = 'ALTER TABLE' AND letters NOT LIKE '%using%' THEN 'casts' END);
END $$;

-- The runs of letters and digits in a text, in lower case and between blanks.
CREATE OR REPLACE FUNCTION mtm.words(source text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN regexp_replace(' ' || lower(source COLLATE "C") || ' ', '[^a-z0-9_]+', ' ', 'g');

-- Whether a name may be among such words, or unknown ones. A long name may have been cut short. An operator is among any.
CREATE OR REPLACE FUNCTION mtm.is_among(name name, words text) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN words IS NULL OR strpos(words, rtrim(mtm.words(name)) || CASE WHEN octet_length(name) < 60 THEN ' ' ELSE '' END) > 0;

-- Words among which are all keywords and names of the running command; NULL: unknown. They serve only to skip what it cannot be about.
-- Unknown are a name with escapes, an SQL function's body, which the context lacks, and an extension's script, where neither text has the tag.
CREATE OR REPLACE FUNCTION mtm.command_words(tag text) RETURNS text LANGUAGE plpgsql SET lc_messages = 'C' AS $$
DECLARE
    tagged CONSTANT text := '% ' || replace(lower(tag), ' ', ' %') || ' %';
    sent text;
BEGIN
    GET DIAGNOSTICS sent = PG_CONTEXT;
    sent := concat(sent, ' ', CASE WHEN mtm.words(sent) NOT LIKE tagged THEN current_query() END);
    RETURN CASE WHEN strpos(sent, '&"') = 0 AND strpos(sent, 'SQL function "') = 0 AND mtm.words(sent) LIKE tagged THEN mtm.words(sent) END;
END $$;
