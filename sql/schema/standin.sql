-- Users' event triggers for a concurrent CREATE INDEX or DROP INDEX (index.sql). Only the statement itself fires them with its rows, so the
-- origin runs it, without CONCURRENTLY, in the transaction that publishes the index. Between the triggers of its start and of its end, the
-- name that it looks up belongs to a stand-in: rows of the catalogs that no other session ever sees. It thus locks and builds nothing.
--
--   CREATE INDEX  The table has an empty stand-in. The new index then moves to the table, where no session uses it. When the triggers
--                 have seen it, it is hidden, and the built index takes its name.
--   DROP INDEX    The index is hidden, and PostgreSQL drops its stand-in, which is on a stand-in of the table.
--
-- The gateway announces such a statement with the clause stand_in:ID:TARGET: the ID and the target of mtm.publish_index.

DO $$
BEGIN
    IF to_regclass('mtm.nothing') IS NULL THEN
        CREATE TABLE mtm.nothing (); -- each stand-in of a table has this empty file
    END IF;
END $$;
REVOKE ALL ON mtm.nothing FROM public;

-- Copies a relation's row of pg_class, with these changes, and its columns, without their defaults and constraints.
CREATE OR REPLACE FUNCTION mtm.copy_relation(rel oid, changes jsonb, OUT copy oid) LANGUAGE plpgsql AS $$
BEGIN
    copy := pg_nextoid('pg_class', 'oid', 'pg_class_oid_index');
    INSERT INTO pg_class SELECT r.* FROM pg_class c, jsonb_populate_record(c, changes || jsonb_build_object('oid', copy, 'relispartition', false)) r
    WHERE c.oid = rel;
    INSERT INTO pg_attribute SELECT r.* FROM pg_attribute a, jsonb_populate_record(a, jsonb_build_object('attrelid', copy, 'attnotnull', false,
        'atthasdef', false, 'atthasmissing', false, 'attmissingval', NULL)) r
    WHERE a.attrelid = rel;
END $$;

-- It is a materialized view, so that no function of the index can write to it.
CREATE OR REPLACE FUNCTION mtm.stand_in_table(rel oid, name text) RETURNS oid LANGUAGE sql AS $$
    SELECT mtm.copy_relation(rel, jsonb_build_object('relname', name, 'relkind', 'm', 'relam', relam, 'relfilenode', relfilenode,
        'reltablespace', reltablespace, 'reltoastrelid', 0, 'reloptions', NULL, 'relchecks', 0, 'relhasindex', false, 'relhasrules', false,
        'relhastriggers', false, 'relhassubclass', false, 'relrowsecurity', false))
    FROM pg_class WHERE oid = 'mtm.nothing'::regclass
$$;

CREATE OR REPLACE FUNCTION mtm.remove_stand_in(rel oid) RETURNS void LANGUAGE sql AS $$
    DELETE FROM pg_attribute WHERE attrelid = rel;
    DELETE FROM pg_class WHERE oid = rel
$$;

-- All that an index's definition says, but its name.
CREATE OR REPLACE FUNCTION mtm.index_meaning(index oid) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT concat_ws(' ', relam, reltablespace, reloptions, indrelid, indisunique, indnullsnotdistinct, indnkeyatts, indkey, indcollation, indclass, indoption,
        ARRAY(SELECT attoptions::text FROM pg_attribute WHERE attrelid = index ORDER BY attnum),
        regexp_replace(concat(indexprs, ' WHERE ', indpred), ' :(location|list_start|list_end) -?[0-9]+', '', 'g'))
    FROM pg_class c JOIN pg_index ON indexrelid = c.oid WHERE c.oid = index
$$;

-- The gateway then runs the statement without CONCURRENTLY.
CREATE OR REPLACE FUNCTION mtm.refuse_stand_in() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION 'the statement does not mean the index that it did at first' USING ERRCODE = 'feature_not_supported';
END $$;

-- The entry "stand_in" of mtm.ddl_touched has the OID of the table's stand-in, and for CREATE the table's name.
CREATE OR REPLACE FUNCTION mtm.before_stand_in(tag text, id text, target oid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    place CONSTANT jsonb := mtm.concurrent_table(tag, target, '');
    rel CONSTANT oid := to_regclass(place ->> 'table');
    name CONSTANT text := (SELECT relname FROM pg_class WHERE oid = target);
    change CONSTANT jsonb := mtm.index_change(place, 'dropped', name, '_mtm_stale_' || id);
    stand_in oid;
BEGIN
    IF place IS NULL THEN
        PERFORM mtm.refuse_stand_in();
    ELSIF tag = 'CREATE INDEX' THEN
        PERFORM mtm.lock_for_index(rel);
        UPDATE pg_class SET relname = '_mtm_aside_' || id WHERE oid = rel;
        PERFORM mtm.note_entry('stand_in', jsonb_build_object('oid', mtm.stand_in_table(rel, name), 'name', name));
    ELSIF mtm.switch_index(change) THEN
        stand_in := mtm.stand_in_table(rel, '_mtm_aside_' || id);
        INSERT INTO pg_index SELECT r.* FROM mtm.copy_relation(target, jsonb_build_object('relname', name, 'relkind', 'I', 'relfilenode', 0)) copy,
            pg_index x, jsonb_populate_record(x, jsonb_build_object('indexrelid', copy, 'indrelid', stand_in)) r
        WHERE x.indexrelid = target;
        PERFORM mtm.note_entry('stand_in', jsonb_build_object('oid', stand_in)), mtm.note_entry('index', change);
    ELSE
        PERFORM mtm.refuse_stand_in();
    END IF;
END $$;

CREATE OR REPLACE FUNCTION mtm.after_stand_in(tag text, id text, target oid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    entry CONSTANT jsonb := mtm.entry('stand_in');
    stand_in CONSTANT oid := entry ->> 'oid';
    made CONSTANT oid := (SELECT indexrelid FROM pg_index WHERE indrelid = stand_in);
    name CONSTANT text := (SELECT relname FROM pg_class WHERE oid = made);
    built CONSTANT oid := (SELECT h.index FROM mtm.hidden_indexes() h WHERE h.rel = target AND h.id = after_stand_in.id);
BEGIN
    PERFORM mtm.remove_stand_in(stand_in);
    IF stand_in IS NULL OR (made IS NULL) <> (tag = 'DROP INDEX') THEN
        PERFORM mtm.refuse_stand_in();
    ELSIF tag = 'DROP INDEX' THEN
        RETURN;
    END IF;
    UPDATE pg_class SET relname = entry ->> 'name' WHERE oid = target;
    UPDATE pg_index SET indrelid = target, indisready = false, indislive = false WHERE indexrelid = made;
    UPDATE pg_depend SET refobjid = target WHERE refclassid = 'pg_class'::regclass AND refobjid = stand_in;
    IF mtm.index_meaning(made) IS DISTINCT FROM mtm.index_meaning(built) THEN -- a name in the text has changed during the build
        PERFORM mtm.refuse_stand_in();
    END IF;
    PERFORM mtm.note_entry('index', mtm.index_change(mtm.concurrent_table(tag, target, '')::jsonb, 'created', '_mtm_ready_' || id, name));
END $$;

-- The last trigger before the statement, and the first one behind it.
CREATE OR REPLACE FUNCTION mtm.on_stand_in() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
DECLARE
    state CONSTANT mtm.ddl_state := mtm.state();
    clause CONSTANT text[] := regexp_match(state.words, '^stand_in:([0-9a-f]{16}):([0-9]+)');
BEGIN
    IF clause IS NULL OR state.announcer IS DISTINCT FROM 'gateway' OR state.depth <> 1 THEN
        RETURN;
    END IF;
    PERFORM mtm.mark('enter');
    IF tg_event = 'ddl_command_start' THEN
        PERFORM mtm.before_stand_in(tg_tag, clause[1], clause[2]::oid);
    ELSE
        PERFORM mtm.after_stand_in(tg_tag, clause[1], clause[2]::oid);
    END IF;
    PERFORM mtm.mark('leave');
END $$;

-- For the gateway, after a CREATE INDEX: the built index takes the name of the one that the triggers have seen. false: they have run DDL, which
-- may have been about that one.
CREATE OR REPLACE FUNCTION mtm.replace_stand_in() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
DECLARE
    change CONSTANT jsonb := mtm.entry('index');
    made CONSTANT oid := (SELECT indexrelid FROM pg_index WHERE indexrelid = to_regclass(quote_ident(change ->> 'schema') || '.' || quote_ident(change ->> 'to'))
        AND NOT indislive AND indisvalid AND mtm.is_own(xmin));
BEGIN
    IF made IS NULL THEN
        RETURN false;
    END IF;
    PERFORM mtm.mark('enter command'), mtm.change_state('{"own": true}');
    UPDATE pg_class SET relname = '_mtm_stale_' || right(change ->> 'from', 16) WHERE oid = made;
    UPDATE pg_index SET indisvalid = false WHERE indexrelid = made;
    IF NOT mtm.switch_index(change) THEN
        PERFORM mtm.refuse_stand_in();
    END IF;
    PERFORM mtm.forget_state(), mtm.mark('sent leave');
    RETURN true;
END $$;
