package rowkeys

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

// table is a replicated table in which the transaction may have locked rows.
type table struct {
	mtm.TableName
	OID              uint32
	Tablespace, Node uint32
	// Altered is true if the other nodes must lock the whole table, instead of the rows that the replicated transaction has locked. They look the
	// rows up by their keys in text form, after applying the transaction, whose DDL may have renamed or rewritten the table, or changed how a key's
	// text is parsed.
	Altered bool
	// Keys lists the columns of each unique index, the preferred index first. A row is identified by the first key in which it has no NULL.
	Keys [][]string
	// Role is the role that can scan the table at once (mtm.scanning_role), or nil if the table needs the precautions of mtm.read_as.
	Role *uint32
}

// row holds the key values of one locked row as text, for the columns of all unique indexes of its table, in the order of table.Keys. nil is NULL.
type row []*string

const (
	// tablesSQL returns the name and unique keys of each replicated table among the data files (tablespaces $1, filenodes $2) in which a transaction
	// has locked rows. $3 has the relations that it has locked ACCESS EXCLUSIVE, which are included if a file is unknown, since it may have rewritten
	// them. $4 and $5 have the filenodes and TIDs of the catalog rows that it has updated, and $6 is true if it has replicated DDL.
	//
	// "altered" means that other nodes must lock the whole table, since a key's text may not find its row there. DDL can change the meaning of that
	// text unless its type is built in and is not like regclass. A key that contains a domain's value may fail to parse while any domain has a NOT
	// VALID check.
	tablesSQL = `WITH f (rel, tablespace, node) AS (SELECT pg_filenode_relation(s, n)::oid, s, n FROM unnest($1::oid[], $2::oid[]) u (s, n))
		SELECT pg_current_wal_flush_lsn(), json_agg(json_build_object('schema', n.nspname, 'name', c.relname, 'oid', c.oid::int8,
			'tablespace', a.tablespace::int8, 'node', a.node::int8, 'role', :role,
			'altered', c.oid = ANY ($3::oid[]) OR $6 AND ((pg_relation_filenode('pg_namespace'), n.ctid) IN (SELECT * FROM unnest($4::oid[], $5::tid[]))
				OR EXISTS (SELECT FROM pg_index x JOIN pg_attribute ON attrelid = x.indrelid AND attnum = ANY (x.indkey) JOIN pg_type t ON t.oid = atttypid
					WHERE x.indrelid = c.oid AND x.indisunique AND (t.oid >= 10000 OR t.typname ~ '^_?(reg|aclitem)')))
				OR EXISTS (SELECT FROM pg_constraint WHERE conrelid = 0 AND NOT convalidated) AND EXISTS (
					SELECT FROM pg_index x JOIN pg_attribute ON attrelid = x.indrelid AND attnum = ANY (x.indkey) JOIN pg_type t ON t.oid = atttypid
					WHERE x.indrelid = c.oid AND x.indisunique AND t.oid >= 10000 AND t.typcategory IN ('A', 'C', 'R')),
			'keys', (SELECT json_agg(k.names ORDER BY x.indisreplident DESC, x.indisprimary DESC, x.indimmediate DESC, x.indexrelid)
				FROM pg_index x, LATERAL (SELECT array_agg(attname ORDER BY array_position(x.indkey::int2[], attnum)) FROM pg_attribute
					WHERE attrelid = c.oid AND attnum = ANY ((x.indkey::int2[])[0:x.indnkeyatts - 1])) k (names)
				WHERE x.indrelid = c.oid AND x.indisunique AND x.indisvalid AND x.indpred IS NULL AND x.indexprs IS NULL)))
		FROM (TABLE f UNION ALL SELECT e, 0, 0 FROM unnest($3::oid[]) e WHERE EXISTS (SELECT FROM f WHERE rel IS NULL)) a,
			LATERAL (SELECT * FROM pg_class WHERE oid = a.rel OFFSET 0) c, LATERAL (SELECT ctid, nspname FROM pg_namespace WHERE oid = c.relnamespace OFFSET 0) n
		WHERE c.relkind = 'r' AND pg_relation_is_publishable(c.oid) AND n.nspname <> 'mtm'`
	notLocalSQL = " AND NOT EXISTS (SELECT FROM mtm.local_tables WHERE relid = c.oid)"
	// schemaSQL says what schema mtm has. It may be missing, or not upgraded yet.
	schemaSQL = "SELECT to_regclass('mtm.local_tables') IS NOT NULL, (to_regproc('mtm.scanning_role'), to_regproc('mtm.pin_name')) IS NOT NULL"
	// readSQL and scanSQL run the query $2 on table $1, which the query calls t. It has one row, with the column answer. scanSQL has role $3 run it.
	readSQL = "SELECT * FROM mtm.read_as(" + impatiently + ", $2)"
	scanSQL = `SELECT to_json(mtm.run_all($3::oid, '{}', concat('WITH t AS NOT MATERIALIZED (SELECT ctid, * FROM ONLY ', $1::oid::regclass, ') ', $2::text))) ->> 'answer'
		FROM mtm.pin_name(` + impatiently + `)`
	// impatiently is $1, for a statement that waits for no table lock. The committing transaction has locked the table already, so a read can be
	// blocked only by a stronger request that is queued behind that transaction, which in turn waits for the read. mtm.run_all resets the setting.
	impatiently   = "CASE WHEN set_config('lock_timeout', '1ms', true) IS NOT NULL THEN $1::oid END"
	keepRunnerSQL = "SELECT mtm.make_runner(r) FROM mtm.controlling_role($1::oid) r WHERE r <> 0 AND NOT mtm.has_runner(r)"

	tablesStatement = "tables"
	readStatement   = "read"
	scanStatement   = "scan"
)

var errTooManyWrites = &mtm.Error{
	Code: "54000", Msg: "cannot replicate the transaction: it has changed too many definitions", Hint: "Split it into several transactions.",
}

// connect opens the session, unless it is open.
func (f *Finder) connect(ctx context.Context) error {
	if f.conn != nil && !f.conn.IsClosed() {
		return nil
	}
	conn, err := f.cfg.Connect(ctx, pgpool.CaptureKeys, map[string]string{
		"statement_timeout": postgres.Milliseconds(queryLimit), "synchronous_commit": "off",
		"plan_cache_mode": "force_generic_plan", "enable_seqscan": "off", "max_parallel_workers_per_gather": "0", "constraint_exclusion": "off",
	})
	if err != nil {
		return err
	}
	f.conn, f.runners = conn, map[uint32]bool{}
	has, err := postgres.Query(ctx, conn, schemaSQL)
	if err != nil {
		return err
	}
	statements, role := map[string]string{readStatement: readSQL}, "NULL::int8"
	if string(has[0][1]) == "t" {
		statements[scanStatement], role = scanSQL, "mtm.scanning_role(c.oid)::int8"
	}
	if statements[tablesStatement] = strings.Replace(tablesSQL, ":role", role, 1); string(has[0][0]) == "t" {
		statements[tablesStatement] += notLocalSQL
	}
	for name, text := range statements {
		if _, err := conn.Prepare(ctx, name, text, nil); err != nil {
			return err
		}
	}
	return wal.Prepare(ctx, conn)
}

// begin takes a snapshot, and returns the names and unique keys of the tables in files, for a transaction with those alterations. flushed is a WAL
// position after all updates that the snapshot sees. Reading the WAL that far shows which version of a locked row is visible, if another
// transaction has updated it.
func (f *Finder) begin(ctx context.Context, files []wal.File, own alterations) (tables []table, flushed mtm.LSN, err error) {
	ctx, cancel := context.WithTimeout(ctx, beginLimit)
	defer cancel()
	if err := f.connect(ctx); err != nil {
		return nil, 0, err
	}
	spaces, nodes := fileArrays(files)
	var batch pgconn.Batch
	batch.ExecParams("BEGIN ISOLATION LEVEL REPEATABLE READ", nil, nil, nil, nil)
	batch.ExecPrepared(tablesStatement, [][]byte{
		spaces, nodes, array(own.exclusive), array(own.catalogs), array(own.places), strconv.AppendBool(nil, own.ddl),
	}, nil, nil)
	results, err := f.conn.ExecBatch(ctx, &batch).ReadAll()
	if err != nil {
		return nil, 0, err
	}
	answer := results[1].Rows[0]
	if answer[1] != nil {
		if err := anybytes.Unmarshal(answer[1], &tables); err != nil {
			return nil, 0, err
		}
	}
	flushed, err = postgres.ParseLSN(answer[0])
	return tables, flushed, err
}

// array formats a list of OIDs or TIDs as a PostgreSQL array literal.
func array[T uint32 | wal.TID](list []T) []byte {
	b := []byte{'{'}
	for i, element := range list {
		if i > 0 {
			b = append(b, ',')
		}
		b = fmt.Appendf(b, `"%v"`, element)
	}
	return append(b, '}')
}

// inSnapshot reports whether the transaction in which the keys of locked rows are read is still usable, because none of its queries has failed.
func (f *Finder) inSnapshot() bool { return !f.conn.IsClosed() && f.conn.TxStatus() == 'T' }

// read returns the keys of the rows that the snapshot sees at the TIDs of locks, by TID. The query runs with the rights of the table's owner.
func (f *Finder) read(ctx context.Context, t table, locks []wal.RowLock) (map[string]row, error) {
	var query strings.Builder
	query.WriteString("SELECT pg_catalog.json_agg(ARRAY[pg_catalog.concat(t.ctid)")
	columns := slices.Concat(t.Keys...)
	for _, name := range columns { // concat calls the type's output function; a cast or to_json could call a user's function
		fmt.Fprintf(&query, ", CASE WHEN pg_catalog.num_nulls(t.%s) OPERATOR(pg_catalog.=) 0 THEN pg_catalog.concat(t.%[1]s) END", postgres.QuoteIdent(name))
	}
	places := make([]wal.TID, len(locks))
	for i, lock := range locks {
		places[i] = lock.TID
	}
	fmt.Fprintf(&query, "])::pg_catalog.text AS answer FROM t WHERE t.ctid OPERATOR(pg_catalog.=) ANY ('%s'::pg_catalog.tid[])", array(places))

	limited, cancel := context.WithTimeout(ctx, 2*queryLimit)
	defer cancel()
	pid := f.conn.PID()
	statement, params := readStatement, [][]byte{strconv.AppendUint(nil, uint64(t.OID), 10), []byte(query.String())}
	if t.Role != nil {
		statement, params = scanStatement, append(params, strconv.AppendUint(nil, uint64(*t.Role), 10))
	}
	result := f.conn.ExecPrepared(limited, statement, params, nil, nil).Read()
	if pgconn.Timeout(result.Err) {
		return nil, errors.Join(result.Err, f.cfg.Terminate(ctx, pid))
	}
	if result.Err != nil {
		return nil, result.Err
	}
	var rows []row
	if answer := result.Rows[0][0]; answer != nil {
		if err := anybytes.Unmarshal(answer, &rows); err != nil {
			return nil, fmt.Errorf("keys of locked rows: %w", err)
		}
	}
	found := make(map[string]row, len(rows))
	for _, values := range rows {
		if len(values) != 1+len(columns) || values[0] == nil {
			return nil, fmt.Errorf("the key of a locked row has %d values instead of %d", len(values)-1, len(columns))
		}
		found[*values[0]] = values[1:]
	}
	if _, used := f.runners[t.OID]; !used {
		f.runners[t.OID] = false
	}
	return found, nil
}

// end rolls back the transaction in which the keys of locked rows were read. To drop superuser rights, a read uses a SECURITY DEFINER procedure of
// the table's owner, and creates it if it is missing. The rollback undoes that, so end then creates the procedure permanently.
func (f *Finder) end(ctx context.Context) error {
	if f.conn.IsClosed() {
		f.Close()
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, beginLimit)
	defer cancel()
	if err := postgres.Run(ctx, f.conn, "ROLLBACK"); err != nil {
		return err
	}
	for id, kept := range f.runners {
		if kept {
			continue
		}
		f.runners[id] = true
		if _, err := postgres.Query(ctx, f.conn, keepRunnerSQL, strconv.FormatUint(uint64(id), 10)); err != nil {
			f.cfg.Log.Debug("could not keep a runner for reading locked rows", logkey.Err, err)
		}
	}
	return nil
}
