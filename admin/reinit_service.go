package admin

import (
	"context"
	"errors"

	"google.golang.org/grpc"

	"mtm/internal/mtm"
	"mtm/logrep/initcopy"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

// This file has both ends of the gRPC service Reinit.

// CopyPhase is what a node does with its copy of the database.
type CopyPhase int32

// The phases.
const (
	CopyWaiting    = CopyPhase(mtmpb.CopyPhase_COPY_PHASE_WAITING)    // its journal names no cluster
	CopyJoining    = CopyPhase(mtmpb.CopyPhase_COPY_PHASE_JOINING)    // it has a complete fresh copy, and is catching up
	CopyMember     = CopyPhase(mtmpb.CopyPhase_COPY_PHASE_MEMBER)     // it runs with the copy that it had as a member
	CopyUnusable   = CopyPhase(mtmpb.CopyPhase_COPY_PHASE_UNUSABLE)   // mtmd refuses to start with its stored state
	CopyDiscarding = CopyPhase(mtmpb.CopyPhase_COPY_PHASE_DISCARDING) // it is destroying its database and journal
)

// InspectRequest says what a fresh copy will ask of the node's server.
type InspectRequest struct {
	Nodes int
	Needs initcopy.Needs

	DiscardLocalData    bool // CheckOwnData only warns
	DiscardDirectWrites bool // CheckOwnData passes over the writes that bypassed the gateway
}

// CheckOwnData is the check that a node holds no data that the others lack. It is made when InspectRequest.Nodes is set.
const CheckOwnData = "own_data"

// CopyState describes a node's database. In phase CopyDiscarding only Problem is set.
type CopyState struct {
	Phase            CopyPhase
	Problem          string // why the state is unusable, or why discarding it has not succeeded yet
	Checks           []Check
	SystemIdentifier string // empty: PostgreSQL does not answer
	Database         string
	Exists           bool
	Blank            bool // it exists, and holds nothing of users or of mtm
	Bytes            int64
	Locale           initcopy.Locale
	CollationVersion string
	ZoneRules        string   // a digest of the time zones; empty: not known
	LocalTables      []string // local and unlogged tables, whose rows no other node has
	Roles            []string
	Others           []string // the other replicated databases, which Bytes includes
}

// DiscardRequest orders a node to destroy its database and journal.
type DiscardRequest struct {
	SystemIdentifier    string          // of the server that was inspected
	Generation          uint64          // in which the other nodes are online without this one
	Locale              initcopy.Locale // of the empty database that remains
	DiscardLocalData    bool            // also if no other node has some of its data
	DiscardDirectWrites bool            // also if writes have bypassed its gateway
}

// Reiniter has a node's calls for mtmctl reinit. Conn implements it.
type Reiniter interface {
	// InspectCopy describes the node's database, and what would keep it from taking a fresh copy. It changes nothing.
	InspectCopy(context.Context, InspectRequest) (CopyState, error)
	// DiscardCopy returns when the order is durable. The node has carried it out when its phase is CopyWaiting.
	DiscardCopy(context.Context, DiscardRequest) error
}

// LocaleOf is the locale among a database's facts.
func LocaleOf(f schema.Facts) initcopy.Locale {
	return initcopy.Locale{Encoding: f.Encoding, Provider: f.Provider, Collate: f.Collate, Ctype: f.Ctype, Locale: f.Locale}
}

// RegisterReinit makes s answer the service Reinit with node.
func RegisterReinit(s grpc.ServiceRegistrar, node Reiniter) {
	mtmpb.RegisterReinitServer(s, reinitServer{node: node})
}

type reinitServer struct {
	mtmpb.UnimplementedReinitServer
	node Reiniter
}

// InspectCopy implements Reiniter. After ErrNotReachable the next call connects at once, since such a node may listen only for moments.
func (c *Conn) InspectCopy(ctx context.Context, req InspectRequest) (CopyState, error) {
	out, err := mtmpb.NewReinitClient(c.conn).InspectCopy(ctx, &mtmpb.InspectCopyRequest{
		Nodes: uint32(req.Nodes), Needs: encodeNeeds(req.Needs), DiscardLocalData: req.DiscardLocalData,
		DiscardDirectWrites: req.DiscardDirectWrites,
	})
	if err = c.explain(err); errors.Is(err, ErrNotReachable) && c.dialed != nil {
		c.dialed.ResetConnectBackoff()
	}
	state := CopyState{
		Phase: CopyPhase(out.GetPhase()), Problem: out.GetProblem(), SystemIdentifier: out.GetSystemIdentifier(), Database: out.GetDatabase(),
		Exists: out.GetExists(), Blank: out.GetBlank(), Bytes: out.GetBytes(), Locale: decodeLocale(out.GetLocale()),
		CollationVersion: out.GetCollationVersion(), LocalTables: out.GetLocalTables(), Roles: out.GetRoles(), Others: out.GetOtherDatabases(),
		ZoneRules: out.GetZoneRules(),
	}
	for _, p := range out.GetChecks() {
		severity := schema.Fatal
		if p.GetWarning() {
			severity = schema.Warning
		}
		state.Checks = append(state.Checks, Check{Name: p.GetName(), OK: p.GetOk(), Severity: string(severity), Detail: p.GetDetail(), Fix: p.GetFix()})
	}
	return state, err
}

func (s reinitServer) InspectCopy(ctx context.Context, req *mtmpb.InspectCopyRequest) (*mtmpb.CopyState, error) {
	state, err := s.node.InspectCopy(ctx, InspectRequest{
		Nodes: int(min(req.GetNodes(), mtm.MaxNodes)), Needs: decodeNeeds(req.GetNeeds()), DiscardLocalData: req.GetDiscardLocalData(),
		DiscardDirectWrites: req.GetDiscardDirectWrites(),
	})
	if err != nil {
		return nil, Refusal(err)
	}
	out := &mtmpb.CopyState{
		Phase: mtmpb.CopyPhase(state.Phase), Problem: validText(state.Problem), SystemIdentifier: state.SystemIdentifier,
		Database: validText(state.Database), Exists: state.Exists, Blank: state.Blank, Bytes: state.Bytes, Locale: encodeLocale(state.Locale),
		CollationVersion: state.CollationVersion, ZoneRules: state.ZoneRules, LocalTables: validTexts(state.LocalTables), Roles: validTexts(state.Roles),
		OtherDatabases: validTexts(state.Others),
	}
	for _, c := range state.Checks {
		out.Checks = append(out.Checks, &mtmpb.Prerequisite{
			Name: c.Name, Ok: c.OK, Warning: c.Severity == string(schema.Warning), Detail: validText(c.Detail), Fix: validText(c.Fix),
		})
	}
	return out, nil
}

// DiscardCopy implements Reiniter.
func (c *Conn) DiscardCopy(ctx context.Context, req DiscardRequest) error {
	_, err := mtmpb.NewReinitClient(c.conn).DiscardCopy(ctx, &mtmpb.DiscardCopyRequest{
		SystemIdentifier: req.SystemIdentifier, Generation: req.Generation, Locale: encodeLocale(req.Locale), DiscardLocalData: req.DiscardLocalData,
		DiscardDirectWrites: req.DiscardDirectWrites,
	})
	return c.explain(err)
}

func (s reinitServer) DiscardCopy(ctx context.Context, req *mtmpb.DiscardCopyRequest) (*mtmpb.DiscardCopyResponse, error) {
	err := s.node.DiscardCopy(ctx, DiscardRequest{
		SystemIdentifier: req.GetSystemIdentifier(), Generation: req.GetGeneration(), Locale: decodeLocale(req.GetLocale()),
		DiscardLocalData:    req.GetDiscardLocalData(),
		DiscardDirectWrites: req.GetDiscardDirectWrites(),
	})
	if err != nil {
		return nil, Refusal(err)
	}
	return &mtmpb.DiscardCopyResponse{}, nil
}

func encodeLocale(l initcopy.Locale) *mtmpb.DatabaseLocale {
	return &mtmpb.DatabaseLocale{Encoding: l.Encoding, Provider: l.Provider, Collate: l.Collate, Ctype: l.Ctype, Locale: l.Locale}
}

func decodeLocale(l *mtmpb.DatabaseLocale) initcopy.Locale {
	return initcopy.Locale{Encoding: l.GetEncoding(), Provider: l.GetProvider(), Collate: l.GetCollate(), Ctype: l.GetCtype(), Locale: l.GetLocale()}
}
