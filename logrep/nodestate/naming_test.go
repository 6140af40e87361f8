package nodestate

import (
	"context"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

type outdatedIf bool

func (o outdatedIf) Outdated(context.Context) bool { return bool(o) }

func TestDDLWaitsForOutdatedAndLostWriters(t *testing.T) {
	var n Naming
	writer := mtm.GID{Origin: 1, Gen: 1, Seq: 1}
	waits := func() bool {
		return n.Await(mtm.GID{Origin: 2, Gen: 2, Seq: 1}, func(w Named) bool { return w.Outdated(t.Context()) }, func(mtm.GID) error { return io.EOF }) != nil
	}
	looks := n.Enter(writer, outdatedIf(true))
	require.True(t, waits())
	n.Leave(writer)
	require.False(t, waits())

	require.NotEqual(t, looks, n.Enter(writer, outdatedIf(false)))
	n.Pin(writer)
	require.False(t, waits())
	n.Leave(writer)
	require.True(t, waits(), "its payload may be applied again")
	n.Unpin(writer)
	require.False(t, waits())
}
