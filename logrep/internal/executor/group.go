package executor

import (
	"maps"
	"slices"

	"mtm/internal/mtm"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// Each part of a group ends with its row locks and the positions of its sequences. Applied in place, they would cut the group's rows into runs
// too short for sets (gather.go). So they wait for the end of the group, where those of all parts share their statements. The result is the same:
// no part has changed a key that another has locked, and a sequence only has to be followed before the vote.

// groupEnd holds what waits for the end of a group.
type groupEnd struct {
	locks     []mtm.RowLocks
	positions map[string][]int64 // by the quoted name of the sequence
}

// postpone keeps m for the end of the payload if it can wait, and reports whether it did. The positions of a lone transaction wait too, so that its
// rows and the checks of their foreign keys share one call of a runner.
func (t *applyTxn) postpone(m *pgoutput.Logical) (bool, error) {
	switch {
	case t.fk == nil: // recovery applies many payloads in one transaction
	case m.Prefix == mtm.FootprintPrefix && t.job.Payload.Parts.Len() > 1:
		return t.end.addLocks(m.Content)
	case m.Prefix == mtm.DrawnPrefix && (t.checked || t.job.Payload.Parts.Len() > 1):
		return t.end.addPositions(m.Content)
	}
	return false, nil
}

func (e *groupEnd) addLocks(content []byte) (bool, error) {
	f, err := payload.ParseFootprint(content)
	if err != nil || !payload.OnlyRows(f) {
		return false, err
	}
	for _, l := range f.Rows {
		e.locks = payload.AddRowLocks(e.locks, l)
	}
	return true, nil
}

// addPositions takes no position that can conflict with another node's, because that check depends on the rows that precede it.
func (e *groupEnd) addPositions(content []byte) (bool, error) {
	positions, err := parsePositions(content)
	if err != nil {
		return false, err
	}
	for _, p := range positions {
		if p.Shared || p.Meant != nil {
			return false, nil
		}
	}
	if e.positions == nil {
		e.positions = map[string][]int64{}
	}
	for name, p := range positions {
		e.positions[name] = append(e.positions[name], p.Last)
	}
	return true, nil
}

// endRows takes the row locks of all parts, checks their foreign keys, and follows their sequences.
func (t *applyTxn) endRows() error {
	end := t.end
	t.end = groupEnd{}
	for _, l := range end.locks {
		if err := t.lockRows(l); err != nil {
			return err
		}
	}
	if err := t.checkReferences(); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(end.positions)) {
		if err := t.followFurthest(name, end.positions[name]); err != nil {
			return err
		}
	}
	return nil
}
