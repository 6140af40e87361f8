package capture

import (
	"mtm/internal/mtm"
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/wal"
)

var errDecodedEarly = mtm.Conflict(ddltext.DecodedEarlyDetail + ".")

// checkDefinitions refuses t if PostgreSQL may have decoded its rows with names of tables, columns or enum values that t assigns only later, as can
// happen after DDL was rolled back to a savepoint. If t swaps two names, the other nodes would silently write to the wrong object. logged is what the
// WAL shows of t, or nil if t has ended.
func (t *capturedTxn) checkDefinitions(logged *wal.Transaction) error {
	if logged != nil && len(t.wrote) > 0 && logged.ReusesCatalogPlace() {
		return errDecodedEarly
	}
	return nil
}
