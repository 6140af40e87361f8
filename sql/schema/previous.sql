-- What exists only so that release 0.7.0 can work beside this one. The next release deletes this file, and drops its routines in a migration.

-- Makes a peer of that release refuse the transaction. It would ignore the part 'gathered' of the report, and lose its rows of an unlogged table.
CREATE OR REPLACE FUNCTION mtm.refuse_beside_previous() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM mtm.say_ddl('DO $do$ BEGIN IF to_regproc(''mtm.finish_unlogged'') IS NULL THEN RAISE EXCEPTION ''an unlogged table cannot become logged until '
        'all nodes are upgraded'' USING ERRCODE = ''0A000'', HINT = ''Finish the upgrade first.''; END IF; END $do$');
END $$;
