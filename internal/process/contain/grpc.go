package contain

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Services returns a registrar that adds services to next, with each method under Call.
func (g *Guard) Services(next grpc.ServiceRegistrar) grpc.ServiceRegistrar { return registrar{g, next} }

type registrar struct {
	guard *Guard
	next  grpc.ServiceRegistrar
}

// RegisterService implements grpc.ServiceRegistrar.
func (r registrar) RegisterService(original *grpc.ServiceDesc, impl any) {
	desc := *original
	desc.Methods, desc.Streams = slices.Clone(desc.Methods), slices.Clone(desc.Streams)
	for i, m := range desc.Methods {
		desc.Methods[i].Handler = func(impl any, ctx context.Context, decode func(any) error, outer grpc.UnaryServerInterceptor) (any, error) { //nolint:revive // gRPC's signature
			return m.Handler(impl, ctx, decode, r.inside(outer))
		}
	}
	for i, m := range desc.Streams {
		desc.Streams[i].Handler = func(impl any, stream grpc.ServerStream) error {
			return r.call("/"+desc.ServiceName+"/"+m.StreamName, func() error { return m.Handler(impl, stream) })
		}
	}
	r.next.RegisterService(&desc, impl)
}

// inside guards a method within the server's own interceptor, whose package need not be safe.
func (r registrar) inside(outer grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		guarded := func(ctx context.Context, request any) (answer any, err error) {
			err = r.call(info.FullMethod, func() (err error) { answer, err = handle(ctx, request); return err })
			return answer, err
		}
		if outer == nil {
			return guarded(ctx, request)
		}
		return outer(ctx, request, info, guarded)
	}
}

func (r registrar) call(method string, run func() error) error {
	err := r.guard.Call(method, run)
	if errors.Is(err, ErrPanic) {
		return status.Error(codes.Internal, err.Error())
	}
	return err
}
