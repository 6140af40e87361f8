package forcequorum

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/daemon/events"
	"mtm/daemon/fault"
	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/referee"
)

// Core is the state machine, as engine.Engine offers it.
type Core interface {
	Status() *coordinator.Status
	Post(coordinator.Event)
	Referee() *engine.RefereeReport
	Survey(context.Context, []mtm.GID) (coordinator.Survivor, error)
}

// Config is what a Service needs.
type Config struct {
	NodeID        mtm.NodeID
	Core          Core
	Cluster       func() (*store.Cluster, error)
	Dial          func(*store.Cluster, mtm.NodeID) (*admin.Conn, error)
	RefereeConfig func() (referee.ClientConfig, error)
	Connect       localpg.ConnectFunc
	Log           *slog.Logger
}

// Service implements admin.Quorum. It is safe for concurrent use.
type Service struct{ cfg Config }

// New makes a Service. It starts no goroutine.
func New(cfg Config) *Service { return &Service{cfg: cfg} }

// Register adds the gRPC service Quorum to server.
func (s *Service) Register(server grpc.ServiceRegistrar) { admin.RegisterQuorum(server, s) }

// Standing implements admin.Quorum.
func (s *Service) Standing(context.Context) (admin.Standing, error) {
	status := s.cfg.Core.Status()
	if status == nil {
		return admin.Standing{}, nil
	}
	return admin.Standing{Generation: status.Generation, Dropped: status.Dropped}, nil
}

// FindAlive implements admin.Quorum.
func (s *Service) FindAlive(ctx context.Context) (alive mtm.NodeSet, err error) {
	status, err := s.running()
	if err != nil {
		return 0, err
	}
	conn, err := s.cfg.Connect(ctx, pgpool.Check)
	if err != nil {
		return 0, fmt.Errorf("its PostgreSQL must be running: %w", err)
	}
	_ = conn.Close(ctx)
	for _, a := range s.askAll(ctx, status.Generation.Configured) {
		if admin.Alive(a.Standing, a.err) {
			alive = alive.With(a.id)
		}
	}
	return alive, nil
}

// Survey implements admin.Quorum.
func (s *Service) Survey(ctx context.Context, ask []mtm.GID) (coordinator.Survivor, error) {
	return s.cfg.Core.Survey(ctx, ask)
}

// Seal implements admin.Quorum.
func (s *Service) Seal(ctx context.Context, seal coordinator.Seal) (coordinator.Survivor, error) {
	if _, err := s.running(); err != nil {
		return coordinator.Survivor{}, err
	}
	s.cfg.Core.Post(seal)
	now, err := s.Survey(ctx, nil)
	if err == nil && now.State.Vote == seal.Gen {
		s.cfg.Log.Warn("an operator forces a quorum", events.Key, overview.EventForceQuorum,
			"keep", seal.Gen.Members.String(), "drop", now.State.Gen.Configured.Minus(seal.Gen.Members).String())
		fault.Point("force-sealed")
	}
	return now, err
}

// Force implements admin.Quorum. The log keeps the verdicts, also if the operator's terminal does not.
func (s *Service) Force(ctx context.Context, force coordinator.Force) (coordinator.Survivor, error) {
	before, err := s.Survey(ctx, nil)
	if err != nil {
		return before, err
	}
	if !before.Sealed() || before.State.Vote != force.Gen {
		return before, fmt.Errorf("node %d is not sealed for %v: another force-quorum is running", s.cfg.NodeID, force.Gen)
	}
	for _, held := range before.Held {
		s.cfg.Log.Warn("force-quorum ends a transaction in doubt", "gid", held.GID.String(), "commit", slices.Contains(force.Commit, held.GID))
	}
	s.cfg.Core.Post(force)
	now, err := s.Survey(ctx, nil)
	fault.Point("force-decided")
	return now, err
}

func (s *Service) running() (*coordinator.Status, error) {
	if status := s.cfg.Core.Status(); status != nil {
		return status, nil
	}
	return nil, fmt.Errorf("node %d is not part of a running cluster", s.cfg.NodeID)
}
