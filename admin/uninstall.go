package admin

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

// This file has both ends of the gRPC service Uninstall.

// Membership is how an mtmd stands to its cluster.
type Membership string

// The values of Membership.
const (
	MemberNone    Membership = "none" // it waits for a cluster, or was not asked
	MemberOnline  Membership = "online"
	MemberOffline Membership = "offline"
	MemberDropped Membership = "dropped"
)

// Installation is what a server and its mtmd hold of a cluster.
type Installation struct {
	schema.Inventory
	Membership Membership `json:"membership"`
	Generation uint64     `json:"generation"`
}

// Uninstaller takes mtm out of one server. proto/node.proto describes the steps.
type Uninstaller interface {
	InspectInstallation(context.Context) (Installation, error)
	HoldCommits(ctx context.Context, hold bool) error
	ForgetCluster(context.Context) error
	SettlePrepared(context.Context, schema.Decisions) error
	ReadSequencePositions(context.Context) (schema.Positions, error)
	RemoveInstallation(context.Context, schema.Removal) error
}

// Uninstaller is the node's. Its errors are as those of Call.
func (c *Conn) Uninstaller() Uninstaller { return uninstallClient{c, mtmpb.NewUninstallClient(c.conn)} }

type uninstallClient struct {
	conn *Conn
	rpc  mtmpb.UninstallClient
}

func (c uninstallClient) InspectInstallation(ctx context.Context) (Installation, error) {
	out, err := c.rpc.InspectInstallation(ctx, &mtmpb.UninstallEmpty{})
	return decodeInstallation(out), c.conn.explain(err)
}

func (c uninstallClient) HoldCommits(ctx context.Context, hold bool) error {
	_, err := c.rpc.HoldCommits(ctx, &mtmpb.HoldCommitsRequest{Hold: hold})
	return c.conn.explain(err)
}

func (c uninstallClient) ForgetCluster(ctx context.Context) error {
	_, err := c.rpc.ForgetCluster(ctx, &mtmpb.UninstallEmpty{})
	return c.conn.explain(err)
}

func (c uninstallClient) SettlePrepared(ctx context.Context, d schema.Decisions) error {
	_, err := c.rpc.SettlePrepared(ctx, &mtmpb.SettlePreparedRequest{Commit: convertTexts[[]byte](d.Commit), Rollback: convertTexts[[]byte](d.Rollback)})
	return c.conn.explain(err)
}

func (c uninstallClient) ReadSequencePositions(ctx context.Context) (schema.Positions, error) {
	out, err := c.rpc.ReadSequencePositions(ctx, &mtmpb.UninstallEmpty{})
	return decodeSequencePositions(out), c.conn.explain(err)
}

func (c uninstallClient) RemoveInstallation(ctx context.Context, r schema.Removal) error {
	_, err := c.rpc.RemoveInstallation(ctx, &mtmpb.RemoveInstallationRequest{Positions: encodeSequencePositions(r.Positions), KeepModes: r.KeepModes})
	return c.conn.explain(err)
}

// RegisterUninstall makes s answer the service Uninstall with node.
func RegisterUninstall(s grpc.ServiceRegistrar, node Uninstaller) {
	mtmpb.RegisterUninstallServer(s, uninstallServer{node: node})
}

type uninstallServer struct {
	mtmpb.UnimplementedUninstallServer
	node Uninstaller
}

func uninstallAnswer(err error) (*mtmpb.UninstallEmpty, error) {
	if err != nil {
		return nil, Refusal(err)
	}
	return &mtmpb.UninstallEmpty{}, nil
}

func (s uninstallServer) InspectInstallation(ctx context.Context, _ *mtmpb.UninstallEmpty) (*mtmpb.Installation, error) {
	in, err := s.node.InspectInstallation(ctx)
	if err != nil {
		return nil, Refusal(err)
	}
	return encodeInstallation(in), nil
}

func (s uninstallServer) HoldCommits(ctx context.Context, req *mtmpb.HoldCommitsRequest) (*mtmpb.UninstallEmpty, error) {
	return uninstallAnswer(s.node.HoldCommits(ctx, req.GetHold()))
}

func (s uninstallServer) ForgetCluster(ctx context.Context, _ *mtmpb.UninstallEmpty) (*mtmpb.UninstallEmpty, error) {
	return uninstallAnswer(s.node.ForgetCluster(ctx))
}

func (s uninstallServer) SettlePrepared(ctx context.Context, req *mtmpb.SettlePreparedRequest) (*mtmpb.UninstallEmpty, error) {
	d := schema.Decisions{Commit: convertTexts[string](req.GetCommit()), Rollback: convertTexts[string](req.GetRollback())}
	return uninstallAnswer(s.node.SettlePrepared(ctx, d))
}

func (s uninstallServer) ReadSequencePositions(ctx context.Context, _ *mtmpb.UninstallEmpty) (*mtmpb.UninstallPositions, error) {
	positions, err := s.node.ReadSequencePositions(ctx)
	if err != nil {
		return nil, Refusal(err)
	}
	return encodeSequencePositions(positions), nil
}

func (s uninstallServer) RemoveInstallation(ctx context.Context, req *mtmpb.RemoveInstallationRequest) (*mtmpb.UninstallEmpty, error) {
	r := schema.Removal{Positions: decodeSequencePositions(req.GetPositions()), KeepModes: req.GetKeepModes()}
	return uninstallAnswer(s.node.RemoveInstallation(ctx, r))
}

// convertTexts is for names that must arrive exactly, and may not be UTF-8.
func convertTexts[To, From string | []byte](texts []From) (out []To) {
	for _, text := range texts {
		out = append(out, To(text))
	}
	return out
}

var (
	membershipCodes = map[Membership]mtmpb.Installation_Membership{
		MemberNone: mtmpb.Installation_MEMBERSHIP_NONE, MemberOnline: mtmpb.Installation_MEMBERSHIP_ONLINE,
		MemberOffline: mtmpb.Installation_MEMBERSHIP_OFFLINE, MemberDropped: mtmpb.Installation_MEMBERSHIP_DROPPED,
	}
	endingCodes = map[schema.Ending]mtmpb.InstallationPrepared_Ending{
		schema.EndUndecided: mtmpb.InstallationPrepared_ENDING_UNDECIDED, schema.EndCommit: mtmpb.InstallationPrepared_ENDING_COMMIT,
		schema.EndRollback: mtmpb.InstallationPrepared_ENDING_ROLLBACK,
	}
)

// nameOfCode looks a code up backwards. One of a later release gives unknown.
func nameOfCode[Name, Code comparable](codes map[Name]Code, code Code, unknown Name) Name {
	for name, c := range codes {
		if c == code {
			return name
		}
	}
	return unknown
}

func encodeInstallation(in Installation) *mtmpb.Installation {
	out := &mtmpb.Installation{
		Membership: membershipCodes[in.Membership], Generation: in.Generation, SystemIdentifier: in.Server, Database: validText(in.Database),
		Standby: in.Standby, Running: in.Running, Installed: in.Installed, Cluster: validText(in.Cluster), NodeId: uint32(in.NodeID),
		Sequences: uint32(in.Sequences), Identities: uint32(in.Identities), Slots: uint32(in.Slots), Origins: uint32(in.Origins),
		Dependents: validTexts(in.Dependents), KeptModes: in.KeptModes,
	}
	if at := in.Coverage.AtTarget; at == schema.WasOnline || at == schema.WasAway {
		out.OnlineAtTarget = new(at == schema.WasOnline)
	}
	for _, p := range in.Coverage.Online {
		out.Online = append(out.Online, &mtmpb.InstallationPeriod{FromUnixMicros: p.From.UnixMicro(), UntilUnixMicros: p.Until.UnixMicro()})
	}
	for _, id := range in.Configured {
		out.Configured = append(out.Configured, uint32(id))
	}
	for _, p := range in.Prepared {
		out.Prepared = append(out.Prepared, &mtmpb.InstallationPrepared{
			Gid: validText(p.GID), Name: []byte(p.Name), Owner: validText(p.Owner), PreparedUnixMicros: p.Prepared.UnixMicro(),
			Tables: validTexts(p.Tables), Ending: endingCodes[p.Ending],
		})
	}
	return out
}

func decodeInstallation(in *mtmpb.Installation) Installation {
	out := Installation{Membership: nameOfCode(membershipCodes, in.GetMembership(), MemberOffline), Generation: in.GetGeneration(), Inventory: schema.Inventory{
		Server: in.GetSystemIdentifier(), Database: in.GetDatabase(), Standby: in.GetStandby(), Running: in.GetRunning(), Installed: in.GetInstalled(),
		Cluster: in.GetCluster(), NodeID: int(in.GetNodeId()), Sequences: int(in.GetSequences()), Identities: int(in.GetIdentities()),
		Slots: int(in.GetSlots()), Origins: int(in.GetOrigins()), Dependents: in.GetDependents(), KeptModes: in.GetKeptModes(),
		Coverage: decodeCoverage(in),
	}}
	for _, id := range in.GetConfigured() {
		out.Configured = append(out.Configured, int(id))
	}
	for _, p := range in.GetPrepared() {
		out.Prepared = append(out.Prepared, schema.PreparedTransaction{
			GID: p.GetGid(), Name: string(p.GetName()), Owner: p.GetOwner(), Prepared: time.UnixMicro(p.GetPreparedUnixMicros()),
			Tables: p.GetTables(), Ending: nameOfCode(endingCodes, p.GetEnding(), schema.EndUndecided),
		})
	}
	return out
}

func decodeCoverage(in *mtmpb.Installation) schema.Coverage {
	c := schema.Coverage{AtTarget: schema.WasAway, Online: []schema.Period{}}
	if in == nil || in.OnlineAtTarget == nil { // a call that has failed has no answer
		c.AtTarget = schema.PresenceUnset
	} else if in.GetOnlineAtTarget() {
		c.AtTarget = schema.WasOnline
	}
	for _, p := range in.GetOnline() {
		c.Online = append(c.Online, schema.Period{From: time.UnixMicro(p.GetFromUnixMicros()), Until: time.UnixMicro(p.GetUntilUnixMicros())})
	}
	return c
}

func encodeSequencePositions(positions schema.Positions) *mtmpb.UninstallPositions {
	out := &mtmpb.UninstallPositions{}
	for name, p := range positions {
		out.Positions = append(out.Positions, &mtmpb.UninstallPositions_Position{
			Sequence: []byte(name), Value: p.Value, Called: p.Called, Descending: p.Descending, Unbound: p.Unbound, Waits: p.Waits,
		})
	}
	return out
}

func decodeSequencePositions(in *mtmpb.UninstallPositions) schema.Positions {
	out := schema.Positions{}
	for _, p := range in.GetPositions() {
		out[string(p.GetSequence())] = schema.Position{Value: p.GetValue(), Called: p.GetCalled(), Descending: p.GetDescending(), Unbound: p.GetUnbound(), Waits: p.GetWaits()}
	}
	return out
}
