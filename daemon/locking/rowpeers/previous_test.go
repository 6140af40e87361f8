package rowpeers

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
)

// taken is a lock manager in which another node has the key until shared is closed.
type taken struct {
	Core
	status atomic.Pointer[coordinator.Status]
	locks  takenLocks
}

type takenLocks struct {
	api.Locks
	shared chan struct{}
}

func (c *taken) Status() *coordinator.Status { return c.status.Load() }
func (c *taken) Locks() api.Locks            { return c.locks }

func (c *taken) elect(num uint64, members mtm.NodeSet) {
	c.status.Store(&coordinator.Status{Generation: mtm.Generation{Num: num, Members: members}})
}

func (takenLocks) Release(int32, mtm.LockKey, mtm.LockMode, mtm.GID) {}

func (l takenLocks) Acquire(ctx context.Context, _ int32, _ mtm.LockKey, _ mtm.LockMode, try bool) (bool, *mtm.Error) {
	if try {
		return false, nil
	}
	select {
	case <-l.shared:
		return true, nil
	case <-ctx.Done():
		return false, &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "the holder was never asked"}
	}
}

func TestAMemberThatReturnsIsAskedToShare(t *testing.T) {
	core := &taken{locks: takenLocks{shared: make(chan struct{})}}
	core.elect(1, mtm.Nodes(1, 2))
	share := sync.OnceFunc(func() { close(core.locks.shared) })
	peers := New(Config{NodeID: 1, Core: core, Upgraded: func() bool { return false }, Dial: func(id mtm.NodeID) (*admin.Conn, error) {
		if id == 2 {
			core.elect(2, mtm.Nodes(1, 3))
		} else {
			share()
		}
		return nil, errors.New("there is no network")
	}})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.Nil(t, peers.Join(ctx))
}
