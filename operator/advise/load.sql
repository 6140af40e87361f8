-- The row of type activity (load.go). $1: the most rows of a hot table.
WITH settings (role, setting) AS (
    SELECT coalesce(rolname::text, ''), lower(c) FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) c
    WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
    UNION ALL
    SELECT '', name || '=' || reset_val FROM pg_settings WHERE name = 'default_transaction_isolation' AND source = 'configuration file'
)
SELECT quote_ident(current_database()),
    ARRAY(SELECT quote_ident(datname) FROM pg_database WHERE datallowconn AND NOT datistemplate AND datname NOT IN (current_database(), 'postgres') ORDER BY 1),
    ARRAY(SELECT role FROM settings WHERE setting = 'mtm.turns=strict'),
    ARRAY(SELECT role FROM settings WHERE setting ~ '^default_transaction_isolation=(repeatable|serializable)'),
    idle_in_transaction_time, (xact_commit + xact_rollback)::float8,
    (SELECT coalesce(max(n_tup_upd), 0)::float8 FROM pg_stat_user_tables WHERE n_live_tup <= $1 AND schemaname !~ '^(mtm$|pg_temp)')
FROM pg_stat_database WHERE datname = current_database()
