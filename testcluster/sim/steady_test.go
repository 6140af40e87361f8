package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// Runs must have commits that outlive a switch, and nodes that are excluded although they answer, else nothing of S11 is tested.
func TestSteadyRunsCarryCommitsAndExcludeSlowNodes(t *testing.T) {
	carried, excluded := 0, 0
	for seed := uint64(1); seed <= 80; seed++ {
		w := newWorld(seed, options{mode: modeSteady, nodes: 3})
		w.play()
		require.NoError(t, w.failure, "go run ./testcluster/sim -mode steady -nodes 3 -seed %d -trace", seed)
		for gid, r := range w.check.txns {
			if r.acked && r.unit().gid.Gen > gid.Gen {
				carried++
			}
		}
		if s := w.node(w.steady.sick.IDs()[0]).sickness; s != sickDies && s != sickFreezes && s != sickFlaps && len(w.check.gens) > 1 {
			excluded++
		}
	}
	require.Greater(t, carried, 20)
	require.Greater(t, excluded, 2)
}

// The checker fails a run in which a healthy node is excluded, or the rate stays low.
func TestTheSickNodeIsTheOneExcluded(t *testing.T) {
	lossy := trial{sickness: sickLossy, stall: 400 * ms, sickWrites: true}
	partly := lossy
	partly.cleanLink = mtm.Nodes(4, 5)
	for name, o := range map[string]options{
		"the only writer loses packets": {nodes: 3, trial: lossy},
		"it loses them on two links":    {nodes: 5, trial: partly},
		"beside some large work":        {nodes: 3, trial: trial{sickness: sickPostgres, stall: 300 * ms, loadedEvery: 4 * second}},
		"a frozen worker":               {nodes: 3, trial: trial{sickness: sickFrozen}},
	} {
		t.Run(name, func(t *testing.T) {
			o.mode = modeSteady
			for seed := uint64(1); seed <= 3; seed++ {
				w := newWorld(seed, o)
				w.play()
				require.NoError(t, w.failure, "seed %d", seed)
				require.Greater(t, len(w.check.gens), 1, "seed %d", seed)
			}
		})
	}
}

func TestAllRefusedAttemptsAreOneWaitForTheRefuser(t *testing.T) {
	w := newWorld(1, options{mode: modeSteady, nodes: 3, trial: trial{sickness: sickRefuses}})
	var stall coordinator.Stall
	w.at(w.steady.sickAt+1300*ms, func() { stall = w.node(2).brain.Status().Stall })
	w.play()
	require.Equal(t, mtm.Nodes(1), stall.For)
	require.Greater(t, stall.Millis, uint64(700))
}

// Its PostgreSQL stutters at about the pace of coordinator's chores, and it has no third node to accuse it.
func TestProbesDoNotFallInStepWithAStutter(t *testing.T) {
	_, err := run(44211, options{referee: true})
	require.NoError(t, err)
}

func TestABrokenOrBehindNodeLeaves(t *testing.T) {
	for _, sickness := range []sickness{sickBroken, sickBehind, sickFailing, sickLogins} {
		for seed := uint64(1); seed <= 3; seed++ {
			w := newWorld(seed, options{mode: modeSteady, nodes: 3, trial: trial{sickness: sickness, stall: second}})
			var members mtm.NodeSet
			w.at(w.faultsUntil-ms, func() { members = w.node(2).brain.Status().Generation.Members })
			w.play()
			require.NoError(t, w.failure, "%s, seed %d", sickness, seed)
			require.Equal(t, mtm.Nodes(2, 3), members, "%s, seed %d", sickness, seed)
		}
	}
}

func TestAMemberThatNeverVotesLeaves(t *testing.T) {
	w := newWorld(1, options{mode: modeSteady, nodes: 3, trial: trial{sickness: sickHangs}})
	w.spill = 1 // a small commit that waits would convict it sooner
	members := func(after uint64, want mtm.NodeSet) {
		w.at(w.steady.sickAt+after, func() { require.Equal(t, want, w.node(2).brain.Status().Generation.Members) })
	}
	members(9*second, w.all)
	members(12*second, mtm.Nodes(2, 3))
	w.play()
	require.NoError(t, w.failure)
}

func TestAMemberThatHangsInAUsersCodeStays(t *testing.T) {
	for _, spill := range []float64{0, 1} { // the latency of large commits is not sampled
		stuck := 0
		for seed := uint64(1); seed <= 3; seed++ {
			w := newWorld(seed, options{mode: modeSteady, nodes: 3, trial: trial{sickness: sickComputes}})
			w.spill = spill
			w.at(w.faultsUntil-ms, func() { require.Equal(t, w.all, w.node(2).brain.Status().Generation.Members, "seed %d", seed) })
			w.play()
			require.NoError(t, w.failure, "seed %d", seed)
			stuck += w.steady.stuckInCode
		}
		require.Positive(t, stuck)
	}
}
