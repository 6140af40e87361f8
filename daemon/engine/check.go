package engine

import (
	"time"

	"mtm/coordinator"
	"mtm/internal/process/invariants"
)

// checkShare is how many times the duration of a check passes before the next. A node that recovers has thousands of transactions to check.
const checkShare = 50

// checks checks the invariants of the state machine, in tests.
type checks struct {
	checker coordinator.Checker
	next    time.Time
}

func (c *checks) afterBatch(n *coordinator.Node) {
	if !invariants.Enabled {
		return
	}
	if began := time.Now(); began.After(c.next) {
		invariants.Hold(c.checker.Check(n))
		c.next = began.Add(min(checkShare*time.Since(began), time.Second)) // the process may have stood still
	}
}
