package certify

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// plant is a fault in the way that the model drives its histories.
type plant string

const (
	plantNone        plant = ""
	plantOneWay      plant = "only the reads of the local transaction are checked"
	plantNoVictims   plant = "victims are not aborted"
	plantNoRefusal   plant = "refusals are ignored"
	plantNoOvertaken plant = "local transactions are forgotten before they are visible"
)

// phase is how far a transaction has come on one node.
type phase uint8

const (
	unknown phase = iota
	prepared
	decided
	visible  // to new snapshots
	finished // and the History knows
)

// modelTxn reads whole tables and appends to others, so there are no write-write conflicts.
type modelTxn struct {
	Transaction
	since     Mark
	sees      []*modelTxn
	phases    map[mtm.NodeID]phase
	aborted   bool
	committed bool
}

func (t *modelTxn) reads(u *modelTxn) bool {
	return t != u && slices.ContainsFunc(t.Access.Reads, func(name mtm.TableName) bool { return slices.Contains(u.Access.Writes, name) })
}

// misses is a read-write dependency from t to u.
func (t *modelTxn) misses(u *modelTxn) bool { return t.reads(u) && !slices.Contains(t.sees, u) }

// model is a cluster whose nodes take the steps of all commits in any order.
type model struct {
	rand  *rand.Rand
	plant plant
	nodes []History
	txns  []*modelTxn
}

func (m *model) anyNode() mtm.NodeID { return mtm.NodeID(m.rand.IntN(len(m.nodes))) }

func (m *model) begin() {
	letter := func() string { return string(rune('a' + m.rand.IntN(4))) }
	t := &modelTxn{Transaction: txn(m.anyNode(), uint64(len(m.txns)), letter(), letter()), phases: map[mtm.NodeID]phase{}}
	t.Age, t.since = m.rand.Uint64(), m.nodes[t.GID.Origin].Mark()
	for _, u := range m.txns {
		if u.phases[t.GID.Origin] >= visible && u.committed {
			t.sees = append(t.sees, u)
		}
	}
	m.txns = append(m.txns, t)
}

// hasPivot is PostgreSQL's part: no node prepares transactions of its own with two read-write dependencies in a row.
func (m *model) hasPivot(node mtm.NodeID) bool {
	own := slices.DeleteFunc(slices.Clone(m.txns), func(t *modelTxn) bool { return t.GID.Origin != node || t.aborted || t.phases[node] == unknown })
	concurrent := func(t, u *modelTxn) bool { return t.misses(u) && !slices.Contains(u.sees, t) }
	return slices.ContainsFunc(own, func(pivot *modelTxn) bool {
		return slices.ContainsFunc(own, func(t *modelTxn) bool { return concurrent(t, pivot) }) &&
			slices.ContainsFunc(own, func(t *modelTxn) bool { return concurrent(pivot, t) })
	})
}

func (m *model) prepare(t *modelTxn, node mtm.NodeID) {
	t.phases[node] = prepared
	checked := t.Transaction
	if node == t.GID.Origin {
		if m.plant == plantOneWay {
			checked.Access.Writes = nil
		}
		_, conflict := m.nodes[node].Register(checked, t.since)
		t.aborted = conflict || m.hasPivot(node)
		return
	}
	victims, refusal := m.nodes[node].Arrive(checked)
	t.aborted = refusal != nil && m.plant != plantNoRefusal
	for _, v := range victims {
		u := m.txns[v.GID.Seq]
		u.aborted = !u.committed && (u.aborted || m.plant != plantNoVictims)
	}
}

// step takes the next step of t on node, if there is one.
func (m *model) step(t *modelTxn, node mtm.NodeID) {
	h := &m.nodes[node]
	switch p := t.phases[node]; {
	case p == unknown:
		if !t.aborted && (node == t.GID.Origin || t.phases[t.GID.Origin] != unknown) {
			m.prepare(t, node)
		}
	case p == finished:
	case !t.aborted && !t.committed:
		t.committed = len(t.phases) == len(m.nodes)
	default:
		t.phases[node]++
		if p == prepared {
			h.Decided(t.GID, t.committed)
		}
		if p == visible || p == prepared && node == t.GID.Origin && m.plant == plantNoOvertaken {
			h.Finished(t.GID)
		}
	}
}

// hasCycle is the oracle: the transitive closure of all dependencies between committed transactions.
func hasCycle(txns []*modelTxn) bool {
	before := make([][]bool, len(txns))
	for i, t := range txns {
		for _, u := range txns {
			before[i] = append(before[i], t.misses(u) || u.reads(t) && !u.misses(t))
		}
	}
	for via := range txns {
		for i := range txns {
			for j := range txns {
				before[i][j] = before[i][j] || before[i][via] && before[via][j]
			}
			if before[i][i] {
				return true
			}
		}
	}
	return false
}

// play runs a history to its end, and gives what has committed.
func play(t *testing.T, seed uint64, p plant) []*modelTxn {
	m := &model{rand: rand.New(rand.NewPCG(seed, 0)), plant: p, nodes: make([]History, 2+seed%2)}
	for range 3 {
		m.begin()
		m.begin()
		for range m.rand.IntN(80) {
			x, node := m.txns[m.rand.IntN(len(m.txns))], m.anyNode()
			if seed%4 < 2 && node == x.GID.Origin && x.phases[node] == decided {
				continue // origins commit last
			}
			m.step(x, node)
		}
	}
	for range 3 * finished {
		for _, x := range m.txns {
			for node := range m.nodes {
				m.step(x, mtm.NodeID(node))
			}
		}
	}
	for _, h := range m.nodes {
		if len(h.locals)+len(h.remotes) > 0 {
			t.Fatalf("seed %d: a finished transaction is still in flight", seed)
		}
	}
	return slices.DeleteFunc(m.txns, func(t *modelTxn) bool { return !t.committed })
}

const seeds = 4000

func TestRandomHistoriesAreSerializable(t *testing.T) {
	commits := 0
	for seed := range uint64(seeds) {
		committed := play(t, seed, plantNone)
		require.False(t, hasCycle(committed), "seed %d", seed)
		commits += len(committed)
	}
	require.Greater(t, commits, 3*seeds, "half of all transactions")
}

func TestRandomHistoriesShowPlantedFaults(t *testing.T) {
	for _, p := range []plant{plantOneWay, plantNoVictims, plantNoRefusal, plantNoOvertaken} {
		seed := uint64(0)
		for seed < seeds && !hasCycle(play(t, seed, p)) {
			seed++
		}
		require.Less(t, seed, uint64(seeds), p)
		t.Logf("%s: seed %d", p, seed)
	}
}
