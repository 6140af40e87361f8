package reinit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ctl "mtm/admin"
	"mtm/dmq"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/proto/mtmpb"
)

// This file answers on the peer port while no daemon does.

// standBy serves mtmctl until work returns. problem is what mtmctl is told, until work reports another.
func (sup *Supervisor) standBy(ctx context.Context, phase ctl.CopyPhase, problem error, work func(ctx context.Context, report func(error)) error) error {
	s := &standby{sup: sup, phase: phase}
	s.report(problem)
	queue, err := sup.listen(func(server *grpc.Server) {
		ctl.RegisterReinit(server, service{sup: sup, state: s.state})
		ctl.RegisterRehearsal(server, rehearsals{sup: sup})
		mtmpb.RegisterAdminServer(server, s)
	})
	if err != nil {
		return err
	}
	ctx, done := context.WithCancel(ctx)
	defer done()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return queue.Run(ctx) })
	g.Go(func() error {
		defer done()
		return work(ctx, s.report)
	})
	return g.Wait()
}

// listen makes a queue without peers, which admits callers as that of a node that waits to be added does.
func (sup *Supervisor) listen(register func(*grpc.Server)) (*dmq.Queue, error) {
	server, err := cert.ServerConfig(sup.cfg.CertFiles())
	if err != nil {
		return nil, err
	}
	client, err := cert.ClientConfig(sup.cfg.CertFiles(), "")
	if err != nil {
		return nil, err
	}
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", sup.cfg.PeerListen)
	if err != nil {
		return nil, fmt.Errorf("setting peer_listen: %w", err)
	}
	queue, err := dmq.New(dmq.Config{
		Node: sup.cfg.NodeID, Cluster: sup.cfg.Cluster, Listener: l, ServerTLS: server, ClientTLS: client, Sink: noPeers{},
		Register: register, Logger: slog.New(slog.DiscardHandler), Waits: true,
	})
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return queue, nil
}

type noPeers struct{}

func (noPeers) Received(mtm.Message)      {}
func (noPeers) Urgent(mtm.Message)        {}
func (noPeers) PeerUp(mtm.NodeID, uint64) {}
func (noPeers) PeerDown(mtm.NodeID)       {}

// standby is the Admin service of a node without a daemon.
type standby struct {
	mtmpb.UnimplementedAdminServer
	sup     *Supervisor
	phase   ctl.CopyPhase
	problem atomic.Pointer[string]
}

func (s *standby) report(problem error) {
	text := ""
	if problem != nil {
		text = problem.Error()
	}
	s.problem.Store(&text)
}

func (s *standby) state() (nodeState, error) {
	return nodeState{phase: s.phase, problem: *s.problem.Load()}, nil
}

// Call answers the method status, so that mtmctl status shows why the node does not run.
func (s *standby) Call(_ context.Context, req *mtmpb.AdminRequest) (*mtmpb.AdminResponse, error) {
	detail := *s.problem.Load()
	if s.phase == ctl.CopyDiscarding {
		detail = "It is discarding its stored state, as mtmctl has ordered."
	}
	if req.GetMethod() != "status" {
		return nil, status.Error(codes.Unavailable, detail)
	}
	text, err := json.Marshal(struct {
		NodeID  mtm.NodeID `json:"node_id"`
		Status  mtm.Status `json:"status"`
		Cluster string     `json:"cluster"`
		Version string     `json:"version"`
		Detail  string     `json:"detail"`
	}{s.sup.cfg.NodeID, mtm.StatusDisabled, s.sup.cfg.Cluster, s.sup.version, detail})
	return &mtmpb.AdminResponse{Json: text, Done: true}, err
}
