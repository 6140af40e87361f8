-- The event triggers that an upgrade may have to add. They are made last, or they would fire for each statement of the other scripts.
-- Event triggers fire in the order of their names: these come before and after all others.
DO $$
DECLARE
    t record;
BEGIN
    FOR t IN SELECT * FROM (VALUES
        ('!mtm_0_start', 'ddl_command_start', 'mark_first'), ('~mtm_z_start', 'ddl_command_start', 'mark_last'),
        ('!mtm_0_rewrite', 'table_rewrite', 'mark_first'), ('!mtm_z_rewrite', 'table_rewrite', 'mark_last'),
        ('!mtm_b_drop', 'sql_drop', 'mark_first'), ('!mtm_z_drop', 'sql_drop', 'mark_last'),
        ('!mtm_b_end', 'ddl_command_end', 'mark_first'), ('!mtm_z_end', 'ddl_command_end', 'mark_last'),
        ('!mtm_a_path', 'ddl_command_start', 'switch_search_path'),
        ('!mtm_a_protect_start', $w$ddl_command_start WHEN TAG IN ('DROP SCHEMA', 'DROP OWNED', 'DROP EXTENSION', 'DROP LANGUAGE')$w$, 'protect_before_drop'),
        ('!mtm_a_protect_drop', 'sql_drop', 'protect_after_drop'),
        ('!mtm_a_protect_end', 'ddl_command_end', 'protect_after_ddl'),
        ('!mtm_a_protect_runners', $w$ddl_command_end WHEN TAG IN ('CREATE PROCEDURE', 'ALTER PROCEDURE', 'ALTER ROUTINE', 'ALTER EXTENSION',
            'GRANT', 'REVOKE', 'COMMENT', 'SECURITY LABEL')$w$, 'protect_runners'),
        ('!mtm_a_subscription', $w$ddl_command_end WHEN TAG IN ('CREATE SUBSCRIPTION', 'ALTER SUBSCRIPTION')$w$, 'check_subscription'),
        ('!mtm_columns', $w$ddl_command_end WHEN TAG IN ('ALTER TABLE', 'ALTER FOREIGN TABLE', 'ALTER TYPE')$w$, 'note_columns'),
        ('!mtm_derive_start', $w$ddl_command_start WHEN TAG IN ('ALTER TABLE')$w$, 'on_derive'),
        ('!mtm_derive', $w$ddl_command_end WHEN TAG IN ('CREATE TABLE', 'ALTER TABLE', 'CREATE SCHEMA', 'CREATE INDEX', 'ALTER INDEX', 'DROP INDEX',
            'CREATE FUNCTION', 'ALTER FUNCTION', 'ALTER ROUTINE', 'DROP FUNCTION', 'DROP ROUTINE', 'ALTER TRIGGER', 'DROP TRIGGER',
            'ALTER TEXT SEARCH CONFIGURATION', 'ALTER TEXT SEARCH DICTIONARY')$w$, 'on_derive'),
        ('~mtm_zz_feed', $w$ddl_command_start WHEN TAG IN ('ALTER PUBLICATION', 'DROP PUBLICATION', 'CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO')$w$, 'before_publishing'),
        ('!mtm_a_feed_drop', $w$sql_drop WHEN TAG IN ('ALTER PUBLICATION')$w$, 'after_publishing'),
        ('!mtm_a_feed_end', $w$ddl_command_end WHEN TAG IN ('CREATE PUBLICATION', 'ALTER PUBLICATION', 'DROP PUBLICATION', 'CREATE SCHEMA', 'DROP SCHEMA',
            'CREATE EXTENSION', 'ALTER EXTENSION', 'DROP EXTENSION', 'DROP OWNED')$w$, 'after_publishing'),
        ('!mtm_names_drop', 'sql_drop', 'retire_names'),
        ('!mtm_names_end', $w$ddl_command_end WHEN TAG IN ('ALTER TABLE', 'ALTER FOREIGN TABLE', 'CREATE VIEW', 'ALTER VIEW', 'ALTER MATERIALIZED VIEW', 'ALTER INDEX',
            'ALTER SEQUENCE', 'ALTER TYPE', 'ALTER DOMAIN', 'ALTER FUNCTION', 'ALTER PROCEDURE', 'ALTER ROUTINE', 'ALTER AGGREGATE', 'ALTER OPERATOR',
            'ALTER COLLATION', 'ALTER SCHEMA', 'ALTER EXTENSION', 'ALTER TEXT SEARCH CONFIGURATION', 'ALTER TEXT SEARCH DICTIONARY')$w$, 'retire_names'),
        ('!mtm_unlogged_rewrite', 'table_rewrite', 'on_persistence'),
        ('!mtm_unlogged_drop', $w$sql_drop WHEN TAG IN ('ALTER TABLE')$w$, 'on_statement_end'), ('!mtm_unlogged_end', 'ddl_command_end', 'on_statement_end'),
        ('!mtm_a_watch', $w$ddl_command_start WHEN TAG IN ('CREATE INDEX')$w$, 'on_index_build'),
        ('~mtm_z_watch', $w$ddl_command_end WHEN TAG IN ('CREATE INDEX')$w$, 'on_index_build'),
        ('~mtm_y_stand_in', $w$ddl_command_start WHEN TAG IN ('CREATE INDEX', 'DROP INDEX')$w$, 'on_stand_in'),
        ('!mtm_0_stand_in_drop', $w$sql_drop WHEN TAG IN ('DROP INDEX')$w$, 'on_stand_in'),
        ('!mtm_0_stand_in_end', $w$ddl_command_end WHEN TAG IN ('CREATE INDEX')$w$, 'on_stand_in'),
        ('~mtm_z_path', 'ddl_command_end', 'switch_search_path')) v (name, event, function)
        WHERE name NOT IN (SELECT evtname FROM pg_event_trigger)
    LOOP
        EXECUTE format('CREATE EVENT TRIGGER %I ON %s EXECUTE FUNCTION mtm.%I()', t.name, t.event, t.function);
        EXECUTE format('ALTER EVENT TRIGGER %I ENABLE ALWAYS', t.name);
    END LOOP;
END $$;
