package pgpool

import (
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
)

// The SQLSTATEs of a statement that did not get its lock.
const (
	CodeLockTimeout = "55P03" // lock_not_available
	CodeDeadlock    = "40P01" // deadlock_detected
)

// SQLState is the SQLSTATE of an error that PostgreSQL sent, or "".
func SQLState(err error) string {
	if pg, is := errors.AsType[*pgconn.PgError](err); is {
		return pg.Code
	}
	return ""
}

// NeedsPath reports whether err comes from a function that failed for lack of a search_path. The function did not find a function, table, type or
// text search configuration by an unqualified name, or found no schema in search_path. PostgreSQL looks into the functions of a table's indexes
// even when it only plans a read.
func NeedsPath(err error) bool {
	pg, is := errors.AsType[*pgconn.PgError](err)
	return is && pg.Where != "" && slices.Contains([]string{"42883", "42P01", "42704", "3F000"}, pg.Code)
}
