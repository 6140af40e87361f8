-- Routines of version 6 that are gone, or have other columns.

DROP FUNCTION IF EXISTS mtm.is_running, mtm.find_row_locks, mtm.locked_by_foreign_key, mtm.row_key, mtm.readable_source, mtm.row_footprint,
    mtm.sees_all_rows, mtm.changes_suffice, mtm.replicated_tables, mtm.row_footprints, mtm.send_row_locks;
