// Package rowpeers is what the nodes ask each other for statements with a locking clause, apart from the keys of the lock manager: which rows
// they hold, and that a starving statement may go first.
package rowpeers

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway/api"
)

// Core is the state machine, as engine.Engine offers it.
type Core interface {
	Status() *coordinator.Status
	Locks() api.Locks
	LockState(context.Context) (engine.LockState, error)
}

// Config is what Peers needs.
type Config struct {
	NodeID mtm.NodeID
	Core   Core
	Dial   admin.Dialer
	// Upgraded reports whether no node runs the previous release.
	Upgraded func() bool
}

// Peers implements api.RowPeers, and is safe for concurrent use.
type Peers struct {
	mtmpb.UnimplementedRowLocksServer
	cfg         Config
	precedences precedences
	share       share
}

// New makes a Peers. It starts no goroutine.
func New(cfg Config) *Peers { return &Peers{cfg: cfg, share: share{asking: make(chan struct{}, 1)}} }

// Register adds the gRPC service RowLocks to s.
func (p *Peers) Register(s grpc.ServiceRegistrar) { mtmpb.RegisterRowLocksServer(s, p) }

func (p *Peers) generation() mtm.Generation {
	if status := p.cfg.Core.Status(); status != nil {
		return status.Generation
	}
	return mtm.Generation{}
}

// askOthers asks the other members at once. It ignores errors: a node that cannot be asked is excluded soon.
func (p *Peers) askOthers(ctx context.Context, limit time.Duration, ask func(context.Context, *admin.Conn) error) {
	p.cfg.Dial.Broadcast(ctx, p.generation().Members.Without(p.cfg.NodeID), limit, ask)
}
