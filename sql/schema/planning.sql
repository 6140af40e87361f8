-- What mtm runs in a client's session must not be planned by that session's settings. So the routines by which it is entered get their own,
-- unless they name one themselves: lookups by index, planned once and never compiled. A routine that calls a user's code has no search_path.
-- Beneath these routines, the session's own values cannot be read: see mtm.planner_settings, which who_ddl calls.
DO $$
DECLARE
    fixed CONSTANT text[] := '{jit=off, plan_cache_mode=force_generic_plan, enable_seqscan=off, enable_indexscan=on, enable_tidscan=on, enable_nestloop=on,
        max_parallel_workers_per_gather=0}';
BEGIN
    EXECUTE (SELECT concat(string_agg(format('ALTER ROUTINE %s %s', p.oid::regprocedure, lacks), '; '))
        FROM mtm.schema_members() m JOIN pg_proc p ON (p.tableoid, p.oid) = (m.classid, m.objid),
            LATERAL (SELECT string_agg('SET ' || s, ' ') FROM unnest(CASE WHEN prosecdef OR prorettype = 'event_trigger'::regtype THEN fixed ELSE fixed[:1] END) s
                WHERE strpos(concat(proconfig), split_part(s, '=', 1)) = 0) l (lacks)
        WHERE m.key IN (SELECT unnest(mtm.own_objects())) AND lacks IS NOT NULL AND proname <> 'who_ddl' AND (prorettype = 'event_trigger'::regtype
            OR proconfig::text ~ 'search_path' AND (prosecdef OR has_function_privilege('public', p.oid, 'EXECUTE'))));
    -- Nor is it the client's work, for pgaudit to log. The event triggers pass the text of the running statement, which may have a password,
    -- to their queries. Only a routine that runs as a superuser may change these settings.
    EXECUTE (SELECT concat(string_agg(format('ALTER ROUTINE %s SET pgaudit.log = none SET pgaudit.log_parameter = off', p.oid::regprocedure), '; '))
        FROM mtm.schema_members() m JOIN pg_proc p ON (p.tableoid, p.oid) = (m.classid, m.objid)
        WHERE m.key IN (SELECT unnest(mtm.own_objects())) AND prosecdef AND (prorettype = 'event_trigger'::regtype OR proconfig::text ~ 'search_path'));
END $$;
