package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// This file has both ends of the gRPC service Quorum.

// Quorum has a node's calls for a forced quorum; proto/node.proto describes them. Conn implements it.
type Quorum interface {
	Standing(context.Context) (Standing, error)
	FindAlive(context.Context) (mtm.NodeSet, error)
	Survey(ctx context.Context, ask []mtm.GID) (coordinator.Survivor, error)
	Seal(context.Context, coordinator.Seal) (coordinator.Survivor, error)
	Force(context.Context, coordinator.Force) (coordinator.Survivor, error)
}

// Standing is a node's place in its cluster.
type Standing struct {
	Generation mtm.Generation // zero: it is not part of a running cluster
	Dropped    bool
	Starting   bool // its mtmd waits for PostgreSQL, and knows no generation yet
}

// Alive reports whether a node that gave this answer to Quorum.Standing may take part in its cluster. One that runs, but lacks the
// call, may.
func Alive(m Standing, err error) bool {
	return errors.Is(err, ErrTooOld) || err == nil && (m.Starting || m.Generation.Num != 0 && !m.Dropped)
}

// Standing implements Quorum.
func (c *Conn) Standing(ctx context.Context) (Standing, error) {
	m, err := mtmpb.NewQuorumClient(c.conn).GetMembership(ctx, &mtmpb.GetMembershipRequest{})
	if status.Code(err) == codes.Unavailable && c.waitsForPostgres(ctx) {
		return Standing{Starting: true}, nil
	}
	return Standing{Generation: decodeQuorumGeneration(m.GetGeneration()), Dropped: m.GetDropped()}, c.explain(err)
}

// waitsForPostgres asks the status, which is all that a node answers then.
func (c *Conn) waitsForPostgres(ctx context.Context) bool {
	var report struct {
		Problems []overview.Warning `json:"problems"`
	}
	return c.Call(ctx, "status", nil, &report) == nil &&
		slices.ContainsFunc(report.Problems, func(w overview.Warning) bool { return w.Code == overview.CodePostgresDown })
}

// FindAlive implements Quorum.
func (c *Conn) FindAlive(ctx context.Context) (mtm.NodeSet, error) {
	alive, err := mtmpb.NewQuorumClient(c.conn).FindAlive(ctx, &mtmpb.FindAliveRequest{})
	return mtm.NodeSet(alive.GetNodes()), c.explain(err)
}

// Survey implements Quorum.
func (c *Conn) Survey(ctx context.Context, ask []mtm.GID) (coordinator.Survivor, error) {
	return c.survivor(mtmpb.NewQuorumClient(c.conn).Survey(ctx, &mtmpb.SurveyRequest{Gids: gidTexts(ask)}))
}

// Seal implements Quorum.
func (c *Conn) Seal(ctx context.Context, s coordinator.Seal) (coordinator.Survivor, error) {
	return c.survivor(mtmpb.NewQuorumClient(c.conn).Seal(ctx, &mtmpb.SealRequest{Generation: encodeQuorumGeneration(s.Gen)}))
}

// Force implements Quorum.
func (c *Conn) Force(ctx context.Context, f coordinator.Force) (coordinator.Survivor, error) {
	req := &mtmpb.ForceRequest{Generation: encodeQuorumGeneration(f.Gen), Commit: gidTexts(f.Commit)}
	return c.survivor(mtmpb.NewQuorumClient(c.conn).Force(ctx, req))
}

func (c *Conn) survivor(p *mtmpb.QuorumSurvivor, err error) (coordinator.Survivor, error) {
	if err != nil {
		return coordinator.Survivor{}, c.explain(err)
	}
	s := coordinator.Survivor{
		ID: mtm.NodeID(p.GetNode()), Connected: mtm.NodeSet(p.GetConnected()), Serves: p.GetServes(), Forcing: p.GetForcing(), Leaving: p.GetLeaving(),
		Dropped: p.GetDropped(), Truncated: p.GetTruncated(), Missed: int(p.GetMissed()), Evidence: map[mtm.GID]coordinator.Evidence{},
		State: mtm.RecGeneration{Gen: decodeQuorumGeneration(p.GetGeneration()), Vote: decodeQuorumGeneration(p.GetVote()), LastOnline: p.GetLastOnline()},
	}
	var gids gidParser
	for _, h := range p.GetHeld() {
		held := coordinator.HeldTxn{GID: gids.parse(h.GetGid()), Parts: mtm.Parts{First: h.GetPartsFirst(), Mask: h.GetPartsMask(), Gen: h.GetPartsGen()}}
		if h.GetReadBy() != "" {
			held.ReadBy = gids.parse(h.GetReadBy())
		}
		s.Held = append(s.Held, held)
	}
	for _, e := range p.GetEvidence() {
		s.Evidence[gids.parse(e.GetGid())] = coordinator.Evidence{
			Outcome: e.GetOutcome(), Finished: e.GetFinished(), AcceptedCommit: e.GetAcceptedCommit(),
			Accepted: mtm.Ballot{N: e.GetBallot(), Node: mtm.NodeID(e.GetBallotNode())},
		}
	}
	if gids.err != nil {
		return s, fmt.Errorf("mtmd at %s sent an invalid response: %w", c.peer, gids.err)
	}
	return s, nil
}

// RegisterQuorum makes s answer the service Quorum with node.
func RegisterQuorum(s grpc.ServiceRegistrar, node Quorum) {
	mtmpb.RegisterQuorumServer(s, quorumServer{node: node})
}

type quorumServer struct {
	mtmpb.UnimplementedQuorumServer
	node Quorum
}

func (s quorumServer) GetMembership(ctx context.Context, _ *mtmpb.GetMembershipRequest) (*mtmpb.QuorumMembership, error) {
	m, err := s.node.Standing(ctx)
	if err != nil {
		return nil, Refusal(err)
	}
	return &mtmpb.QuorumMembership{Generation: encodeQuorumGeneration(m.Generation), Dropped: m.Dropped}, nil
}

func (s quorumServer) FindAlive(ctx context.Context, _ *mtmpb.FindAliveRequest) (*mtmpb.AliveNodes, error) {
	alive, err := s.node.FindAlive(ctx)
	if err != nil {
		return nil, Refusal(err)
	}
	return &mtmpb.AliveNodes{Nodes: uint64(alive)}, nil
}

func (s quorumServer) Survey(ctx context.Context, req *mtmpb.SurveyRequest) (*mtmpb.QuorumSurvivor, error) {
	ask, err := parseGIDs(req.GetGids())
	if err != nil {
		return nil, err
	}
	return encodeSurvivor(s.node.Survey(ctx, ask))
}

func (s quorumServer) Seal(ctx context.Context, req *mtmpb.SealRequest) (*mtmpb.QuorumSurvivor, error) {
	return encodeSurvivor(s.node.Seal(ctx, coordinator.Seal{Gen: decodeQuorumGeneration(req.GetGeneration())}))
}

func (s quorumServer) Force(ctx context.Context, req *mtmpb.ForceRequest) (*mtmpb.QuorumSurvivor, error) {
	commit, err := parseGIDs(req.GetCommit())
	if err != nil {
		return nil, err
	}
	return encodeSurvivor(s.node.Force(ctx, coordinator.Force{Gen: decodeQuorumGeneration(req.GetGeneration()), Commit: commit}))
}

func encodeSurvivor(s coordinator.Survivor, err error) (*mtmpb.QuorumSurvivor, error) {
	if err != nil {
		return nil, Refusal(err)
	}
	p := &mtmpb.QuorumSurvivor{
		Node: uint32(s.ID), Generation: encodeQuorumGeneration(s.State.Gen), Vote: encodeQuorumGeneration(s.State.Vote), LastOnline: s.State.LastOnline,
		Connected: uint64(s.Connected), Serves: s.Serves, Forcing: s.Forcing, Leaving: s.Leaving, Dropped: s.Dropped, Truncated: s.Truncated, Missed: uint64(s.Missed),
	}
	for _, h := range s.Held {
		held := &mtmpb.QuorumHeld{Gid: h.GID.String(), PartsFirst: h.Parts.First, PartsMask: h.Parts.Mask, PartsGen: h.Parts.Gen}
		if !h.ReadBy.IsZero() {
			held.ReadBy = h.ReadBy.String()
		}
		p.Held = append(p.Held, held)
	}
	for gid, e := range s.Evidence {
		p.Evidence = append(p.Evidence, &mtmpb.QuorumEvidence{
			Gid: gid.String(), Outcome: e.Outcome, Finished: e.Finished,
			Ballot: e.Accepted.N, BallotNode: uint32(e.Accepted.Node), AcceptedCommit: e.AcceptedCommit,
		})
	}
	return p, nil
}

func encodeQuorumGeneration(g mtm.Generation) *mtmpb.QuorumGeneration {
	return &mtmpb.QuorumGeneration{Num: g.Num, Members: uint64(g.Members), Configured: uint64(g.Configured)}
}

// decodeQuorumGeneration leaves out the bits that name no node.
func decodeQuorumGeneration(p *mtmpb.QuorumGeneration) mtm.Generation {
	nodes := func(mask uint64) mtm.NodeSet { return mtm.Nodes(mtm.NodeSet(mask).IDs()...) }
	return mtm.Generation{Num: p.GetNum(), Members: nodes(p.GetMembers()), Configured: nodes(p.GetConfigured())}
}

func gidTexts(gids []mtm.GID) (texts []string) {
	for _, gid := range gids {
		texts = append(texts, gid.String())
	}
	return texts
}

// gidParser remembers the last text that was no GID.
type gidParser struct{ err error }

func (p *gidParser) parse(text string) mtm.GID {
	gid, ok := mtm.ParseGID(text)
	if !ok {
		p.err = fmt.Errorf("%q is not a transaction identifier", text)
	}
	return gid
}

// parseGIDs reads those of a request.
func parseGIDs(texts []string) (gids []mtm.GID, err error) {
	var p gidParser
	for _, text := range texts {
		gids = append(gids, p.parse(text))
	}
	if p.err != nil {
		return nil, status.Error(codes.InvalidArgument, p.err.Error())
	}
	return gids, nil
}
