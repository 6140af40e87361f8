package capture

import (
	"context"
	"encoding/json"

	"mtm"
	"mtm/logrep/internal/rowkeys"
	"mtm/logrep/pgoutput"
)

// maxUpdates bounds capturedTxn.updates. The locks of a transaction with more updates are found by a query.
const maxUpdates = 10_000

// addRowLocks adds the row locks of transaction xid, which it reads from the WAL, to the data for the other nodes, so that they lock the same rows. A
// transaction that stays on this node needs none.
func (s *captureStream) addRowLocks(ctx context.Context, t *capturedTxn, xid uint32) error {
	if s.cfg.RowLocks == nil || !s.cfg.RowLocks() {
		return nil
	}
	if err := t.sendDDL(); err != nil || !t.replicated() && !t.emitted {
		return err
	}
	p := rowkeys.Payload{DDL: t.flags&mtm.PayloadDDL != 0, Updates: t.updates, OnlyChecks: t.onlyChecks}
	if t.subxacts.top == 0 { // it was not streamed, so it has nothing that was rolled back
		p.Frames = t.out.Frames()
	}
	return s.keys.Footprints(ctx, s.log, xid, p, func(f mtm.Footprint) error {
		s.progress()
		content, err := json.Marshal(f)
		if err != nil {
			return err
		}
		return t.footprint(0, &pgoutput.Logical{Transactional: true, Prefix: mtm.FootprintPrefix, Content: content})
	})
}
