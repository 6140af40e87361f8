-- Values of enums, of regclass and of its relatives travel as the names that they had when they were written, and their writers lock nothing.
-- So each node logs which names DDL takes away, and its capture refuses a concurrent transaction that may have one (logrep/capture/names.go).
-- A message is the OID of a type whose values are now spelled otherwise, with the word row unless a label may have changed. Or it is
-- 0, the words of an object's former name, / and those of its schema, unless that may have been cut short; 0 alone: of any.
-- It is 1 instead if DDL can name the object without locking it. Or it is an OID with the word gone: of a dropped type or operator, or
-- of a relation that has lost a column's name.
-- Being STABLE, it reads the catalogs as they were when the command began. Each of these has the name in its second column, and any schema in its third.
CREATE OR REPLACE FUNCTION mtm.retire_names() RETURNS event_trigger
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET work_mem = 64 AS $$
DECLARE
    named CONSTANT regclass[] := '{pg_class,pg_type,pg_proc,pg_operator,pg_collation,pg_namespace,pg_ts_config,pg_ts_dict,pg_constraint,pg_extension}';
    words CONSTANT text := CASE WHEN tg_event = 'sql_drop' OR (mtm.state()).words = 'light' THEN '' ELSE mtm.command_words(tg_tag) END;
    c record;
    former record;
BEGIN
    IF tg_event = 'sql_drop' THEN
        PERFORM mtm.say('mtm.name', message) FROM (SELECT DISTINCT concat(((original OR normal OR object_identity LIKE '%[]') AND classid NOT IN ('pg_class'::regclass, 'pg_operator'::regclass))::int,
                mtm.words(coalesce(object_name, address_names[2])), '/', CASE WHEN octet_length(schema_name) < 60 THEN mtm.words(schema_name) END) FROM pg_event_trigger_dropped_objects()
            WHERE classid = ANY (named[:8]) AND objsubid = 0 AND NOT is_temporary AND coalesce(schema_name, '') NOT IN ('mtm', 'pg_toast')) d (message);
        PERFORM mtm.say('mtm.name', reltype || ' row') FROM pg_class WHERE oid = ANY (ARRAY(SELECT objid FROM pg_event_trigger_dropped_objects() WHERE objsubid > 0 AND NOT is_temporary));
        PERFORM mtm.say('mtm.name', objid || ' gone') FROM pg_event_trigger_dropped_objects()
            WHERE (object_type IN ('type', 'operator') OR objsubid > 0) AND NOT is_temporary AND schema_name <> 'mtm';
    ELSIF tg_tag <> 'CREATE VIEW' AND words LIKE ANY ('{"% rename %","% set %schema %","% attribute %"}') IS NOT FALSE THEN
        PERFORM mtm.say('mtm.name', rel || ' gone') FROM pg_event_trigger_ddl_commands(), mtm.altered_with(objid, tg_tag) rel
        WHERE objsubid > 0 AND schema_name NOT IN ('mtm', 'pg_temp');
        FOR c IN SELECT * FROM pg_event_trigger_ddl_commands() WHERE classid = ANY (named) AND objsubid = 0 AND coalesce(schema_name, '') NOT IN ('mtm', 'pg_temp') LOOP
            EXECUTE format('SELECT name, nspname FROM (SELECT id, name, home FROM %s o (id, name, home)) o LEFT JOIN pg_namespace n ON n.oid = home AND $2 WHERE id = $1',
                c.classid::regclass) INTO former USING c.objid, c.schema_name IS NOT NULL;
            CONTINUE WHEN former.nspname = c.schema_name AND (tg_tag = 'ALTER OPERATOR' OR tg_tag = 'ALTER TABLE' AND c.object_identity = quote_ident(former.nspname) || '.' || quote_ident(former.name));
            PERFORM mtm.say('mtm.name', concat((c.object_type NOT IN ('index', 'sequence', 'table constraint', 'domain constraint'))::int,
                    CASE WHEN tg_tag <> 'ALTER EXTENSION' THEN mtm.words(name) END, '/', CASE WHEN octet_length(former.nspname) < 60 THEN mtm.words(former.nspname) END))
                FROM (WITH RECURSIVE moved (class, id) AS (SELECT c.classid, c.objid -- its types are renamed with it, and all parts move
                    UNION SELECT classid, objid FROM moved JOIN pg_depend ON (refclassid, refobjid) = (class, id) WHERE deptype = 'i' AND classid = 'pg_type'::regclass OR deptype IN ('a', 'i') AND former.nspname <> c.schema_name)
                    SELECT former.name UNION SELECT relname FROM moved JOIN pg_class o ON (o.tableoid, oid) = (class, id) UNION SELECT typname FROM moved JOIN pg_type o ON (o.tableoid, oid) = (class, id)) n (name);
            PERFORM mtm.say('mtm.name', coalesce((SELECT reltype FROM pg_class WHERE (tableoid, oid) = (c.classid, c.objid)), c.objid)
                || CASE WHEN words NOT LIKE '% value %' OR NOT EXISTS (SELECT FROM pg_enum WHERE enumtypid = c.objid) THEN ' row' ELSE '' END) WHERE tg_tag = 'ALTER TYPE';
        END LOOP;
    END IF;
    IF tg_tag IN ('ALTER TABLE', 'ALTER FOREIGN TABLE', 'ALTER TYPE', 'CREATE VIEW') AND words LIKE ANY ('{"% add %","% replace %"}') IS NOT FALSE THEN
        PERFORM mtm.say('mtm.name', reltype || ' row') FROM pg_class WHERE relpersistence <> 't' AND relkind NOT IN ('i', 'I', 'S')
            AND oid = ANY (ARRAY(SELECT rel FROM pg_event_trigger_ddl_commands(), mtm.altered_with(objid, tg_tag) rel WHERE schema_name <> 'mtm'))
            AND has_column_privilege(oid, (relnatts + 1)::int2, 'SELECT') IS NOT NULL; -- it has a further column now
        PERFORM mtm.say('mtm.name', '0' || mtm.words(relname) || '/') FROM pg_class i -- ADD CONSTRAINT ... USING INDEX renames the index
        WHERE oid = ANY (ARRAY(SELECT indexrelid FROM pg_index WHERE indisunique AND indrelid = ANY (ARRAY(SELECT objid FROM pg_event_trigger_ddl_commands() WHERE schema_name NOT IN ('mtm', 'pg_temp')))))
            AND relname <> (pg_identify_object_as_address(i.tableoid, i.oid, 0)).object_names[2];
    END IF;
END $$;
