package schema

import (
	"context"
	_ "embed"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

//go:embed publications.sql
var publicationsSQL string

const publicationWarningsSQL = `SELECT ARRAY(
	SELECT format('publication %I %s. Run ALTER PUBLICATION %1$I OWNER TO %3$s through a gateway, at the isolation level READ COMMITTED.', pubname,
		CASE WHEN puballtables THEN 'includes the tables of schema mtm, which a subscriber lacks' ELSE 'is FOR ALL TABLES, but leaves out a schema' END,
		pubowner::regrole)
	FROM mtm.all_tables, pg_publication p
	WHERE CASE WHEN pubname = ANY (publications) THEN EXISTS (SELECT FROM mtm.unpublished_schemas(p.oid)) ELSE puballtables AND pubname <> 'mtm' END
	ORDER BY pubname)`

// PublicationWarnings names each publication FOR ALL TABLES that does not have exactly the users' tables on this node, with the fix.
// A schema that is not upgraded yet has none.
func PublicationWarnings(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	var warnings []string
	err := conn.QueryRow(ctx, publicationWarningsSQL).Scan(&warnings)
	if pg, is := errors.AsType[*pgconn.PgError](err); err == nil || is && pg.Code == "42P01" {
		return warnings, nil
	}
	return nil, fmt.Errorf("check the publications: %w", err)
}
