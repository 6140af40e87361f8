package notify

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func (n *node) await(t *testing.T, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, await(ctx, &n.mu, &n.changed, done))
}

// misses waits until the node has had the listeners of exactly these channels ended.
func (n *node) misses(t *testing.T, channels ...string) {
	t.Helper()
	select {
	case got := <-n.missed:
		require.Equal(t, channels, got)
	case <-time.After(time.Minute):
		t.Fatalf("node %d has kept the listeners of %v", n.id, channels)
	}
}

func (n *node) missesNothing(t *testing.T) {
	t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	require.Empty(t, n.Relay.missed)
	require.Empty(t, n.missed)
}

func (net *network) exclude(ids ...mtm.NodeID) {
	net.mu.Lock()
	net.excluded = mtm.Nodes(ids...)
	net.mu.Unlock()
	for _, n := range net.relays {
		n.meet()
	}
}

// lose makes a node vanish without a word, lostAfter ago.
func (net *network) lose(id mtm.NodeID) {
	net.setCut(id, true)
	for _, n := range net.relays {
		n.mu.Lock()
		if p := n.peers[id]; p != nil {
			p.gone = p.gone.Add(-lostAfter)
		}
		n.mu.Unlock()
	}
	net.exclude(id)
}

func TestListenersEndWithANodeThatHadClients(t *testing.T) {
	for name, fail := range map[string]func(*network){
		"it stays away": func(net *network) { net.lose(1) },
		"it restarts as a member": func(net *network) {
			net.setCut(1, true)
			net.relays[1].stop()
			net.add(1, 11)
			net.setCut(1, false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			net := newNetwork(t, 1, 2)
			net.listener(2, "news", "work")
			net.relays[1].Enter()
			fail(net)
			net.relays[2].misses(t, "news", "work")
		})
	}
}

func TestListenersOutliveANodeWhoseClientsHaveLeft(t *testing.T) {
	net := newNetwork(t, 1, 2)
	b, two := net.listener(2, "news"), net.relays[2]
	for round := range 3 { // as in another database, whose relay runs on demand
		leave := net.relays[1].Enter()
		exec1(t, connect(t, 1), "SELECT pg_notify('news', $1)", fmt.Sprint(round))
		leave()
		net.relays[1].stop()
		hears(t, b, fmt.Sprintf("news=%d", round))
		net.run(net.relays[1])
	}
	two.await(t, func() bool { return two.peers[1].idle })
	net.relays[1].stop()
	net.lose(1)
	one := net.add(1, 11)
	net.exclude()
	net.setCut(1, false)
	defer one.Enter()()
	exec1(t, connect(t, 1), "NOTIFY news, 'at once'")
	hears(t, b, "news=at once")
	two.missesNothing(t)
}

// Node 1 was idle when node 2 last listened, and has got a client since.
func TestAListenerLearnsThatANodeIsNoLongerIdle(t *testing.T) {
	net := newNetwork(t, 1, 2)
	one, two := net.relays[1], net.relays[2]
	net.listener(2, "news")
	two.await(t, func() bool { return two.peers[1].idle })
	two.Unlisten("news")
	one.await(t, func() bool { return len(one.union) == 0 })
	defer one.Enter()()
	net.listener(2, "work")
	two.missesNothing(t)
	net.lose(1)
	two.misses(t, "work")
}

func TestListenersOfAnExcludedNodeEnd(t *testing.T) {
	net := newNetwork(t, 1, 2)
	net.listener(2, "news")
	net.exclude(2)
	net.relays[2].misses(t, "news")
}

func TestAListenerEndsIfANodeLearnsOfItTooLate(t *testing.T) {
	net := newNetwork(t, 1, 2)
	defer net.relays[1].Enter()()
	net.listener(2, "known")
	net.setCut(1, true)
	net.listener(2, "late")
	net.setCut(1, false)
	net.relays[2].misses(t, "late")
}

func TestListenersEndWithTheSessionOfTheSender(t *testing.T) {
	net := newNetwork(t, 1, 2)
	defer net.relays[1].Enter()()
	net.listener(2, "news")
	exec1(t, connect(t, 1), "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE application_name = $1 AND datname = 'n1'", AppName)
	net.relays[2].misses(t, "news")
}

func TestAFullQueueEndsOnlyTheListenersOfWhatItDrops(t *testing.T) {
	net := newNetwork(t, 1, 2)
	one := net.relays[1]
	net.listener(2, "flood", "calm")
	net.setCut(2, true)
	for range maxQueue/maxPayload + 1 {
		one.hear(Note{[]byte("flood"), []byte(strings.Repeat("x", maxPayload))})
	}
	one.await(t, func() bool { return one.lost.Load() > 0 })
	net.mu.Lock()
	net.relays[2].behind = make(chan struct{})
	net.mu.Unlock()
	net.setCut(2, false)
	net.relays[2].misses(t, "flood")
}

func TestACommitWithoutItsNotificationsEndsAllListeners(t *testing.T) {
	net := newNetwork(t, 1, 2)
	net.listener(1, "here")
	net.listener(2, "there")
	net.relays[1].Lose()
	net.relays[1].misses(t, "here")
	net.relays[2].misses(t, "there")
}
