-- Releases 0.4.0 to 0.7.0 all call their schema version 8, with different objects. This removes what any release has left.

-- The owner of a head has a bound.
CREATE INDEX IF NOT EXISTS sequences_narrowed ON mtm.sequences (seqid) WHERE (set_min <> user_min OR set_max <> user_max) AND set_increment <> grain OR mode = 'block';
DROP TABLE IF EXISTS mtm.contested CASCADE;
DROP FUNCTION IF EXISTS mtm.head_end, mtm.head_used, mtm.wide_end, mtm.is_overrun, mtm.parked, mtm.take_role, mtm.own_beyond, mtm.leave_head, mtm.try_leave_head,
    mtm.contest_head, mtm.leave_or_contest, mtm.yield_head, mtm.meet_head, mtm.tend_heads, mtm.may_count, mtm.close_head, mtm.say_head, mtm.open_head, mtm.pass_wide,
    mtm.ask_for_head, mtm.drop_head, mtm.narrowest_end, mtm.head_passes, mtm.show_head, mtm.reopen_heads, mtm.follow_cycle, mtm.follow_head;

-- SQL functions ask mtmd through mailboxes. mtm.last_gid depends on what it calls, and users' objects may depend on it.
CREATE OR REPLACE FUNCTION mtm.last_gid() RETURNS text LANGUAGE sql RETURN NULL::text;
DROP FUNCTION IF EXISTS mtm.ask(text), mtm.proof(int, text, text), mtm.mask(int, int, text, bytea), mtm.carry_out(text), mtm.carry_out(text, text),
    mtm.sign_request(int, text), mtm.give_order(int, text), mtm.order_file(int);
-- A table that a transaction has read stays, because it must not keep the node from being upgraded.
DO $$
DECLARE
    old text;
BEGIN
    FOR old IN SELECT name FROM unnest('{mtm.lock_state, mtm.session_state}'::text[]) name WHERE to_regclass(name) IS NOT NULL LOOP
        EXECUTE format('LOCK %1$s NOWAIT; DROP TABLE %1$s', old);
    END LOOP;
EXCEPTION WHEN lock_not_available THEN
    NULL;
END $$;

-- The copies of mtm.runner(text), and those of procedures that release 0.6.0 made for each call and a crash left behind. DDL cannot drop them.
WITH copies AS (
    DELETE FROM pg_proc WHERE oid IN (SELECT objid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND refclassid = classid AND deptype = 'i'
        AND refobjid IN (to_regprocedure('mtm.runner(text)'), to_regprocedure('mtm.at_commit()'))) RETURNING oid)
DELETE FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid IN (SELECT oid FROM copies);
DROP ROUTINE IF EXISTS mtm.runner(text), mtm.runner_for(text, name), mtm.check_call(oid, boolean), mtm.copy_procedure, mtm.drop_copies;

DROP FUNCTION IF EXISTS mtm.used_sequences, mtm.lend_view(text, oid), mtm.setting_value, mtm.roles_now, mtm.as_grantor, mtm.role_changes,
    mtm.altered_search(), mtm.index_settings(text), mtm.named_settings(text, boolean);

DO $$
DECLARE
    routine regprocedure;
BEGIN
    -- Everybody may call these. They do no more than pg_xact_status, SHOW and SET.
    FOR routine IN SELECT oid FROM pg_proc WHERE pronamespace = 'mtm'::regnamespace AND proname IN ('is_own', 'state', 'change_state') LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO public', routine);
    END LOOP;
    -- protect.sql makes these guards anew. Release 0.2.0 has one that fires only through a gateway, and 0.3.0 one without row security.
    IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass('mtm.cluster_settings') AND tgname = 'guard' AND tgqual IS NOT NULL) THEN
        DROP TRIGGER guard ON mtm.cluster_settings;
    END IF;
    IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass('mtm.additions') AND tgname = 'guard' AND tgqual IS NULL) THEN
        DROP TRIGGER guard ON mtm.additions;
    END IF;
END $$;
UPDATE pg_trigger SET tgisinternal = true WHERE tgfoid = to_regproc('mtm.guard') AND tgname = 'guard' AND NOT tgisinternal; -- so that they do not show
