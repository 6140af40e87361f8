-- Which of a session's settings go with its DDL to the other nodes (mtm.ddl_settings). There are two kinds:
--   meaning  It changes what the statement does. A node that cannot take the value refuses the statement.
--   tuning   It changes how PostgreSQL goes about it: memory, temporary files, parallel workers, plans. A node that cannot take the value does without.
-- All others are about the session or the server, such as timeouts, logging and durability, and stay.

-- always: the value goes wherever it comes from, because mtm's sessions have their own. Else it goes if it is the session's and not the server's.
CREATE OR REPLACE FUNCTION mtm.meaning_settings(always boolean) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN CASE WHEN always THEN '{check_function_bodies,DateStyle,IntervalStyle,TimeZone,xmloption,standard_conforming_strings,
        backslash_quote,array_nulls,transform_null_equals,bytea_output,extra_float_digits,row_security}'::text[]
    ELSE '{default_tablespace,default_table_access_method,default_toast_compression,lo_compat_privileges,lc_monetary,lc_numeric,lc_time,
        default_text_search_config,createrole_self_grant,quote_all_identifiers,escape_string_warning,password_encryption,timezone_abbreviations,xmlbinary}' END;

-- mtm.tuning_settings() is a constant, which this server's own categories give. jit is not in it: mtm.ddl_settings sees only the value of planning.sql.
DO $$
BEGIN
    SET LOCAL lc_messages = 'C'; -- categories are translated
    EXECUTE format('CREATE OR REPLACE FUNCTION mtm.tuning_settings() RETURNS text[] LANGUAGE sql IMMUTABLE RETURN %L::text[]', ARRAY(
        SELECT name FROM pg_settings WHERE context IN ('user', 'superuser') AND name <> ALL (mtm.meaning_settings(true) || mtm.meaning_settings(false))
            AND category ~ '^(Resource Usage|Query Tuning|Vacuuming|Version and Platform|Client Connection Defaults / (Statement|Locale))'
            AND name !~ '^(client_|session_|(event_triggers|jit|lc_messages|search_path)$)|transaction|_timeout$' ORDER BY name));
END $$;

-- The tuning among settings, which are values by name.
CREATE OR REPLACE FUNCTION mtm.tuning_of(settings jsonb) RETURNS jsonb LANGUAGE sql IMMUTABLE
RETURN nullif(settings - ARRAY(SELECT jsonb_object_keys(settings - mtm.tuning_settings())), '{}');
