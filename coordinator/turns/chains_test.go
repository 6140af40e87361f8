package turns_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

func TestATransactionThatLeavesAChainTellsAllNodes(t *testing.T) {
	marks := []mtm.LockKey{rowsOfT}
	resumed := []turns.MarkChange{{PID: 1, Key: mtm.MarkKey(mtm.EveryTable, mtm.MarkResumed)}}
	for name, goOn := range map[string]func(*node){
		"by the next run of its statement": func(n *node) { n.enter(1) },
		"by the end of its statement":      func(n *node) { n.Keyed(n.now, 1, turns.Keys{Marks: marks}) },
	} {
		t.Run(name, func(t *testing.T) {
			for chained, want := range map[bool][]turns.MarkChange{true: resumed, false: nil} {
				n := holding(t, turns.Request{})
				n.Recalled(n.now)
				n.lapsesAfter(turns.OpenLimit)
				n.Keyed(n.now, 1, turns.Keys{Marks: marks, Chained: chained})
				require.Equal(t, []turns.MarkChange{{PID: 1, Key: rowsOfT}}, n.Ready().Marks)
				goOn(n)
				require.Equal(t, want, n.Ready().Marks)
			}
		})
	}
}

func TestWhoStandsBackWhileChainsMove(t *testing.T) {
	const begun, fresh = 1, 2
	for name, c := range map[string]struct {
		table     string
		pid       uint32
		statement writes
		waited    bool
		waits     turns.Time
	}{
		"a newcomer":                  {table: "t", pid: fresh, waits: turns.OpenLimit},
		"a writer of another table":   {table: "u", pid: fresh},
		"one with table locks":        {table: "t", pid: fresh, statement: writes{Urgent: true}},
		"one that has awaited a lock": {table: "t", pid: begun, waited: true},
	} {
		t.Run(name, func(t *testing.T) {
			n := holding(t, turns.Request{})
			if c.waited {
				n.SetPaused(n.now, c.pid, true)
			}
			rows := markOf(2, c.table, mtm.MarkRows, 1)
			n.Marked(n.now, append(markOf(3, mtm.EveryTable, mtm.MarkResumed, 2), rows...))
			n.Marked(n.now, rows) // its successor in the chain has yet to get the key
			waited, _ := n.waitsFor(turns.Request{PID: c.pid}, c.statement)
			require.Equal(t, c.waits, waited)
		})
	}
}

func TestNewcomersGoOnWhenTheChainsHaveEnded(t *testing.T) {
	n := holding(t, turns.Request{})
	n.Marked(n.now, append(markOf(2, "t", mtm.MarkRows, 1), markOf(2, mtm.EveryTable, mtm.MarkResumed, 2)...))
	require.Equal(t, turns.Waiting, n.enter(2))
	n.Marked(n.now, nil)
	n.expect(turns.Ready{Answers: []turns.Answer{{PID: 2}}})
	require.Equal(t, turns.Alone, n.enter(2))
}

func TestASliceEndsEarlyWhileChainsMove(t *testing.T) {
	n := holding(t, turns.Request{})
	n.Marked(n.now, markOf(2, mtm.EveryTable, mtm.MarkResumed, 1))
	require.Equal(t, turns.Alone, n.enter(2), "no other node waits")
	n.Recalled(n.now)
	require.Equal(t, turns.Waiting, n.enter(3))
	n.leave(1)
	n.leave(2)
	n.expect(turns.Ready{Release: mtm.LockExclusive, Ask: mtm.LockExclusive})
	n.Granted(n.now)
	n.expect(turns.Ready{Answers: []turns.Answer{{PID: 3, Standing: turns.Alone}}})
}
