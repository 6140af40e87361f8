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

// Journal is the state machine between its replay and its start.
type Journal interface {
	Standing(mtm.GID) coordinator.Standing
	Presumed(prepared []mtm.GID) []mtm.GID
}

// Start compares the journal of node self with what its PostgreSQL holds prepared, and with the ends that the slot has not confirmed.
// held is what the state machine must take for prepared. presumed is what it will take for committed without a record of the decision.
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
				l.contradicts(e) // nobody could order that before its announcement was committed
			}
		case there: // it was prepared again
		case e.Commit && standing == coordinator.StandingUnheard && e.GID.Origin == self:
			l.suspects[e.GID] = true // unless it has changed nothing that is replicated
		case e.Commit && (standing == coordinator.StandingUnheard || standing == coordinator.StandingAborted),
			!e.Commit && standing == coordinator.StandingCommitted:
			l.contradicts(e)
		case e.Commit && standing == coordinator.StandingUndecided, !e.Commit && standing == coordinator.StandingPresumed:
			l.log.Warn("a prepared transaction was ended on a direct connection; the cluster decides it all the same", "gid", e.GID.String(), "committed", e.Commit)
			held = append(held, e.GID)
			l.ends.put(e.GID, e)
			l.unasked = append(l.unasked, e)
		case e.Commit:
			// The slot may repeat the PREPARE of a user's transaction that it announced. The order to abort that then has no effect.
			l.ordered.put(e.GID, true)
		}
	}
	if l.unsaved = len(stored)+len(l.unasked) > 0; l.unsaved {
		l.signal()
	}
	return held, journal.Presumed(held), nil
}

// lastEnds keeps the newest end of each name, oldest first.
func lastEnds(ends []mtm.Ended) []mtm.Ended {
	last := map[string]mtm.Ended{}
	for _, e := range ends {
		if e.LSN >= last[e.Name()].LSN {
			last[e.Name()] = e
		}
	}
	return slices.SortedFunc(maps.Values(last), func(a, b mtm.Ended) int { return cmp.Compare(a.LSN, b.LSN) })
}
