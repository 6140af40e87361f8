package leader

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"syscall"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/internal/network/remote"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway"
)

// Register adds the gRPC service Routing to s.
func (r *Router) Register(s grpc.ServiceRegistrar) { mtmpb.RegisterRoutingServer(s, service{r: r}) }

type service struct {
	mtmpb.UnimplementedRoutingServer
	r *Router
}

func (s service) Switchover(ctx context.Context, req *mtmpb.SwitchoverRequest) (*mtmpb.SwitchoverResponse, error) {
	if req.GetTo() > mtm.MaxNodes {
		return nil, status.Errorf(codes.InvalidArgument, "node %d: the ID must be 1 to %d", req.GetTo(), mtm.MaxNodes)
	}
	leader, err := s.r.switchover(ctx, mtm.NodeID(req.GetTo()), req.GetForwarded())
	if err != nil {
		return nil, admin.Refusal(err)
	}
	return &mtmpb.SwitchoverResponse{Leader: uint32(leader)}, nil
}

// Forward hands another gateway's client to this one, through a socket pair: the gateway needs deadlines and half-closes.
func (s service) Forward(stream mtmpb.Routing_ForwardServer) error {
	ctx, self := stream.Context(), s.r.cfg.NodeID
	via := admin.CallingNode(ctx)
	if via == 0 {
		return status.Error(codes.PermissionDenied, "only a node may forward a session")
	}
	route := gateway.Route{Done: func() {}}
	if !admin.IsCancel(ctx) {
		if s.r.Leader() != self {
			return status.Errorf(codes.FailedPrecondition, "node %d is not the leader", self)
		}
		var err error
		if route, err = s.r.beginTerm(self, via); err != nil {
			return admin.Refusal(err)
		}
	}
	ours, err := s.r.admit(stream, route, via)
	if err != nil {
		route.Done()
		return err
	}
	defer func() { _ = ours.Close() }()
	defer context.AfterFunc(ctx, func() { _ = ours.Close() })()
	go func() { // Recv fails at the latest when this call returns
		_ = remote.ReceiveAll(ours, stream)
		_ = ours.CloseWrite()
	}()
	_ = remote.SendAll(stream, ours, chunkOf)
	return nil
}

// admit accepts the call, and gives the gateway a connection whose other end it returns. The gateway then calls route.Done.
func (r *Router) admit(stream mtmpb.Routing_ForwardServer, route gateway.Route, via mtm.NodeID) (*net.UnixConn, error) {
	if err := stream.Send(&mtmpb.SessionChunk{}); err != nil {
		return nil, err
	}
	first, err := stream.Recv()
	if err != nil {
		return nil, err
	}
	client, err := clientOf(first, via)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, err
	}
	err = r.incoming.offer(stream.Context(), &gateway.Forwarded{UnixConn: theirs, Client: client, Route: route})
	if err != nil {
		return nil, errors.Join(err, ours.Close(), theirs.Close())
	}
	if _, err := ours.Write(first.GetData()); err != nil {
		return nil, errors.Join(err, ours.Close())
	}
	return ours, nil
}

func socketPair() (a, b *net.UnixConn, err error) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	var conns []*net.UnixConn
	for _, fd := range fds {
		file := os.NewFile(uintptr(fd), "forwarded session")
		conn, failed := net.FileConn(file) // duplicates it
		if failed == nil {
			conns = append(conns, conn.(*net.UnixConn))
		}
		err = errors.Join(err, failed, file.Close())
	}
	if err != nil {
		for _, conn := range conns {
			_ = conn.Close()
		}
		return nil, nil, err
	}
	return conns[0], conns[1], nil
}

// Forwarded implements gateway.Router.
func (r *Router) Forwarded() net.Listener { return r.incoming }

// listener passes forwarded connections to the gateway.
type listener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newListener() *listener {
	return &listener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (l *listener) offer(ctx context.Context, conn net.Conn) error {
	select {
	case l.conns <- conn:
		return nil
	case <-l.closed:
		return net.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *listener) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: "the peer port"} }
