package lockwatch

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// In these tests a process id tells its node: 21 is on node 2.
func process(pid uint32) *mtmpb.LockProcess { return &mtmpb.LockProcess{Node: pid / 10, Pid: pid} }

func waiting(source mtmpb.LockSource, pid, blocker uint32, since int64) *mtmpb.LockRow {
	return &mtmpb.LockRow{Source: source, Pid: pid, Since: since, Blockers: []*mtmpb.LockProcess{process(blocker)}}
}

// reading has rows on their nodes. Process 19 is the reservation of 21, and 29 that of 11.
func reading(rows ...*mtmpb.LockRow) []wait {
	nodes := []*mtmpb.NodeLocks{
		{Node: 1, Reserved: map[uint32]*mtmpb.LockProcess{19: process(21)}}, {Node: 2, Reserved: map[uint32]*mtmpb.LockProcess{29: process(11)}},
	}
	for _, row := range rows {
		n := nodes[row.Pid/10-1]
		n.Rows = append(n.Rows, row)
	}
	return waitsOf(nodes)
}

func victims(waits []wait) (pids []uint32) {
	for _, c := range deadlocks(waits) {
		pids = append(pids, c[0].waiter.PID)
	}
	return pids
}

const (
	postgres = mtmpb.LockSource_LOCK_SOURCE_POSTGRES
	manager  = mtmpb.LockSource_LOCK_SOURCE_MANAGER
	retrying = mtmpb.LockSource_LOCK_SOURCE_RETRY
)

func TestVictims(t *testing.T) {
	for name, c := range map[string]struct {
		waits []wait
		want  []uint32
	}{
		"a chain":                   {reading(waiting(manager, 11, 21, 1), waiting(postgres, 21, 22, 2)), nil},
		"the latest wait":           {reading(waiting(manager, 11, 21, 1), waiting(manager, 21, 11, 2), waiting(manager, 12, 21, 3)), []uint32{21}},
		"not a local bystander":     {reading(waiting(manager, 11, 21, 1), waiting(postgres, 21, 22, 3), waiting(manager, 22, 11, 2)), []uint32{22}},
		"reservations that wait":    {reading(waiting(postgres, 19, 11, 1), waiting(postgres, 29, 21, 2)), []uint32{11}},
		"reservations that hold":    {reading(waiting(postgres, 11, 19, 2), waiting(postgres, 21, 29, 1)), []uint32{11}},
		"a cycle in one PostgreSQL": {reading(waiting(postgres, 11, 19, 1), waiting(postgres, 19, 11, 2)), nil},
		"a retry":                   {reading(waiting(retrying, 11, 21, 0), waiting(manager, 21, 11, 2)), []uint32{21}},
	} {
		require.Equal(t, c.want, victims(c.waits), name)
	}
}

func TestAWaitThatBeganAnewIsNotConfirmed(t *testing.T) {
	at := func(since int64) []wait { return reading(waiting(manager, 11, 21, 1), waiting(manager, 21, 11, since)) }
	require.Len(t, victims(lasting(at(2), at(2))), 1)
	require.Empty(t, victims(lasting(at(2), at(3))))
}

// The oracle is the transitive closure.
func TestEachGroupHasOneCycleWhateverTheOrder(t *testing.T) {
	const sessions = 8
	rng, found := rand.New(rand.NewPCG(1, 2)), 0
	for range 2000 {
		var waits []wait
		var reaches [sessions][sessions]bool
		for range rng.IntN(14) {
			a, b := rng.Uint32N(sessions), rng.Uint32N(sessions)
			reaches[a][b] = a != b
			waits = append(waits, wait{edge: edge{waiter: mtm.LockOwner{PID: a}, blocker: mtm.LockOwner{PID: b}, since: rng.Int64N(4), waiterIsRemote: true}})
		}
		for i := range sessions * sessions * sessions {
			via, a, b := i/sessions/sessions, i/sessions%sessions, i%sessions
			reaches[a][b] = reaches[a][b] || reaches[a][via] && reaches[via][b]
		}
		cycles := deadlocks(waits)
		for s := range sessions {
			others := func(v uint32) bool { return !reaches[s][v] || !reaches[v][s] }
			inGroup := slices.DeleteFunc(victims(waits), others)
			require.Equal(t, reaches[s][s], len(inGroup) == 1, "session %d of %v", s, waits)
		}
		for _, c := range cycles {
			found++
			for i, w := range c {
				require.Contains(t, waits, w)
				require.Equal(t, w.blocker, c[(i+1)%len(c)].waiter)
			}
		}
		slices.Reverse(waits)
		require.Equal(t, cycles, deadlocks(waits))
	}
	require.Greater(t, found, 500)
}
