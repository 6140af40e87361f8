package capture

import (
	"context"
	"encoding/json"

	"mtm"
	"mtm/logrep/pgoutput"
)

// addRowLocks adds the row locks of transaction xid, which it reads from the WAL, to the data for the other nodes, so that they lock the same rows. A
// transaction that stays on this node needs none.
func (s *captureStream) addRowLocks(ctx context.Context, t *capturedTxn, xid uint32) error {
	if s.cfg.RowLocks == nil || !s.cfg.RowLocks() {
		return nil
	}
	if err := t.sendDDL(); err != nil || !t.replicated() && !t.emitted {
		return err
	}
	return s.keys.Footprints(ctx, s.log, xid, t.flags&mtm.PayloadDDL != 0, func(f mtm.Footprint) error {
		s.progress()
		content, err := json.Marshal(f)
		if err != nil {
			return err
		}
		return t.footprint(0, &pgoutput.Logical{Transactional: true, Prefix: mtm.FootprintPrefix, Content: content})
	})
}
