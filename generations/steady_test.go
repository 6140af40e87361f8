package generations

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// bench runs machines over ordered links. A node recovers at once.
type bench struct {
	now    uint64
	all    mtm.NodeSet
	nodes  map[mtm.NodeID]*Machine
	paces  map[mtm.NodeID]mtm.Pace
	silent mtm.NodeSet
	oneWay uint64
	flying []flight
}

func newBench(cfg Config, ids ...mtm.NodeID) *bench {
	b := &bench{all: mtm.Nodes(ids...), nodes: map[mtm.NodeID]*Machine{}, paces: map[mtm.NodeID]mtm.Pace{}}
	cfg.Initial, cfg.SlowAfter, cfg.Rejoin = mtm.Generation{Num: 1, Members: b.all, Configured: b.all}, 50, 2000
	for _, cfg.ID = range ids {
		b.nodes[cfg.ID] = New(cfg, mtm.RecGeneration{}, 0)
		for _, peer := range ids {
			b.nodes[cfg.ID].PeerUp(peer)
		}
	}
	b.run(1000)
	return b
}

// run lets time pass, and gives the members as node 1 knows them then.
func (b *bench) run(millis uint64) mtm.NodeSet {
	for end := b.now + millis; b.now < end; {
		b.now += 10
		for _, id := range b.all.IDs() {
			m, pace := b.nodes[id], b.paces[id]
			pace.Measured, pace.Peak = true, max(pace.Peak, pace.Usual)
			m.Tick(b.now)
			m.SetPace(pace)
			m.SetCaughtUp(!m.Online())
			m.BecomeOnline()
			for _, sent := range m.Ready().Send {
				b.flying = append(b.flying, flight{b.now + b.oneWay, sent})
			}
		}
		b.flying = slices.DeleteFunc(b.flying, func(f flight) bool {
			if f.at <= b.now && !b.silent.Has(f.m.From) && !b.silent.Has(f.m.To) {
				b.nodes[f.m.To].Receive(f.m.From, f.m.Body)
			}
			return f.at <= b.now
		})
	}
	return b.nodes[1].State().Gen.Members
}

// lose cuts node 3 off for a second.
func (b *bench) lose() {
	b.silent = mtm.Nodes(3)
	b.run(1000)
	b.silent = 0
}

func (b *bench) secondsToReturn() uint64 {
	began := b.now
	for members := mtm.NodeSet(0); members != b.all && b.now < began+100_000; {
		members = b.run(100)
	}
	return (b.now - began) / 1000
}

func TestWhoIsExcludedForBeingSlow(t *testing.T) {
	type paces = map[mtm.NodeID]mtm.Pace
	accuses, stalls := mtm.Pace{Late: 3, LateBy: 300}, mtm.Pace{Lagging: 3, LagBy: 100}
	for name, tc := range map[string]struct {
		paces  paces
		policy SlowPolicy
		out    mtm.NodeSet
	}{
		"beyond floor and multiple": {paces: paces{1: {Usual: 20}, 3: {Usual: 80}}, out: mtm.Nodes(3)},
		"below the floor":           {paces: paces{3: {Usual: 49}}},
		"all are busy":              {paces: paces{1: {Peak: 200}, 3: {Usual: 700}}},
		"no healthy majority":       {paces: paces{2: {Usual: 900}, 3: {Usual: 900}}},
		"large work":                {paces: paces{3: {Usual: 400, Loaded: true}}},
		"a stall in large work":     {paces: paces{3: {Usual: 900, Loaded: true}}, out: mtm.Nodes(3)},
		"late answers":              {paces: paces{1: accuses}, out: mtm.Nodes(3)},
		"late in large work":        {paces: paces{1: accuses, 3: {Loaded: true}}},
		"a hang in large work":      {paces: paces{1: {Late: 3, LateBy: 900}, 3: {Loaded: true}}, out: mtm.Nodes(3)},
		"a lock":                    {paces: paces{1: accuses, 3: {Blocked: true}}},
		"a sick witness":            {paces: paces{2: {Usual: 100, Late: 3, LateBy: 900}}, out: mtm.Nodes(2)},
		"both ends of a link":       {paces: paces{1: accuses, 3: {Late: 1, LateBy: 300}}, out: mtm.Nodes(3)},
		"two against one":           {paces: paces{1: accuses, 2: {Lagging: 1}, 3: {Late: 1, LateBy: 300}}, out: mtm.Nodes(1)},
		"a witness with bad links":  {paces: paces{1: accuses, 2: {Lagging: 1}, 3: {Lagging: 1}}},
		"a hang beside bad links":   {paces: paces{1: {Late: 3, LateBy: 900}, 2: {Lagging: 1}, 3: {Lagging: 1}}, out: mtm.Nodes(3)},
		"one link stalls":           {paces: paces{1: stalls}},
		"two links stall":           {paces: paces{1: stalls, 2: stalls, 3: {Blocked: true}}, out: mtm.Nodes(3)},
		"links full of large work":  {paces: paces{1: stalls, 2: stalls, 3: {Loaded: true}}},
		"turned off":                {paces: paces{3: {Usual: 900}}, policy: ExcludeNever},
	} {
		b := newBench(Config{Slow: tc.policy}, 1, 2, 3)
		b.paces = tc.paces
		require.Equal(t, tc.out, b.all.Minus(b.run(3000)), name)
	}
}

func TestASlowNodeStaysOutUntilItIsWell(t *testing.T) {
	b := newBench(Config{}, 1, 2, 3)
	b.paces[3] = mtm.Pace{Usual: 900, Symptom: mtm.SlowJournal}
	require.Equal(t, mtm.Nodes(1, 2), b.run(60_000))
	require.Equal(t, []mtm.Absence{{Node: 3, Millis: 8000, Slow: mtm.Slowness{Node: 3, Symptom: mtm.SlowJournal, Millis: 900}}}, b.nodes[1].Absent())
	clear(b.paces)
	require.EqualValues(t, 8, b.secondsToReturn())
}

func TestTheTimeOutDoublesAndDecays(t *testing.T) {
	b := newBench(Config{}, 1, 2, 3)
	for _, want := range []uint64{0, 2, 4, 8} {
		b.lose()
		require.Equal(t, want, b.secondsToReturn())
	}
	b.nodes[3].Leave()
	b.nodes[3].GiveBack()
	require.Equal(t, mtm.Nodes(1, 2), b.run(500))
	b.nodes[3].Return(9)
	require.Zero(t, b.secondsToReturn(), "after a drain")

	b.run(3 * forgiveEvery)
	b.lose()
	require.EqualValues(t, 2, b.secondsToReturn())

	b.lose()
	b.silent = mtm.Nodes(2)
	require.Equal(t, mtm.Nodes(1, 3), b.run(1500), "the majority needs it")
}

func TestSilenceIsTheOperators(t *testing.T) {
	b := newBench(Config{Silence: 5000}, 1, 2, 3)
	b.silent = mtm.Nodes(3)
	require.Equal(t, b.all, b.run(4800))
	require.Equal(t, mtm.Nodes(1, 2), b.run(500))
}

func TestLeasesFollowTheRoundTrip(t *testing.T) {
	b := newBench(Config{}, 1, 2, 3)
	m := b.nodes[1]
	b.oneWay = 150
	b.run(3000)
	for range 200 {
		require.Equal(t, b.all, b.run(10))
		require.Greater(t, m.LeaseEnd(), b.now)
	}
	require.EqualValues(t, 800, m.State().LongestLease)
	b.oneWay = 0
	b.run(longestKept + 1000)
	require.Zero(t, m.State().LongestLease)
	require.LessOrEqual(t, m.LeaseEnd(), b.now+Lease)
}

func TestAMemberWhoseHeartbeatsStopIsNotTakenForArriving(t *testing.T) {
	b := newBench(Config{}, 1, 2, 3)
	m := b.nodes[1]
	m.peers[3].beat.LastOnline = 0
	require.Equal(t, mtm.Nodes(3), m.Arriving())
	m.Tick(b.now + 3*m.Silence())
	require.Zero(t, m.Arriving())
}

// Only node 3 was online in generation 2, and nobody in generation 3.
func TestDonorsOutlastGenerationsThatNeverRan(t *testing.T) {
	b := newBench(Config{}, 1, 2, 3)
	m := b.nodes[1]
	gen := func(num uint64) mtm.Generation { return mtm.Generation{Num: num, Members: b.all, Configured: b.all} }
	m.learn(gen(3), mtm.Nodes(1, 3))
	m.win(&campaign{gen: gen(4), votes: map[mtm.NodeID]uint64{1: 1, 2: 1, 3: 2}})
	require.Equal(t, mtm.Nodes(1, 3), m.State().Donors)
	m.win(&campaign{gen: gen(6), votes: map[mtm.NodeID]uint64{1: 1, 2: 5, 3: 5}})
	require.Equal(t, mtm.Nodes(2, 3), m.State().Donors, "node 1 has missed generation 5")
}

func TestASickWitnessPutsOutNoSecondNode(t *testing.T) {
	b := newBench(Config{}, 1, 2, 3, 4, 5)
	b.paces[1], b.paces[3] = mtm.Pace{Late: 3, LateBy: 300}, mtm.Pace{Lagging: 1}
	require.Equal(t, mtm.Nodes(1, 2, 4, 5), b.run(2000), "one bad link may be either end's fault")
	require.Less(t, b.nodes[3].Unanswered(4), uint64(50), "it still knows its good links")
	b.paces[2] = mtm.Pace{Lagging: 1}
	b.run(100)
	b.paces[1] = mtm.Pace{Late: 2, LateBy: 300}
	require.Equal(t, mtm.Nodes(1, 2, 4, 5), b.run(3000))
}
