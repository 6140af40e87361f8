package databases

import (
	"context"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/internal/mtm"
)

// Services are the gRPC services of one database, by name. It implements grpc.ServiceRegistrar.
type Services map[string]service

type service struct {
	desc *grpc.ServiceDesc
	impl any // as gRPC has it
}

// RegisterService implements grpc.ServiceRegistrar.
func (all Services) RegisterService(desc *grpc.ServiceDesc, impl any) {
	all[desc.ServiceName] = service{desc, impl}
}

// Route registers the services of home with s, so that each call is served by those of the database that it is about. release ends the call.
func Route(s grpc.ServiceRegistrar, home Services, of func(context.Context, mtm.DatabaseID) (_ Services, release func(), _ error)) {
	for name, one := range home {
		pick := func(ctx context.Context) (service, func(), error) {
			id, err := admin.DatabaseOf(ctx)
			if err == nil && id == mtm.HomeDatabase {
				return one, func() {}, nil
			}
			var all Services
			var release func()
			if err == nil {
				all, release, err = of(ctx, id)
			}
			if err != nil {
				return one, nil, admin.Refusal(err)
			}
			return all[name], release, nil
		}
		s.RegisterService(routed(*one.desc, pick), one.impl)
	}
}

func routed(desc grpc.ServiceDesc, pick func(context.Context) (service, func(), error)) *grpc.ServiceDesc {
	methods, streams := desc.Methods, desc.Streams
	desc.Methods, desc.Streams = nil, nil
	for _, m := range methods {
		handle := m.Handler
		m.Handler = func(_ any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) { //nolint:revive // gRPC's signature
			svc, release, err := pick(ctx)
			if err != nil {
				return nil, err
			}
			defer release()
			return handle(svc.impl, ctx, decode, intercept)
		}
		desc.Methods = append(desc.Methods, m)
	}
	for _, m := range streams {
		handle := m.Handler
		m.Handler = func(_ any, stream grpc.ServerStream) error {
			svc, release, err := pick(stream.Context())
			if err != nil {
				return err
			}
			defer release()
			return handle(svc.impl, stream)
		}
		desc.Streams = append(desc.Streams, m)
	}
	return &desc
}
