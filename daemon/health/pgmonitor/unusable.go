package pgmonitor

import (
	"errors"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
)

// Unusable reports whether err says that PostgreSQL does not hold the copy that the journal belongs to: it is another server or an
// older copy, or its database is missing or has no schema mtm.
func Unusable(err error) bool {
	_, back := errors.AsType[*goneBackError](err)
	pg, fromServer := errors.AsType[*pgconn.PgError](err)
	ours, fromSchema := errors.AsType[*mtm.Error](err)
	return back || fromServer && pg.Code == "3D000" || fromSchema && ours.Code == "3F000"
}
