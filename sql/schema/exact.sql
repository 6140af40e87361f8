-- Values are replicated as text, and the output functions of a few types leave something out: the declaration or a first newline of xml,
-- how a tsquery is nested, and digits of PostGIS's boxes. Such a type is lossy, as is any that contains one. The exact text of a value is the
-- one from which a peer stores that very value (logrep/internal/textform). None of these functions runs a user's code.

CREATE OR REPLACE FUNCTION mtm.is_lossy(type oid) RETURNS boolean LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    t pg_type;
BEGIN
    IF type < 16384 THEN
        RETURN type = ANY ('{xml,xml[],tsquery,tsquery[]}'::regtype[]);
    END IF;
    SELECT * INTO t FROM pg_type WHERE oid = type;
    CASE
    WHEN t.typtype = 'd' THEN
        RETURN mtm.is_lossy(t.typbasetype);
    WHEN t.typtype = 'c' THEN
        RETURN mtm.has_lossy(t.typrelid);
    WHEN t.typtype IN ('r', 'm') THEN
        RETURN mtm.is_lossy((SELECT rngsubtype FROM pg_range WHERE rngtypid = type UNION ALL SELECT rngsubtype FROM pg_range WHERE rngmultitypid = type));
    WHEN t.typoutput = 'array_out'::regproc THEN
        RETURN mtm.is_lossy(t.typelem);
    ELSE
        RETURN t.typtype = 'b' AND t.typname IN ('box2d', 'box3d') AND (SELECT prosrc IN ('BOX2D_out', 'BOX3D_out') FROM pg_proc WHERE oid = t.typoutput) IS TRUE;
    END CASE;
END $$;

-- Whether a relation or a composite type has a lossy column.
CREATE OR REPLACE FUNCTION mtm.has_lossy(rel oid) RETURNS boolean LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_attribute WHERE attrelid = rel AND attnum > 0 AND NOT attisdropped AND mtm.is_lossy(atttypid));
END $$;

-- These relations, and all that have columns with values of their row types, at any depth.
CREATE OR REPLACE FUNCTION mtm.holders_of(rels oid[]) RETURNS oid[] LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN ARRAY(WITH RECURSIVE holder (class, id) AS (SELECT 'pg_class'::regclass::oid, unnest(rels)
        UNION SELECT classid, objid FROM holder, LATERAL (SELECT * FROM pg_depend WHERE refclassid = 'pg_type'::regclass
            AND refobjid = CASE class WHEN 'pg_type'::regclass THEN id ELSE (SELECT reltype FROM pg_class WHERE oid = id) END OFFSET 0) d
        WHERE classid IN ('pg_class'::regclass, 'pg_type'::regclass))
        SELECT id FROM holder WHERE class = 'pg_class'::regclass);
END $$;

-- A peer adds a newline to a text that begins with one, unless the mark is before it, which it removes.
CREATE OR REPLACE FUNCTION mtm.exact_xml(stored text) RETURNS text LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    mark CONSTANT text := '<?xml   version = ''1.0''   ?>';
BEGIN
    RETURN CASE WHEN starts_with(stored, E'\n\n') THEN substr(stored, 2) WHEN starts_with(stored, E'\n') OR starts_with(stored, mark) THEN mark || stored ELSE stored END;
END $$;

-- The binary form has each operator before its right operand, and that before the left one. The lexemes are taken from the printed text.
CREATE OR REPLACE FUNCTION mtm.exact_tsquery(q tsquery) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET client_encoding = 'SQL_ASCII' AS $$
DECLARE
    sent CONSTANT bytea := tsquerysend(q);
    lexemes CONSTANT text[] := ARRAY(SELECT m[1] FROM regexp_matches(concat(q), '(''(?:[^'']|'''')*''(?::[*A-D]+)?)', 'g') m);
    at int := 4;
    items text[] := '{}'; -- operators, and '' for lexemes
    item text;
    texts text[] := '{}'; -- a stack of operands
    tops text[] := '{}'; -- the outermost item of each
    n int := 0;
    used int := 0;
BEGIN
    WHILE at < length(sent) LOOP
        IF get_byte(sent, at) = 1 THEN -- weights, prefix, and a string of at most 2047 bytes
            item := '';
            at := at + 3 + position(decode('00', 'hex') IN substr(sent, at + 4, 2048));
        ELSIF get_byte(sent, at + 1) = 4 THEN
            item := concat('<', get_byte(sent, at + 2) * 256 + get_byte(sent, at + 3), '>');
            at := at + 4;
        ELSE
            item := substr('!&|', get_byte(sent, at + 1), 1);
            at := at + 2;
        END IF;
        items := array_append(items, item);
    END LOOP;
    FOR i IN REVERSE cardinality(items)..1 LOOP
        IF items[i] = '' THEN
            n := n + 1;
            used := used + 1;
            texts[n] := lexemes[used];
        ELSE
            item := CASE tops[n] WHEN '' THEN texts[n] ELSE '( ' || texts[n] || ' )' END;
            IF items[i] = '!' THEN
                texts[n] := '!' || item;
            ELSE
                n := n - 1;
                texts[n] := concat_ws(' ', CASE WHEN tops[n] IN ('', items[i]) THEN texts[n] ELSE '( ' || texts[n] || ' )' END, items[i], item);
            END IF;
        END IF;
        tops[n] := items[i];
    END LOOP;
    RETURN texts[1];
END $$;

-- A part of an array, a range or a composite value, as their input functions read it.
CREATE OR REPLACE FUNCTION mtm.quote_part(part text) RETURNS text LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN '"' || replace(replace(part COLLATE "C", E'\\', E'\\\\'), '"', E'\\"') || '"';
END $$;

-- The exact text of a value of a lossy type, or NULL if the printed one is exact.
CREATE OR REPLACE FUNCTION mtm.respelled(value anyelement) RETURNS text
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp SET extra_float_digits = 3 SET jit = off AS $$
DECLARE
    t pg_type;
    parts text[];
    differs boolean;
    exact text;
BEGIN
    t.typbasetype := pg_typeof(value);
    WHILE t.typbasetype <> 0 LOOP
        SELECT * INTO t FROM pg_type WHERE oid = t.typbasetype;
    END LOOP;
    CASE
    WHEN t.oid = 'xml'::regtype THEN
        RETURN nullif(mtm.exact_xml(value::xml::text), concat(value));
    WHEN t.oid = 'tsquery'::regtype THEN
        RETURN CASE WHEN numnode(value::tsquery) >= 5 THEN nullif(mtm.exact_tsquery(value::tsquery), concat(value)) END; -- it takes three lexemes
    WHEN t.typoutput = 'array_out'::regproc THEN
        SELECT array_agg(coalesce(mtm.quote_part(coalesce(other, mtm.text_of(e))), 'NULL')), count(other) > 0 INTO parts, differs
        FROM (SELECT e, mtm.respelled(e) FROM (SELECT unnest(value)) u (e) OFFSET 0) s (e, other);
        IF differs THEN -- an array of the same shape is the pattern
            SELECT format(array_fill('%s'::text, array_agg(array_length(value, d)), array_agg(array_lower(value, d)))::text, VARIADIC parts) INTO exact
            FROM generate_series(1, array_ndims(value)) d;
        END IF;
    WHEN t.typtype = 'c' THEN
        EXECUTE (SELECT format('SELECT CASE WHEN num_nonnulls(%s) > 0 THEN concat(''('', %s, '')'') END',
                string_agg(format('mtm.respelled(($1).%I)', attname), ', ') FILTER (WHERE lossy),
                string_agg(format('mtm.quote_part(mtm.%s(($1).%I) COLLATE "C")', CASE WHEN lossy THEN 'exact_text' ELSE 'text_of' END, attname), ', '','', ' ORDER BY attnum))
            FROM pg_attribute, mtm.is_lossy(atttypid) lossy WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped) INTO exact USING value;
    WHEN t.typtype = 'r' THEN
        IF num_nonnulls(mtm.respelled(lower(value)), mtm.respelled(upper(value))) > 0 THEN
            exact := concat(CASE WHEN lower_inc(value) THEN '[' ELSE '(' END, mtm.quote_part(mtm.exact_text(lower(value))), ',',
                mtm.quote_part(mtm.exact_text(upper(value))), CASE WHEN upper_inc(value) THEN ']' ELSE ')' END);
        END IF;
    WHEN t.typtype = 'm' THEN
        SELECT '{' || string_agg(coalesce(other, mtm.text_of(r)), ',') || '}' INTO exact
        FROM (SELECT r, mtm.respelled(r) FROM (SELECT unnest(value)) u (r) OFFSET 0) s (r, other) HAVING count(other) > 0;
    ELSE -- these functions take exactly a box3d, so no user's overload is a better match
        EXECUTE format(CASE t.typname WHEN 'box2d' THEN 'SELECT format(''BOX(%%s %%s,%%s %%s)'', %1$s.st_xmin(b), %1$s.st_ymin(b), %1$s.st_xmax(b), %1$s.st_ymax(b))'
            ELSE 'SELECT format(''BOX3D(%%s %%s %%s,%%s %%s %%s)'', %1$s.st_xmin(b), %1$s.st_ymin(b), %1$s.st_zmin(b), %1$s.st_xmax(b), %1$s.st_ymax(b), %1$s.st_zmax(b))' END
            || ' FROM (SELECT $1::%1$s.box3d) s (b)', t.typnamespace::regnamespace) INTO exact USING value;
        RETURN nullif(exact, concat(value));
    END CASE;
    RETURN exact;
END $$;

CREATE OR REPLACE FUNCTION mtm.exact_text(value anyelement) RETURNS text LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN coalesce(mtm.respelled(value), mtm.text_of(value));
END $$;

-- What a peer needs besides the printed text, or NULL: how many bytes at its end belong to the exact text, a blank, and what precedes them there.
CREATE OR REPLACE FUNCTION mtm.unprinted(value anyelement) RETURNS text LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    exact CONSTANT text COLLATE "C" := mtm.respelled(value);
    tail CONSTANT text COLLATE "C" := substr(exact, 101); -- behind a usual declaration
BEGIN
    IF tail <> '' AND right(mtm.text_of(value), length(tail)) = tail THEN
        RETURN octet_length(convert_to(tail, mtm.text_encoding())) || ' ' || left(exact, 100);
    END IF;
    RETURN '0 ' || exact;
END $$;

-- The elements of pg_attribute.attmissingval, whose type SQL cannot know. The second argument must have that type.
CREATE OR REPLACE FUNCTION mtm.missing_elements("any", anyelement) RETURNS SETOF anyelement LANGUAGE internal IMMUTABLE AS 'array_unnest';

-- The exact text of a lossy column's attmissingval.
CREATE OR REPLACE FUNCTION mtm.exact_missing(rel oid, col name, OUT exact text) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    EXECUTE format('SELECT ''{'' || mtm.quote_part(mtm.exact_text(e)) || ''}'' FROM (SELECT mtm.missing_elements(attmissingval, (NULL::%s).%I)
        FROM pg_attribute WHERE (attrelid, attname) = ($1, $2) AND attmissingval IS NOT NULL) m (e)', (SELECT reltype::regtype FROM pg_class WHERE oid = rel), col)
    INTO exact USING rel, col;
END $$;
