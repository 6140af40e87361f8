package reserve

import (
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/internal/mtm"
	"mtm/logrep/apply"
	"mtm/proto/mtmpb"
)

// server holds reservations for other nodes.
type server struct {
	mtmpb.UnimplementedReservationsServer
	svc *Service
}

// Register adds the gRPC service Reservations to s.
func (svc *Service) Register(s grpc.ServiceRegistrar) {
	mtmpb.RegisterReservationsServer(s, server{svc: svc})
}

func (s server) Hold(req *mtmpb.HoldRequest, stream mtmpb.Reservations_HoldServer) error {
	svc, owner := s.svc, mtm.LockOwner{Node: mtm.NodeID(req.GetNode()), PID: req.GetPid()}
	svc.mu.Lock()
	l := svc.links[owner.Node]
	svc.mu.Unlock()
	if l == nil {
		return status.Errorf(codes.Unavailable, "node %d is not a connected member for node %d", req.GetNode(), svc.cfg.NodeID)
	}
	r, err := svc.cfg.Reserve(owner)
	if err != nil {
		return status.Error(codes.ResourceExhausted, err.Error())
	}
	defer r.Close()
	id := rand.Uint64()
	svc.mu.Lock()
	svc.held[id] = r
	svc.mu.Unlock()
	defer func() {
		svc.mu.Lock()
		defer svc.mu.Unlock()
		delete(svc.held, id)
	}()
	if err := stream.Send(&mtmpb.HoldResponse{Id: id}); err != nil {
		return err
	}
	select {
	case <-stream.Context().Done():
	case <-l.over:
	}
	return nil
}

func (s server) Lock(ctx context.Context, req *mtmpb.ReserveRequest) (*mtmpb.ReserveResponse, error) {
	r, err := s.find(req.GetId())
	if err != nil {
		return nil, err
	}
	tables := make([]mtm.TableLock, len(req.GetTables()))
	for i, t := range req.GetTables() {
		if t.GetMode() < uint32(mtm.LockAccessShare) || t.GetMode() > uint32(mtm.LockAccessExclusive) {
			return nil, status.Errorf(codes.InvalidArgument, "%d is no lock mode", t.GetMode())
		}
		tables[i] = mtm.TableLock{TableName: mtm.TableName{Schema: t.GetSchema(), Name: t.GetName()}, Mode: mtm.LockMode(t.GetMode())}
	}
	if req.GetNowait() {
		brief, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = s.svc.cfg.Fresh(brief) // what still has its locks then makes the request fail
	}
	if e := r.Lock(ctx, int(req.GetStep()), tables, req.GetNowait()); e != nil {
		return &mtmpb.ReserveResponse{Sqlstate: e.Code, Message: e.Msg, Detail: e.Detail}, nil
	}
	_, err = s.find(req.GetId()) // it may have ended instead
	return &mtmpb.ReserveResponse{}, err
}

func (s server) Bind(_ context.Context, req *mtmpb.BindRequest) (*mtmpb.BindResponse, error) {
	r, err := s.find(req.GetId())
	if err != nil {
		return nil, err
	}
	gid, ok := mtm.ParseGID(req.GetGid())
	if !ok {
		return nil, status.Errorf(codes.InvalidArgument, "%q is no transaction identifier", req.GetGid())
	}
	r.Bind(gid)
	return &mtmpb.BindResponse{}, nil
}

func (s server) find(id uint64) (*apply.Reservation, error) {
	s.svc.mu.Lock()
	defer s.svc.mu.Unlock()
	if r := s.svc.held[id]; r != nil {
		return r, nil
	}
	return nil, status.Error(codes.NotFound, "the reservation has ended")
}
