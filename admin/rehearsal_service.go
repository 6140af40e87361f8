package admin

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"

	"mtm/internal/mtm"
	"mtm/logrep/initcopy"
	"mtm/proto/mtmpb"
)

// This file has both ends of the gRPC service Rehearsal.

// RehearseRequest names the donor of a rehearsal.
type RehearseRequest struct {
	Donor  mtm.NodeID
	Peer   string // of the donor
	Jobs   int
	Locale initcopy.Locale // of the cluster's database
}

// Rehearser has a node's calls for a rehearsal. Conn implements it.
type Rehearser interface {
	// InviteGuest lets a node copy this one until ctx ends, even if it is not in the cluster.
	InviteGuest(ctx context.Context, guest mtm.NodeID) error
	// Rehearse copies a donor into a scratch database, and drops that. gap says what it had to leave out, if anything.
	Rehearse(ctx context.Context, req RehearseRequest, tell func(AddProgress) error) (gap string, err error)
}

// RegisterRehearsal makes s answer the service Rehearsal with node.
func RegisterRehearsal(s grpc.ServiceRegistrar, node Rehearser) {
	mtmpb.RegisterRehearsalServer(s, rehearsalServer{node: node})
}

type rehearsalServer struct {
	mtmpb.UnimplementedRehearsalServer
	node Rehearser
}

// InviteGuest implements Rehearser.
func (c *Conn) InviteGuest(ctx context.Context, guest mtm.NodeID) error {
	stream, err := mtmpb.NewRehearsalClient(c.conn).InviteGuest(ctx, &mtmpb.InviteGuestRequest{NodeId: uint32(guest)})
	if err == nil {
		_, err = stream.Recv()
	}
	return c.explain(err)
}

func (s rehearsalServer) InviteGuest(req *mtmpb.InviteGuestRequest, out grpc.ServerStreamingServer[mtmpb.InviteGuestResponse]) error {
	if id := req.GetNodeId(); id < 1 || id > mtm.MaxNodes {
		return Refusal(errors.New("the guest has no valid node ID"))
	}
	if err := s.node.InviteGuest(out.Context(), mtm.NodeID(req.GetNodeId())); err != nil {
		return Refusal(err)
	}
	if err := out.Send(&mtmpb.InviteGuestResponse{}); err != nil {
		return err
	}
	<-out.Context().Done()
	return nil
}

// Rehearse implements Rehearser.
func (c *Conn) Rehearse(ctx context.Context, req RehearseRequest, tell func(AddProgress) error) (gap string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := mtmpb.NewRehearsalClient(c.conn).Rehearse(ctx, &mtmpb.RehearseRequest{
		DonorId: uint32(req.Donor), DonorPeer: req.Peer, Jobs: uint32(max(req.Jobs, 0)), Locale: encodeLocale(req.Locale),
	})
	for err == nil {
		var p *mtmpb.RehearsalProgress
		switch p, err = stream.Recv(); {
		case errors.Is(err, io.EOF):
			return gap, nil
		case err != nil:
		case p.GetGap() != "":
			gap = p.GetGap()
		default:
			err = tell(AddProgress{
				Phase: p.GetPhase(), Donor: int(req.Donor), Bytes: p.GetBytes(), Total: p.GetTotal(), Parts: int(p.GetParts()), All: int(p.GetAll()),
				Note: p.GetNote(), Database: p.GetDatabase(),
			})
		}
	}
	return "", c.explain(err)
}

func (s rehearsalServer) Rehearse(req *mtmpb.RehearseRequest, out grpc.ServerStreamingServer[mtmpb.RehearsalProgress]) error {
	if id := req.GetDonorId(); id < 1 || id > mtm.MaxNodes {
		return Refusal(errors.New("the donor has no valid node ID"))
	}
	asked := RehearseRequest{Donor: mtm.NodeID(req.GetDonorId()), Peer: req.GetDonorPeer(), Jobs: int(req.GetJobs()), Locale: decodeLocale(req.GetLocale())}
	gap, err := s.node.Rehearse(out.Context(), asked, func(p AddProgress) error {
		return out.Send(&mtmpb.RehearsalProgress{
			Phase: p.Phase, Bytes: p.Bytes, Total: p.Total, Parts: uint32(p.Parts), All: uint32(p.All), Note: validText(p.Note), Database: validText(p.Database),
		})
	})
	if err != nil {
		return Refusal(err)
	}
	if gap == "" {
		return nil
	}
	return out.Send(&mtmpb.RehearsalProgress{Gap: validText(gap)})
}
