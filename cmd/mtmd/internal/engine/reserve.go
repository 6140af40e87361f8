package engine

import (
	"fmt"

	"mtm"
	"mtm/logrep/apply"
)

// Reserve begins a reservation of table locks on this node for a session of another.
func (e *Engine) Reserve(owner mtm.LockOwner) (*apply.Reservation, error) {
	if m := e.current.Load(); m != nil {
		return m.applier.Reserve(owner, e.gate.ages.of)
	}
	return nil, fmt.Errorf("node %d is not part of a running cluster", e.cfg.NodeID)
}
