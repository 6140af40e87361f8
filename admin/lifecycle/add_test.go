package lifecycle

import (
	"context"
	"encoding/json"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin"
	"mtm/admin/admintest"
	"mtm/sql/schema"
)

// member is a node of a cluster, or one that is to be.
type member struct {
	fake
	status   string
	progress []string
	broken   error
	copier   copier
}

func (m *member) Call(ctx context.Context, method string, in json.RawMessage, out *json.RawMessage) error {
	if method == "status" && m.fail[method] == nil {
		return json.Unmarshal([]byte(m.status), out)
	}
	return m.fake.Call(ctx, method, in, out)
}

func (m *member) conn() *admin.Conn {
	node := admintest.New(m.Call)
	node.Watch = func(method string) ([]string, error) {
		m.asked = append(m.asked, method)
		return m.progress, m.broken
	}
	admin.RegisterOperator(node, &m.copier)
	return node.Conn()
}

func threeAndOne() (old []*member, nodes []admin.Node, fresh *member, node admin.Node) {
	for id := 1; id <= 3; id++ {
		m := &member{status: `{"node_id": ` + string(rune('0'+id)) + `, "status": "online", "gen_num": 4, "gen_members": [1,2,3], "gen_configured": [1,2,3]}`}
		m.fail = map[string]error{}
		m.checks = []admin.Check{{Name: "node", Detail: "this node belongs to a cluster already"}}
		m.facts = &schema.Facts{SystemIdentifier: "1", Encoding: "UTF8"}
		old = append(old, m)
		nodes = append(nodes, admin.Node{ID: id, Peer: "h:1", Admin: m.conn()})
	}
	fresh = &member{status: `{"node_id": 4, "status": "disabled"}`, progress: []string{`{"phase": "rows", "bytes": 7}`}}
	fresh.fail = map[string]error{}
	fresh.checks = []admin.Check{{Name: "wal_level", OK: true}}
	fresh.facts = &schema.Facts{SystemIdentifier: "4", Encoding: "UTF8"}
	return old, nodes, fresh, admin.Node{ID: 4, Peer: "h:4", Admin: fresh.conn()}
}

func TestPrecheckOfANewNode(t *testing.T) {
	old, nodes, fresh, node := threeAndOne()
	_, err := PrecheckAdd(t.Context(), "c", node, nodes)
	require.NoError(t, err)
	fresh.checks[0].OK = false
	_, err = PrecheckAdd(t.Context(), "c", node, nodes)
	require.ErrorIs(t, err, admin.ErrPrecheck)
	fresh.checks[0].OK = true
	fresh.facts.Encoding = "LATIN1"
	all, err := PrecheckAdd(t.Context(), "c", node, nodes)
	require.ErrorIs(t, err, admin.ErrPrecheck)
	require.Contains(t, Failed(all), "same_encoding: LATIN1 on node 4; UTF8 on node 1")
	old[0].facts = nil
	all, err = PrecheckAdd(t.Context(), "c", node, nodes)
	require.ErrorIs(t, err, admin.ErrPrecheck)
	require.Contains(t, Failed(all), "node 1 does not report its encoding")
	fresh.facts.Encoding = "UTF8"
	old[0].facts = &schema.Facts{SystemIdentifier: "1", Encoding: "UTF8"}
	old[0].fail["status"] = admin.ErrNotReachable
	_, err = PrecheckAdd(t.Context(), "c", node, nodes)
	require.NoError(t, err)
	require.True(t, fresh.told[0].Away)
	require.False(t, fresh.told[1].Away, "the new node must reach who can be reached")
	taken := node
	taken.ID = 2
	all, err = PrecheckAdd(t.Context(), "c", taken, nodes)
	require.ErrorIs(t, err, admin.ErrPrecheck)
	require.Contains(t, Failed(all), "the cluster has nodes [1 2 3], the new one is 2")
	for _, m := range old {
		m.fail["status"] = admin.ErrNotReachable
	}
	_, err = PrecheckAdd(t.Context(), "c", node, nodes)
	require.ErrorIs(t, err, admin.ErrNotReachable)
	require.NotContains(t, fresh.asked, "add")
}

// TestAddThatFailsIsTakenBack: the others forget the node, unless its mtmd died and may have its copy.
func TestAddThatFailsIsTakenBack(t *testing.T) {
	old, nodes, fresh, node := threeAndOne()
	old[1].fail["status"] = admin.ErrNotReachable
	fresh.broken = errors.New("disk full")
	var seen []admin.AddProgress
	err := Add(t.Context(), node, nodes, AddOptions{Progress: func(p admin.AddProgress) { seen = append(seen, p) }})
	require.ErrorContains(t, err, "disk full")
	require.Equal(t, []admin.AddProgress{{Phase: "rows", Bytes: 7}}, seen)
	require.Equal(t, []string{"introduce", "forget"}, old[0].asked)
	require.Equal(t, []string{"status", "forget"}, old[1].asked, "it may have heard of it from the others")

	fresh.broken = admin.ErrNotReachable
	require.ErrorContains(t, Add(t.Context(), node, nodes, AddOptions{}), "run add-node again")
	require.Equal(t, []string{"introduce", "forget", "introduce"}, old[0].asked)
}

func TestAddOfANodeThatHasItsCopyWaitsOnly(t *testing.T) {
	old, nodes, fresh, node := threeAndOne()
	fresh.status = `{"node_id": 4, "status": "catchup", "joining": true}`
	ctx, cancel := context.WithCancel(t.Context())
	err := Add(ctx, node, nodes, AddOptions{Progress: func(p admin.AddProgress) {
		require.Equal(t, "catching up", p.Phase)
		cancel()
	}})
	require.ErrorContains(t, err, "it keeps trying")
	require.NotContains(t, fresh.asked, "add")
	require.Equal(t, []string{"introduce"}, old[0].asked)
}

// TestSecondAddLeavesTheFirstAlone: the nodes go on knowing of the new one; and should something have taken it back, they hear of it again.
func TestSecondAddLeavesTheFirstAlone(t *testing.T) {
	old, nodes, fresh, node := threeAndOne()
	fresh.broken = admin.ErrAdding
	require.ErrorIs(t, Add(t.Context(), node, nodes, AddOptions{}), admin.ErrAdding)
	require.Equal(t, []string{"introduce"}, old[0].asked)

	fresh.broken = nil
	fresh.status = `{"node_id": 4, "status": "online", "gen_num": 4, "gen_members": [1,2,3,4], "gen_configured": [1,2,3,4]}`
	require.NoError(t, Add(t.Context(), node, nodes, AddOptions{}))
	require.Equal(t, []string{"introduce", "introduce", "introduce"}, old[0].asked)
}
