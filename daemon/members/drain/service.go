package drain

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// Register adds the gRPC service Drain to s.
func (svc *Service) Register(s grpc.ServiceRegistrar) { mtmpb.RegisterDrainServer(s, server{svc: svc}) }

type server struct {
	mtmpb.UnimplementedDrainServer
	svc *Service
}

func (s server) GetDrain(context.Context, *mtmpb.GetDrainRequest) (*mtmpb.DrainState, error) {
	return s.svc.state(), nil
}

func (s server) StartDrain(ctx context.Context, req *mtmpb.StartDrainRequest) (*mtmpb.DrainState, error) {
	if s.svc.cfg.Core.Status() == nil {
		return nil, admin.Refusal(s.svc.notRunning())
	}
	if req.GetDryRun() {
		state := s.svc.state()
		if state.GetStage() == mtmpb.DrainStage_DRAIN_STAGE_NONE {
			state.Interrupted, state.CommitsAborted = 0, false
			_, state.Obstacle = s.svc.survey(ctx)
		}
		return state, nil
	}
	if err := s.svc.start(ctx, time.Duration(req.GetTimeoutMs())*time.Millisecond, req.GetForce()); err != nil {
		return nil, admin.Refusal(err)
	}
	return s.svc.state(), nil
}

func (s server) UndoDrain(context.Context, *mtmpb.UndoDrainRequest) (*mtmpb.DrainState, error) {
	if err := s.svc.undo(); err != nil {
		return nil, admin.Refusal(err)
	}
	return s.svc.state(), nil
}

func (svc *Service) state() *mtmpb.DrainState {
	a := svc.last()
	state := &mtmpb.DrainState{
		Stage: a.stage, Sessions: uint32(svc.cfg.Sessions().Undrained()), Interrupted: uint32(a.interrupted), Obstacle: a.obstacle,
		Online: svc.online(), CommitsAborted: a.hurried, Leader: svc.cfg.Router.Leader() == svc.cfg.NodeID, RefereeReachable: mayGrant(svc.cfg.Core.Referee()),
	}
	if s := svc.cfg.Core.Status(); s != nil {
		state.Member, state.Paused = s.Generation.Members.Has(svc.cfg.NodeID), s.Held
	}
	return state
}

func (svc *Service) online() bool {
	s := svc.cfg.Core.Status()
	return s != nil && s.Status == mtm.StatusOnline && !s.Out
}
