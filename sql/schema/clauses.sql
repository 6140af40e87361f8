-- The facts of a DDL statement that only its text has, or that are needed before it runs. mtmd's lexer reads them (internal/pg/sqltoken).
--   many       its effect depends on which objects there are, so it waits for all who make some
--   code       it may run users' code, whose writes must be counted
--   extension  it may run a script, which can read the session's first search_path
--   database   it may name a database that is not replicated
--   like       it may copy a temporary table, or a hidden index
--   full       REPLICA IDENTITY FULL, which changes no catalog if the table has mtm's
--   maybe_full so the tables that it may name lose mtm's while it runs
--   keys       its only code is that of the operators and casts of keys: see mtm.keys_run_code
--   casts      no USING computes a column's new values
-- The gateway adds the names of the application's settings that the session has set. Each has a dot.
CREATE OR REPLACE FUNCTION mtm.has_clause(clause text) RETURNS boolean LANGUAGE sql STABLE
RETURN coalesce(clause = ANY (string_to_array(CASE WHEN current_setting('mtm.ddl_replay', true) = 'on' AND (mtm.state()).words IS NULL
    THEN current_setting('mtm.replayed_clauses', true) ELSE (mtm.state()).words END, ' ')), false);

-- No lexer sees DDL in a function before it runs. It takes the safe way, unless its tag rules a clause out, or its text lacks the letters
-- of a keyword, which has no other spelling.
CREATE OR REPLACE FUNCTION mtm.assumed_clauses(tag text, sent text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    letters CONSTANT text := lower(sent COLLATE "C");
BEGIN
    RETURN concat_ws(' ', CASE WHEN tag = 'ALTER TABLE' AND letters LIKE '%replica%identity%full%' THEN 'maybe_full' END,
        CASE WHEN tag IN ('ALTER DEFAULT PRIVILEGES', 'DROP OWNED') OR tag IN ('GRANT', 'REVOKE') AND letters LIKE '%on%all%in%schema%' THEN 'many' END,
        CASE WHEN mtm.runs_code(tag) AND (tag <> 'CREATE TABLE' OR letters LIKE '%partition%') THEN 'code' END,
        CASE WHEN tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN 'extension' END,
        CASE WHEN letters LIKE '%like%' THEN 'like' END, CASE WHEN tag = 'ALTER TABLE' AND letters NOT LIKE '%using%' THEN 'casts' END);
END $$;

-- Whether an operator class or a cast has a function that is not compiled. If none has, to build an index on columns or to check a foreign key
-- runs no code of users. It reads what extensions and users have added to these three catalogs. The lexer takes some names for PostgreSQL's own
-- types, so a user's type with one of them counts as code too.
CREATE OR REPLACE FUNCTION mtm.keys_run_code() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM (SELECT amproc::oid FROM pg_amproc WHERE oid >= 16384
            UNION ALL SELECT (SELECT oprcode::oid FROM pg_operator WHERE oid = amopopr) FROM pg_amop WHERE oid >= 16384
            UNION ALL SELECT castfunc FROM pg_cast WHERE oid >= 16384) used (id)
        WHERE (SELECT prolang NOT IN (12, 13) FROM pg_proc WHERE oid = id)) -- internal and C
        OR (SELECT max(oid) FROM (SELECT oid FROM pg_type WHERE typname = ANY ('{text,uuid,json,jsonb,date,timestamptz,bytea,bool,int2,int4,int8,float4,float8,inet}') OFFSET 0) t) >= 16384;
END $$;
