-- What sessions that apply the rows of other nodes call. logrep/internal/executor/apply_suspend.go says when, and why it is safe.

-- Has this session, and no other, read the definition of a table again. It leaves no lock behind.
CREATE OR REPLACE FUNCTION mtm.reload_table(rel oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE pg_attribute SET attnum = attnum WHERE attrelid = rel AND attnum = -1;
    RAISE EXCEPTION USING ERRCODE = 'MTM00';
EXCEPTION WHEN SQLSTATE 'MTM00' THEN
    NULL;
END $$;

-- Sets one field of a catalog, and returns the statement that puts it back. NULL is a check that every row passes.
CREATE OR REPLACE FUNCTION mtm.set_enforcement(kind text, id oid, value text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    passes CONSTANT text := '{CONST :consttype 16 :consttypmod -1 :constcollid 0 :constlen 1 :constbyval true :constisnull true :location -1 :constvalue <>}';
    was text;
BEGIN
    CASE kind
    WHEN 'trigger' THEN
        SELECT tgenabled INTO was FROM pg_trigger WHERE oid = id FOR UPDATE;
        UPDATE pg_trigger SET tgenabled = value::"char" WHERE oid = id;
    WHEN 'events' THEN
        SELECT tgtype INTO was FROM pg_trigger WHERE oid = id FOR UPDATE;
        UPDATE pg_trigger SET tgtype = value::int2 WHERE oid = id;
    WHEN 'generated' THEN
        SELECT adbin INTO was FROM pg_attrdef WHERE oid = id FOR UPDATE;
        UPDATE pg_attrdef SET adbin = mtm.node_tree(textout(value)) WHERE oid = id;
    WHEN 'rule' THEN
        SELECT ev_enabled INTO was FROM pg_rewrite WHERE oid = id FOR UPDATE;
        UPDATE pg_rewrite SET ev_enabled = value::"char" WHERE oid = id;
    WHEN 'check' THEN
        SELECT conbin INTO was FROM pg_constraint WHERE oid = id FOR UPDATE;
        UPDATE pg_constraint SET conbin = mtm.node_tree(textout(coalesce(value, passes))) WHERE oid = id;
    WHEN 'not null' THEN
        SELECT typnotnull INTO was FROM pg_type WHERE oid = id FOR UPDATE;
        UPDATE pg_type SET typnotnull = value::boolean WHERE oid = id;
    WHEN 'column not null' THEN -- of a constraint's column
        SELECT attnotnull INTO was FROM pg_attribute JOIN pg_constraint k ON (attrelid, attnum) = (conrelid, conkey[1]) WHERE k.oid = id;
        UPDATE pg_attribute SET attnotnull = value::boolean FROM pg_constraint k WHERE k.oid = id AND (attrelid, attnum) = (conrelid, conkey[1]);
    WHEN 'partition' THEN
        SELECT relispartition INTO was FROM pg_class WHERE oid = id FOR UPDATE;
        UPDATE pg_class SET relispartition = value::boolean WHERE oid = id;
    END CASE;
    RETURN format('SELECT mtm.set_enforcement(%L, %L, %L)', kind, id, was);
END $$;

-- Each mtm.disable_... changes the catalog in this transaction, and returns the statements that undo it.

-- The ALWAYS and REPLICA triggers and rules of a table, and its CHECK constraints if so asked. mtm's own triggers are internal.
-- Each stored generated column gets the default of mtm.derive_model, with its own type, number and ELSE. A BEFORE UPDATE trigger has all of them computed.
CREATE OR REPLACE FUNCTION mtm.disable_table_code(rel regclass, checks boolean) RETURNS SETOF text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY SELECT mtm.set_enforcement('trigger', oid, 'D') FROM pg_trigger WHERE tgrelid = rel AND tgenabled IN ('A', 'R') AND NOT tgisinternal;
    RETURN QUERY SELECT mtm.set_enforcement('rule', oid, 'D') FROM pg_rewrite WHERE ev_class = rel AND ev_enabled IN ('A', 'R');
    RETURN QUERY SELECT mtm.set_enforcement('check', oid, NULL) FROM pg_constraint WHERE checks AND conrelid = rel AND contype = 'c';
    IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = rel AND tgname = '!mtm_made') THEN
        RETURN QUERY SELECT CASE WHEN tgqual IS NULL THEN mtm.set_enforcement('events', oid, '31') ELSE mtm.set_enforcement('trigger', oid, 'D') END
            FROM pg_trigger WHERE tgrelid = rel AND tgfoid = 'mtm.tell_settings'::regproc;
        RETURN QUERY SELECT mtm.set_enforcement('generated', f.oid, format(replace(replace(regexp_replace(m.adbin::text, ':defresult [^}]*}', ':defresult %1$s'), 'type 600 ', 'type %2$s '),
                ' 48 48 48 48 ]', ' %3$s ]'), f.adbin, atttypid, (SELECT string_agg(ascii(c)::text, ' ') FROM string_to_table(lpad(attnum::text, 4, '0'), NULL) c)))
            FROM pg_attrdef m, pg_attrdef f JOIN pg_attribute ON (attrelid, attnum) = (f.adrelid, f.adnum) WHERE m.adrelid = 'mtm.derive_model'::regclass AND attrelid = rel AND attgenerated = 's';
    END IF;
    PERFORM mtm.reload_table(rel);
    RETURN NEXT format('SELECT mtm.reload_table(%L)', rel::oid);
END $$;

-- The same triggers of all tables that TRUNCATE ... CASCADE of rels empties.
CREATE OR REPLACE FUNCTION mtm.disable_truncate_triggers(rels regclass[]) RETURNS SETOF text
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH RECURSIVE emptied (rel) AS (
        SELECT unnest(rels)::oid
        UNION SELECT c.conrelid FROM emptied e JOIN pg_constraint c ON c.confrelid = e.rel AND c.contype = 'f'
    )
    SELECT mtm.disable_table_code(rel, false) FROM emptied
    WHERE EXISTS (SELECT FROM pg_trigger WHERE tgrelid = rel AND tgtype & 32 <> 0 AND tgenabled IN ('A', 'R') AND NOT tgisinternal)
$$;

-- The constraints of all domains in the columns of a table, at any depth. An outer join gets a NULL past a domain's NOT NULL.
CREATE OR REPLACE FUNCTION mtm.disable_domain_checks(rel regclass) RETURNS SETOF text
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH RECURSIVE used (typ) AS (
        SELECT reltype FROM pg_class WHERE oid = rel
        UNION SELECT part FROM used JOIN pg_type t ON t.oid = typ, LATERAL (
            VALUES (t.typbasetype), (t.typelem)
            UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0
            UNION ALL SELECT rngsubtype FROM pg_range WHERE t.oid IN (rngtypid, rngmultitypid)) p (part)
    )
    SELECT mtm.set_enforcement('check', oid, NULL)
    FROM (SELECT oid FROM pg_constraint WHERE contypid IN (SELECT typ FROM used WHERE typ <> 0) AND contype = 'c' ORDER BY oid) c
    UNION ALL SELECT mtm.set_enforcement('not null', oid, 'false')
    FROM (SELECT oid FROM pg_type WHERE oid IN (SELECT typ FROM used) AND typnotnull ORDER BY oid) d
$$;

-- True while mtm.suspend plans its probe. It is declared IMMUTABLE so that the plan keeps the value.
CREATE OR REPLACE FUNCTION mtm.suspending() RETURNS boolean
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN current_setting('mtm.suspending', true) IS NOT DISTINCT FROM 'on';
END $$;

-- A prepared statement that is true for as long as its first plan is valid, which ends when the session reads the table's definition again.
-- It opens the table, but no read of it is planned: that would evaluate the expressions of its indexes.
CREATE OR REPLACE FUNCTION mtm.suspension_probe(rel regclass, checks boolean, OUT probe text, OUT definition text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    probe := format('mtm_suspended_%s_%s', rel::oid, checks);
    definition := format('PREPARE %I AS WITH unplanned AS (SELECT FROM ONLY %s) SELECT mtm.suspending()', probe, rel);
END $$;

-- The text is compared because a client's code may have run in this session, and have prepared something else under that name.
CREATE OR REPLACE FUNCTION mtm.is_suspended(rel regclass, checks boolean) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    p CONSTANT record := mtm.suspension_probe(rel, checks);
    holds boolean := false;
BEGIN
    IF EXISTS (SELECT FROM pg_prepared_statements WHERE name = p.probe AND statement = p.definition) THEN
        EXECUTE format('EXECUTE %I', p.probe) INTO holds;
    END IF;
    RETURN holds;
END $$;

CREATE OR REPLACE FUNCTION mtm.require_suspended(rel regclass, checks boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT mtm.is_suspended(rel, checks) THEN
        RAISE EXCEPTION 'the definition of table % was reloaded while its rows were applied', rel USING ERRCODE = 'MTM01';
    END IF;
END $$;

-- Has this session cache a table as mtm.disable_table_code leaves it, and rolls the change of the catalog back.
CREATE OR REPLACE FUNCTION mtm.suspend(rel regclass, checks boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    p CONSTANT record := mtm.suspension_probe(rel, checks);
BEGIN
    EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', rel);
    IF mtm.is_suspended(rel, checks) THEN
        RETURN;
    END IF;
    IF EXISTS (SELECT FROM pg_prepared_statements WHERE name = p.probe) THEN
        EXECUTE format('DEALLOCATE %I', p.probe);
    END IF;
    BEGIN
        -- Workers take turns by polling, for about a second at most: a lock wait between two would be settled as a conflict.
        FOR n IN 1..500 LOOP
            EXIT WHEN pg_try_advisory_xact_lock('pg_trigger'::regclass::oid::int4, rel::oid::int4);
            PERFORM pg_sleep(0.001);
        END LOOP;
        PERFORM mtm.disable_table_code(rel, checks);
        PERFORM set_config('mtm.suspending', 'on', true);
        EXECUTE p.definition;
        EXECUTE format('EXECUTE %I', p.probe);
        RAISE EXCEPTION USING ERRCODE = 'MTM00';
    EXCEPTION WHEN SQLSTATE 'MTM00' THEN
        NULL;
    END;
END $$;
