package ddltext

import (
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// DecodedEarlyDetail describes a flaw of logical decoding. If DDL writes a catalog row at the ctid of one that an aborted subtransaction of the same
// transaction wrote, that row may be visible while earlier changes are decoded. Decoding then fails, or gives a table or column its later name. This
// depends on the state of a catalog page, so the transaction fails with 40001, and a retry is likely to succeed.
const DecodedEarlyDetail = "PostgreSQL decoded rows with a definition from later in the transaction, as it may after DDL was rolled back to a savepoint"

// SeesTwoVersions reports whether logical decoding failed because it saw a later version of a catalog row too early, beside the current one.
func SeesTwoVersions(err *pgconn.PgError) bool {
	return strings.HasPrefix(err.Message, "unexpected duplicate for tablespace")
}
