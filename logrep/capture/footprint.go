package capture

import "mtm/logrep/pgoutput"

// footprint adds m, mtm's record of what the transaction locked or read, to the data that is sent to the other nodes, which use it to detect
// conflicts. The record does not count as a change, so a transaction that has nothing else stays on its node.
//
// A streamed message does not name its subtransaction, so the record may outlive a rollback to a savepoint. Peers then lock more than they need to,
// which is safe.
func (t *capturedTxn) footprint(subxid uint32, m *pgoutput.Logical) error {
	if t.out == nil {
		return nil
	}
	return t.out.Frame(subxid, 'M', logicalBody(m))
}
