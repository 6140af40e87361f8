package turns_test

import (
	"cmp"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

const ms = turns.Millisecond

// node is a Machine with its clock.
type node struct {
	*turns.Machine
	t   *testing.T
	now turns.Time
}

func newNode(t *testing.T) *node {
	t.Helper()
	n := &node{Machine: turns.New(1, turns.Plant{}), t: t, now: 1000 * ms}
	n.SetAvailable(n.now, true)
	return n
}

// holding returns a node whose process 1 has just begun a statement under the turn.
func holding(t *testing.T, r turns.Request) *node {
	t.Helper()
	n := newNode(t)
	r.PID = 1
	require.Equal(t, turns.Waiting, n.Enter(n.now, r, writes{}).Standing)
	n.expect(turns.Ready{Ask: mtm.LockExclusive})
	n.Granted(n.now)
	n.expect(turns.Ready{Answers: []turns.Answer{{1, turns.Alone}}})
	require.Equal(t, turns.Verdict{Standing: turns.Alone}, n.Enter(n.now, r, writes{}))
	return n
}

func (n *node) expect(want turns.Ready) {
	n.t.Helper()
	require.Equal(n.t, want, n.Ready())
	require.NoError(n.t, n.Check())
}

// writes is a statement that reaches the table t.
type writes turns.Need

func (w writes) Need() turns.Need {
	w.Reaches = func(table string) bool { return table == "t" }
	return turns.Need(w)
}

func (n *node) enter(pid uint32) turns.Standing {
	return n.Enter(n.now, turns.Request{PID: pid}, writes{}).Standing
}
func (n *node) leave(pid uint32) { n.Leave(n.now, pid, mtm.GID{}) }

// pass lets time go by, with the ticks that are due.
func (n *node) pass(d turns.Time) {
	for end := n.now + d; n.now < end; {
		due := n.Due(n.now)
		if n.now = min(cmp.Or(due, end), end); due != 0 {
			n.Tick(n.now)
		}
	}
}

var released = turns.Ready{Release: mtm.LockExclusive}

func TestALoneWriterKeepsTheTurnWithoutAMessage(t *testing.T) {
	n := holding(t, turns.Request{})
	for range 100 {
		n.leave(1)
		n.pass(2000 * ms)
		require.Equal(t, turns.Alone, n.enter(1))
		require.Zero(t, n.Due(n.now))
		n.expect(turns.Ready{})
	}
}

func TestARecalledNodeAdmitsUntilItsSliceEnds(t *testing.T) {
	n := holding(t, turns.Request{})
	n.Recalled(n.now)
	n.pass(19 * ms)
	require.Equal(t, turns.Alone, n.enter(2))
	n.pass(1 * ms)
	require.Equal(t, turns.Waiting, n.enter(3))
	require.Equal(t, turns.Alone, n.enter(2), "its next statement")
	last := mtm.GID{Origin: 1, Gen: 1, Seq: 9}
	n.Leave(n.now, 2, last)
	n.expect(turns.Ready{})
	n.Leave(n.now, 1, mtm.GID{Origin: 1, Gen: 1, Seq: 8})
	n.expect(turns.Ready{Release: mtm.LockExclusive, After: last, Ask: mtm.LockExclusive})
}

func TestAnUnusedTurnIsKeptOnlyForABusyClient(t *testing.T) {
	n := holding(t, turns.Request{})
	n.Recalled(n.now)
	n.leave(1)
	n.pass(1 * ms)
	require.Equal(t, turns.Alone, n.enter(1))
	n.leave(1)
	n.expect(turns.Ready{})
	n.pass(2 * ms)
	n.expect(released)

	n = holding(t, turns.Request{})
	n.leave(1)
	n.pass(2 * ms)
	n.Recalled(n.now)
	n.expect(released)
	require.Zero(t, n.Due(n.now))
}

func TestANodeWaitsLongerWhileOthersCommit(t *testing.T) {
	n := newNode(t)
	n.enter(1)
	n.Ready()
	for range turns.MaxWait / (1000 * ms) {
		n.expect(turns.Ready{})
		n.Saw(n.now, 2, 1, nil)
		n.pass(1000 * ms)
	}
	n.expect(turns.Ready{Answers: []turns.Answer{{1, turns.Overdue}}})
}

func TestEveryWaitIsBounded(t *testing.T) {
	n := newNode(t)
	n.enter(1)
	n.Enter(n.now, turns.Request{PID: 2, Strict: true}, writes{})
	n.expect(turns.Ready{Ask: mtm.LockExclusive})
	began := n.now
	for _, due := range []struct {
		pid   uint32
		after turns.Time
	}{{1, turns.WaitLimit}, {2, 10 * turns.WaitLimit}} {
		n.pass(began + due.after - 1 - n.now)
		n.expect(turns.Ready{})
		n.pass(1)
		n.expect(turns.Ready{Answers: []turns.Answer{{due.pid, turns.Overdue}}})
	}
	n.Saw(n.now, 1, 1, nil)
	require.Equal(t, turns.Overdue, n.enter(4), "nobody waits for a request that is overdue")
	n.Granted(n.now)
	require.Equal(t, turns.Alone, n.enter(5))
}

func TestALostTurnIsRequestedAnew(t *testing.T) {
	n := holding(t, turns.Request{})
	n.Lost(n.now)
	n.expect(turns.Ready{Withdraw: true})
	require.Equal(t, turns.Unavailable, n.enter(1))
	require.Equal(t, turns.Waiting, n.enter(2))
	n.expect(turns.Ready{Ask: mtm.LockExclusive})
	n.Refused(n.now)
	n.expect(turns.Ready{Answers: []turns.Answer{{2, turns.Unavailable}}})
}

func TestNobodyWaitsWithoutALockManager(t *testing.T) {
	n := newNode(t)
	n.enter(1)
	n.Ready()
	n.SetAvailable(n.now, false)
	n.expect(turns.Ready{Withdraw: true, Answers: []turns.Answer{{1, turns.Unavailable}}})
	require.Equal(t, turns.Unavailable, n.enter(2))
	n.expect(turns.Ready{})
}
