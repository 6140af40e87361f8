// Package seqcolumn has the one query that finds the columns which a sequence fills. It needs no schema mtm.
package seqcolumn

// Links is a subquery with a row for each link between a sequence and a column. The caller must restrict sequence_id to sequences, because
// indexes depend on columns too. With one sequence_id, it reads the catalogs by index. It has no percent sign, so it can stand in a format.
//
//	sequence_id, table_id, column_number, column_name
//	link   'identity'; 'owner', for OWNED BY; or 'default', if the column's default names the sequence. A serial column has the last two.
//	plain  the column gets the sequence's values unchanged: it is an identity, an owner without a default, or its default is only nextval()
const Links = `(SELECT objid AS sequence_id, attrelid AS table_id, attnum AS column_number, attname AS column_name,
			CASE deptype WHEN 'i' THEN 'identity' ELSE 'owner' END AS link, NOT atthasdef AS plain
		FROM pg_depend JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
		WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND deptype IN ('a', 'i')
	UNION ALL SELECT refobjid, attrelid, attnum, attname, 'default', pg_get_expr(adbin, adrelid) IN (
			SELECT unnest(ARRAY[call, '(' || call || ')::' || type])
			FROM concat('nextval(''', replace(refobjid::regclass::text, '''', ''''''), '''::regclass)') call,
				unnest(ARRAY['smallint', 'integer', 'numeric', format_type(atttypid, atttypmod)]) type)
		FROM pg_depend JOIN pg_attrdef f ON f.oid = objid JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
		WHERE classid = 'pg_attrdef'::regclass AND refclassid = 'pg_class'::regclass AND refobjid <> adrelid) links`
