package generations

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// world runs machines under a random network and checks the rules of doc.go after every step. Recovery is played by
// an oracle: a node is caught up, or becomes online, at random once somebody else is online.
type world struct {
	t        *testing.T
	rng      *rand.Rand
	now      uint64
	n        int
	nodes    map[mtm.NodeID]*Machine
	disk     map[mtm.NodeID]mtm.RecGeneration
	cut      map[[2]mtm.NodeID]bool
	flying   []flight
	elected  map[uint64]mtm.Generation
	onlineIn map[mtm.NodeID]map[uint64]bool
	initial  mtm.NodeSet
	joined   func(id mtm.NodeID, m *Machine) // before a node becomes online
}

type flight struct {
	at uint64
	m  mtm.Message
}

func newWorld(t *testing.T, seed uint64, n int) *world {
	w := &world{t: t, rng: rand.New(rand.NewPCG(seed, 1)), n: n, nodes: map[mtm.NodeID]*Machine{},
		disk: map[mtm.NodeID]mtm.RecGeneration{}, cut: map[[2]mtm.NodeID]bool{}, elected: map[uint64]mtm.Generation{},
		onlineIn: map[mtm.NodeID]map[uint64]bool{}, joined: func(mtm.NodeID, *Machine) {}}
	w.initial = w.all()
	for id := mtm.NodeID(1); int(id) <= n; id++ {
		w.onlineIn[id] = map[uint64]bool{}
		w.start(id)
	}
	return w
}

func (w *world) all() mtm.NodeSet {
	var s mtm.NodeSet
	for i := 1; i <= w.n; i++ {
		s = s.With(mtm.NodeID(i))
	}
	return s
}

func (w *world) start(id mtm.NodeID) {
	g := mtm.Generation{Num: 1, Members: w.initial, Configured: w.initial}
	w.nodes[id] = New(Config{ID: id, Initial: g}, w.disk[id], w.now)
	for _, other := range w.all().Without(id).IDs() {
		w.nodes[id].PeerUp(other)
		if m := w.nodes[other]; m != nil {
			m.PeerUp(id)
		}
	}
}

func (w *world) step() {
	w.now += uint64(1 + w.rng.IntN(10))
	for i := 0; i < len(w.flying); i++ {
		f := w.flying[i]
		if f.at > w.now {
			continue
		}
		w.flying = append(w.flying[:i], w.flying[i+1:]...)
		i--
		if m := w.nodes[f.m.To]; m != nil && !w.cut[[2]mtm.NodeID{f.m.From, f.m.To}] {
			m.Receive(f.m.From, f.m.Body)
			w.drain(f.m.To)
		}
	}
	for _, id := range w.all().IDs() {
		m := w.nodes[id]
		if m == nil {
			continue
		}
		m.Tick(w.now)
		w.drain(id)
		w.recover(id, m)
	}
	w.check()
}

// drain persists, then sends; now and then the node dies in between.
func (w *world) drain(id mtm.NodeID) {
	r := w.nodes[id].Ready()
	for _, rec := range r.Persist {
		w.disk[id] = rec.(mtm.RecGeneration)
	}
	for _, m := range r.Send {
		w.flying = append(w.flying, flight{at: w.now + uint64(w.rng.IntN(30)), m: m})
		if e, ok := m.Body.(mtm.Elected); ok {
			old, known := w.elected[e.Gen.Num]
			require.True(w.t, !known || old == e.Gen, "two generations %d: %v and %v", e.Gen.Num, old, e.Gen)
			w.elected[e.Gen.Num] = e.Gen
		}
	}
}

func (w *world) recover(id mtm.NodeID, m *Machine) {
	if m.Online() {
		return
	}
	if m.MayBecomeOnline() && (m.IsDonor() || w.rng.IntN(20) == 0 && w.donorOnline(m)) {
		w.joined(id, m)
		m.BecomeOnline()
		w.drain(id)
		return
	}
	m.SetCaughtUp(m.IsDonor() || w.someoneOnline(id))
}

func (w *world) donorOnline(m *Machine) bool {
	for _, d := range m.State().Donors.IDs() {
		if n := w.nodes[d]; n != nil && n.Online() && n.State().Gen.Num == m.State().Gen.Num {
			return true
		}
	}
	return false
}

func (w *world) someoneOnline(not mtm.NodeID) bool {
	for id, m := range w.nodes {
		if id != not && m != nil && m.Online() {
			return true
		}
	}
	return false
}

func (w *world) check() {
	highest := uint64(0)
	for n := range w.elected {
		highest = max(highest, n)
	}
	for id, m := range w.nodes {
		if m == nil || !m.Online() {
			continue
		}
		st := m.State()
		w.onlineIn[id][st.Gen.Num] = true
		if m.LeaseEnd() <= w.now {
			continue
		}
		// L1, V3: who may read is not excluded by a later generation in which somebody is online already.
		for other, o := range w.nodes {
			if o != nil && o.Online() && o.State().Gen.Num > st.Gen.Num && !o.State().Gen.Members.Has(id) {
				require.Fail(w.t, "stale lease", "node %d in %v, node %d in %v at %d", id, st.Gen, other, o.State().Gen, w.now)
			}
		}
	}
}

func (w *world) fault() {
	a := mtm.NodeID(1 + w.rng.IntN(w.n))
	b := mtm.NodeID(1 + w.rng.IntN(w.n))
	switch w.rng.IntN(6) {
	case 0:
		w.nodes[a] = nil
	case 1:
		if w.nodes[a] == nil {
			w.start(a)
		}
	case 2, 3:
		w.cut[[2]mtm.NodeID{a, b}] = true
	default:
		w.cut = map[[2]mtm.NodeID]bool{}
	}
}

func (w *world) healed() bool {
	for _, m := range w.nodes {
		if m == nil || !m.Online() || m.State().Gen.Members != w.all() || m.LeaseEnd() <= w.now {
			return false
		}
	}
	return true
}

// TestGenerationsUnderFaults: no stale lease, no two generations of one number, and all come together in the end.
func TestGenerationsUnderFaults(t *testing.T) {
	for seed := range uint64(300) {
		n := 3 + 2*int(seed%2)
		w := newWorld(t, seed, n)
		for range 600 {
			if w.rng.IntN(25) == 0 {
				w.fault()
			}
			w.step()
		}
		w.cut = map[[2]mtm.NodeID]bool{}
		for _, id := range w.all().IDs() {
			if w.nodes[id] == nil {
				w.start(id)
			}
		}
		for i := 0; !w.healed(); i++ {
			if i > 4000 {
				text := ""
				for id, m := range w.nodes {
					text += fmt.Sprintf("\nnode %d online=%v lease=%d %+v", id, m.Online(), int64(m.LeaseEnd())-int64(w.now), m.State())
				}
				require.Fail(t, "not healed", "seed %d at %d%s", seed, w.now, text)
			}
			w.step()
		}
	}
}

// What the others said while a node stood still it has yet to read.
func TestANodeThatStoodStillDropsNobody(t *testing.T) {
	ms := three(t)
	for now := uint64(1050); now <= 6000; now += 50 {
		for id := mtm.NodeID(2); id <= 3; id++ {
			ms[id].Tick(now)
		}
	}
	require.Equal(t, mtm.Nodes(2), ms[2].Connected(), "node 1 is silent, and nothing was delivered")
	ms = three(t)
	ms[1].Tick(6000)
	require.Equal(t, mtm.Nodes(1, 2, 3), ms[1].Connected())
	require.Less(t, ms[1].LeaseEnd(), uint64(6000), "a lease runs on")
	for now := uint64(6050); now <= 6700; now += 50 {
		ms[1].Tick(now)
	}
	require.Equal(t, mtm.Nodes(1), ms[1].Connected(), "now they are silent")
}

// TestOneLossOneElection: each needs another round of votes, and makes a node recover that had been online.
func TestOneLossOneElection(t *testing.T) {
	for seed := range uint64(500) {
		w := newWorld(t, seed, 3)
		for !w.healed() {
			w.step()
		}
		for range w.rng.IntN(100) {
			w.step()
		}
		before := len(w.elected)
		w.nodes[3] = nil
		first := mtm.NodeID(1 + seed%2)
		w.nodes[first].PeerDown(3)
		for late := w.now + uint64(w.rng.IntN(270)); seed%3 > 0 && w.now < late; {
			w.step()
		}
		w.nodes[3-first].PeerDown(3)
		for i := 0; !w.nodes[1].Online() || !w.nodes[2].Online() || w.nodes[1].State().Gen.Members != mtm.Nodes(1, 2); i++ {
			require.Less(t, i, 1000)
			w.step()
		}
		for range 20 {
			w.step()
		}
		require.Len(t, w.elected, before+1, "seed %d", seed)
	}
}

// Of two nodes that lose a third one notices first. It waits for the other, and loses no election meanwhile.
func TestWhoNoticesFirstWaitsForTheOther(t *testing.T) {
	for late := uint64(10); late <= promise; late += 10 {
		ms := three(t)
		delete(ms, 3)
		ms[1].PeerDown(3)
		online := uint64(0)
		for now := uint64(1002); online == 0; now += 2 {
			require.Less(t, now, uint64(1000+promise+10), "%d ms later", late)
			for id := mtm.NodeID(1); id <= 2; id++ {
				ms[id].Tick(now)
			}
			if now == 1000+late {
				ms[2].PeerDown(3)
			}
			carry(ms)
			if ms[1].State().Gen.Members == mtm.Nodes(1, 2) && ms[1].Online() && ms[2].Online() {
				online = now
			}
		}
		require.GreaterOrEqual(t, online, uint64(1000+promise), "the lease that node 3 was given")
		require.EqualValues(t, 1, ms[1].campaigns, "%d ms later", late)
	}
}

// A link that breaks for a moment costs nobody his membership.
func TestAShortBreakExcludesNobody(t *testing.T) {
	for from := uint64(1000); from < 1050; from += 2 {
		ms := three(t)
		for now := uint64(1002); now < 3000; now += 2 {
			switch now {
			case from + 2:
				ms[1].PeerDown(3)
				ms[3].PeerDown(1)
			case from + 102:
				ms[1].PeerUp(3)
				ms[3].PeerUp(1)
			}
			for id := mtm.NodeID(1); id <= 3; id++ {
				ms[id].Tick(now)
			}
			carry(ms)
		}
		for id := mtm.NodeID(1); id <= 3; id++ {
			require.EqualValues(t, 1, ms[id].State().Gen.Num, "node %d; broken from %d on", id, from)
		}
	}
}

// Who is outside, with a vote that nobody answered, would let all commits wait until it has caught up, if it were elected before.
func TestAnOldVoteDoesNotBringBackWhoIsFarBehind(t *testing.T) {
	all := mtm.Nodes(1, 2, 3)
	m := New(Config{ID: 3}, mtm.RecGeneration{
		Gen: mtm.Generation{Num: 2, Members: mtm.Nodes(1, 2), Configured: all}, Donors: mtm.Nodes(1, 2), LastOnline: 1,
		Vote: mtm.Generation{Num: 5, Members: all, Configured: all},
	}, 0)
	m.PeerUp(1)
	m.PeerUp(2)
	stands := func(from, to uint64) bool {
		for now := from; now < to; now += 10 {
			for id := mtm.NodeID(1); id <= 2; id++ {
				m.Receive(id, mtm.Heartbeat{Sent: now, Gen: m.State().Gen, Donors: mtm.Nodes(1, 2), Connected: all})
			}
			m.Tick(now)
		}
		return m.campaigns > 0
	}
	require.False(t, stands(0, 5000))
	m.SetCaughtUp(true)
	require.True(t, stands(5000, 5100))
}
