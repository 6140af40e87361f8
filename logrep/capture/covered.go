package capture

import (
	"slices"

	"mtm"
)

// The event triggers do not announce DDL that the setting mtm.ddl_open calls announced already. Any role can change that setting, so they
// also say payload.PrefixCovered, and capture checks that an announcement is open.

// coverage follows the announcements of one transaction.
type coverage struct {
	steps     []coverageStep  // the last one holds
	uncovered map[uint32]bool // the sub-transactions with DDL outside of any
}

// coverageStep opens or closes an announcement.
type coverageStep struct {
	open   bool
	subxid uint32
}

var errUncovered = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "DDL cannot be replicated after mtm.ddl_open was changed",
	Detail: "The change would apply to this node only, so the transaction is rolled back.", Hint: "Run RESET mtm.ddl_open. That setting is mtm's own.",
}

func (c *coverage) set(open bool, subxid uint32) {
	if n := len(c.steps); n > 0 && c.steps[n-1].subxid == subxid {
		c.steps = c.steps[:n-1]
	}
	c.steps = append(c.steps, coverageStep{open, subxid})
}

func (c *coverage) claim(subxid uint32) {
	if n := len(c.steps); n > 0 && c.steps[n-1].open {
		return
	}
	if c.uncovered == nil {
		c.uncovered = map[uint32]bool{}
	}
	c.uncovered[subxid] = true
}

// rollbackTo takes back a sub-transaction.
func (c *coverage) rollbackTo(subxid uint32) {
	delete(c.uncovered, subxid)
	c.steps = slices.DeleteFunc(c.steps, func(s coverageStep) bool { return s.subxid == subxid })
}

// uncovered reports whether t, which ends at lsn, has DDL that the other nodes would not get. The announcements of an earlier
// process cannot be verified.
func (s *captureStream) uncovered(t *capturedTxn, lsn mtm.LSN) bool {
	return len(t.coverage.uncovered) > 0 && !t.origin && lsn > s.began
}
