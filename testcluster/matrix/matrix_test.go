package matrix

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/testcluster"
)

// samples returns those that the installed PostgreSQL knows.
func samples(t *testing.T) []sample {
	_, major := installed(t)
	return slices.DeleteFunc(slices.Concat(definitions, serverWide, commands), func(s sample) bool { return s.since > major })
}

// cellsPerCluster keeps a cluster's life well below the time after which testcluster takes it for hung.
const cellsPerCluster = 700

// cellsOf returns the cells of one kind of cluster that this run has. The usual size has every sample, and more cells of those that fire no event triggers.
func cellsOf(t *testing.T, replicated scope) (cells []cell) {
	for i, s := range samples(t) {
		stride := testsize.Of(13, 1)
		if s.refused != nil || s.local != nil {
			stride = testsize.Of(5, 1)
		}
		if replicated == allDatabases {
			i += 2 * len(places)
		}
		for _, r := range []role{ordinary, superuser} {
			for _, p := range places {
				if i++; i%stride == 0 {
					cells = append(cells, cell{s, p, r, replicated})
				}
			}
		}
	}
	return cells
}

func TestEveryStatementInEveryPlace(t *testing.T) {
	t.Parallel()
	inClusters(t, 2, func(t *testing.T, s *servers, cells []cell) { s.checkAll(t, cells) })
}

// TestEveryStatementWithANodeAway has a third node miss the statements, and replay them all when it returns.
func TestEveryStatementWithANodeAway(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	inClusters(t, 3, func(t *testing.T, s *servers, cells []cell) {
		away, there := s.members[2], s.nodes[2]
		away.StopMtmd()
		s.nodes = s.nodes[:2]
		for _, n := range s.members[:2] {
			n.WaitFor("a generation without node 3", func(st testcluster.Status) bool { return st.Status == "online" && len(st.GenMembers) == 2 })
		}
		s.checkAll(t, cells)
		away.StartMtmd()
		awaitCatchingUp(t, away)
		there.gateway = away.Connect()
		require.Equal(t, s.nodes[1].state(t), there.state(t))
	})
}

// awaitCatchingUp waits until n is online. The usual limit applies to each step by which its lag shrinks, because the time for all depends on
// the machine's load.
func awaitCatchingUp(t *testing.T, n *testcluster.Node) {
	t.Helper()
	least := uint64(math.MaxUint64)
	for online := false; !online; {
		n.WaitFor("progress in catching up", func(st testcluster.Status) bool {
			var lag struct {
				Bytes uint64 `json:"bytes_behind"`
			}
			require.NoError(t, json.Unmarshal(st.Raw, &lag))
			if online = st.Status == "online"; lag.Bytes == 0 || lag.Bytes >= least {
				return online
			}
			least = lag.Bytes
			return true
		})
	}
}

// inClusters shares out the cells among clusters of that many nodes.
func inClusters(t *testing.T, nodes int, run func(*testing.T, *servers, []cell)) {
	labelProvider := buildLabelProvider(t)
	for _, replicated := range []scope{mainAlone, allDatabases} {
		for cells := range slices.Chunk(cellsOf(t, replicated), cellsPerCluster) {
			t.Run(string(replicated), func(t *testing.T) {
				t.Parallel()
				run(t, startServers(t, nodes, replicated, labelProvider), cells)
			})
		}
	}
}

func (s *servers) checkAll(t *testing.T, cells []cell) {
	for _, c := range cells {
		t.Run(fmt.Sprintf("%.70s/%s/%s", c.sql, c.place, c.role), func(t *testing.T) { s.check(t, c) })
	}
}

func (s *servers) check(t *testing.T, c cell) {
	for _, side := range []side{s.plain, s.cluster} {
		defer func() {
			assert.NoError(t, send(t.Context(), side.roles[c.role], "DISCARD ALL"))
			if slices.Equal(c.before, hasPrepared) {
				_ = send(t.Context(), side.roles[c.role], "ROLLBACK PREPARED 'x'") // it is gone if the statement has succeeded
			}
			side.administer(t, c, c.teardown())
		}()
		side.administer(t, c, c.setup())
	}
	before := s.reference.state(t)
	after := before
	untouched := make([]state, len(s.nodes)) // a peer lacks the local objects of the setup too
	for i := 1; i < len(s.nodes) && c.local.holds(c); i++ {
		untouched[i] = s.nodes[i].state(t)
	}
	got := s.cluster.run(t, c)
	if !c.refused.holds(c) || !slices.Contains(append(c.otherCodes, mtm.CodeNotSupported), got.Code) {
		want := s.plain.run(t, c)
		after = s.reference.state(t)
		assert.Equal(t, want.Code, got.Code, "the plain server: %s\nthe cluster: %s %s", want.Message, got.Message, got.Detail)
		if c.place == topLevel && c.role == superuser {
			require.Empty(t, want.Message, "the sample is not valid")
			require.Equal(t, c.invisible, slices.Equal(before, after), "the sample's field invisible is wrong")
		}
	}
	for i, node := range s.nodes {
		has := node.state(t)
		if slices.Equal(has, after) || slices.Equal(has, untouched[i]) {
			continue
		}
		t.Errorf("node %d lacks:\n%s\nand has instead:\n%s", i+1, strings.Join(after.without(has), "\n"), strings.Join(has.without(after), "\n"))
	}
}
