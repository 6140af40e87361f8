package notify

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// A node of release 0.7.0 names no life in its answers, and never says that it is idle.
func TestListenersEndWhenAnOlderNodeRestarts(t *testing.T) {
	r := New(idleConfig(2, mtm.Nodes(1)))
	r.own.note("news", true)
	r.meet()
	r.takeAnswer(r.peers[1], r.own.from(0), Answer{Version: r.own.version})
	r.own.answered["news"] = true
	require.Empty(t, r.missed)
	r.takeAnswer(r.peers[1], r.own.from(r.own.version), Answer{})
	require.Equal(t, map[string]bool{"news": true}, r.missed)
}
