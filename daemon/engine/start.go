package engine

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// Journal tells how mtmd's own log says that each prepared transaction ended, and which are presumed committed without a record. Ledger.Start compares
// that with the WAL, to detect a COMMIT or ROLLBACK PREPARED run by hand. The state machine implements it, and must not have started yet.
type Journal interface {
	Standing(mtm.GID) coordinator.Standing
	Presumed(prepared []mtm.GID) []mtm.GID
}

// Start detects prepared transactions that were ended by hand while no mtmd ran. It compares the journal of node self with prepared, the
// transactions that PostgreSQL holds, and with ends, the COMMIT and ROLLBACK PREPARED records that the slot has not confirmed.
//
// held is prepared plus the undecided transactions that were ended by hand, which the cluster must still decide as if they were prepared. presumed are
// those that count as committed, because they are no longer prepared, and an abort would have been journaled before the rollback.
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
				// A user's prepared transaction was committed, although its PREPARE TRANSACTION has not been replicated (by mtmd's transaction e.GID).
				// The cluster cannot have ordered that commit, so tell the operator that it was made by hand, on this node only.
				l.reportContradiction(e)
			}
		// The transaction is prepared now, so the WAL record e is about an earlier try, and is ignored. mtmd may roll back another node's transaction
		// and apply it again under the same GID, for example while it catches up.
		case there:
		case e.Commit && standing == coordinator.StandingUnheard && e.GID.Origin == self:
			// This node's own transaction was committed, and the journal has no record of it. That is normal if it changed nothing replicated, so
			// it is reported as committed by hand only if decoding shows such changes.
			l.suspects[e.GID] = true
		case e.Commit && (standing == coordinator.StandingUnheard || standing == coordinator.StandingAborted),
			!e.Commit && standing == coordinator.StandingCommitted:
			l.reportContradiction(e)
		case e.Commit && standing == coordinator.StandingUndecided, !e.Commit && standing == coordinator.StandingPresumed:
			l.log.Warn("a prepared transaction was ended on a direct connection; the cluster decides it all the same", "gid", e.GID.String(), "committed", e.Commit)
			held = append(held, e.GID)
			l.ends.put(e.GID, e)
			l.unasked = append(l.unasked, e)
		case e.Commit:
			// Nothing contradicts this COMMIT PREPARED, so record it as ordered by mtmd. If it replicated a user's PREPARE TRANSACTION, the slot may
			// deliver it again, and the state machine then orders a needless rollback. The record keeps that from counting as the outcome.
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
