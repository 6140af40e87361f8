package engine

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"mtm"
	"mtm/coordinator"
)

// Journal is what Ledger.Start asks the state machine, after the journal is replayed and before the state machine starts.
type Journal interface {
	Standing(mtm.GID) coordinator.Standing
	Presumed(prepared []mtm.GID) []mtm.GID
}

// Start detects prepared transactions that were ended by hand while no mtmd ran. It compares the journal of node self with prepared, the
// transactions that PostgreSQL holds, and with ends, the COMMIT and ROLLBACK PREPARED records that the slot has not confirmed. The state machine
// must treat held as prepared. It will treat presumed as committed, although the journal has no decision for them.
func (l *Ledger) Start(self mtm.NodeID, journal Journal, prepared []mtm.GID, ends []mtm.Ended) (held, presumed []mtm.GID, err error) {
	var stored []mtm.Ended
	text, err := l.state.Get(unaskedKey)
	if err == nil && text != nil {
		err = json.Unmarshal(text, &stored)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read the journal's record of prepared transactions that were ended without an order: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	held = slices.Clone(prepared)
	for _, e := range lastEnds(slices.Concat(stored, ends)) {
		standing, there := journal.Standing(e.GID), slices.Contains(prepared, e.GID)
		switch {
		case e.User:
			if e.Commit && (there || standing == coordinator.StandingUnheard || standing == coordinator.StandingAborted) {
				// The cluster cannot have ordered this commit, since the announcement of the user's PREPARE was not committed before it.
				l.reportContradiction(e)
			}
		case there: // The transaction was prepared again after this end, which is therefore obsolete.
		case e.Commit && standing == coordinator.StandingUnheard && e.GID.Origin == self:
			l.suspects[e.GID] = true // This commit is an incident only if decoding shows that it has replicated changes.
		case e.Commit && (standing == coordinator.StandingUnheard || standing == coordinator.StandingAborted),
			!e.Commit && standing == coordinator.StandingCommitted:
			l.reportContradiction(e)
		case e.Commit && standing == coordinator.StandingUndecided, !e.Commit && standing == coordinator.StandingPresumed:
			l.log.Warn("a prepared transaction was ended on a direct connection; the cluster decides it all the same", "gid", e.GID.String(), "committed", e.Commit)
			held = append(held, e.GID)
			l.ends.put(e.GID, e)
			l.unasked = append(l.unasked, e)
		case e.Commit:
			// Record the commit as ordered: the slot may repeat the PREPARE of a user's transaction that e announced, and the resulting order to
			// abort must have no effect.
			l.ordered.put(e.GID, true)
		}
	}
	if l.unsaved = len(stored)+len(l.unasked) > 0; l.unsaved {
		l.signal()
	}
	return held, journal.Presumed(held), nil
}

// lastEnds returns the newest COMMIT or ROLLBACK PREPARED of each transaction name in ends, in WAL order.
func lastEnds(ends []mtm.Ended) []mtm.Ended {
	last := map[string]mtm.Ended{}
	for _, e := range ends {
		if e.LSN >= last[e.Name()].LSN {
			last[e.Name()] = e
		}
	}
	return slices.SortedFunc(maps.Values(last), func(a, b mtm.Ended) int { return cmp.Compare(a.LSN, b.LSN) })
}
