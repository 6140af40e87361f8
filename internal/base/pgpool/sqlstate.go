package pgpool

import (
	"errors"

	"github.com/jackc/pgx/v5/pgconn"
)

// SQLState is the SQLSTATE of an error that PostgreSQL sent, or "".
func SQLState(err error) string {
	if pg, is := errors.AsType[*pgconn.PgError](err); is {
		return pg.Code
	}
	return ""
}
