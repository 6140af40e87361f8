package reporting

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	ctl "mtm/admin"
	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/text/public"
	"mtm/proto/mtmpb"
)

const (
	probeWait  = 3 * time.Second
	maxFailure = 2000 // bytes of an exit report that are kept
)

// Register adds the gRPC service Monitoring to s.
func (rep *Reporter) Register(s grpc.ServiceRegistrar) {
	mtmpb.RegisterMonitoringServer(s, monitoringServer{rep: rep})
}

type monitoringServer struct {
	mtmpb.UnimplementedMonitoringServer
	rep *Reporter
}

// ListEvents implements the Monitoring service.
func (s monitoringServer) ListEvents(_ context.Context, req *mtmpb.ListEventsRequest) (*mtmpb.ListEventsResponse, error) {
	all := s.rep.cfg.Monitoring.Events.All()
	if newest := int(req.GetNewest()); newest > 0 {
		all = all[max(len(all)-newest, 0):]
	}
	out := &mtmpb.ListEventsResponse{}
	for _, e := range all {
		out.Events = append(out.Events, ctl.EncodeEvent(e))
	}
	return out, nil
}

// RecordEvent implements the Monitoring service.
func (s monitoringServer) RecordEvent(_ context.Context, req *mtmpb.RecordEventRequest) (*mtmpb.RecordEventResponse, error) {
	kind := overview.EventKind(req.GetKind())
	if !slices.Contains(overview.EventKinds(), kind) || req.GetMessage() == "" {
		return nil, status.Errorf(codes.InvalidArgument, "an event needs a message and a known kind, not %.50q", kind)
	}
	s.rep.cfg.Log.Info(req.GetMessage(), events.Key, kind)
	return &mtmpb.RecordEventResponse{}, nil
}

// Probe implements the Monitoring service.
func (s monitoringServer) Probe(ctx context.Context, _ *mtmpb.ProbeRequest) (*mtmpb.ProbeResponse, error) {
	out := &mtmpb.ProbeResponse{}
	for _, n := range s.rep.others(s.rep.cfg.Core.Status()) {
		out.Results = append(out.Results, &mtmpb.ProbeResult{Node: uint32(n.ID)})
	}
	if s.rep.cfg.Monitoring.Referee != "" {
		out.Results = append(out.Results, &mtmpb.ProbeResult{})
	}
	ctx, cancel := context.WithTimeout(ctx, probeWait)
	defer cancel()
	var probes sync.WaitGroup
	for _, result := range out.GetResults() {
		probes.Go(func() {
			began := time.Now()
			dial := func(id mtm.NodeID) (conn *ctl.Conn, err error) {
				conn, result.Address, err = s.rep.dial(id)
				return conn, err
			}
			_, err := ctl.Ask(ctx, dial, mtm.NodeID(result.GetNode()), ctl.NoLimit, func(ctx context.Context, conn *ctl.Conn) (json.RawMessage, error) {
				return conn.Status(ctx)
			})
			if result.Micros = time.Since(began).Microseconds(); err != nil {
				result.Error = strings.ToValidUTF8(err.Error(), "\uFFFD")
			}
		})
	}
	probes.Wait()
	return out, nil
}

// ReportExit implements the Monitoring service.
func (s monitoringServer) ReportExit(ctx context.Context, req *mtmpb.ReportExitRequest) (*mtmpb.ReportExitResponse, error) {
	name, _ := caller(ctx)
	id := nodeNamed(name)
	if id == 0 {
		return nil, status.Errorf(codes.PermissionDenied, "only a node can report its exit, not %q", name)
	}
	failure := public.Older(req.GetError()) // a node that is too old for a link can still make this call
	failure = strings.ToValidUTF8(failure[:min(len(failure), maxFailure)], "")
	// A service manager restarts a failing mtmd again and again.
	if last := s.rep.lastExit(id); failure != "" && (last == nil || last.failure != failure) {
		s.rep.record(overview.EventMtmd, overview.Critical, "mtmd of node %d exits: %s", id, failure)
	}
	s.rep.seen.exits[id].Store(&exit{at: time.Now(), failure: failure})
	return &mtmpb.ReportExitResponse{}, nil
}

// caller is the name and the cluster in the certificate of a call.
func caller(ctx context.Context) (name, cluster string) {
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(credentials.TLSInfo); ok {
			name, cluster, _ = cert.PeerName(info.State) // without a certificate both are empty
		}
	}
	return name, cluster
}

// nodeNamed is the node that has this name in its certificate; 0: none.
func nodeNamed(name string) mtm.NodeID {
	for id := mtm.NodeID(1); id <= mtm.MaxNodes; id++ {
		if cert.NodeName(int(id)) == name {
			return id
		}
	}
	return 0
}
