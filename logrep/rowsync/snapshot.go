package rowsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/compare/rowdigest"
	"mtm/internal/mtm"
	"mtm/internal/pg/blocking"
	"mtm/internal/pg/pgpool"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/pgoutput"
)

const (
	buckets   = 1 << 14 // buckets is the number of buckets into which a table's keys are hashed.
	fetchSize = 5000    // fetchSize is how many row summaries (Fingerprint) one FETCH reads while a table is compared.
)

// Fingerprint summarizes one row of a snapshot, so that nodes can compare rows without sending them.
type Fingerprint struct {
	Key, Row int64  // Key and Row are hashes of the key and of the whole row. They are equal in a table without a key.
	Size     int64  // Size is the length of the row's text, in bytes.
	CTID     string // CTID is the row's physical location.
	Xmin     string // Xmin distinguishes the row from a later one at the same CTID.
}

// Reader reads a table in one snapshot.
type Reader interface {
	// Digests returns a digest of the rows in each non-empty hash bucket.
	Digests(ctx context.Context) (map[int32]string, error)
	// Scan starts to list the hashes of each row in the given hash buckets, to find the rows that differ between nodes. Next returns them, ordered by
	// the hash of the key and then of the whole row.
	Scan(ctx context.Context, buckets []int32) error
	// Next returns the next fingerprints of the list that Scan started, or none at its end.
	Next(ctx context.Context) ([]Fingerprint, error)
	// Rows returns the rows at ctids as bodies of pgoutput's Insert messages, in the same order.
	Rows(ctx context.Context, ctids []string) ([][]byte, error)
}

// Snapshot is the Reader of a table in the local PostgreSQL. It keeps the table from being altered until Close.
type Snapshot struct {
	conn   *pgconn.PgConn
	name   string // name is the quoted name of the table.
	table  pgoutput.Relation
	values []string     // values has the SQL expression for each column, with the table aliased as t.
	naming map[int]bool // naming marks, by index, the regclass or similar columns and arrays, in which dropped objects' OIDs are not compared.
	lossy  []int        // lossy has the indexes of the columns whose values are sent as exact texts (sql/schema/exact.sql).
	keyed  bool

	salvage bool
	gaps    []places // gaps are the pages and rows that a salvaging snapshot cannot read, ascending.
}

var _ Reader = (*Snapshot)(nil)

// ErrMaterialized is the error for a materialized view, whose rows cannot be written.
var ErrMaterialized = errors.New("it is a materialized view: run REFRESH MATERIALIZED VIEW through a gateway")

// Open connects and locks a table against DDL, in order to read it. table is the name as written in SQL. The caller must call Take next.
func (n *Node) Open(ctx context.Context, table string) (*Snapshot, error) {
	conn, err := n.cfg.Connect(ctx, pgpool.Compare, map[string]string{
		"lock_timeout": postgres.Milliseconds(blocking.HoldLimit), "client_connection_check_interval": "1s",
		"enable_indexonlyscan": "off", // An index may have rows that its table has lost.
	})
	if err != nil {
		return nil, err
	}
	s := &Snapshot{conn: conn, naming: map[int]bool{}, salvage: n.salvage}
	if err := s.begin(ctx, table); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

const findSQL = `SELECT n.nspname, c.relname, c.relkind, ` + rowdigest.ComparedSQL + `
	AND NOT EXISTS (SELECT FROM mtm.local_tables l WHERE l.relid = c.oid)
	OR c.oid IN ('` + rowdigest.PagesTable + `'::regclass, '` + rowdigest.ObjectsTable + `'::regclass)
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = to_regclass($1)`

func (s *Snapshot) begin(ctx context.Context, table string) error {
	found, err := postgres.Query(ctx, s.conn, findSQL, table)
	switch {
	case err != nil:
		return err
	case len(found) == 0:
		return errors.New("the table does not exist")
	case string(found[0][2]) == "m":
		return ErrMaterialized
	case string(found[0][2]) != "r" || string(found[0][3]) != "t":
		return errors.New("it is not a table with replicated rows")
	}
	s.table.Schema, s.table.Name = string(found[0][0]), string(found[0][1])
	s.name = postgres.QuoteIdent(s.table.Schema, s.table.Name)
	// LOCK takes no snapshot, so the snapshot can be taken later (Take). The transaction is never committed, but is not read-only: mtm.read_as may
	// have to create a procedure and a view, in order to read the table as an ordinary role, usually its owner.
	return postgres.Run(ctx, s.conn, "BEGIN ISOLATION LEVEL REPEATABLE READ; LOCK TABLE ONLY "+s.name+" IN ACCESS SHARE MODE")
}

// columnsSQL lists the columns of table $1 that a repair compares: all except generated columns that do not depend on settings. It marks the key,
// if that is the table's identity.
var columnsSQL = `SELECT a.attname, a.atttypid, format_type(a.atttypid, a.atttypmod), coalesce(a.attnum = ANY (k.columns), false),
	(SELECT ` + executor.AliasesSQL + ` FROM (SELECT $1::regclass::oid) r (oid)) ->> a.attname !~ '[1-9]', mtm.is_lossy(a.atttypid)
FROM pg_attribute a LEFT JOIN (SELECT key.columns FROM (SELECT $1::regclass::oid) c (oid), LATERAL (` + rowdigest.KeySQL + `) key WHERE key.identity) k ON true
WHERE a.attrelid = $1::regclass AND a.attnum > 0 AND NOT a.attisdropped AND (a.attgenerated = '' OR a.attgenerated = 's'
	AND EXISTS (SELECT FROM pg_trigger WHERE tgrelid = a.attrelid AND tgfoid = to_regproc('mtm.tell_settings'))) ORDER BY a.attnum`

// Take takes the snapshot, and describes the table's columns and key. Rows of two nodes are comparable if the descriptions are equal.
func (s *Snapshot) Take(ctx context.Context) (description string, err error) {
	if s.isObjects() {
		return s.takeObjects(ctx)
	}
	rows, err := postgres.Query(ctx, s.conn, columnsSQL, s.name)
	if err != nil {
		return "", err
	}
	var described []string
	for _, row := range rows {
		typ, err := strconv.ParseUint(string(row[1]), 10, 32)
		if err != nil {
			return "", err
		}
		c := pgoutput.Column{Name: string(row[0]), Type: uint32(typ), Key: string(row[3]) == "t"}
		s.table.Columns, s.values = append(s.table.Columns, c), append(s.values, "t."+postgres.QuoteIdent(c.Name))
		text := postgres.QuoteIdent(c.Name) + " " + string(row[2])
		if string(row[4]) == "t" {
			s.naming[len(described)], text = true, text+" (by name)"
		}
		if string(row[5]) == "t" {
			s.lossy = append(s.lossy, len(described))
		}
		if c.Key {
			s.keyed, text = true, text+" (key)"
		}
		described = append(described, text)
	}
	return strings.Join(described, ", "), nil
}

// Close ends the snapshot.
func (s *Snapshot) Close() { postgres.CloseConn(s.conn) }

// columns returns the SQL expressions by which the table's columns, or only its key columns, are compared.
func (s *Snapshot) columns(onlyKey bool) []string {
	var list []string
	for i, c := range s.table.Columns {
		value := s.values[i]
		if s.naming[i] {
			value = rowdigest.ByName(value)
		}
		if c.Key || !onlyKey {
			list = append(list, value)
		}
	}
	return list
}

// rows returns the expressions that hash the table's rows and keys, for a query that aliases the table as t.
func (s *Snapshot) rows() rowdigest.Rows {
	r := rowdigest.Rows{Row: rowdigest.TextOf(s.columns(false)...), Buckets: buckets}
	if s.keyed {
		r.Key = rowdigest.TextOf(s.columns(true)...)
	}
	return r
}

// readAs returns a query that reads values from a user's table. Even planning it may run index functions, so it runs as the ordinary role that owns
// the table or those functions, if any. from is the rest of the query after the select list, and calls the table t. values and from must qualify all
// names, because the query may run under the search_path that those functions need.
func readAs(table string, values []string, from string) string {
	texts := make([]string, len(values))
	for i, v := range values {
		texts[i] = "CASE WHEN " + v + " IS DISTINCT FROM NULL THEN pg_catalog.concat(" + v + `) COLLATE pg_catalog."C" END`
	}
	query := "SELECT pg_catalog.to_json(ARRAY[" + strings.Join(texts, ", ") + "])::pg_catalog.text " + from
	return "SELECT * FROM mtm.read_as(" + mtm.QuoteLiteral(table) + ", " + mtm.QuoteLiteral(query) + ")"
}

// fetch runs a query built by readAs, or a FETCH from its cursor, and returns the column values of each row. NULL becomes nil.
func fetch(ctx context.Context, conn *pgconn.PgConn, query string) ([][][]byte, error) {
	rows, err := postgres.Query(ctx, conn, query)
	if err != nil {
		return nil, err
	}
	for i, row := range rows {
		var texts []*string
		if err := anybytes.Unmarshal(row[0], &texts); err != nil {
			return nil, fmt.Errorf("a row that mtm.read_as returned: %w", err)
		}
		rows[i] = make([][]byte, len(texts))
		for column, text := range texts {
			if text != nil {
				rows[i][column] = append([]byte{}, *text...)
			}
		}
	}
	return rows, nil
}

// atPlaces returns the FROM and WHERE clauses of a readAs query for the rows at ctids.
func atPlaces(ctids []string) string {
	list := mtm.QuoteLiteral(`{"` + strings.Join(ctids, `","`) + `"}`)
	return "FROM t WHERE t.ctid OPERATOR(pg_catalog.=) ANY (" + list + "::pg_catalog.tid[])"
}

// Digests implements Reader.
func (s *Snapshot) Digests(ctx context.Context) (map[int32]string, error) {
	if s.salvage {
		return s.salvageDigests(ctx)
	}
	return s.digests(ctx, "t")
}

// digests reads those of a FROM item that is called t.
func (s *Snapshot) digests(ctx context.Context, from string) (map[int32]string, error) {
	rows, err := fetch(ctx, s.conn, readAs(s.name, []string{"bucket", "digest"}, "FROM ("+s.rows().Summary(from)+") summary"))
	if err != nil {
		return nil, err
	}
	digests := make(map[int32]string, len(rows))
	for _, row := range rows {
		bucket, err := strconv.ParseInt(string(row[0]), 10, 32)
		if err != nil {
			return nil, err
		}
		digests[int32(bucket)] = string(row[1])
	}
	return digests, nil
}

// Scan implements Reader.
func (s *Snapshot) Scan(ctx context.Context, which []int32) error {
	if err := postgres.Run(ctx, s.conn, "CLOSE ALL"); err != nil {
		return err
	}
	if s.isBlind() {
		return postgres.Run(ctx, s.conn, "DECLARE scan CURSOR FOR SELECT WHERE false")
	}
	r := s.rows()
	from := fmt.Sprintf("FROM (SELECT %s, %s, pg_catalog.octet_length(%s), t.ctid, t.xmin FROM %s WHERE %s "+
		"ORDER BY 1, 2) f (k, r, size, place, born) ORDER BY k, r", r.KeyHash(), r.Row.Hash(), r.Row, s.readable(), r.In(which...))
	return postgres.Run(ctx, s.conn, "DECLARE scan NO SCROLL CURSOR FOR "+readAs(s.name, []string{"k", "r", "size", "place", "born"}, from))
}

// Next implements Reader.
func (s *Snapshot) Next(ctx context.Context) ([]Fingerprint, error) {
	rows, err := fetch(ctx, s.conn, fmt.Sprintf("FETCH %d FROM scan", fetchSize))
	if err != nil {
		return nil, err
	}
	prints := make([]Fingerprint, len(rows))
	for i, row := range rows {
		p := &prints[i]
		for column, to := range []*int64{&p.Key, &p.Row, &p.Size} {
			if *to, err = strconv.ParseInt(string(row[column]), 10, 64); err != nil {
				return nil, err
			}
		}
		p.CTID, p.Xmin = string(row[3]), string(row[4])
	}
	return prints, nil
}

// Rows implements Reader.
func (s *Snapshot) Rows(ctx context.Context, ctids []string) ([][]byte, error) {
	if len(ctids) > batchRows {
		return nil, fmt.Errorf("%d rows were requested at once: at most %d are allowed", len(ctids), batchRows)
	}
	values := slices.Clone(s.values)
	for _, i := range s.lossy {
		values[i] = "mtm.exact_text(" + values[i] + ")"
	}
	found, err := fetch(ctx, s.conn, readAs(s.name, append([]string{"t.ctid"}, values...), atPlaces(ctids)))
	if err != nil {
		return nil, err
	}
	byPlace := make(map[string][]byte, len(found))
	for _, row := range found {
		var insert pgoutput.Insert
		for _, text := range row[1:] {
			value := pgoutput.Value{Kind: pgoutput.Text, Data: text}
			if text == nil {
				value.Kind = pgoutput.Null
			}
			insert.New = append(insert.New, value)
		}
		byPlace[string(row[0])] = pgoutput.Append(nil, &insert, false, 0)[1:]
	}
	rows := make([][]byte, len(ctids))
	for i, ctid := range ctids {
		if rows[i] = byPlace[ctid]; rows[i] == nil {
			return nil, fmt.Errorf("the snapshot has no row at %s", ctid)
		}
	}
	return rows, nil
}
