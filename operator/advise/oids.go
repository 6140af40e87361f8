package advise

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/text/units"
	"mtm/sql/obstacle"
)

// A column of type oid has either large objects, which have the same OID on all nodes, or the OIDs of tables and the like.
// Only its values tell which.

// sampledRows bounds the rows that are read of a table with such a column.
const sampledRows = 1000

// oidColumn is a column of type oid. Both names are quoted.
type oidColumn struct{ table, name string }

var errEnough = errors.New("the sample is complete")

// sample takes the lines of a COPY, which writes each by itself.
type sample []string

// Write implements io.Writer.
func (s *sample) Write(line []byte) (int, error) {
	if *s = append(*s, strings.TrimSpace(string(line))); len(*s) == sampledRows {
		return 0, errEnough
	}
	return len(line), nil
}

// values returns the OIDs in the column's first rows, and none if the role may not read it. A query would be planned, which can run the
// functions of indexes. A COPY is not, but ends early only with its session.
func (c oidColumn) values(ctx context.Context, config *pgx.ConnConfig) ([]string, error) {
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }()
	var lines sample
	if _, err = conn.Exec(ctx, begin+"; SET LOCAL lock_timeout = '2s'; SET LOCAL row_security = off"); err == nil {
		_, err = conn.PgConn().CopyTo(ctx, &lines, "COPY "+c.table+" ("+c.name+") TO STDOUT (NULL '0') /* "+obstacle.Mark+" */")
	}
	if _, refused := errors.AsType[*pgconn.PgError](err); refused || errors.Is(err, errEnough) {
		err = nil
	}
	return slices.DeleteFunc(lines, func(oid string) bool { return oid == "0" }), err
}

const largeSQL = `SELECT EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata WHERE oid OPERATOR(pg_catalog.=) ANY ($1::pg_catalog.text[]::pg_catalog.oid[])) AS ` + obstacle.Mark

// catalogName matches the names that PostgreSQL and its users give to the OID of a catalog's row.
var catalogName = regexp.MustCompile(`(?i)(^"?|_|att|con|ind)(rel|relation|class|table|tbl|index|type?|proc|func|role|schema|nsp|namespace|db|database|obj)_?o?id"?$`)

func (s *survey) readOIDColumns(ctx context.Context, conn *pgx.Conn) error {
	var unknown []string
	for _, c := range s.oidColumns {
		var large bool
		values, err := c.values(ctx, conn.Config())
		if err == nil {
			err = conn.QueryRow(ctx, largeSQL, values).Scan(&large)
		}
		if err != nil {
			return err
		}
		switch object := "column " + c.table + "." + c.name; {
		case large:
		case len(values) > 0 || catalogName.MatchString(c.name):
			s.add(storedOID, object)
		default:
			unknown = append(unknown, object)
		}
	}
	if unknown != nil {
		s.gap(oidsUnknown, "what is kept in "+units.Count(len(unknown), "column")+" of type oid, such as "+unknown[0],
			"taken for large objects; repeat with SELECT on the table, when it has values")
	}
	return nil
}
