package rowkeys

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
)

// Definitions caches facts of the catalog that no DDL can change while a transaction has written the table or locked a row of it. They are read only
// for the tables of an open transaction. So DDL that changes one commits later in the WAL than that transaction ends, and Forget hears of it before
// any transaction that has seen the change.
type Definitions struct {
	// tables has, for each file, the OIDs of its table and of those of which that is a partition.
	tables map[wal.File][]uint32
	files  map[uint32]wal.File     // the reverse, by the first OID
	keys   map[uint32][]foreignKey // by the OID of the referencing table
}

// NewDefinitions returns an empty cache. It is not safe for concurrent use.
func NewDefinitions() *Definitions {
	return &Definitions{tables: map[wal.File][]uint32{}, files: map[uint32]wal.File{}, keys: map[uint32][]foreignKey{}}
}

type foreignKey struct {
	parentKey
	Children []string // the referencing columns
	// Countable is true if each new row is checked, here and on the other nodes, and values with different texts refer to different rows.
	Countable bool
}

// definitionsSQL returns the tables of the files with tablespaces $1 and filenodes $2, and the foreign keys of the tables $3. It reads each catalog
// by index. The triggers show which constraints PostgreSQL checks.
const definitionsSQL = `SELECT json_build_object(
	'files', (SELECT json_agg(CASE WHEN r IS NOT NULL THEN r::oid::int8 || ARRAY(SELECT relid::oid::int8 FROM pg_partition_ancestors(r)) END ORDER BY i)
		FROM unnest($1::oid[], $2::oid[]) WITH ORDINALITY u (s, n, i), pg_filenode_relation(s, n) r),
	'keys', (SELECT json_agg((SELECT json_agg(json_build_object('parent', c.confrelid::int8, 'columns', c.confkey::text, 'children', k.names,
			'countable', k.plain AND t.tgenabled IN ('O', 'A') AND 10000 > ALL (c.conpfeqop) AND to_jsonb(c) ->> 'conperiod' IS DISTINCT FROM 'true'))
		FROM pg_trigger t, LATERAL (SELECT * FROM pg_constraint WHERE oid = t.tgconstraint OFFSET 0) c,
			LATERAL (SELECT array_agg(attname ORDER BY n) FILTER (WHERE child), bool_and(NOT (child AND attgenerated <> '')
					AND atttypid = ANY ('{int2,int4,int8,uuid,date,text,varchar}'::regtype[])
					AND (attcollation = 0 OR (SELECT collisdeterministic FROM pg_collation WHERE oid = attcollation)))
				FROM unnest(c.conkey, c.confkey) WITH ORDINALITY k (own, theirs, n), LATERAL (VALUES (true, c.conrelid, own), (false, c.confrelid, theirs)) v (child, rel, num),
					LATERAL (SELECT * FROM pg_attribute WHERE attrelid = rel AND attnum = num OFFSET 0) a) k (names, plain)
		WHERE t.tgrelid = r AND t.tgfoid = '"RI_FKey_check_ins"'::regproc) ORDER BY i) FROM unnest($3::oid[]) WITH ORDINALITY u (r, i)))`

// Forget drops the cached definitions that committed transactions may have changed. It must get all that the WAL reader finds.
func (d *Definitions) Forget(changes []mtm.CatalogChange) {
	for _, c := range changes {
		if c.OID == 0 { // all relations
			*d = *NewDefinitions()
		}
		delete(d.tables, d.files[c.OID])
		delete(d.files, c.OID)
		delete(d.keys, c.OID)
	}
}

// define caches the definitions of files and of tables that are not cached yet. known is false if a file has no table.
func (d *Definitions) define(ctx context.Context, conn *pgconn.PgConn, files []wal.File, tables []uint32) (known bool, err error) {
	files = slices.DeleteFunc(files, func(file wal.File) bool { return d.tables[file] != nil })
	tables = slices.DeleteFunc(tables, func(oid uint32) bool { _, cached := d.keys[oid]; return cached })
	if len(files)+len(tables) == 0 {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, beginLimit)
	defer cancel()
	spaces, nodes := fileArrays(files)
	answer, err := postgres.Query(ctx, conn, definitionsSQL, string(spaces), string(nodes), string(array(tables)))
	if err != nil {
		return false, fmt.Errorf("read the foreign keys of written tables: %w", err)
	}
	var found struct {
		Files [][]uint32
		Keys  [][]foreignKey
	}
	if err := anybytes.Unmarshal(answer[0][0], &found); err != nil {
		return false, err
	}
	for i, keys := range found.Keys {
		d.keys[tables[i]] = keys
	}
	for i, of := range found.Files {
		if of == nil {
			return false, nil
		}
		delete(d.tables, d.files[of[0]])
		d.tables[files[i]], d.files[of[0]] = of, files[i]
	}
	return true, nil
}

// fileArrays formats the tablespaces and the filenodes of files as array literals.
func fileArrays(files []wal.File) (spaces, nodes []byte) {
	var s, n []uint32
	for _, file := range files {
		s, n = append(s, file.Tablespace), append(n, file.Node)
	}
	return array(s), array(n)
}
