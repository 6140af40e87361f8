package reporting

import (
	"context"
	"encoding/json"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"mtm/internal/network/cert"
	"mtm/internal/network/remote"
	"mtm/internal/process/logkey"
	"mtm/proto/mtmpb"
)

// outagePoll is how often AnswerWhileStarting looks whether the start waits for PostgreSQL.
const outagePoll = 50 * time.Millisecond

// AnswerWhileStarting serves status and events on the peer port while the start of a member waits for PostgreSQL. Otherwise the node
// would look as if its mtmd were down. The port is free again when stop has returned.
func (rep *Reporter) AnswerWhileStarting(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var serving sync.WaitGroup
	serving.Go(func() {
		for rep.outage() == nil {
			select {
			case <-ctx.Done():
				return
			case <-time.After(outagePoll):
			}
		}
		if err := rep.serveStarting(ctx); err != nil && ctx.Err() == nil {
			rep.cfg.Log.Warn("cannot answer mtmctl until PostgreSQL is available", logkey.Error, err)
		}
	})
	return func() {
		cancel()
		serving.Wait()
	}
}

func (rep *Reporter) serveStarting(ctx context.Context) error {
	tls, err := cert.ServerConfig(rep.cfg.Monitoring.Certs)
	if err != nil {
		return err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", rep.cfg.Monitoring.PeerListen)
	if err != nil {
		return err
	}
	starting := startingServer{rep: rep}
	s := remote.NewServer(0, grpc.Creds(credentials.NewTLS(tls)), grpc.UnaryInterceptor(starting.admit), grpc.WaitForHandlers(true),
		grpc.ConnectionTimeout(time.Second), // Stop waits for handshakes
		grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error { return errStarting }))
	mtmpb.RegisterAdminServer(s, starting)
	rep.Register(s)
	defer s.Stop()
	defer context.AfterFunc(ctx, s.Stop)()
	return s.Serve(l)
}

var errStarting = status.Error(codes.Unavailable, "it is waiting for its PostgreSQL")

// startingServer is the service Admin with only the method status.
type startingServer struct {
	mtmpb.UnimplementedAdminServer
	rep *Reporter
}

// admit lets in the operator and the nodes of this cluster.
func (s startingServer) admit(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	name, cluster := caller(ctx)
	if cluster != "" && cluster != s.rep.cfg.Cluster || name != cert.AdminName && nodeNamed(name) == 0 {
		return nil, status.Errorf(codes.PermissionDenied, "the certificate of %q is not valid for cluster %q", name, s.rep.cfg.Cluster)
	}
	return next(ctx, req)
}

// Call implements the Admin service.
func (s startingServer) Call(_ context.Context, req *mtmpb.AdminRequest) (*mtmpb.AdminResponse, error) {
	if req.GetMethod() != "status" {
		return nil, errStarting
	}
	text, err := json.Marshal(s.rep.Report())
	return &mtmpb.AdminResponse{Json: text, Done: true}, err
}

// Watch implements the Admin service.
func (startingServer) Watch(*mtmpb.AdminRequest, grpc.ServerStreamingServer[mtmpb.AdminResponse]) error {
	return errStarting
}
