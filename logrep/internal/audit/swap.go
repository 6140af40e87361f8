package audit

import (
	"context"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep/internal/postgres"
)

// pg_repack exchanges the files of a table or index with those of its copy, by a function in C that fires no event trigger. Like CLUSTER, that
// concerns one node alone, but only if both have the same content. The audit cannot read them, so it accepts no other exchange of files, and this
// one only while all that pg_repack relies on holds (sql/schema/repack.sql).

// swapsSQL finds the swaps of transaction $1. $2 to $5 are the TIDs of the rows that it has replaced in pg_class, pg_depend, pg_type and
// pg_shdepend. A result row is a catalog and the TID of a row that a swap may replace, or without a TID a row that it may insert. If the catalog is
// empty, the second column says why a swap is unsafe.
const swapsSQL = locksSQL + `, old AS MATERIALIZED (SELECT ctid AS tid, * FROM pg_class WHERE ctid = ANY ($2::tid[])),
swaps AS MATERIALIZED (
	SELECT x.oid AS rel, y.oid AS copy, x.relkind, x.relowner <> y.relowner AS gives, coalesce(xi.indrelid, x.oid) AS locks
	FROM old x JOIN old y ON y.relname = (CASE x.relkind WHEN 'r' THEN 'table_' WHEN 'i' THEN 'index_' END || x.oid)::name AND y.relkind = x.relkind
		LEFT JOIN pg_index xi ON xi.indexrelid = x.oid LEFT JOIN pg_index yi ON yi.indexrelid = y.oid
	WHERE CASE x.relkind WHEN 'r' THEN y.relnamespace = to_regnamespace('repack') ELSE xi.indrelid = yi.indrelid AND yi.indisvalid END
), both_sides AS (SELECT c.oid, c.reltoastrelid FROM swaps, pg_class c WHERE c.oid IN (rel, copy))
SELECT '', cause FROM swaps, LATERAL (SELECT CASE
	WHEN NOT EXISTS (SELECT FROM pg_roles r WHERE rolsuper AND (r.rolname IN (SELECT owner FROM pg_prepared_xacts WHERE transaction = $1::xid)
		OR r.oid IN (SELECT usesysid FROM pg_stat_activity WHERE backend_xid = $1::xid))) THEN 'Only a superuser may do that.'
	WHEN NOT EXISTS (SELECT FROM held WHERE relation = locks AND mode = 'AccessExclusiveLock') THEN 'The transaction has not locked the table.'
	WHEN relkind = 'i' THEN NULL
	WHEN NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = rel AND tgname = 'repack_trigger' AND tgenabled = 'A')
		THEN 'The copy may lack changes, because the trigger of pg_repack was disabled or changed.'
	WHEN EXISTS (SELECT FROM mtm.local_tables WHERE relid::oid IN (rel, to_regclass('repack.log_' || rel)::oid)) THEN 'The table or its log is a local table.'
	WHEN EXISTS (SELECT FROM pg_index WHERE indrelid = rel AND indisready AND NOT indisvalid)
		THEN 'The table has an index that is invalid, or is being built or dropped concurrently.' END) x (cause) WHERE cause IS NOT NULL
UNION ALL SELECT 'pg_class', tid::text FROM old WHERE EXISTS (SELECT FROM both_sides b WHERE old.oid IN (b.oid, b.reltoastrelid)
	OR (SELECT indrelid FROM pg_index WHERE indexrelid = old.oid) IN (b.oid, b.reltoastrelid))
UNION ALL SELECT 'pg_depend', unnest(ARRAY[ctid::text, '']) FROM pg_depend WHERE ctid = ANY ($3::tid[])
	AND classid = 'pg_class'::regclass AND objid IN (SELECT reltoastrelid FROM both_sides)
UNION ALL SELECT 'pg_type', ctid::text FROM pg_type WHERE ctid = ANY ($4::tid[])
	AND oid IN (SELECT unnest(ARRAY[t.oid, t.typarray]) FROM swaps JOIN pg_class c ON c.oid = copy JOIN pg_type t ON t.oid = c.reltype)
UNION ALL SELECT 'pg_shdepend', ctid::text FROM pg_shdepend WHERE ctid = ANY ($5::tid[]) AND classid = 'pg_class'::regclass AND objid IN (SELECT copy FROM swaps)
UNION ALL SELECT 'pg_shdepend', '' FROM swaps WHERE gives`

// swapRows counts the catalog rows that a transaction's swaps account for, by their committed versions. New rows have an empty TID. Beside the rows
// of pg_class, a swap moves the dependencies of the TOAST tables, and gives the copy to the table's owner.
type swapRows map[place]int

// maySwap reports whether w is a write that every swap makes.
func (w *write) maySwap() bool { return w.catalog == pgClass && w.updates() && w.row.origin != "" }

// take reports whether a swap accounts for w. Each new row that a swap may insert accounts for one write.
func (s swapRows) take(w *write) bool {
	at := place{string(w.catalog), w.row.origin}
	if s[at] == 0 {
		return false
	}
	if at.tid == "" {
		s[at]--
	}
	return true
}

// readSwaps finds the swaps among the writes of transaction xid. An *mtm.Error means that one of them is unsafe.
func readSwaps(ctx context.Context, conn *pgconn.PgConn, xid uint32, writes []*write) (swapRows, error) {
	rows, err := postgres.Query(ctx, conn, swapsSQL, strconv.FormatUint(uint64(xid), 10),
		replaced(writes, pgClass), replaced(writes, pgDepend), replaced(writes, pgType), replaced(writes, pgShdepend))
	if err != nil {
		return nil, fmt.Errorf("find the files that transaction %d has swapped: %w", xid, err)
	}
	found := swapRows{}
	for _, r := range rows {
		if len(r[0]) == 0 {
			e := refuse("pg_repack cannot swap the files of this table or index", "Run pg_repack again, as a superuser, with all its connections to one node.")
			e.Detail = string(r[1])
			return nil, e
		}
		found[place{string(r[0]), string(r[1])}]++
	}
	return found, nil
}
