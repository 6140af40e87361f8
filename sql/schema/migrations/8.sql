-- Routines of version 7 or earlier that are gone or have other columns, and the fields of mtm.ddl_state.

DROP FUNCTION IF EXISTS mtm.names_full_identity, mtm.computes, mtm.has_local, mtm.send_filled, mtm.local_databases_in, mtm.is_on_temporary,
    mtm.follow_drawn, mtm.send_missing(oid), mtm.named_settings(text), mtm.is_temporary(oid, oid, text, boolean);
DO $$
BEGIN
    IF to_regtype('mtm.ddl_state') IS NOT NULL THEN
        ALTER TYPE mtm.ddl_state DROP ATTRIBUTE IF EXISTS rewritten, DROP ATTRIBUTE IF EXISTS restarts, DROP ATTRIBUTE IF EXISTS shown, ADD ATTRIBUTE shown jsonb;
    END IF;
END $$;
DROP FUNCTION IF EXISTS mtm.used_sequences, mtm.append_setting, mtm.in_class, mtm.owner_of, mtm.copied_sequence, mtm.name_pattern, mtm.names_value, mtm.sequence_wish, mtm.sequence_plan,
    mtm.sequence_restart, mtm.as_replica, mtm.has_cycles, mtm.close_bounds, mtm.say_set_back, mtm.may_look_at, mtm.drawn_sequences, mtm.next_in_class,
    mtm.has_monotonic, mtm.wanted_watches, mtm.catch_up, mtm.block_place, mtm.make_block, mtm.block_altered, mtm.has_blocks, mtm.setval_block,
    mtm.block_owners, mtm.set_truncates, mtm.set_state, mtm.note_own, mtm.note_tag, mtm.close_ddl, mtm.on_ddl_begin, mtm.on_ddl_end, mtm.filled_tables;
DROP FUNCTION IF EXISTS mtm.watch_ddl_start, mtm.watch_ddl_end, mtm.on_index_build(text), mtm.run_as, mtm.first_ddl, mtm.restore_search_path CASCADE;
-- Those of versions before 7, in which mtm.check_commit had no result.
DROP FUNCTION IF EXISTS mtm.check_commit, mtm.begin_replay(), mtm.catalog_rows_written, mtm.watched_rows, mtm.explained, mtm.row_traces,
    mtm.new_traces, mtm.explain_traces, mtm.note_bypass, mtm.refuse_unwatched_ddl, mtm.set_watch_depth, mtm.refuse_bypass, mtm.explain_reassignments;
