package adminserver

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ctl "mtm/admin"
	"mtm/internal/mtm"
	"mtm/proto"
	"mtm/proto/mtmpb"
)

var errExcluded = errors.New("the node is excluded from the cluster")

// AwaitWinner implements gateway.Config.AwaitWinner.
func (svc *Service) AwaitWinner(ctx context.Context, w mtm.Winner) error {
	if !w.GID.IsZero() || w.Node == svc.cfg.NodeID {
		return svc.cfg.Core.AwaitWinner(ctx, w)
	}
	return svc.callMember(ctx, w.Node, func(ctx context.Context, conn *ctl.Conn) error { return conn.AwaitWinner(ctx, w) })
}

// callMember makes a call to another node, and cancels it when that node is no longer a member.
func (svc *Service) callMember(ctx context.Context, node mtm.NodeID, call func(context.Context, *ctl.Conn) error) error {
	return ctl.Dialer(svc.cfg.Members.Dial).CallWhile(ctx, node, func() error { return svc.checkMember(node) }, call)
}

func (svc *Service) checkMember(node mtm.NodeID) error {
	if !svc.cfg.Core.CommitsWith(node) {
		return errExcluded
	}
	return nil
}

// winnersServer is the gRPC service Winners.
type winnersServer struct {
	mtmpb.UnimplementedWinnersServer
	svc *Service
}

func (s winnersServer) Await(ctx context.Context, req *mtmpb.Winner) (*mtmpb.AwaitResponse, error) {
	w, err := proto.DecodeWinner(req)
	if err != nil || w == nil || w.Node != s.svc.cfg.NodeID {
		return nil, status.Errorf(codes.InvalidArgument, "node %d has no session of node %d", s.svc.cfg.NodeID, req.GetNode())
	}
	if err := s.svc.cfg.Core.AwaitWinner(ctx, *w); err != nil {
		return nil, ctl.Refusal(err)
	}
	return &mtmpb.AwaitResponse{}, nil
}
