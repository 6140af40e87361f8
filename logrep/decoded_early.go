package logrep

import (
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
)

// When a subtransaction that changed a catalog is rolled back, and a later catalog row of the same transaction takes the place of its dead
// one, logical decoding may see the later row too early. It then fails, or names a table or column as it will be called. That depends on
// the state of a catalog's page, so the transaction gets 40001: another try is likely to pass.

const decodedEarlyDetail = "PostgreSQL decoded rows with a definition from later in the transaction, as it may after DDL was rolled back to a savepoint"

// seesTwoVersions reports whether decoding failed for that reason.
func seesTwoVersions(err *pgconn.PgError) bool {
	return strings.HasPrefix(err.Message, "unexpected duplicate for tablespace")
}

// namedEarly is the refusal of a transaction with DDL whose rows name what does not exist at their place in it; nil for any other failure.
func namedEarly(node mtm.NodeID, p mtm.Payload, err error) *mtm.Error {
	st, is := errors.AsType[*stmtError](err)
	if !is || !p.Has(mtm.PayloadDDL) || st.replayed || st.err.Where != "" || st.err.Code != "42P01" && st.err.Code != "42703" {
		return nil
	}
	return mtm.Conflict(fmt.Sprintf("node %d: %s. Either %s, or the nodes differ (mtmctl verify)", node, st.err.Message, decodedEarlyDetail))
}
