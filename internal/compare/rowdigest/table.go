package rowdigest

// This file says which tables are compared, and by what. Its queries need only pg_catalog on the search_path.

// ComparedSQL is the condition that relation c in schema n is a user's, and that its rows should be the same on all nodes unless it is listed in
// mtm.local_tables.
const ComparedSQL = `c.relpersistence = 'p' AND n.nspname NOT IN ('information_schema', 'mtm') AND n.nspname NOT LIKE 'pg\_%'`

// KeySQL is a lateral query for the key of relation c. It has no row if there is none, and else these columns:
//
//   - columns: the numbers of the key's columns, in their order.
//   - identity: the key is the index of the replica identity, or else the primary key, and has no generated column. Such a key comes first,
//     because replication finds a row by it. A repair pairs rows by no other: nodes of all releases must choose the same.
//   - strict: the key is valid, and no row has a NULL in it. Without an identity, any such unique index of plain columns is the key.
const KeySQL = `SELECT columns, identity, strict FROM pg_index i, LATERAL (SELECT (i.indkey::int2[])[0:i.indnkeyatts - 1]) listed (columns), LATERAL (SELECT
		(i.indisreplident OR i.indisprimary)
			AND NOT EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey) AND a.attgenerated <> ''),
		i.indisunique AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL
			AND NOT EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = i.indrelid AND a.attnum = ANY (columns) AND (NOT a.attnotnull
				OR EXISTS (SELECT FROM pg_constraint WHERE conrelid = i.indrelid AND contype = 'n' AND conkey[1] = a.attnum AND NOT convalidated)))
	) kind (identity, strict)
	WHERE i.indrelid = c.oid AND (identity OR strict)
	ORDER BY identity DESC, i.indisreplident DESC, i.indisprimary DESC, i.indexrelid::regclass::text LIMIT 1`

// ByName is the expression by which a value of regclass or a like type is compared. It prints the OID of a dropped object as 0: that has no
// name any more, and had another number on each node.
func ByName(value string) string {
	return "pg_catalog.regexp_replace(pg_catalog.concat(" + value + "), '(?<![^{,])[0-9]+(?![^,}])', '0', 'g')"
}
