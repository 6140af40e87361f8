package leader

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/internal/network/remote"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway"
	"mtm/sql/gateway/api"
)

// This file is the side of the node that a client dialed. Each session has a connection of its own to the leader, so that one client that
// does not read holds up no other.

const (
	termGrace   = time.Second     // after its term a relay stays open, for the former leader's last message
	cancelLimit = 5 * time.Second // for passing on a cancel request
	maxCancels  = 16              // passed on at once: anybody can send one
)

// upstream is an accepted stream to the leader.
type upstream struct {
	mtmpb.Routing_ForwardClient
	close func() // may be called more than once
}

// open gives up when ctx or term ends. Afterwards only close ends the stream.
func (r *Router) open(ctx, term context.Context, leader mtm.NodeID) (*upstream, error) {
	conn, err := r.cfg.Dial(leader)
	if err != nil {
		return nil, err
	}
	life, cancel := context.WithCancel(context.Background())
	up := &upstream{close: func() { cancel(); _ = conn.Close() }}
	defer context.AfterFunc(ctx, cancel)()
	defer context.AfterFunc(term, cancel)()
	if up.Routing_ForwardClient, err = conn.Forward(life); err != nil {
		up.close()
		return nil, fmt.Errorf("node %d does not accept it: %w", leader, err)
	}
	return up, nil
}

// openRelay completes route, which has its term, for a leader on another node.
func (r *Router) openRelay(ctx context.Context, leader mtm.NodeID, route gateway.Route) (gateway.Route, error) {
	up, err := r.open(ctx, route.Term, leader)
	if err != nil {
		route.Done()
		return gateway.Route{}, err
	}
	return gateway.Route{
		Term: route.Term,
		Done: func() { up.close(); route.Done() },
		Relay: func(ctx context.Context, client net.Conn, packet []byte, about api.Client) {
			stop := func() { up.close(); _ = client.Close() }
			defer context.AfterFunc(ctx, stop)()
			defer context.AfterFunc(route.Term, func() { time.AfterFunc(termGrace, stop) })()
			if up.Send(firstChunk(packet, about)) == nil {
				up.relay(client)
			}
		},
	}, nil
}

// relay copies both ways until the leader ends the session.
func (up *upstream) relay(client net.Conn) {
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		_ = remote.SendAll(up, client, chunkOf)
		_ = up.CloseSend()
		_, _ = io.Copy(io.Discard, client) // closing with unread data would reset the connection, and lose the leader's last message
	}()
	_ = remote.ReceiveAll(client, up)
	up.close()
	if half, ok := client.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
	_ = client.SetReadDeadline(time.Now().Add(termGrace))
	<-sent
}

// Cancel implements gateway.Router. The session may be the leader's, or that of any node to which a load balancer has sent its client.
func (r *Router) Cancel(packet []byte) {
	status := r.cfg.Core.Status()
	if status == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), cancelLimit)
	defer cancel()
	select {
	case r.cancels <- struct{}{}:
		defer func() { <-r.cancels }()
	case <-ctx.Done():
		return
	}
	others := status.Connected.Intersect(status.Generation.Configured).Without(r.cfg.NodeID)
	r.cfg.Dial.Broadcast(ctx, others, admin.NoLimit, func(ctx context.Context, conn *admin.Conn) error {
		up, err := conn.Forward(admin.ForCancel(ctx))
		if err != nil {
			return err
		}
		if err := up.Send(&mtmpb.SessionChunk{Data: packet}); err != nil {
			return err
		}
		return remote.ReceiveAll(io.Discard, up) // the node hangs up when it is done
	})
}

func chunkOf(data []byte) *mtmpb.SessionChunk { return &mtmpb.SessionChunk{Data: data} }
