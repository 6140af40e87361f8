package notifyrelay

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/daemon/localpg"
	"mtm/daemon/members/membership"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/notify"
)

// This file carries NOTIFY between the nodes: package notify, over the port that nodes call one another on.

// notifyWait bounds one call between nodes.
const notifyWait = 5 * time.Second

// Relay is a notify.Relay with its connections.
type Relay struct {
	*notify.Relay
	calls *notifyCalls
}

// Run relays until ctx ends.
func (r Relay) Run(ctx context.Context) error {
	defer r.calls.close()
	return r.Relay.Run(ctx)
}

// Nodes finds the other nodes (membership.Manager).
type Nodes interface {
	Roster() (*membership.Roster, error)
	PeerAddress(store.Node) string
	DialNode(*store.Cluster, mtm.NodeID) (*admin.Conn, error)
}

// Core orders notifications after the commits that they follow (engine.Engine).
type Core interface {
	Status() *coordinator.Status
	LeaseHeld() bool
	HaveNow(context.Context) (notify.Position, error)
	Caught(context.Context, notify.Position) error
}

// Config is what a Relay needs.
type Config struct {
	NodeID   mtm.NodeID
	Database mtm.DatabaseID
	Nodes    Nodes
	Core     Core
	Connect  localpg.ConnectFunc
	Lost     prometheus.Counter // of notifications that may not have arrived
	Log      *slog.Logger
	// EndListeners ends the sessions that listen to one of channels, and returns their number.
	EndListeners func(channels []string) int
}

// New makes a Relay. It starts no goroutine.
func New(cfg Config) Relay {
	calls := &notifyCalls{nodes: cfg.Nodes, database: cfg.Database, conns: map[mtm.NodeID]*notifyConn{}}
	return Relay{calls: calls, Relay: notify.New(notify.Config{
		Node: cfg.NodeID, Life: rand.Uint64() | 1, Log: cfg.Log,
		Connect: func(ctx context.Context) (*pgx.Conn, error) { return cfg.Connect(ctx, pgpool.Notify) },
		Peers: func() mtm.NodeSet {
			if r, err := cfg.Nodes.Roster(); err == nil {
				return r.Others()
			}
			return 0
		},
		Members: func() mtm.NodeSet {
			if s := cfg.Core.Status(); s != nil {
				return s.Generation.Members
			}
			return 0
		},
		Serves: cfg.Core.LeaseHeld,
		Missed: func(channels []string) {
			if n := cfg.EndListeners(channels); n > 0 {
				cfg.Log.Warn("ended sessions that may have missed a notification", "sessions", n)
			}
		},
		Call: calls.call, Have: cfg.Core.HaveNow, Caught: cfg.Core.Caught, Lost: func(n int) { cfg.Lost.Add(float64(n)) },
	})}
}

// notifyCalls keeps a connection to each other node.
type notifyCalls struct {
	nodes    Nodes
	database mtm.DatabaseID
	mu       sync.Mutex
	conns    map[mtm.NodeID]*notifyConn
}

type notifyConn struct {
	*admin.Conn
	addr string
}

func (c *notifyCalls) call(ctx context.Context, to mtm.NodeID, m notify.Message) (a notify.Answer, err error) {
	conn, err := c.conn(to)
	if err != nil {
		return a, err
	}
	ctx, cancel := context.WithTimeout(ctx, notifyWait)
	defer cancel()
	if err = conn.Call(ctx, "notify", m, &a); errors.Is(err, admin.ErrNotReachable) {
		c.drop(to, conn) // or it would wait ever longer before it tries again
	}
	return a, err
}

func (c *notifyCalls) drop(to mtm.NodeID, conn *notifyConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conns[to] == conn {
		delete(c.conns, to)
		_ = conn.Close()
	}
}

// conn is the connection to a node; it mends itself.
func (c *notifyCalls) conn(to mtm.NodeID) (*notifyConn, error) {
	r, err := c.nodes.Roster()
	if err != nil {
		return nil, err
	}
	state := r.Cluster()
	addr := ""
	for _, n := range state.Nodes {
		if n.ID == to && !n.Gone() {
			addr = c.nodes.PeerAddress(n)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.conns[to]
	if old != nil && old.addr == addr {
		return old, nil
	}
	conn, err := c.nodes.DialNode(state, to)
	if err != nil {
		return nil, err
	}
	if old != nil {
		_ = old.Close()
	}
	c.conns[to] = &notifyConn{admin.In(conn, c.database), addr}
	return c.conns[to], nil
}

// close ends all; nobody calls any more.
func (c *notifyCalls) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		_ = conn.Close()
	}
	clear(c.conns)
}
