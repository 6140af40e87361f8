package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/network/remote"
	"mtm/internal/text/anybytes"
	"mtm/proto"
	"mtm/proto/mtmpb"
)

// maxAnswer bounds what a node may answer, in bytes.
const maxAnswer = 16 << 20

// Conn calls the admin service of one node. Connecting happens at the first call.
type Conn struct {
	peer string
	conn grpc.ClientConnInterface

	dialed   *grpc.ClientConn // conn, unless Over has made c
	database mtm.DatabaseID   // see In
}

// Dial prepares to call the node at peer (host:port), which must prove to be node id; with id 0, to be that host.
func Dial(peer string, id int, files cert.Files) (*Conn, error) {
	host, _, err := net.SplitHostPort(peer)
	if err != nil {
		return nil, fmt.Errorf("address %q: must be host:port: %w", peer, err)
	}
	if id != 0 {
		host = cert.NodeName(id)
	}
	tls, err := cert.ClientConfig(files, host)
	if err != nil {
		return nil, fmt.Errorf("%w (the operator's certificate: mtmctl cert issue --name admin)", err)
	}
	c := &Conn{peer: peer}
	c.dialed, err = remote.Dial(peer, grpc.WithPerRPCCredentials(aboutDatabase{c}), grpc.WithTransportCredentials(credentials.NewTLS(tls)),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxAnswer)))
	if err != nil {
		return nil, err
	}
	c.conn = c.dialed
	return c, nil
}

// Over prepares to call a node through a channel that needs no closing, such as a Local. peer names the node in errors.
func Over(peer string, channel grpc.ClientConnInterface) *Conn {
	return &Conn{peer: peer, conn: channel}
}

// Call calls one method of the service Admin: in and out are what JSON carries; either may be nil.
// An error wraps ErrNotReachable when the node did not answer at all.
func (c *Conn) Call(ctx context.Context, method string, in, out any) error {
	if in == nil {
		in = struct{}{}
	}
	body, err := anybytes.MarshalForPeer(in)
	if err != nil {
		return err
	}
	answer, err := mtmpb.NewAdminClient(c.conn).Call(ctx, &mtmpb.AdminRequest{Method: method, Json: body})
	if err != nil {
		return c.explain(err)
	}
	if out == nil {
		return nil
	}
	if err := anybytes.Unmarshal(answer.GetJson(), out); err != nil {
		return fmt.Errorf("mtmd at %s sent an invalid response to %q: %w", c.peer, method, err)
	}
	return nil
}

// Watch calls a method that answers in parts, and each with every part, until it ends. The parts of a copy are bytes, those of other
// methods JSON. An error is as that of Call.
func (c *Conn) Watch(ctx context.Context, method string, in any, each func([]byte) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the call when each has had enough
	body, err := anybytes.MarshalForPeer(in)
	if err != nil {
		return err
	}
	parts, err := mtmpb.NewAdminClient(c.conn).Watch(ctx, &mtmpb.AdminRequest{Method: method, Json: body})
	if err != nil {
		return c.explain(err)
	}
	for {
		part, err := parts.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return c.explain(err)
		}
		if err := each(part.GetJson()); err != nil {
			return err
		}
	}
}

// Errors of a node that a caller tells from others. They travel as gRPC codes.
var (
	ErrMember = errors.New("this node belongs to a cluster already (mtmctl status shows it)")
	ErrAdding = errors.New("another init-cluster or add-node of this node is under way or being rolled back")
)

// Refusal is how a node answers a call that failed; explain reads it.
func Refusal(err error) error {
	code := codes.FailedPrecondition
	switch {
	case errors.Is(err, ErrMember):
		code = codes.AlreadyExists
	case errors.Is(err, ErrAdding):
		code = codes.Aborted
	}
	return status.Error(code, err.Error())
}

// ErrTooOld is wrapped by the error of a call that the node's release does not have.
var ErrTooOld = errors.New("its mtmd is too old: upgrade it. If it " + proto.TooOld)

// explain says what an operator can do about the failure of a call. It is nil for nil.
func (c *Conn) explain(err error) error {
	st, isStatus := status.FromError(err)
	if err == nil || !isStatus { // such an error has not travelled
		return err
	}
	switch st.Code() {
	case codes.Unavailable, codes.DeadlineExceeded:
		return fmt.Errorf("%w: mtmd at %s does not answer: %s (is it running, and is that its peer_listen address?)",
			ErrNotReachable, c.peer, st.Message())
	case codes.Unimplemented:
		return fmt.Errorf("the node at %s does not support this call (%s): %w", c.peer, st.Message(), ErrTooOld)
	case codes.AlreadyExists:
		return ErrMember
	case codes.Aborted:
		return ErrAdding
	}
	return fmt.Errorf("%s", st.Message())
}

// Close ends the connection.
func (c *Conn) Close() error {
	if c.dialed == nil {
		return nil
	}
	return c.dialed.Close()
}
