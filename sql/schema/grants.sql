-- Who may call mtm's routines. Only superusers may, unless a routine is named here: users call it, or the gateway does in their sessions,
-- or a view or trigger that runs with their rights. So may those that stand in for PostgreSQL's, whose names begin with pg_.
DO $$
DECLARE
    for_all CONSTANT name[] := '{
        advisory_acquire, advisory_counts, advisory_local, advisory_pass, advisory_queue, advisory_released,
        allow_changes, allow_streaming, announce, announce_prepared, block_sizes, change_state, check_commit,
        arm_commit, await_commit, call_slot, check_call, check_xid, command_id, common_catalogs, concurrent_table, daemon, ddl_search_path, ddl_settings, default_sequence_mode, doubts, drawn,
        drawn_among, finish_prepared, fire_deferred, given, guard, index_settings, is_block, is_hidden_index, is_noted, is_own, is_pivot, keep_guard, large_object_writer, last_gid,
        lift_bounds, list_events, list_locks, list_sessions, make_table_local, names_after, next_rows, nodes, note_roles, note_set_back,
        object_key, outcome, own_objects, own_value, pending_gids, planner_settings, planner_statistics, prepare_audit, publish_index, range_end, read_locks, recovery, refuse_change,
        replace_stand_in, reserve_numbers, resolution, run_at_bind, run_step, schema_members, send_large_objects, sequence_mode, session_schemas, setval, setval_done, setval_target, sparse_catalogs,
        state, status, swap_guard, tell_gateway, tell_roles, tell_row, text_encoding, text_of, try_locks, untrack, user_objects, user_settings, works_for_mtm,
        clients_elsewhere, close_cursors, end_elsewhere, forget_origin_position, ping_foreign_servers,
        exact_text, exact_tsquery, exact_xml, has_lossy, is_lossy, quote_part, respelled, unprinted,
        class_value, has_head, hide_statements, identity_sequence, is_parked, owns_head, deal_restarted, deal_sets, set_by_deal, watch_sets, meaning_settings, replay_findings, tuning_of, tuning_settings}';
BEGIN
    EXECUTE (SELECT format('REVOKE ALL ON ROUTINE %s FROM public', string_agg(p.oid::regprocedure::text, ', '))
        FROM mtm.schema_members() m JOIN pg_proc p ON (p.tableoid, p.oid) = (m.classid, m.objid)
        WHERE m.key IN (SELECT unnest(mtm.own_objects())) AND p.proname <> ALL (for_all) AND NOT starts_with(p.proname, 'pg_'));
END $$;
GRANT EXECUTE ON FUNCTION mtm.add_node(text), mtm.drop_node(int), mtm.init_cluster(text, text[]), mtm.alter_sequences() TO mtm_admin;
