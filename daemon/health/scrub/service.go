package scrub

import (
	"context"
	"errors"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"mtm/admin"
	"mtm/daemon/health/repair"
	"mtm/internal/mtm"
	"mtm/internal/network/remote"
	"mtm/internal/process/contain"
	"mtm/proto/mtmpb"
)

// alignLimit bounds a node's wait for the commits of the others.
const alignLimit = 15 * time.Second

var errNotANode = status.Error(codes.PermissionDenied, "only a node may call that")

// Register adds the gRPC service Scrub to server.
func (s *Scrubber) Register(server grpc.ServiceRegistrar) {
	mtmpb.RegisterScrubServer(server, service{s: s})
}

type service struct {
	mtmpb.UnimplementedScrubServer
	s *Scrubber
}

func (svc service) ChangeScrub(ctx context.Context, change *mtmpb.ScrubChange) (*mtmpb.ScrubState, error) {
	s, now := svc.s, svc.s.cfg.Core.Status()
	switch {
	case now == nil || s.state() == nil:
		return nil, admin.Refusal(admin.ErrNotRunning)
	case proto.Size(change) == 0:
		return s.state(), nil
	case now.Status != mtm.StatusOnline:
		return nil, admin.Refusal(errors.New("this node is not online: use another node"))
	}
	err := admin.CheckScrubChange(change)
	if err == nil {
		err = s.exchange(ctx, now) // so that the change is later than all others
	}
	if err == nil {
		err = s.merge(&mtmpb.ScrubState{Orders: changed(s.state().GetOrders(), change)})
	}
	if err == nil {
		err = s.exchange(ctx, now)
	}
	if err != nil {
		return nil, admin.Refusal(err)
	}
	return s.state(), nil
}

func (svc service) ExchangeScrub(ctx context.Context, theirs *mtmpb.ScrubState) (*mtmpb.ScrubState, error) {
	if admin.CallingNode(ctx) == 0 {
		return nil, errNotANode
	}
	if err := svc.s.merge(theirs); err != nil {
		return nil, admin.Refusal(err)
	}
	return svc.s.state(), nil
}

// OpenScrubSession gives a node a superuser's session. Nodes have that right anyway, since they replay each other's DDL. Operators do not.
func (svc service) OpenScrubSession(stream mtmpb.Scrub_OpenScrubSessionServer) error {
	caller, now := admin.CallingNode(stream.Context()), svc.s.cfg.Core.Status()
	if now == nil || caller == 0 || !now.Generation.Members.Has(caller) {
		return errNotANode
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	ours, theirs := net.Pipe()
	go func() { // Recv fails at the latest when this call returns
		_ = remote.ReceiveAll(theirs, stream)
		_ = theirs.Close()
	}()
	var serving contain.Group
	serving.Go(func() error {
		defer func() { _ = ours.Close() }()
		return svc.s.serve(stream.Context(), mtm.DatabaseID(first.GetDatabase()), ours)
	})
	_ = remote.SendAll(stream, theirs, chunkOf)
	_ = theirs.Close()
	return admin.Refusal(serving.Wait())
}

func (svc service) AlignScrub(ctx context.Context, others *mtmpb.ScrubPositions) (*mtmpb.CommitPosition, error) {
	own, err := svc.s.catchUp(ctx, others)
	if err != nil {
		return nil, admin.Refusal(err)
	}
	return own, nil
}

// catchUp waits until this node has the commits of the positions, and gives its own.
func (s *Scrubber) catchUp(ctx context.Context, others *mtmpb.ScrubPositions) (*mtmpb.CommitPosition, error) {
	ctx, cancel := context.WithTimeout(ctx, alignLimit)
	defer cancel()
	for _, other := range others.GetPositions() {
		if err := repair.CatchUp(ctx, s.cfg.Core, other); err != nil {
			return nil, err
		}
	}
	return repair.Position(ctx, s.cfg.Core)
}

func (svc service) ReportDrift(ctx context.Context, d *mtmpb.Drift) (*mtmpb.DriftReported, error) {
	if admin.CallingNode(ctx) == 0 {
		return nil, errNotANode
	}
	svc.s.cfg.Incident(d)
	return &mtmpb.DriftReported{}, nil
}
