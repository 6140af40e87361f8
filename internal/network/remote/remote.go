// Package remote opens and serves the connections between machines, so that each notices a peer that has gone silent: one whose machine
// lost power or its network sends no error. No other package makes a gRPC client or server.
package remote

import (
	"context"
	"math"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/keepalive"
)

const (
	// Silence is how long after a peer's last word its calls fail, at most.
	Silence = clientQuiet + clientWait
	// ConnectWait bounds an attempt to connect, with its handshake.
	ConnectWait = 10 * time.Second
	// ServerWait is how long a server waits for the answer to a ping, or for the acknowledgement of data.
	ServerWait = 5 * time.Second

	// A side that has heard nothing for its quiet time pings, and waits for the answer. The server pings first.
	serverQuiet             = 10 * time.Second
	clientQuiet, clientWait = 12 * time.Second, 8 * time.Second
)

// FirstCall is what the distance adds to a call that has to connect: a round trip each for TCP, TLS, HTTP/2 and the call, and one to spare.
func FirstCall(roundTrip time.Duration) time.Duration { return 5 * roundTrip }

// Dial prepares to call target, which is not resolved further, and never through a web proxy. Later options override the defaults.
func Dial(target string, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+target, append([]grpc.DialOption{
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: clientQuiet, Timeout: clientWait}),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: ConnectWait}),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(newCodec())), grpc.WithNoProxy(),
	}, opts...)...)
}

// WithOwnHeartbeats is for a caller that closes the connection itself when the peer's heartbeats stop.
func WithOwnHeartbeats() grpc.DialOption {
	return grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: math.MaxInt64})
}

// NewServer makes a server that ends the calls of a silent client. It closes a connection without calls after idle; 0: never.
func NewServer(idle time.Duration, opts ...grpc.ServerOption) *grpc.Server {
	return NewPatientServer(idle, ServerWait, opts...)
}

// NewPatientServer is NewServer with wait instead of ServerWait, if that is longer.
func NewPatientServer(idle, wait time.Duration, opts ...grpc.ServerOption) *grpc.Server {
	return grpc.NewServer(append([]grpc.ServerOption{
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionIdle: idle, Time: serverQuiet, Timeout: max(wait, ServerWait)}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: serverQuiet / 2, PermitWithoutStream: true}),
		grpc.ConnectionTimeout(ConnectWait),
		grpc.ForceServerCodecV2(newCodec()),
	}, opts...)...)
}

// DialSocket connects to a server whose protocol has no pings, such as PostgreSQL. The kernel ends a TCP connection when the server's
// machine has acknowledged nothing for Silence, however long a statement runs. It is a pgconn.DialFunc.
func DialSocket(ctx context.Context, network, address string) (net.Conn, error) {
	d := net.Dialer{Timeout: ConnectWait}
	if network != "unix" {
		d.KeepAliveConfig = net.KeepAliveConfig{Enable: true, Idle: clientQuiet, Interval: clientWait / 4, Count: 4}
		d.Control = limitUnacknowledged
	}
	return d.DialContext(ctx, network, address)
}
