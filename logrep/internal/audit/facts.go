package audit

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep/internal/postgres"
)

// facts is what another session can see of an open or prepared transaction: its locks, and the catalog rows that it has replaced.
type facts struct {
	writing map[catalog]bool // the catalogs on which the transaction holds RowExclusiveLock
	// direct has the catalogs on one of whose indexes the transaction holds RowExclusiveLock. That lock shows that the transaction ran UPDATE or
	// DELETE directly on the catalog, because DDL does not keep it.
	direct map[catalog]bool
	old    map[place]oldRow

	createsTemporary bool // the transaction has locked a temporary schema to create an object, so its inserts into pg_class may stay unreplicated
	discards         bool // the transaction has locked a temporary schema to empty it, so its deletes of catalog rows may stay unreplicated
	analyzesNew      bool // the transaction holds ANALYZE's lock on a relation that it created, so updating its pg_class row needs no replication
	// counted is true if PostgreSQL's cumulative statistics count an ANALYZE of a relation that the transaction has created. An update of its
	// pg_class row is then taken for ANALYZE's, even if pg_statistic was not written, and not for a direct UPDATE, which would abort the transaction.
	counted            bool
	restoresStatistics bool // the server has functions that restore statistics, such as pg_restore_relation_stats
}

type oldRow struct {
	local bool // the row describes an object that only this node has
	// analyzed is true for a row of pg_class if the transaction holds ShareUpdateExclusiveLock on that table or, for an index, on the indexed table.
	// ANALYZE takes that lock, so an update of the row is taken for one of statistics, which needs no replication.
	analyzed bool
}

// locksSQL is a WITH clause that selects the locks of transaction $1. The locks of a prepared transaction have no pid.
const locksSQL = `WITH locks AS MATERIALIZED (SELECT * FROM pg_locks WHERE granted), held AS MATERIALIZED (
	SELECT l.* FROM locks x JOIN locks l ON l.virtualtransaction = x.virtualtransaction AND l.pid IS NOT DISTINCT FROM x.pid
	WHERE x.transactionid = $1::xid AND x.mode = 'ExclusiveLock'
), analyzed AS (SELECT relation FROM held WHERE mode = 'ShareUpdateExclusiveLock' AND locktype = 'relation') `

// factsSQL gathers evidence that tells direct DML on catalogs from harmless commands such as ANALYZE. It reads the locks of transaction $1, and the
// catalog rows that it has replaced, whose TIDs are $2 to $6. Each result row has a label (see readFacts), a catalog and a TID. A locked schema that
// is invisible counts as temporary: creating any other schema outside replicated DDL is refused anyway, for its write to pg_namespace.
// mtm.replicated_databases may omit the current database, since this session is not the gateway's.
const factsSQL = locksSQL + `, unreplicated AS (SELECT ctid AS tid, oid FROM pg_database WHERE datname <> current_database() AND oid NOT IN (SELECT mtm.replicated_databases()))
SELECT CASE WHEN i.indrelid IS NULL THEN 'writing' ELSE 'direct' END, c.relname::text, ''
FROM held l LEFT JOIN pg_index i ON i.indexrelid = l.relation JOIN pg_class c ON c.oid = coalesce(i.indrelid, l.relation)
WHERE l.mode = 'RowExclusiveLock' AND c.relnamespace = 'pg_catalog'::regnamespace
UNION ALL SELECT CASE l.mode WHEN 'AccessExclusiveLock' THEN 'discards' ELSE 'creates' END, '', ''
FROM held l LEFT JOIN pg_namespace n ON n.oid = l.objid
WHERE l.classid = 'pg_namespace'::regclass AND coalesce(starts_with(n.nspname, 'pg_temp_'), l.mode = 'AccessShareLock')
UNION ALL SELECT 'analyzes new', (pg_stat_get_analyze_count(a.relation) > 0)::text, '' FROM analyzed a WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = a.relation)
UNION ALL SELECT CASE relpersistence WHEN 't' THEN 'local' ELSE 'analyzed' END, 'pg_class', ctid::text FROM pg_class c WHERE ctid = ANY ($2::tid[])
	AND (relpersistence = 't' OR coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = c.oid), oid) IN (TABLE analyzed))
UNION ALL SELECT 'local', 'pg_database', tid::text FROM unreplicated WHERE tid = ANY ($3::tid[])
UNION ALL SELECT 'local', 'pg_db_role_setting', ctid::text FROM pg_db_role_setting WHERE ctid = ANY ($4::tid[]) AND setrole = 0
	AND setdatabase IN (SELECT oid FROM unreplicated)
UNION ALL SELECT 'local', 'pg_index', ctid::text FROM pg_index WHERE ctid = ANY ($6::tid[]) AND (SELECT relpersistence FROM pg_class WHERE oid = indrelid) = 't'
UNION ALL SELECT 'local', 'pg_shdepend', ctid::text FROM pg_shdepend WHERE ctid = ANY ($5::tid[])
	AND (classid = 'pg_subscription'::regclass OR starts_with((pg_identify_object(classid, objid, 0)).schema, 'pg_temp_'))`

// restoreStatisticsSince is the first version with pg_restore_relation_stats.
const restoreStatisticsSince = 18

// replaced lists, as an array, the TIDs of the committed rows of c that writes have updated or deleted.
func replaced(writes []*write, c catalog) string {
	var tids []string
	for _, w := range writes {
		if w.catalog == c && w.row.origin != "" {
			tids = append(tids, strconv.Quote(w.row.origin))
		}
	}
	return "{" + strings.Join(tids, ",") + "}"
}

func readFacts(ctx context.Context, conn *pgconn.PgConn, xid uint32, writes []*write) (facts, error) {
	f := facts{
		writing: map[catalog]bool{}, direct: map[catalog]bool{}, old: map[place]oldRow{},
		restoresStatistics: postgres.ServerVersion(conn) >= restoreStatisticsSince,
	}
	rows, err := postgres.Query(ctx, conn, factsSQL, strconv.FormatUint(uint64(xid), 10),
		replaced(writes, pgClass), replaced(writes, pgDatabase), replaced(writes, pgRoleSetting), replaced(writes, pgShdepend), replaced(writes, pgIndex))
	if err != nil {
		return f, fmt.Errorf("read the locks of transaction %d: %w", xid, err)
	}
	for _, r := range rows {
		switch kind := string(r[0]); kind {
		case "writing":
			f.writing[catalog(r[1])] = true
		case "direct":
			f.direct[catalog(r[1])] = true
		case "creates":
			f.createsTemporary = true
		case "discards":
			f.discards = true
		case "analyzes new":
			f.analyzesNew, f.counted = true, f.counted || string(r[1]) == "true"
		default:
			f.old[place{string(r[1]), string(r[2])}] = oldRow{local: kind == "local", analyzed: kind == "analyzed"}
		}
	}
	return f, nil
}
