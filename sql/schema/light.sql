-- A light statement runs no code of users, computes nothing, and creates and drops nothing: ALTER TABLE that only enables or disables
-- triggers, as test fixtures do for every table. The gateway knows it by its tokens. Its text says all, so the other nodes get no report, the
-- event triggers note nothing, and one mark stands at each end.
--
-- The state says that the statement is light, so the audit notices if anybody else says so (bypass.sql). Code that did could undo that
-- before the next mark: so it holds for no command that a function runs.

-- For the function of an event trigger: whether its command is a light statement.
CREATE OR REPLACE FUNCTION mtm.is_light() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    stack text;
BEGIN
    IF (mtm.state()).words IS DISTINCT FROM 'light' THEN
        RETURN false;
    END IF;
    GET DIAGNOSTICS stack = PG_CONTEXT;
    RETURN split_part(stack, E'\n', 3) = ''; -- behind this function and its caller
END $$;

-- For mtm.announce: begins one, unless something else may run in it, or it may be about a temporary table.
CREATE OR REPLACE FUNCTION mtm.begin_light() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    done text;
BEGIN
    IF pg_my_temp_schema() <> 0 OR mtm.others_fire('ddl_command_start,ddl_command_end') THEN
        RETURN false;
    END IF;
    done := mtm.forget_state();
    done := mtm.change_state('{"announcer": "gateway", "depth": 1, "scope": "permanent", "words": "light"}');
    done := mtm.mark('reset command leave');
    RETURN true;
END $$;

-- For mtm.on_ddl: whether a light statement may have switched a trigger that must stay as mtm has set it.
CREATE OR REPLACE FUNCTION mtm.switched_own() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    c record;
BEGIN
    SELECT d.schema_name, d.object_type, d.object_identity, (SELECT relhassubclass OR relhastriggers AND EXISTS (SELECT FROM pg_trigger t
            WHERE t.tgrelid = d.objid AND (t.tgfoid = 'unique_key_recheck'::regproc OR starts_with(t.tgfoid::regproc::text, 'mtm.')))
        FROM pg_class WHERE oid = d.objid) AS own INTO c FROM pg_event_trigger_ddl_commands() d;
    IF c.schema_name = 'mtm' THEN
        PERFORM mtm.refuse_change(format('the schema of %s %s', c.object_type, c.object_identity));
    END IF;
    RETURN c.own IS NOT FALSE;
END $$;
