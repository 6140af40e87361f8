package advise

import (
	"context"
	"errors"
	"fmt"
	"regexp"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/base/obstacle"
)

// A column of type oid has either large objects, which have the same OID on all nodes, or the OIDs of tables and the like.
// Only its values tell which.

// sampledRows bounds the rows that are read of a table with such a column.
const sampledRows = 1000

// oidColumn is a column of type oid. Both names are quoted.
type oidColumn struct{ table, name string }

// Neither a policy nor a view that takes the place of the table meanwhile is run.
const beginSample = begin + `; SET LOCAL lock_timeout = '2s'; SET LOCAL row_security = off;
	SELECT set_config(name, 'view, foreign-table', true) FROM pg_settings WHERE name = 'restrict_nonsystem_relation_kind'`

const sampleSQL = `SELECT count(*), count(*) FILTER (WHERE EXISTS (SELECT FROM pg_largeobject_metadata m WHERE m.oid = v))
	FROM (SELECT %s::oid FROM %s LIMIT %d) ` + obstacle.Mark + ` (v) WHERE v <> 0`

// catalogName matches the names that PostgreSQL and its users give to the OID of a catalog's row.
var catalogName = regexp.MustCompile(`(?i)(^"?|_|att|con|ind)(rel|relation|class|table|tbl|index|type?|proc|func|role|schema|nsp|namespace|db|database|obj)_?o?id"?$`)

func (s *survey) readOIDColumns(ctx context.Context, conn *pgx.Conn) error {
	var unknown []string
	for _, c := range s.oidColumns {
		var values, large int
		err := pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: beginSample}, func(tx pgx.Tx) error {
			return tx.QueryRow(ctx, fmt.Sprintf(sampleSQL, c.name, c.table, sampledRows), pgx.QueryExecModeExec).Scan(&values, &large)
		})
		if _, refused := errors.AsType[*pgconn.PgError](err); err != nil && !refused {
			return err
		}
		switch object := "column " + c.table + "." + c.name; {
		case large > 0:
		case values > 0 || catalogName.MatchString(c.name):
			s.add(StoredOID, object)
		default:
			unknown = append(unknown, object)
		}
	}
	if unknown != nil {
		s.gap(OIDsUnknown, "what is kept in "+count(len(unknown), "column")+" of type oid, such as "+unknown[0],
			"taken for large objects; repeat with SELECT on the table, when it has values")
	}
	return nil
}
