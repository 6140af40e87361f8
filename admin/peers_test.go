package admin

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestEachCallsAllNodesAtOnce(t *testing.T) {
	var arrived sync.WaitGroup
	arrived.Add(3)
	require.Equal(t, []int{10, 30, 40}, Each(mtm.Nodes(4, 1, 3), func(node mtm.NodeID) int {
		arrived.Done()
		arrived.Wait()
		return 10 * int(node)
	}))
}

func TestWhileEndsWithTheErrorOfItsCheck(t *testing.T) {
	errLost := errors.New("lost")
	var lost atomic.Bool
	check := func() error {
		if lost.Load() {
			return errLost
		}
		return nil
	}
	ctx, stop := While(t.Context(), check)
	defer stop()
	require.NoError(t, ctx.Err())
	lost.Store(true)
	<-ctx.Done()
	require.Equal(t, errLost, context.Cause(ctx))

	ctx, stop = While(t.Context(), check)
	defer stop()
	require.Equal(t, errLost, context.Cause(ctx), "a node that is lost already is not called")
}
