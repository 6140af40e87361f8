package globals

import (
	"context"
	_ "embed"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// GrantorsSQL turns two sets of facts into the statements that change only who has granted them.
//
//go:embed grantors.sql
var GrantorsSQL string

// HasGrantor is the condition, in SQL, that a fact has a grantor which counts. That of a membership does from PostgreSQL 16 on.
const HasGrantor = "(kind = 'grant' OR kind = 'member' AND current_setting('server_version_num')::int >= 160000)"

// ReadGranted returns the memberships and privileges of this server and the current database, once for each grantor.
func ReadGranted(ctx context.Context, conn *pgx.Conn) ([]Fact, error) {
	return read(ctx, conn, "SELECT * FROM ("+FactsSQL(ThisDatabase)+") f WHERE "+HasGrantor)
}

// GrantorStatements returns what gives the memberships and privileges of conn's server the grantors that they have in want, as far as both have
// the same ones. The statements must run in one transaction.
func GrantorStatements(ctx context.Context, conn *pgx.Conn, want []Fact) ([]string, error) {
	have, err := ReadGranted(ctx, conn)
	if err != nil {
		return nil, err
	}
	rows, _ := conn.Query(ctx, GrantorsSQL, asJSON(have), asJSON(want))
	all, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, fmt.Errorf("compare the grantors: %w", err)
	}
	return all, nil
}
