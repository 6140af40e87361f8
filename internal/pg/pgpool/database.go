package pgpool

import (
	"cmp"

	"github.com/jackc/pgx/v5/pgconn"
)

// DatabaseOf names the database to which config connects. Without a name, PostgreSQL takes the user's.
func DatabaseOf(config *pgconn.Config) string { return cmp.Or(config.Database, config.User) }
