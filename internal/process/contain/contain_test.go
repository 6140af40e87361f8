package contain

import (
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"mtm/coordinator"
	"mtm/internal/network/remote"
)

func faultyStep() error { panic("a user's value") }

func TestAPanicInAGoroutineEndsItsJob(t *testing.T) {
	var log strings.Builder
	guard := New(slog.New(slog.NewTextHandler(&log, nil)))
	job := guard.Job("the test", func(ctx context.Context) error {
		g, ctx := WithContext(ctx)
		g.Go(func() error { <-ctx.Done(); return ctx.Err() })
		g.Start(func() {
			var inner Group
			inner.Go(faultyStep)
			inner.Join()
		})
		t.Error("the job goes on after", g.Wait())
		return nil
	})
	require.NoError(t, job(t.Context()))
	require.NoError(t, job(t.Context()))
	require.ErrorIs(t, guard.Job("another", func(context.Context) error { return io.EOF })(t.Context()), io.EOF)
	require.Equal(t, []string{"the test"}, guard.Ended())
	require.Regexp(t, `level=ERROR .*job="the test" panic="a user's value" stack=.*contain.faultyStep`, log.String())
}

func TestAPanicInTheCommitPathIsNotContained(t *testing.T) {
	guard := New(slog.New(slog.DiscardHandler))
	job := guard.Job("the test", func(context.Context) error {
		(*coordinator.Node)(nil).Step(coordinator.Tick{})
		return nil
	})
	require.Panics(t, func() { _ = job(t.Context()) })
	require.Empty(t, guard.Ended())
}

func TestACriticalPanicIsNotContained(t *testing.T) {
	guard := New(slog.New(slog.DiscardHandler))
	require.Panics(t, func() { guard.Session(func() { Critical(func() { _ = faultyStep() }) }) })
	Critical(func() { require.True(t, guard.Session(func() { _ = faultyStep() })) })
}

type faultyServer struct {
	grpc_health_v1.UnimplementedHealthServer
}

func (faultyServer) Check(context.Context, *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	return nil, faultyStep()
}

func (faultyServer) Watch(*grpc_health_v1.HealthCheckRequest, grpc_health_v1.Health_WatchServer) error {
	return faultyStep()
}

func TestAPanicInAHandlerFailsItsCall(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := remote.NewServer(0, grpc.UnaryInterceptor(func(ctx context.Context, request any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if info.FullMethod == grpc_health_v1.Health_List_FullMethodName {
			return nil, status.Error(codes.PermissionDenied, "refused")
		}
		return next(ctx, request)
	}))
	grpc_health_v1.RegisterHealthServer(New(slog.New(slog.DiscardHandler)).Services(server), faultyServer{})
	var serving Group
	serving.Go(func() error { return server.Serve(l) })
	defer serving.Join()
	defer server.Stop()
	conn, err := remote.Dial(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer func() { _ = conn.Close() }()

	client, failed := grpc_health_v1.NewHealthClient(conn), status.Error(codes.Internal, ErrPanic.Error())
	_, err = client.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
	require.ErrorIs(t, err, failed)
	stream, err := client.Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{})
	require.NoError(t, err)
	_, err = stream.Recv()
	require.ErrorIs(t, err, failed)
	_, err = client.List(t.Context(), &grpc_health_v1.HealthListRequest{})
	require.Equal(t, codes.PermissionDenied, status.Code(err), "the server's interceptor still decides")
}
