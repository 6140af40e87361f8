package engine

import (
	"time"

	"mtm"
	"mtm/coordinator"
	"mtm/internal/node/logkey"
	"mtm/sql/gateway"
)

// abortSession implements logrep.Config.AbortSession.
func (s *sink) abortSession(pid uint32, cause *mtm.Error) bool {
	if gid, open := s.gateway.Holds(int32(pid)); open {
		s.mail.post(coordinator.Cancelled{GID: gid, Err: cause})
		return true
	}
	return s.gateway.Doom(int32(pid), gateway.Rival{Cause: cause}) || s.gateway.Owns(int32(pid))
}

// slotPatience is how long clients' open transactions may block the recreation of a lost replication slot before they are aborted.
const slotPatience = time.Second

var errSlotRecreating = mtm.NotOnline(mtm.StatusRecovery, "Its replication slot is being recreated, which requires all open transactions to end.")

// slotLost implements logrep.Config.SlotLost: it tells the state machine that the replication slot is unusable. If the slot is still missing
// after slotPatience, it calls endAll, which aborts the transactions of all clients.
func (r *renewer) slotLost(cause error, endAll func(*mtm.Error)) {
	if !r.missing.Swap(true) {
		r.log.Error("this node cannot capture its transactions, and takes no writes until it can", logkey.Error, cause)
		loss := r.losses.Add(1)
		time.AfterFunc(slotPatience, func() {
			if r.missing.Load() && r.losses.Load() == loss {
				endAll(errSlotRecreating)
			}
		})
	}
	r.post(coordinator.SlotLost{})
}
