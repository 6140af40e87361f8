package admin

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm"
	ctl "mtm/internal/operator/admin"
	"mtm/proto"
	"mtm/proto/mtmpb"
)

// memberCheck is how often a wait for another node checks that the node is still a member. A node that is cut off answers nothing.
const memberCheck = 200 * time.Millisecond

var errExcluded = errors.New("the node is excluded from the cluster")

// AwaitWinner implements gateway.Config.AwaitWinner.
func (svc *Service) AwaitWinner(ctx context.Context, w mtm.Winner) error {
	if !w.GID.IsZero() || w.Node == svc.cfg.NodeID {
		return svc.cfg.Core.AwaitWinner(ctx, w)
	}
	roster, err := svc.cfg.Members.Roster()
	if err != nil {
		return err
	}
	conn, err := svc.cfg.Members.DialNode(roster.Cluster(), w.Node)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	return svc.whileMember(ctx, w.Node, func(ctx context.Context) error { return conn.AwaitWinner(ctx, w) })
}

// whileMember runs a call to node, and cancels it when that is found to be no member.
func (svc *Service) whileMember(ctx context.Context, node mtm.NodeID, call func(context.Context) error) error {
	if !svc.cfg.Core.CommitsWith(node) {
		return errExcluded
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- call(ctx) }()
	tick := time.NewTicker(memberCheck)
	defer tick.Stop()
	for {
		select {
		case err := <-ended:
			return err
		case <-tick.C:
			if !svc.cfg.Core.CommitsWith(node) {
				cancel()
				<-ended
				return errExcluded
			}
		}
	}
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
