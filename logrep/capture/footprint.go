package capture

import "mtm/logrep/pgoutput"

// footprint adds an authenticated mtm.Footprint, the record of what the transaction locked or read, to the data that is sent to the other nodes. A
// footprint does not count as a change, so a transaction that has nothing else stays on its node.
//
// A streamed message does not name its subtransaction, so a footprint may outlive a rollback to a savepoint. Peers then lock more than
// they need to, which is safe.
func (t *capturedTxn) footprint(subxid uint32, m *pgoutput.Logical) error {
	if t.out == nil {
		return nil
	}
	return t.out.Frame(subxid, 'M', logicalBody(m))
}
