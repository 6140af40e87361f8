package admin

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// Local is a gRPC channel to services of this process, through which a node is one of the nodes that it calls. A handler runs in the
// caller's goroutine, with the caller's context. Local carries no streams.
type Local map[string]localMethod

type localMethod struct {
	service any
	handler grpc.MethodHandler
}

// RegisterService implements grpc.ServiceRegistrar.
func (l Local) RegisterService(desc *grpc.ServiceDesc, service any) {
	for _, m := range desc.Methods {
		l["/"+desc.ServiceName+"/"+m.MethodName] = localMethod{service, m.Handler}
	}
}

// Invoke implements grpc.ClientConnInterface.
func (l Local) Invoke(ctx context.Context, method string, request, answer any, _ ...grpc.CallOption) error {
	m, registered := l[method]
	if !registered {
		return notLocal(method)
	}
	given, err := m.handler(m.service, ctx, func(into any) error { return copyMessage(into, request) }, nil)
	if err != nil {
		return err
	}
	return copyMessage(answer, given)
}

// NewStream always fails.
func (Local) NewStream(_ context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, notLocal(method)
}

func notLocal(method string) error { return fmt.Errorf("a node cannot call %s on itself", method) }

func copyMessage(into, from any) error {
	target, isTarget := into.(proto.Message)
	source, isSource := from.(proto.Message)
	if !isTarget || !isSource {
		return fmt.Errorf("cannot copy a %T into a %T", from, into)
	}
	proto.Merge(target, source)
	return nil
}
