package catalog

import (
	"context"

	"mtm/sql/gateway/internal/graph"
)

const (
	// tablesSQL selects a tableRow for each table among the OIDs $1. It scans their columns, defaults, indexes and triggers, by index. A key has no
	// columns if it is an exclusion constraint, whose operators need not be equality, or if a row trigger runs before INSERT (the bits 7 of tgtype).
	tablesSQL = `SELECT c.oid, relpersistence <> 'p',
			(SELECT json_agg(ARRAY(SELECT (SELECT attname::text FROM pg_attribute WHERE (attrelid, attnum) = (c.oid, n))
					FROM unnest(indkey[0:indnkeyatts - 1]) n WHERE n > 0 AND NOT indisexclusion AND NOT triggered) ORDER BY indexrelid)
				FROM pg_index WHERE indrelid = c.oid AND (indisunique OR indisexclusion)),
			ARRAY(SELECT attname::text FROM ` + defaultsSQL + ` WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
				AND (` + onlyDrawsSQL + ` OR ` + randomSQL + `) ORDER BY attnum)
		FROM pg_class c, LATERAL (SELECT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgtype & 7 = 7 AND tgenabled <> 'D' OFFSET 0)) t (triggered)
		WHERE c.oid = ANY ($1) AND relkind IN ('r', 'p')`

	// defaultsSQL is a FROM list of pg_attribute and the parse tree of each column's default.
	defaultsSQL = `pg_attribute,
		LATERAL (SELECT (SELECT adbin::text COLLATE "C" FROM pg_attrdef WHERE (adrelid, adnum) = (attrelid, attnum) AND atthasdef) OFFSET 0) d (tree)`

	// onlyDrawsSQL says of a row of defaultsSQL that the default does nothing but draw from a sequence. 1574 is nextval, and 480 and 714 are the
	// casts from bigint.
	onlyDrawsSQL = `(attidentity <> '' OR tree ~ '^([{]FUNCEXPR :funcid (480|714) [^{]*)?[{]FUNCEXPR :funcid 1574 [^{]*[{]CONST [^{]*$')`

	// randomSQL says that the default is a new UUID, perhaps as text, by the C symbols of PostgreSQL, pgcrypto, uuid-ossp and pg_uuidv7. 669 fits a
	// varchar to its length. A regular expression that captures the function's OID would be much slower.
	randomSQL = `CASE WHEN tree ~ '^([{]FUNCEXPR :funcid 669 [^{]*)?([{](COERCEVIAIO|RELABELTYPE) :arg )*[{]FUNCEXPR [^{]*:args <>' THEN (
		SELECT prosrc ~ '^(gen_random_uuid|pg_random_uuid|uuidv7|uuid_generate_v(1|1mc|4|7))$' FROM pg_proc
		WHERE oid = split_part(split_part(tree, ':funcid ', -1), ' ', 1)::oid) END`
)

type tableRow struct {
	OID uint32
	graph.Table
}

func (r *reader) addTables(ctx context.Context, relations []uint32) error {
	if len(relations) == 0 {
		return nil
	}
	rows, err := collect[tableRow](ctx, r.conn, tablesSQL, relations)
	for _, row := range rows {
		r.objects[row.OID].Table = &row.Table
	}
	return err
}
