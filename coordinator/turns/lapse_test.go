package turns_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

var (
	rowsOfT = mtm.MarkKey("t", mtm.MarkRows)
	lapses  = turns.Ready{Lapse: []uint32{1}}
)

// lapsesAfter checks that process 1 is told to take its keys after d, and no sooner.
func (n *node) lapsesAfter(d turns.Time) {
	n.t.Helper()
	n.pass(d - turns.TickEvery)
	n.expect(turns.Ready{})
	n.pass(turns.TickEvery)
	n.expect(lapses)
}

func TestAnOpenTransactionExchangesTheTurnForKeys(t *testing.T) {
	for _, strict := range []bool{false, true} {
		n := holding(t, turns.Request{Strict: strict})
		n.Recalled(n.now)
		n.lapsesAfter(turns.OpenLimit)
		n.pass(100 * ms)
		n.expect(turns.Ready{})
		require.Equal(t, turns.Waiting, n.enter(1), "it begins nothing while it takes its keys")
		n.Keyed(n.now, 1, turns.Keys{Marks: []mtm.LockKey{rowsOfT, rowsOfT}})
		n.expect(turns.Ready{Marks: []turns.MarkChange{{PID: 1, Key: rowsOfT}}, Release: mtm.LockExclusive, Answers: []turns.Answer{{PID: 1}}})
		require.Equal(t, turns.Waiting, n.enter(1))
		n.expect(turns.Ready{Ask: mtm.LockExclusive})
		last := mtm.GID{Origin: 1, Gen: 1, Seq: 9}
		n.Leave(n.now, 1, last)
		n.expect(turns.Ready{Marks: []turns.MarkChange{{PID: 1, Key: rowsOfT, Release: true, After: last}}})
	}
}

func TestNobodyLapsesWhileNoOtherNodeWrites(t *testing.T) {
	n := holding(t, turns.Request{})
	n.SetPaused(n.now, 1, true)
	n.pass(60_000 * ms)
	n.Tick(n.now)
	n.expect(turns.Ready{})
	n.Recalled(n.now)
	n.expect(lapses)
}

func TestAPausedTransactionLapsesEarly(t *testing.T) {
	n := holding(t, turns.Request{})
	n.Recalled(n.now)
	n.SetPaused(n.now, 1, true)
	n.lapsesAfter(turns.TickEvery)
}

func TestACommitKeepsTheTurnForLonger(t *testing.T) {
	n := holding(t, turns.Request{})
	n.Recalled(n.now)
	n.Commits(n.now, 1)
	n.lapsesAfter(400 * ms)
}

// slowNode has transactions that usually take 300 ms. Its process 1 runs a statement.
func slowNode(t *testing.T) *node {
	t.Helper()
	n := holding(t, turns.Request{})
	n.pass(300 * ms)
	n.leave(1)
	n.enter(1)
	return n
}

func TestAStatementGetsMoreTimeThanAClient(t *testing.T) {
	n := slowNode(t)
	n.Recalled(n.now)
	n.lapsesAfter(400 * ms)

	n = slowNode(t)
	n.Recalled(n.now)
	n.pass(100 * ms)
	require.Equal(t, turns.Alone, n.Rests(n.now, 1))
	n.lapsesAfter(turns.OpenLimit)
}

func TestNobodyLapsesWhileACommitKeepsTheTurn(t *testing.T) {
	n := slowNode(t)
	n.Rests(n.now, 1)
	n.enter(2)
	n.Commits(n.now, 2)
	n.Recalled(n.now)
	n.pass(200 * ms)
	n.leave(2)
	n.lapsesAfter(turns.OpenLimit)
}

func TestAQueueAtARowKeepsTheTurnWhileItMoves(t *testing.T) {
	n := holding(t, turns.Request{})
	for pid := range uint32(20) {
		n.enter(pid + 2)
	}
	n.Recalled(n.now)
	for pid := range uint32(9) {
		n.pass(40 * ms)
		n.leave(pid + 2)
		n.expect(turns.Ready{})
	}
	n.pass(40 * ms)
	require.Len(t, n.Ready().Lapse, 12, "after 400 ms at the latest")
}

func TestABusyTransactionThatHasLapsedGetsNoMoreTime(t *testing.T) {
	n := slowNode(t)
	took := func() turns.Time {
		began := n.now
		for n.Recalled(n.now); len(n.Ready().Lapse) == 0; n.pass(turns.TickEvery) {
			n.enter(1)
		}
		defer func() {
			n.Keyed(n.now, 1, turns.Keys{})
			n.enter(1)
			n.Granted(n.now)
		}()
		return n.now - began
	}
	require.Equal(t, 400*ms, took())
	require.Equal(t, turns.OpenLimit+turns.TickEvery, took(), "by a statement that it begins after that time")
}

func TestKeysThatComeLateDelayNobodyForLong(t *testing.T) {
	n := holding(t, turns.Request{})
	n.Recalled(n.now)
	n.lapsesAfter(turns.OpenLimit)
	n.pass(400 * ms)
	unknown := mtm.MarkKey(mtm.EveryTable, mtm.MarkUnkeyed)
	n.expect(turns.Ready{Marks: []turns.MarkChange{{PID: 1, Key: unknown}}, Release: mtm.LockExclusive})
	n.Keyed(n.now, 1, turns.Keys{Marks: []mtm.LockKey{rowsOfT}})
	n.expect(turns.Ready{Marks: []turns.MarkChange{{PID: 1, Key: rowsOfT}, {PID: 1, Key: unknown, Release: true}}})
}

func TestALostTurnEndsTheWaitOfALapsingTransaction(t *testing.T) {
	n := holding(t, turns.Request{})
	n.Recalled(n.now)
	n.lapsesAfter(turns.OpenLimit)
	n.enter(1)
	n.Lost(n.now)
	n.expect(turns.Ready{Withdraw: true, Answers: []turns.Answer{{PID: 1}}})
	require.Equal(t, turns.Unavailable, n.enter(1))
}

func TestALostTurnShowsInATransactionThatHasLapsed(t *testing.T) {
	n := holding(t, turns.Request{})
	n.Recalled(n.now)
	n.lapsesAfter(turns.OpenLimit)
	n.Keyed(n.now, 1, turns.Keys{Marks: []mtm.LockKey{rowsOfT}})
	n.Lost(n.now)
	require.Equal(t, turns.Unavailable, n.Standing(1))
}

func markOf(node mtm.NodeID, table string, kind mtm.MarkKind, newest uint64) []mtm.Mark {
	return []mtm.Mark{{Table: table, Kind: kind, Nodes: mtm.Nodes(node), PID: 1, Newest: newest}}
}

// waitsFor returns how long the statement of process pid waits for marks, and its verdict.
func (n *node) waitsFor(r turns.Request, statement writes) (turns.Time, turns.Verdict) {
	began := n.now
	for {
		if v := n.Enter(n.now, r, statement); v.Standing != turns.Waiting {
			return n.now - began, v
		}
		for len(n.Ready().Answers) == 0 {
			n.pass(turns.TickEvery)
		}
	}
}

func TestWhatMarksAskOfAStatement(t *testing.T) {
	const begun, fresh = 1, 2
	for name, c := range map[string]struct {
		marks     []mtm.Mark
		pid       uint32
		strict    bool
		statement writes
		waits     turns.Time
		marked    mtm.MarkKind
		blind     bool
	}{
		"another table":                 {marks: markOf(2, "u", mtm.MarkUnkeyed, 1), pid: fresh},
		"its own":                       {marks: markOf(1, "t", mtm.MarkUnkeyed, 1), pid: begun},
		"rows with keys":                {marks: markOf(2, "t", mtm.MarkRows, 1), pid: fresh, marked: mtm.MarkRows},
		"every table":                   {marks: markOf(2, mtm.EveryTable, mtm.MarkQueue, 1), pid: fresh, marked: mtm.MarkQueue},
		"it cannot be repeated":         {marks: markOf(2, "t", mtm.MarkRows, 1), pid: fresh, statement: writes{Once: true}, waits: turns.MarkLimit, marked: mtm.MarkRows},
		"an update beside inserts":      {marks: markOf(2, "t", mtm.MarkInserts, 1), pid: fresh, marked: mtm.MarkInserts},
		"an insert beside inserts":      {marks: markOf(2, "t", mtm.MarkInserts, 1), pid: begun, statement: writes{Inserts: true}, waits: turns.MarkLimit, marked: mtm.MarkInserts},
		"a running statement":           {marks: markOf(2, "t", mtm.MarkAll, 1), pid: fresh, waits: turns.MarkLimit, marked: mtm.MarkAll},
		"strict":                        {marks: markOf(2, "t", mtm.MarkAll, 1), pid: fresh, strict: true, waits: 10 * turns.MarkLimit, marked: mtm.MarkAll},
		"it has table locks":            {marks: markOf(2, "t", mtm.MarkAll, 1), pid: fresh, statement: writes{Urgent: true}, marked: mtm.MarkAll},
		"rows without keys":             {marks: markOf(2, "t", mtm.MarkUnkeyed, 1), pid: fresh, waits: turns.MarkLimit, marked: mtm.MarkUnkeyed, blind: true},
		"its node's, for a new one":     {marks: markOf(1, "t", mtm.MarkUnkeyed, 1), pid: fresh, waits: turns.MarkLimit, marked: mtm.MarkUnkeyed},
		"its node's, for one under way": {marks: []mtm.Mark{{Table: "t", Kind: mtm.MarkAll, Nodes: mtm.Nodes(1), Newest: 1}}, pid: begun, marked: mtm.MarkAll},
	} {
		t.Run(name, func(t *testing.T) {
			n := holding(t, turns.Request{})
			n.Marked(n.now, c.marks)
			waited, v := n.waitsFor(turns.Request{PID: c.pid, Strict: c.strict}, c.statement)
			require.Equal(t, c.waits, waited)
			require.Equal(t, turns.Verdict{Standing: turns.Alone, Marked: c.marked, Blind: c.blind}, v)
		})
	}
}

func TestABlockedStatementDelaysNobodyWhoHasKeys(t *testing.T) {
	n := holding(t, turns.Request{})
	n.Keyed(n.now, 1, turns.Keys{Marks: []mtm.LockKey{rowsOfT}})
	n.Ready()
	n.Marked(n.now, markOf(2, "t", mtm.MarkBlocked, 1))
	waited, v := n.waitsFor(turns.Request{PID: 1}, writes{})
	require.Zero(t, waited)
	require.Equal(t, mtm.MarkBlocked, v.Marked)
	waited, _ = n.waitsFor(turns.Request{PID: 2}, writes{})
	require.Equal(t, turns.MarkLimit, waited)
}

func TestTheRunsOfAStatementShareOneLimit(t *testing.T) {
	n := holding(t, turns.Request{})
	waited := func(serial uint64) turns.Time {
		n.Marked(n.now, markOf(2, "t", mtm.MarkAll, serial))
		took, _ := n.waitsFor(turns.Request{PID: 1}, writes{})
		return took
	}
	n.Marked(n.now, markOf(2, "t", mtm.MarkAll, 1))
	n.pass(600 * ms)
	require.Equal(t, 300*ms, waited(1))
	n.pass(5000 * ms)
	require.Equal(t, 600*ms, waited(2))
	require.Zero(t, waited(3))
	n.Rests(n.now, 1)
	require.Equal(t, turns.MarkLimit, waited(4))
}

func TestAMarkDelaysOnce(t *testing.T) {
	n := holding(t, turns.Request{})
	waited := func(pid uint32) turns.Time {
		took, _ := n.waitsFor(turns.Request{PID: pid}, writes{})
		return took
	}
	n.Marked(n.now, markOf(2, "t", mtm.MarkAll, 1))
	n.pass(300 * ms)
	require.Equal(t, 600*ms, waited(2))
	require.Zero(t, waited(3))

	n.Marked(n.now, markOf(2, "t", mtm.MarkAll, 2))
	require.Equal(t, turns.Waiting, n.enter(4), "for a second owner")
	n.Marked(n.now, markOf(2, "t", mtm.MarkAll, 1))
	n.expect(turns.Ready{Answers: []turns.Answer{{PID: 4}}})
	require.Zero(t, waited(4), "which has gone")
}

func TestAStreamOfMarksDelaysAStatementForALimitedTime(t *testing.T) {
	n := holding(t, turns.Request{})
	began := n.now
	for serial := uint64(1); ; serial++ {
		if n.Marked(n.now, markOf(2, "t", mtm.MarkAll, serial)); n.enter(2) != turns.Waiting {
			break
		}
		n.pass(10 * ms)
		require.LessOrEqual(t, n.now-began, turns.MarkLimit)
	}
	require.Equal(t, turns.MarkLimit, n.now-began)
}
