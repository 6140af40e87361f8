package leader

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/coordinator"
	"mtm/daemon/settings"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway"
	"mtm/sql/schema"
)

// node is the state machine and the settings of one node of three.
type node struct {
	status   coordinator.Status
	refusal  *mtm.Error
	values   settings.Values
	changing func()
}

func (n *node) Status() *coordinator.Status { return &n.status }
func (n *node) Refusal() *mtm.Error         { return n.refusal }
func (n *node) LeaseHeld() bool             { return n.refusal == nil }
func (n *node) Stopping() bool              { return false }
func (n *node) Current() settings.Values    { return n.values }

func (n *node) Quiesce(context.Context, time.Duration) (func() bool, error) {
	return func() bool { return true }, nil
}

func (n *node) Change(_ context.Context, _ schema.Settings, name schema.Setting, value string) error {
	n.changing()
	n.values.Settings = schema.Settings{name: value}
	return nil
}

func (n *node) members(ids ...mtm.NodeID) {
	set := mtm.Nodes(ids...)
	n.status = coordinator.Status{Status: mtm.StatusOnline, Online: set, Generation: mtm.Generation{Members: set}}
}

func newNode(id mtm.NodeID) (*node, *Router) {
	n := &node{values: settings.Values{Settings: schema.Settings{schema.SettingLeader: "1"}}, changing: func() {}}
	n.members(1, 2, 3)
	return n, New(Config{NodeID: id, Wait: time.Millisecond, Core: n, Settings: n, Log: slog.New(slog.DiscardHandler)})
}

func TestLeaderIsElectedOnDemandAndStays(t *testing.T) {
	n, r := newNode(3)
	e, now := election{Router: r}, time.Now()
	n.members(2, 3)
	e.step(t.Context(), now)
	e.step(t.Context(), now.Add(time.Hour))
	require.Zero(t, r.Leader(), "nobody uses one")

	e = election{Router: r}
	require.False(t, r.Primary())
	e.step(t.Context(), now)
	require.Zero(t, r.Leader(), "the lowest member goes first")
	e.step(t.Context(), now.Add(electDelay))
	require.EqualValues(t, 2, r.Leader())

	n.members(1, 2, 3)
	e.step(t.Context(), now.Add(time.Hour))
	require.EqualValues(t, 2, r.Leader())
}

func TestTermsEnd(t *testing.T) {
	for name, change := range map[string]func(*node){
		"another leader":              func(n *node) { n.values.Settings = schema.Settings{schema.SettingLeader: "3"} },
		"the leader is excluded":      func(n *node) { n.members(2, 3) },
		"the leader has no majority":  func(n *node) { n.refusal = mtm.NotOnline(mtm.StatusIsolated, "") },
		"the dialed node is excluded": func(n *node) { n.members(1, 3) },
	} {
		n, r := newNode(1)
		route, err := r.beginTerm(1, 2)
		require.NoError(t, err)
		r.checkTerms()
		require.NoError(t, route.Term.Err(), name)
		change(n)
		r.checkTerms()
		require.Error(t, route.Term.Err(), name)
		route.Done()
		require.Empty(t, r.terms)
	}
}

func TestSwitchoverEndsSessionsFirst(t *testing.T) {
	n, r := newNode(1)
	route, failure := r.Route(t.Context())
	require.Nil(t, failure)
	require.Nil(t, route.Relay)
	_, err := r.switchover(t.Context(), 4, false)
	require.ErrorContains(t, err, "only nodes {1,2,3} are online")
	require.NoError(t, route.Term.Err())

	context.AfterFunc(route.Term, route.Done)
	n.changing = func() {
		require.Error(t, route.Term.Err())
		var refused gateway.Route
		refused, failure = r.Route(t.Context())
		require.Nil(t, refused.Term)
	}
	leader, err := r.switchover(t.Context(), 0, false)
	require.NoError(t, err)
	require.EqualValues(t, 2, leader)
	require.ErrorContains(t, failure, "a switchover is in progress")
}

// The drain closes the gateway some time before it hands over. Routed clients must wait then, not be sent to that gateway.
func TestLeavingLeaderBeginsNoTerm(t *testing.T) {
	n, r := newNode(1)
	r.SetLeaving(true)
	_, err := r.beginTerm(1, 2)
	require.ErrorContains(t, err, "node 1 is drained")

	require.NoError(t, r.HandOver(t.Context(), mtm.Nodes(2)))
	require.EqualValues(t, 2, n.values.Leader())
	route, err := r.beginTerm(2, 1)
	require.NoError(t, err, "a client that it admitted before is still relayed")
	route.Done()
}

// anonymous is a call without a node's certificate.
type anonymous struct{ mtmpb.Routing_ForwardServer }

func (anonymous) Context() context.Context { return context.Background() }

func TestOnlyNodesForwardSessions(t *testing.T) {
	_, r := newNode(1)
	require.Equal(t, codes.PermissionDenied, status.Code(service{r: r}.Forward(anonymous{})))
}

func TestALeaderWithoutLoginsHandsOverToANodeWithThem(t *testing.T) {
	n, r := newNode(1)
	a := abdication{Router: r}
	leaderWith := func(settled bool, failing ...mtm.NodeID) mtm.NodeID {
		n.status.NoLogin, n.status.LoginsSettled = mtm.Nodes(failing...), settled
		a.step(t.Context(), time.Now())
		return r.Leader()
	}
	require.EqualValues(t, 1, leaderWith(true, 1, 2, 3), "no other node is better")
	route, failure := r.Route(t.Context())
	require.Nil(t, failure, "so there is no next leader to wait for")
	route.Done()
	require.EqualValues(t, 1, leaderWith(false, 1, 2), "node 3 may have the fault too")
	_, failure = r.Route(t.Context())
	require.ErrorContains(t, failure, "node 1 takes no login")
	n.status.Held = true
	route, failure = r.Route(t.Context())
	require.Nil(t, failure, "nobody hands over while elections are paused")
	route.Done()
	n.status.Held = false
	_, err := r.switchover(t.Context(), 2, false)
	require.ErrorContains(t, err, "node 2 cannot be the leader while it takes no login")
	require.EqualValues(t, 3, leaderWith(true, 1, 2))
}

func TestAFullLeaderHandsOverToNoDamagedNode(t *testing.T) {
	_, r := newNode(1)
	a := abdication{Router: r}
	leaderWith := func(damaged, full mtm.NodeSet) mtm.NodeID {
		r.cfg.Damaged = func() (mtm.NodeSet, bool) { return damaged, true }
		r.cfg.Full = func() (mtm.NodeSet, bool) { return full, false }
		a.step(t.Context(), time.Now())
		return r.Leader()
	}
	require.EqualValues(t, 1, leaderWith(0, mtm.Nodes(1, 2, 3)))
	require.EqualValues(t, 1, leaderWith(mtm.Nodes(3), mtm.Nodes(1, 2)))
	require.EqualValues(t, 3, leaderWith(0, mtm.Nodes(1, 2)))
}

func TestANodeWithoutLoginsElectsNobody(t *testing.T) {
	n, r := newNode(2)
	n.members(2, 3)
	n.status.NoLogin, n.values.Routed = mtm.Nodes(2, 3), true
	e := election{Router: r}
	e.step(t.Context(), time.Now())
	require.Zero(t, r.Leader())
	n.status.NoLogin = 0
	e.step(t.Context(), time.Now())
	require.EqualValues(t, 2, r.Leader())
}
