-- Fails if a file's tablespace takes no write, or if the file is a permanent relation's and is damaged. It reads one page, and plans no
-- query of a user's table: that would evaluate the expressions of its indexes.
DO $$
DECLARE
    file CONSTANT text := ':file';
    block CONSTANT bigint := nullif(':block', '');
    size CONSTANT int := current_setting('block_size');
    per_segment CONSTANT bigint := pg_size_bytes(current_setting('segment_size')) / size;
    space CONSTANT oid := coalesce(substring(file, '^pg_tblspc/(\d+)')::oid, (SELECT oid FROM pg_tablespace WHERE spcname = 'pg_default'));
    path CONSTANT text := substring(file, '^.*/\d+');
    rel CONSTANT regclass := pg_filenode_relation(space, substring(path, '\d+$')::oid);
    heap regclass;
    page bytea;
    flags int;
    bounds int[]; -- pd_lower, pd_upper, pd_special
BEGIN
    EXECUTE (SELECT concat(min(format('CREATE TEMP TABLE written USING heap TABLESPACE %I AS SELECT generate_series(1, 2000)', spcname))) FROM pg_tablespace WHERE oid = space);
    SELECT coalesce(indrelid, c.oid) INTO heap FROM pg_class c LEFT JOIN pg_index ON indexrelid = c.oid
    WHERE c.oid = rel AND relpersistence = 'p' AND indisvalid IS NOT FALSE AND pg_relation_filepath(c.oid) = path;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    BEGIN
        PERFORM pg_relation_size(rel); -- waits for DDL
        page := pg_read_binary_file(split_part(file, '.', 1) || coalesce('.' || nullif(block / per_segment, 0), ''), coalesce(block % per_segment, 0) * size, size);
        IF length(page) < size AND (block IS NOT NULL OR heap <> rel) THEN
            RAISE EXCEPTION 'file "%" is too short', file USING ERRCODE = 'data_corrupted';
        ELSIF length(page) = size AND btrim(page, '\x00') <> '' THEN
            SELECT words[1], words[2:] INTO flags, bounds
            FROM (SELECT ARRAY(SELECT get_byte(page, at) + 256 * get_byte(page, at + 1) FROM generate_series(10, 16, 2) at)) header (words);
            IF flags > 7 OR bounds[2] = 0 OR bounds[1] > bounds[2] OR bounds[2] > bounds[3] OR bounds[3] > size OR bounds[3] % 8 <> 0
                OR block IS NOT NULL AND pg_stat_get_db_checksum_last_failure((SELECT oid FROM pg_database WHERE datname = current_database())) > now() - interval '10 s' THEN
                RAISE EXCEPTION 'file "%" has an invalid page', file USING ERRCODE = 'data_corrupted';
            END IF;
        END IF;
        BEGIN
            PERFORM currtid2(rel::text, '(0,1)') FROM pg_class WHERE oid = rel AND relkind IN ('r', 'm', 't'); -- opens the file for writing
        EXCEPTION WHEN invalid_parameter_value OR undefined_table OR invalid_schema_name OR feature_not_supported OR wrong_object_type THEN
            NULL; -- it is empty, or its name has changed
        END;
    EXCEPTION WHEN OTHERS THEN
        PERFORM pg_relation_size(rel);
        IF pg_relation_filepath(rel) = path THEN -- else DDL has removed the file
            RAISE;
        END IF;
    END;
END $$
