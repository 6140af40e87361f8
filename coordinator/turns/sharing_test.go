package turns_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

// load is what each of three nodes does in a round: one transaction of 10 ms, which writes one of so many rows.
type load struct {
	rows   uint64
	think  turns.Time
	strict bool
	// unseen is true if a transaction that shares the turn loses a conflict that no payload shows.
	unseen bool
	missed bool // a statement finds no row
}

// run plays rounds of l, and returns in how many the node shared the turn.
func (n *node) run(random *rand.Rand, l load, rounds int) (shared int) {
	for range rounds {
		if n.Enter(n.now, turns.Request{PID: 1, Strict: l.strict}, writes{}).Standing == turns.Waiting {
			n.Granted(n.now)
		}
		shares := n.Standing(1) == turns.Shared
		if shares {
			shared++
		}
		n.now += 10 * ms
		for origin := range mtm.NodeID(3) {
			n.Saw(n.now, origin+1, 1, []uint64{random.Uint64N(l.rows)})
		}
		if l.missed || shares && l.unseen {
			n.Met(n.now)
		}
		if n.leave(1); !shares {
			n.Recalled(n.now + 2*ms)
		}
		n.now += l.think
		n.Ready()
	}
	return shared
}

func TestWhenNodesShareTheTurn(t *testing.T) {
	const rounds = 5000
	for name, c := range map[string]struct {
		load
		least, most int
	}{
		"busy, rows apart":           {load{rows: 20_000}, rounds * 98 / 100, rounds},
		"busy, hot rows":             {load{rows: 4}, 0, 0},
		"busy, rows that often meet": {load{rows: 100}, 0, rounds / 20},
		"light, rows apart":          {load{rows: 20_000, think: 20 * ms}, 0, 0},
		"strict":                     {load{rows: 20_000, strict: true}, 0, 0},
		"statements that find none":  {load{rows: 20_000, missed: true}, 0, 0},
		"conflicts that show late":   {load{rows: 1 << 60, unseen: true}, 1, 18},
	} {
		t.Run(name, func(t *testing.T) {
			shared := newNode(t).run(rand.New(rand.NewPCG(1, 2)), c.load, rounds)
			require.GreaterOrEqual(t, shared, c.least)
			require.LessOrEqual(t, shared, c.most)
		})
	}
}

// cycle plays a slice of 100 ms for each of three nodes, with size transactions in it. The first three have waited for the other two slices. row
// chooses a row by the node and by the time at which the transaction began. cycle reports whether node 1, which is n, shares the turn.
func (n *node) cycle(size int, row func(mtm.NodeID, turns.Time) uint64) (shares bool) {
	for i := range 3 * size {
		origin, began := mtm.NodeID(i/size+1), n.now
		if i%size < 3 {
			began -= 200 * ms
		}
		if origin == 1 && n.enter(1) == turns.Waiting {
			n.Granted(n.now)
		}
		shares = shares || n.Standing(1) == turns.Shared || n.Ready().Ask == mtm.LockShare
		n.now += 100 * ms / turns.Time(size)
		n.Saw(n.now, origin, 1, []uint64{row(origin, began)})
		if origin == 1 {
			n.leave(1)
		}
		if i == size-1 {
			n.Recalled(n.now)
			n.enter(1)
		}
	}
	return shares
}

func TestASliceHidesNoMeeting(t *testing.T) {
	for name, c := range map[string]struct {
		row    func(mtm.NodeID, turns.Time) uint64
		shares bool
	}{
		"one hot row":             {func(mtm.NodeID, turns.Time) uint64 { return 7 }, false},
		"a new row every 50 ms":   {func(_ mtm.NodeID, at turns.Time) uint64 { return uint64(at / (50 * ms)) }, false},
		"a hot row for each node": {func(origin mtm.NodeID, _ turns.Time) uint64 { return uint64(origin) }, true},
	} {
		for _, size := range []int{4, 25, 250} {
			t.Run(fmt.Sprintf("%s, %d in a slice", name, size), func(t *testing.T) {
				n, shares := newNode(t), false
				for range 20 {
					shares = n.cycle(size, c.row) || shares
				}
				require.Equal(t, c.shares, shares)
			})
		}
	}
}

// On a slow machine, a key that changes with the time is out of use before the turn has moved.
func TestARowThatIsHotForOneSliceCountsAsAMeeting(t *testing.T) {
	for writes, want := range map[uint64]bool{2: true, 3: false, 6: false} {
		n, count, shares := newNode(t), uint64(0), false
		for range 20 {
			shares = n.cycle(6, func(mtm.NodeID, turns.Time) uint64 { count++; return (count - 1) / writes }) || shares
		}
		require.Equal(t, want, shares, "each row is written %d times", writes)
	}
}

// The demand is low, since this node does not know that the other one's transactions are long.
func TestANodeSharesWithOneThatKeepsItWaiting(t *testing.T) {
	n, row, alone := newNode(t), uint64(0), 0
	for range 500 {
		if n.enter(1) == turns.Waiting {
			n.now += 400 * ms
			n.Saw(n.now, 2, 1, []uint64{0})
			if n.Granted(n.now); n.Standing(1) == turns.Alone {
				n.Recalled(n.now)
			}
		}
		if n.Standing(1) == turns.Alone {
			alone++
		}
		n.now, row = n.now+10*ms, row+1
		n.Saw(n.now, 1, 1, []uint64{row})
		n.leave(1)
	}
	require.Less(t, alone, 70)
}

func TestAHotRowEndsSharingBeforeItsWritersOverlap(t *testing.T) {
	n := newNode(t)
	n.run(rand.New(rand.NewPCG(1, 2)), load{rows: 1 << 60}, 500)
	for _, origin := range []mtm.NodeID{2, 3, 2, 3, 2, 3, 2} {
		require.Equal(t, turns.Shared, n.enter(1))
		n.now += 10 * ms
		n.leave(1)
		n.now += 40 * ms
		n.Saw(n.now, origin, 1, []uint64{7})
	}
	require.Equal(t, turns.Waiting, n.enter(1))
}

func TestANodeThatWaitsAsksAgainWhenItBeginsToShare(t *testing.T) {
	n := newNode(t)
	n.run(rand.New(rand.NewPCG(1, 2)), load{rows: 1 << 60}, 3)
	n.now += 5 * ms
	n.Tick(n.now)
	n.enter(1)
	require.Equal(t, mtm.LockExclusive, n.Ready().Ask)
	n.Saw(n.now, 2, 10, []uint64{1})
	n.expect(turns.Ready{Withdraw: true, Ask: mtm.LockShare})
}

func TestOneConflictDoesNotEndSharing(t *testing.T) {
	n, random := newNode(t), rand.New(rand.NewPCG(1, 2))
	n.run(random, load{rows: 1 << 60}, 10)
	for _, origin := range []mtm.NodeID{2, 1, 2, 1, 2} { // both are sent again, and the loser is retried
		n.Saw(n.now, origin, 1, []uint64{7})
	}
	n.Met(n.now)
	require.Equal(t, 10, n.run(random, load{rows: 1 << 60}, 10))
}

func TestSharingEnds(t *testing.T) {
	apart := load{rows: 1 << 60}
	for name, c := range map[string]struct {
		pause turns.Time
		next  load
		most  int
	}{
		"when rows meet":      {0, load{rows: 4}, 4},
		"at a light load":     {0, load{rows: 1 << 60, think: 40 * ms}, 110},
		"after a pause":       {100 * ms, load{rows: 4}, 0},
		"for a strict writer": {0, load{rows: 1 << 60, strict: true}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			n, random := newNode(t), rand.New(rand.NewPCG(1, 2))
			require.Greater(t, n.run(random, apart, 500), 470)
			n.now += c.pause
			n.Saw(n.now, 2, 1, nil) // another node may be first
			require.LessOrEqual(t, n.run(random, c.next, 500), c.most)
			n.now += 31_000 * ms
			require.Greater(t, n.run(random, apart, 500), 470, "and it begins again")
		})
	}
}

func TestAnOpenTransactionTakesKeysWhileTheTurnIsShared(t *testing.T) {
	n := newNode(t)
	n.run(rand.New(rand.NewPCG(1, 2)), load{rows: 20_000}, 200)
	require.Equal(t, turns.Shared, n.enter(1))
	n.lapsesAfter(turns.OpenLimit)
	n.Keyed(n.now, 1, turns.Keys{})
	n.expect(turns.Ready{})
	require.Equal(t, turns.Lapsed, n.Standing(1))
}

func TestAWaitForAMarkCountsAsAMeeting(t *testing.T) {
	n, random := newNode(t), rand.New(rand.NewPCG(1, 2))
	for serial := range uint64(100) {
		require.Zero(t, n.run(random, load{rows: 1 << 60}, 3))
		n.Marked(n.now, markOf(2, "t", mtm.MarkAll, serial+1))
		require.Equal(t, turns.Waiting, n.enter(2))
		n.Marked(n.now, nil)
		n.leave(2)
	}
}
