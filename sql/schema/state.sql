-- What the event triggers remember between two calls. They have no memory but settings, which also have the right lifetime: they end with
-- the transaction, and a rollback to a savepoint restores them.
--
-- The state is one record, in the setting mtm.ddl_state. Three values grow with the catalog, and would be parsed at each read of it. So they
-- have settings of their own:
--   mtm.ddl_touched  the objects that the statement changed      JSON values, each behind a comma: see mtm.listed
--   mtm.ddl_effects  what it created and dropped                 likewise
--   mtm.ddl_writes   mtm.write_counts before it ran              empty if it runs no code of users
--
-- Any role can change a setting. So the marks of bypass.sql have a digest of all four.

-- A change of this type needs a migration. NULL in a field means none, or no. It has no enums: tools that read pg_enum would find them.
DO $$
BEGIN
    IF to_regtype('mtm.ddl_state') IS NOT NULL THEN
        RETURN;
    END IF;
    CREATE TYPE mtm.ddl_state AS (
        -- The statement that runs, or ran last.
        announcer text,              -- who has told the other nodes of it: 'gateway', or 'nested' for mtm.nested_ddl; NULL once it has ended
        depth int,                   -- how many commands run in it, itself included: an extension has a script
        scope text,                  -- its objects: 'permanent'; 'temporary' only, so that other nodes must not run it; 'nothing' (IF EXISTS, large objects)
        since bigint,                -- its first command id, which tells the catalog rows that it wrote
        words text,                  -- its clauses (clauses.sql), or 'light' (light.sql)
        tag text,                    -- of the command that ended last, which in the end is the outermost; NULL once it is reported
        preceded boolean,            -- users' event triggers run before it, and it has not begun itself
        unreported boolean,          -- users' sql_drop triggers have ended it before its report
        recomputed oid[],            -- rewritten tables whose rows must be sent
        local_functions oid[],       -- functions and types that name a temporary object, which it may drop

        -- The command that runs in it.
        own boolean,                 -- it is mtm's own
        client jsonb,                -- role, search_path and settings, from mtm.who_ddl for mtm.nested_ddl

        -- The function or DO around it.
        counts jsonb,                -- see mtm.count_ddl
        roles_noted boolean,         -- it is watched for changes of roles
        owned text[],                -- see mtm.note_owners

        shown jsonb);                -- the sequences that mtm.before_ddl shows, by OID, each with its value if it stood uncalled
END $$;

CREATE OR REPLACE FUNCTION mtm.state() RETURNS mtm.ddl_state LANGUAGE sql STABLE
RETURN nullif(current_setting('mtm.ddl_state', true), '')::mtm.ddl_state;

-- Sets these fields, and keeps the others as they are now. A state without any is empty, as when a transaction begins.
CREATE OR REPLACE FUNCTION mtm.change_state(fields jsonb) RETURNS text LANGUAGE sql VOLATILE
RETURN set_config('mtm.ddl_state', coalesce(nullif(jsonb_populate_record(mtm.state(), fields)::text, '(,,,,,,,,,,,,,,,)'), ''), true);

CREATE OR REPLACE FUNCTION mtm.state_settings() RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN '{mtm.ddl_state,mtm.ddl_effects,mtm.ddl_touched,mtm.ddl_writes}'::text[];

-- Empties all four, as they are when a transaction begins.
CREATE OR REPLACE FUNCTION mtm.forget_state() RETURNS text LANGUAGE sql VOLATILE
RETURN set_config('mtm.ddl_state', '', true) || set_config('mtm.ddl_effects', '', true) || set_config('mtm.ddl_touched', '', true) || set_config('mtm.ddl_writes', '', true);

CREATE OR REPLACE FUNCTION mtm.append_setting(name text, more text) RETURNS text LANGUAGE sql VOLATILE
RETURN set_config(name, concat(current_setting(name, true), more), true);

CREATE OR REPLACE FUNCTION mtm.listed(name text) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT ('[' || substr(coalesce(current_setting(name, true), ''), 2) || ']')::jsonb
$$;

-- An entry of mtm.ddl_touched that is no object.
CREATE OR REPLACE FUNCTION mtm.note_entry(name text, value jsonb) RETURNS text LANGUAGE sql VOLATILE AS $$
    SELECT mtm.append_setting('mtm.ddl_touched', ',' || jsonb_build_object(name, value)::text)
$$;

CREATE OR REPLACE FUNCTION mtm.entry(name text) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT jsonb_path_query_first(mtm.listed('mtm.ddl_touched'), ('$[*].' || name)::jsonpath)
$$;

-- The caller's values of the settings that planning.sql fixes. Code that may read them gets these on the other nodes.
CREATE OR REPLACE FUNCTION mtm.planner_settings() RETURNS jsonb LANGUAGE sql STABLE
RETURN jsonb_build_object('jit', current_setting('jit'), 'plan_cache_mode', current_setting('plan_cache_mode'),
    'enable_seqscan', current_setting('enable_seqscan'), 'enable_indexscan', current_setting('enable_indexscan'), 'enable_tidscan', current_setting('enable_tidscan'),
    'enable_nestloop', current_setting('enable_nestloop'), 'max_parallel_workers_per_gather', current_setting('max_parallel_workers_per_gather'));
