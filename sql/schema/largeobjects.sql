-- Large objects are rows of catalogs, which logical decoding does not see. Before the commit, the gateway has the transaction emit the rows
-- that it leaves (logrep/internal/largeobj), and the other nodes write the same rows.

-- mtm.check_commit, for a transaction that may have written a large object, or the comment or label of one.
CREATE OR REPLACE FUNCTION mtm.large_object_writer() RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF mtm.rows_written('pg_largeobject') + mtm.rows_written('pg_largeobject_metadata') + mtm.rows_written('pg_description') + mtm.rows_written('pg_seclabel') = 0 THEN
        RETURN NULL;
    END IF;
    LOCK TABLE pg_largeobject, pg_largeobject_metadata, pg_description, pg_seclabel IN ACCESS SHARE MODE; -- so that no row moves from now on
    RETURN mtm.prepare_audit();
END $$;

-- Whether the statement that ends with a command of that tag is about large objects. The other nodes do not replay it: they may not
-- have the object yet.
CREATE OR REPLACE FUNCTION mtm.is_about_large_objects(tag text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF tag <> ALL ('{ALTER LARGE OBJECT,COMMENT,GRANT,REVOKE,SECURITY LABEL}') OR (mtm.state()).announcer IS NULL OR (mtm.state()).depth > 1 THEN
        RETURN false;
    END IF;
    RETURN (SELECT bool_and(upper(object_type) = 'LARGE OBJECT') IS TRUE FROM pg_event_trigger_ddl_commands());
END $$;

-- A cast would make of '{}' an array without dimensions, which PostgreSQL refuses as privileges.
CREATE OR REPLACE FUNCTION mtm.parse_acl(acl text) RETURNS aclitem[] LANGUAGE sql STABLE
RETURN CASE acl WHEN '{}' THEN acldefault('c', 10) ELSE acl::aclitem[] END;

-- The roles that an object names. PostgreSQL records no dependency on those below 12000.
CREATE OR REPLACE FUNCTION mtm.large_object_roles(owner oid, acl aclitem[]) RETURNS SETOF oid LANGUAGE sql IMMUTABLE
BEGIN ATOMIC
    SELECT owner UNION SELECT unnest(ARRAY[grantor, grantee]) FROM aclexplode(acl);
END;

-- Keeps the roles of objects from being renamed until the transaction ends: they travel by name, and recovery must find them.
CREATE OR REPLACE FUNCTION mtm.lock_large_object_roles(objects oid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF objects IS NULL THEN
        RETURN;
    ELSIF current_setting('transaction_read_only')::boolean THEN -- it has become so after its writes, and can lock no row
        LOCK TABLE pg_authid IN SHARE MODE;
        RETURN;
    END IF;
    PERFORM FROM pg_authid WHERE oid >= 16384 AND oid = ANY (ARRAY(
        SELECT mtm.large_object_roles(lomowner, lomacl) FROM pg_largeobject_metadata WHERE oid = ANY (objects))) FOR KEY SHARE;
END $$;

-- Emits one part, whose fields are those of largeobj.part. Anybody may call this: capture heeds the messages only if the token is the gateway's.
CREATE OR REPLACE FUNCTION mtm.send_large_objects(part jsonb, token text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    created CONSTANT tid[] := ARRAY(SELECT jsonb_array_elements_text(part -> 'created'));
    objects CONSTANT tid[] := created || ARRAY(SELECT jsonb_array_elements_text(part -> 'changed')::tid);
    said jsonb := part -> 'say';
BEGIN
    IF said ? 'writes' THEN -- the first part
        -- PostgreSQL's own functions have given up this lock. A direct change has not, and leaves the object's dependencies as they were.
        IF mtm.rows_written('pg_largeobject_metadata') > 0 AND EXISTS (SELECT FROM pg_locks
            WHERE pid = pg_backend_pid() AND relation = 'pg_largeobject_metadata'::regclass AND mode = 'RowExclusiveLock')
        THEN
            RAISE EXCEPTION 'a direct change of system catalog pg_largeobject_metadata cannot be replicated' USING ERRCODE = 'feature_not_supported',
                HINT = 'Use lo_unlink, ALTER LARGE OBJECT or GRANT.';
        END IF;
        LOCK TABLE pg_default_acl, pg_largeobject, pg_largeobject_metadata IN ROW EXCLUSIVE MODE; -- as DDL does (mtm.nested_ddl), and for a repair
    END IF;
    IF objects <> '{}' THEN
        PERFORM mtm.lock_large_object_roles(array_agg(oid)) FROM pg_largeobject_metadata WHERE ctid = ANY (objects) AND mtm.is_own(xmin);
        said := coalesce(said, '{}') || jsonb_build_object('objects', (
            SELECT jsonb_agg(jsonb_build_object('oid', oid::int8, 'new', ctid = ANY (created), 'owner', pg_get_userbyid(lomowner), 'acl', lomacl::text))
            FROM pg_largeobject_metadata WHERE ctid = ANY (objects) AND mtm.is_own(xmin)));
    END IF;
    IF part ?| '{comments,labels}' THEN
        said := coalesce(said, '{}') || jsonb_build_object('notes', (
            SELECT coalesce(jsonb_agg(jsonb_build_object('oid', objoid::int8, 'provider', provider, 'note', note)), '[]') FROM (
                SELECT objoid, classoid, xmin, NULL, description FROM pg_description WHERE ctid = ANY (ARRAY(SELECT jsonb_array_elements_text(part -> 'comments')::tid))
                UNION ALL SELECT objoid, classoid, xmin, provider, label FROM pg_seclabel WHERE ctid = ANY (ARRAY(SELECT jsonb_array_elements_text(part -> 'labels')::tid))
            ) n (objoid, classoid, writer, provider, note) WHERE classoid = 'pg_largeobject'::regclass AND mtm.is_own(writer)));
    END IF;
    IF said IS NOT NULL THEN
        PERFORM pg_logical_emit_message(true, 'mtm.objects', convert_to(token || ' ' || said, mtm.text_encoding()));
    END IF;
    PERFORM mtm.send_pages(part -> 'blocks', convert_to(token || ' ', 'UTF8')) WHERE part ? 'blocks';
END $$;

-- Emits the pages that the transaction has written in those blocks. Each time that the walsender streams a message, it goes through all of the
-- transaction's writes to catalogs. So messages have 8 MiB.
CREATE OR REPLACE FUNCTION mtm.send_pages(blocks jsonb, head bytea) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    top CONSTANT xid := pg_current_xact_id_if_assigned()::xid;
    pieces bytea[] := '{}';
    piece bytea;
    size int := 0;
    step record;
BEGIN
    FOR step IN SELECT format('(%s,0)', b)::tid AS first, format('(%s,65535)', least(b + 15, r.last))::tid AS last, lead(b) OVER () IS NULL AS ends
        FROM jsonb_to_recordset(blocks) r (first int8, last int8), generate_series(r.first, r.last, 16) b
    LOOP
        piece := (SELECT string_agg(oidsend(loid) || int4send(pageno) || int4send(length(data)) || data, '') FROM pg_largeobject
            WHERE ctid >= step.first AND ctid <= step.last AND (xmin = top OR age(xmin) <= 0 AND mtm.is_own(xmin)));
        pieces := array_append(pieces, piece);
        size := size + coalesce(length(piece), 0);
        IF size >= 8 << 20 OR step.ends AND size > 0 THEN
            PERFORM pg_logical_emit_message(true, 'mtm.pages', string_agg(p, '')) FROM unnest(head || pieces) p;
            pieces := '{}';
            size := 0;
        END IF;
    END LOOP;
END $$;

-- Fails a change that has not found its rows, as the apply of any row does.
CREATE OR REPLACE FUNCTION mtm.require_large_rows(seen bigint, wanted bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF seen <> wanted THEN
        RAISE EXCEPTION 'a large object, or a part of one, was not found' USING ERRCODE = 'serialization_failure';
    END IF;
END $$;

-- Records on which roles these objects depend, and nothing for those that are gone.
CREATE OR REPLACE FUNCTION mtm.set_large_object_dependencies(objects oid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    db CONSTANT oid := (SELECT oid FROM pg_database WHERE datname = current_database());
BEGIN
    PERFORM mtm.lock_large_object_roles(objects);
    DELETE FROM pg_shdepend WHERE dbid = db AND classid = 'pg_largeobject'::regclass AND objid = ANY (objects);
    INSERT INTO pg_shdepend SELECT db, 'pg_largeobject'::regclass, m.oid, 0, 'pg_authid'::regclass, role, CASE role WHEN m.lomowner THEN 'o' ELSE 'a' END
    FROM pg_largeobject_metadata m, mtm.large_object_roles(m.lomowner, m.lomacl) role WHERE m.oid = ANY (objects) AND role >= 12000;
END $$;

-- PostgreSQL gives a new object the next OID that is free. So a node that comes to another node's objects skips them all, and from then on both
-- want the same OIDs. When that is near, this node uses up a number of OIDs that no other node does.
CREATE OR REPLACE FUNCTION mtm.avoid_oids(theirs oid[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    own CONSTANT int8 := pg_nextoid('pg_largeobject_metadata', 'oid', 'pg_largeobject_metadata_oid_index');
BEGIN
    IF EXISTS (SELECT FROM unnest(theirs) o WHERE abs(o::int8 - own) < 256) THEN
        PERFORM count(pg_nextoid('pg_largeobject_metadata', 'oid', 'pg_largeobject_metadata_oid_index')) FROM generate_series(1, 8192 * (SELECT id FROM mtm.node));
    END IF;
END $$;

-- Adds objects, or changes those that are not new. Their dependencies follow.
CREATE OR REPLACE FUNCTION mtm.put_large_objects(objects jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    o record;
BEGIN
    FOR o IN SELECT x.oid, x.new, quote_ident(x.owner)::regrole AS owner, mtm.parse_acl(x.acl) AS acl FROM jsonb_to_recordset(objects) x (oid oid, new boolean, owner text, acl text) LOOP
        IF o.new THEN
            INSERT INTO pg_largeobject_metadata VALUES (o.oid, o.owner, o.acl);
        ELSE
            UPDATE pg_largeobject_metadata SET lomowner = o.owner, lomacl = o.acl WHERE oid = o.oid;
            PERFORM mtm.require_large_rows(FOUND::int, 1);
        END IF;
    END LOOP;
    PERFORM mtm.set_large_object_dependencies(array_agg(oid)) FROM jsonb_to_recordset(objects) x (oid oid);
END $$;

-- Adds comments and security labels. The lock conflicts with a removal of the object.
CREATE OR REPLACE FUNCTION mtm.put_large_object_notes(notes jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    n record;
BEGIN
    FOR n IN SELECT * FROM jsonb_to_recordset(notes) x (oid oid, provider text, note text) LOOP
        PERFORM FROM pg_largeobject_metadata WHERE oid = n.oid FOR KEY SHARE;
        PERFORM mtm.require_large_rows(FOUND::int, 1);
        INSERT INTO pg_description SELECT n.oid, 'pg_largeobject'::regclass, 0, n.note WHERE n.provider IS NULL;
        INSERT INTO pg_seclabel SELECT n.oid, 'pg_largeobject'::regclass, 0, n.provider, n.note WHERE n.provider IS NOT NULL;
    END LOOP;
END $$;

-- Deletes what a payload.Removed lists.
CREATE OR REPLACE FUNCTION mtm.remove_large_rows(removed jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    objects CONSTANT oid[] := ARRAY(SELECT jsonb_array_elements_text(removed -> 'objects'));
    r record;
    n bigint;
BEGIN
    FOR r IN SELECT * FROM jsonb_to_recordset(removed -> 'pages') x (oid oid, first int, last int) LOOP
        DELETE FROM pg_largeobject WHERE loid = r.oid AND pageno BETWEEN r.first AND r.last;
        GET DIAGNOSTICS n = ROW_COUNT;
        PERFORM mtm.require_large_rows(n, r.last - r.first + 1);
    END LOOP;
    FOR r IN SELECT * FROM jsonb_to_recordset(removed -> 'notes') x (oid oid, provider text) LOOP
        IF r.provider IS NULL THEN
            DELETE FROM pg_description WHERE objoid = r.oid AND classoid = 'pg_largeobject'::regclass;
        ELSE
            DELETE FROM pg_seclabel WHERE objoid = r.oid AND classoid = 'pg_largeobject'::regclass AND provider = r.provider;
        END IF;
        PERFORM mtm.require_large_rows(FOUND::int, 1);
    END LOOP;
    IF objects <> '{}' THEN
        DELETE FROM pg_largeobject_metadata WHERE oid = ANY (objects);
        GET DIAGNOSTICS n = ROW_COUNT;
        PERFORM mtm.require_large_rows(n, cardinality(objects)), mtm.set_large_object_dependencies(objects);
    END IF;
END $$;

-- Applies a frame of payload.KindObjects.
CREATE OR REPLACE FUNCTION mtm.apply_large_objects(frame jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    LOCK TABLE pg_default_acl, pg_largeobject, pg_largeobject_metadata IN ROW EXCLUSIVE MODE;
    PERFORM mtm.remove_large_rows(frame -> 'removed') WHERE frame ? 'removed';
    PERFORM mtm.avoid_oids(array_agg(oid)) FROM jsonb_to_recordset(frame -> 'objects') x (oid oid, new boolean) WHERE new HAVING count(*) > 0;
    PERFORM mtm.put_large_objects(frame -> 'objects') WHERE frame ? 'objects';
    PERFORM mtm.put_large_object_notes(frame -> 'notes') WHERE frame ? 'notes';
END $$;

-- For a repair: removes the objects at the TIDs "old", and adds those of "new", which have rowdigest.ObjectColumns. It leaves their pages alone.
CREATE OR REPLACE FUNCTION mtm.mend_large_objects(change jsonb) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    gone CONSTANT oid[] := ARRAY(SELECT oid FROM pg_largeobject_metadata WHERE ctid = ANY (ARRAY(SELECT jsonb_array_elements_text(change -> 'old')::tid)));
BEGIN
    DELETE FROM pg_description WHERE objoid = ANY (gone) AND classoid = 'pg_largeobject'::regclass;
    DELETE FROM pg_seclabel WHERE objoid = ANY (gone) AND classoid = 'pg_largeobject'::regclass;
    PERFORM mtm.remove_large_rows(jsonb_build_object('objects', gone));
    PERFORM mtm.put_large_objects(jsonb_agg(o || '{"new": true}')) FROM jsonb_array_elements(change -> 'new') o;
    PERFORM mtm.put_large_object_notes(jsonb_agg(n || jsonb_build_object('oid', o -> 'oid')))
    FROM jsonb_array_elements(change -> 'new') o, jsonb_array_elements((o ->> 'notes')::jsonb) n;
END $$;
