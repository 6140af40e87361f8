package capture

import (
	"mtm"
	"mtm/logrep/internal/ddl"
	"mtm/logrep/internal/wal"
)

var errDecodedEarly = mtm.Conflict(ddl.DecodedEarlyDetail + ".")

// checkDefinitions refuses t if decoding may have labeled its rows with names of tables, columns or enum values that come into use only later in
// the transaction. After a swap of names, the other nodes would not notice the mistake. logged is the WAL reader's view of t, or nil if t has
// ended.
func (t *capturedTxn) checkDefinitions(logged *wal.Transaction) error {
	if logged != nil && len(t.wrote) > 0 && logged.ReusesCatalogPlace() {
		return errDecodedEarly
	}
	return nil
}
