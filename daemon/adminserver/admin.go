package adminserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	ctl "mtm/admin"
	"mtm/daemon/jobs/databases"
	"mtm/daemon/members/membership"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/initcopy"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway/api"
	"mtm/sql/notify"
)

// adminServer is what mtmctl talks to: methods by name, JSON in and out. New calls go into the typed service Operator.
type adminServer struct {
	mtmpb.UnimplementedAdminServer
	svc       *Service
	wantedXID atomic.Uint64 // see lifecycle.WantXID
}

// Register adds the gRPC services Admin and Operator to s.
func (svc *Service) Register(s grpc.ServiceRegistrar) {
	mtmpb.RegisterAdminServer(s, &adminServer{svc: svc})
	mtmpb.RegisterWinnersServer(s, winnersServer{svc: svc})
	ctl.RegisterOperator(s, svc.cfg.Members)
}

// Call implements the Admin service.
func (s *adminServer) Call(ctx context.Context, req *mtmpb.AdminRequest) (*mtmpb.AdminResponse, error) {
	var join membership.JoinRequest
	if len(req.GetJson()) > 0 {
		if err := anybytes.Unmarshal(req.GetJson(), &join); err != nil {
			return nil, grpcstatus.Errorf(codes.InvalidArgument, "method %s: %v", req.GetMethod(), err)
		}
	}
	var out any
	var err error
	switch req.GetMethod() {
	case "precheck":
		out, err = s.svc.precheck(ctx, join)
	case "init":
		out, err = s.svc.cfg.Members.Join(ctx, join)
	case "start":
		err = s.svc.cfg.Members.StartMember()
	case "rollback_init":
		err = s.svc.cfg.Members.Leave(ctx)
	case "status":
		out = s.svc.cfg.Report()
	case "want_xid":
		var w ctl.WantedXID
		if err = anybytes.Unmarshal(req.GetJson(), &w); w.Next != 0 {
			s.wantedXID.Store(w.Next)
		}
		out = ctl.WantedXID{Next: s.wantedXID.Load()}
	case "repair_roles":
		err = s.svc.cfg.Settings.SpreadRoles(ctx)
	case "databases":
		out, err = s.svc.cfg.Settings.Databases(ctx)
	case "replicate_all_databases":
		err = s.svc.cfg.Databases.ReplicateAll(ctx)
	case "sweep_databases":
		err = s.svc.cfg.Databases.Sweep(ctx)
	case databases.MissingRolesMethod:
		var roles databases.RoleNames
		if err = anybytes.Unmarshal(req.GetJson(), &roles); err == nil {
			out, err = s.svc.cfg.Databases.MissingRoles(ctx, roles.Names)
		}
	case "add_database":
		var a ctl.Addition
		if err = anybytes.Unmarshal(req.GetJson(), &a); err == nil {
			out, err = s.svc.cfg.Databases.Add(ctx, a)
			err = withHint(err)
		}
	case "exclude_database":
		var e ctl.Exclusion
		if err = anybytes.Unmarshal(req.GetJson(), &e); err == nil {
			err = s.svc.cfg.Settings.Exclude(ctx, e)
		}
	case "nodes":
		out = s.svc.cfg.Members.Nodes()
	case "roster":
		var m membership.RosterMessage
		if err = anybytes.Unmarshal(req.GetJson(), &m); err == nil {
			out, err = s.svc.cfg.Members.ExchangeRoster(m)
		}
	case "introduce", "forget":
		var n store.Node
		if err = anybytes.Unmarshal(req.GetJson(), &n); err == nil {
			err = s.svc.cfg.Members.Introduce(req.GetMethod() == "introduce", n)
		}
	case "outcome", "outcome_here":
		find := s.svc.outcome
		if req.GetMethod() == "outcome_here" {
			find = s.svc.cfg.Core.OutcomeHere
		}
		var ask outcomeRequest
		if err = anybytes.Unmarshal(req.GetJson(), &ask); err == nil {
			out, err = s.svc.tellOutcome(ctx, ask, find)
		}
	case "copy_end":
		var ended membership.CopyRequest
		if err = anybytes.Unmarshal(req.GetJson(), &ended); err == nil {
			err = s.svc.cfg.Members.EndCopy(ended)
		}
	case "notify":
		var m notify.Message
		if err = anybytes.Unmarshal(req.GetJson(), &m); err == nil {
			out, err = s.svc.cfg.Notify(ctx, m)
		}
	case "reindex":
		var o api.Reindex
		if err = anybytes.Unmarshal(req.GetJson(), &o); err == nil {
			out, err = s.svc.reindex(ctx, o)
		}
	case "check_open", "check_hold", "check_snapshot", "check_release", "check_digest", "check_rows", "check_end":
		var check checkRequest
		if err = anybytes.Unmarshal(req.GetJson(), &check); err == nil {
			out, err = s.svc.checks.call(ctx, s.svc, req.GetMethod(), check)
		}
	case "pause", "resume":
		err = s.svc.cfg.Core.Pause(ctx, req.GetMethod() == "pause")
	case "drop_node":
		var drop membership.DropRequest
		if err = anybytes.Unmarshal(req.GetJson(), &drop); err == nil {
			out, err = s.svc.cfg.Members.DropNode(ctx, drop.Drop)
		}
	default:
		return nil, grpcstatus.Errorf(codes.Unimplemented, "this mtmd (%s) has no method %q", s.svc.cfg.Version, req.GetMethod())
	}
	if err != nil {
		return nil, ctl.Refusal(err)
	}
	text, err := anybytes.MarshalForPeer(out)
	if err != nil {
		return nil, err
	}
	return &mtmpb.AdminResponse{Json: text, Done: true}, nil
}

// Watch implements the Admin service: methods whose answers come in parts. Those of a copy are bytes, the others JSON.
func (s *adminServer) Watch(req *mtmpb.AdminRequest, out grpc.ServerStreamingServer[mtmpb.AdminResponse]) error {
	ctx := out.Context()
	send := func(part []byte) error { return out.Send(&mtmpb.AdminResponse{Json: part}) }
	var copying membership.CopyRequest
	var adding membership.AddRequest
	var in any = &copying
	if req.GetMethod() == "add" {
		in = &adding
	}
	if err := anybytes.Unmarshal(req.GetJson(), in); err != nil {
		return grpcstatus.Errorf(codes.InvalidArgument, "method %s: %v", req.GetMethod(), err)
	}
	var err error
	switch req.GetMethod() {
	case "add":
		err = s.svc.cfg.Members.AddSelf(ctx, adding, func(p membership.AddProgress) error {
			text, err := json.Marshal(p)
			if err != nil {
				return err
			}
			return send(text)
		})
		if err == nil { // who asked may be gone
			err = s.svc.cfg.Members.StartMember()
		}
	case "copy":
		err = s.svc.cfg.Members.Donate(ctx, copying, send)
	case "copy_schema":
		err = s.svc.cfg.Members.GiveSchema(ctx, copying, send)
	case "copy_rows":
		err = s.svc.cfg.Members.GiveRows(ctx, copying, (*initcopy.Source).Rows, send)
	case "copy_digest":
		err = s.svc.cfg.Members.GiveRows(ctx, copying, (*initcopy.Source).Digest, send)
	default:
		return grpcstatus.Errorf(codes.Unimplemented, "this mtmd (%s) has no method %q", s.svc.cfg.Version, req.GetMethod())
	}
	if err != nil {
		return ctl.Refusal(err)
	}
	return nil
}

// precheck also looks at the other databases, if they are to be replicated.
func (svc *Service) precheck(ctx context.Context, join membership.JoinRequest) (membership.PrecheckAnswer, error) {
	ans, err := svc.cfg.Members.Precheck(ctx, join)
	if err != nil || !join.AllDatabases || ans.Facts == nil || !ans.Facts.Superuser || ans.Facts.Installed != 0 {
		return ans, err
	}
	checks, occupied, err := svc.cfg.Databases.Precheck(ctx)
	ans.Checks, ans.Occupied = append(ans.Checks, checks...), occupied
	return ans, err
}

// withHint is err with all that a client would be shown of it.
func withHint(err error) error {
	if e, is := errors.AsType[*mtm.Error](err); is && e.Hint != "" {
		return fmt.Errorf("%s. %s", strings.TrimSuffix(err.Error(), "."), e.Hint)
	}
	return err
}
