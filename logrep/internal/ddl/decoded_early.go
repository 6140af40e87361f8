package ddl

import (
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// When a subtransaction that changed a catalog is rolled back, and a later catalog row of the same transaction takes the place of its dead
// one, logical decoding may see the later row too early. It then fails, or names a table or column as it will be called. That depends on
// the state of a catalog's page, so the transaction gets 40001: another try is likely to pass.

const DecodedEarlyDetail = "PostgreSQL decoded rows with a definition from later in the transaction, as it may after DDL was rolled back to a savepoint"

// SeesTwoVersions reports whether decoding failed for that reason.
func SeesTwoVersions(err *pgconn.PgError) bool {
	return strings.HasPrefix(err.Message, "unexpected duplicate for tablespace")
}
