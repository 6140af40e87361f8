package capture

import (
	"mtm"
	"mtm/logrep/internal/ddl"
	"mtm/logrep/internal/wal"
)

var errDecodedEarly = mtm.Conflict(ddl.DecodedEarlyDetail + ".")

// checkDefinitions refuses t if decoding may have given its rows the names of tables, columns or enum labels that they get only later in
// the transaction. After a swap of names the other nodes would not notice. logged is what the log says of t; nil if t has ended.
func (t *capturedTxn) checkDefinitions(logged *wal.Transaction) error {
	if logged != nil && len(t.wrote) > 0 && logged.ReusesCatalogPlace() {
		return errDecodedEarly
	}
	return nil
}
