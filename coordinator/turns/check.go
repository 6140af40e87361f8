package turns

import (
	"errors"
	"fmt"
	"slices"
)

// Check returns an invariant that the machine breaks, or nil: only a granted claim admits transactions (T1), and each one that waits is queued.
func (m *Machine) Check() error {
	admitted, waiting := 0, 0
	for _, t := range m.txns {
		if t.standing.admitted() {
			admitted++
		} else if t.standing == Waiting {
			waiting++
		}
	}
	switch {
	case admitted != m.admitted:
		return fmt.Errorf("%d transactions are admitted to a turn, but %d are counted", admitted, m.admitted)
	case admitted > 0 && !m.claim.granted:
		return errors.New("transactions are admitted to a turn that the node does not have")
	case waiting != len(m.queue) || slices.ContainsFunc(m.queue, func(t *txn) bool { return t.standing != Waiting }):
		return fmt.Errorf("%d transactions wait for a turn, but the queue has %d", waiting, len(m.queue))
	}
	return nil
}
