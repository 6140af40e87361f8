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

// fake is a node: what it answers to each method, and what it was asked.
type fake struct {
	asked  []string
	told   []admin.Node // by init and precheck
	checks []admin.Check
	facts  *schema.Facts
	fail   map[string]error
	kept   bool // an earlier command made it a node
}

func (f *fake) Call(ctx context.Context, method string, in json.RawMessage, out *json.RawMessage) error {
	f.asked = append(f.asked, method)
	var r Request
	if err := json.Unmarshal(in, &r); err != nil {
		return err
	}
	if r.Nodes != nil {
		f.told = r.Nodes
	}
	if err := f.fail[method]; err != nil {
		return err
	}
	if method == "start" {
		return ctx.Err()
	}
	if method == "init" && f.kept {
		return json.Unmarshal([]byte(`{"kept": true}`), out)
	}
	if method == "status" {
		return json.Unmarshal([]byte(`{"status": "online", "conninfo": "postgres://h:5433/shop"}`), out)
	}
	if method == "precheck" {
		text, _ := json.Marshal(admin.NodeChecks{Checks: f.checks, Facts: f.facts})
		return json.Unmarshal(text, out)
	}
	return nil
}

func three() (fakes []*fake, nodes []admin.Node) {
	for id := 1; id <= 3; id++ {
		f := &fake{checks: []admin.Check{{Name: "wal_level", OK: true, Detail: "logical"}}, fail: map[string]error{}}
		fakes = append(fakes, f)
		nodes = append(nodes, admin.Node{ID: id, Peer: "h:1", Admin: admintest.New(f.Call).Conn()})
	}
	return fakes, nodes
}

func TestInitAsksEachNodeOnce(t *testing.T) {
	fakes, nodes := three()
	all, err := Precheck(t.Context(), "c", nodes)
	require.NoError(t, err)
	require.Len(t, all, 3)
	require.Equal(t, 2, all[1].NodeID)
	require.Empty(t, Failed(all))
	require.NoError(t, Init(t.Context(), "c", nodes))
	for _, f := range fakes {
		require.Equal(t, []string{"precheck", "status", "init", "start", "status"}, f.asked)
		require.Len(t, f.told, 3)
		require.Equal(t, "postgres://h:5433/shop", f.told[0].Conninfo, "each node learns where clients find the others")
	}
}

func TestInitUndoesNodesWithAnotherRoute(t *testing.T) {
	fakes, nodes := three()
	require.ErrorContains(t, InitRouted(t.Context(), "c", nodes, schema.RouteLeader), "had another --route")
	require.Contains(t, fakes[0].asked, "rollback_init")
}

func TestPrecheckTellsAllThatIsWrong(t *testing.T) {
	fakes, nodes := three()
	fakes[1].checks = append(fakes[1].checks, admin.Check{Name: "fsync", Detail: "off", Fix: "set fsync = on"})
	fakes[0].checks = append(fakes[0].checks, admin.Check{Name: "tables without keys", Severity: "warning", Detail: "t"})
	all, err := Precheck(t.Context(), "c", nodes)
	require.ErrorIs(t, err, admin.ErrPrecheck)
	require.Equal(t, "node 2 (h:1): fsync: off; set fsync = on", Failed(all))

	fakes[2].fail["precheck"] = admin.ErrNotReachable
	all, err = Precheck(t.Context(), "c", nodes)
	require.ErrorIs(t, err, admin.ErrNotReachable)
	require.Contains(t, Failed(all), "fsync")
	require.Contains(t, Failed(all), "node 3")
}

func TestInitThatFailsHalfwayLeavesNothing(t *testing.T) {
	fakes, nodes := three()
	boom := errors.New("disk full")
	fakes[1].fail["init"] = boom
	err := Init(t.Context(), "c", nodes)
	require.ErrorIs(t, err, boom)
	require.ErrorContains(t, err, "node 2")
	require.ErrorContains(t, err, "All nodes were rolled back")
	require.Equal(t, []string{"status", "init", "rollback_init"}, fakes[0].asked)
	require.Equal(t, []string{"status", "init", "rollback_init"}, fakes[1].asked)
	require.Equal(t, []string{"status"}, fakes[2].asked)
}

func TestRollbackThatFailsIsTold(t *testing.T) {
	fakes, nodes := three()
	fakes[2].fail["init"] = errors.New("disk full")
	fakes[0].fail["rollback_init"] = errors.New("gone")
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // the caller's interrupt does not stop the undoing
	err := Init(ctx, "c", nodes)
	require.ErrorContains(t, err, "disk full")
	require.ErrorContains(t, err, "could not be undone everywhere")
	require.ErrorContains(t, err, "node 1 (h:1): gone")
	require.Equal(t, []string{"status", "init", "rollback_init"}, fakes[1].asked)
}

// TestInitUndoesNothingOfAnotherOne, which may be under way, or was cut off.
func TestInitUndoesNothingOfAnotherOne(t *testing.T) {
	for _, other := range []error{admin.ErrMember, admin.ErrAdding} {
		fakes, nodes := three()
		fakes[0].kept = true
		fakes[2].fail["init"] = other
		err := Init(t.Context(), "c", nodes)
		require.ErrorIs(t, err, other)
		require.ErrorContains(t, err, "All nodes were rolled back")
		require.Equal(t, []string{"status", "init"}, fakes[0].asked)
		require.Equal(t, []string{"status", "init", "rollback_init"}, fakes[1].asked)
		require.Equal(t, []string{"status", "init"}, fakes[2].asked)
	}
}

// TestInterruptAfterTheLastInitStartsAll: there is a cluster.
func TestInterruptAfterTheLastInitStartsAll(t *testing.T) {
	_, nodes := three()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, Init(ctx, "c", nodes))
}
