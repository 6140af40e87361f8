// Package admintest connects an admin.Conn to a node that a test plays.
package admintest

import (
	"context"
	"encoding/json"
	"io"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/proto/mtmpb"
)

// Node is the channel to a played node. Its errors reach the caller unchanged. Typed services are registered on Local.
type Node struct {
	admin.Local
	// Watch answers Conn.Watch. The caller gets the parts after Watch has returned.
	Watch func(method string) (parts []string, err error)
}

// Answer answers Conn.Call. It decodes in, and fills out as json.Unmarshal does.
type Answer func(ctx context.Context, method string, in json.RawMessage, out *json.RawMessage) error

// New makes a node that answers Conn.Call.
func New(answer Answer) *Node {
	n := &Node{Local: admin.Local{}}
	mtmpb.RegisterAdminServer(n, adminServer{answer: answer})
	return n
}

// Conn calls the node.
func (n *Node) Conn() *admin.Conn { return admin.Over("test", n) }

type adminServer struct {
	mtmpb.UnimplementedAdminServer
	answer Answer
}

func (s adminServer) Call(ctx context.Context, req *mtmpb.AdminRequest) (*mtmpb.AdminResponse, error) {
	out := json.RawMessage("null")
	err := s.answer(ctx, req.GetMethod(), req.GetJson(), &out)
	return &mtmpb.AdminResponse{Json: out}, err
}

// NewStream implements grpc.ClientConnInterface.
func (n *Node) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	if method != mtmpb.Admin_Watch_FullMethodName {
		return n.Local.NewStream(ctx, desc, method)
	}
	return &watch{node: n}, nil
}

// watch is the stream of one call of Conn.Watch.
type watch struct {
	grpc.ClientStream
	node  *Node
	parts []string
	end   error
}

func (w *watch) SendMsg(request any) error {
	if w.parts, w.end = w.node.Watch(request.(*mtmpb.AdminRequest).GetMethod()); w.end == nil {
		w.end = io.EOF
	}
	return nil
}

func (*watch) CloseSend() error { return nil }

func (w *watch) RecvMsg(part any) error {
	if len(w.parts) == 0 {
		return w.end
	}
	part.(*mtmpb.AdminResponse).Json, w.parts = []byte(w.parts[0]), w.parts[1:]
	return nil
}
