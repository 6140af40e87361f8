package lockwatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"google.golang.org/grpc/status"

	"mtm/admin"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// collect reads the locks of this node and of the other members, all at once. The error names the nodes that are missing from them.
func (w *Watcher) collect(ctx context.Context, database mtm.DatabaseID, waitsOnly bool) ([]*mtmpb.NodeLocks, error) {
	ctx, cancel := context.WithTimeout(ctx, engine.CallLimit(w.cfg.Core.Status(), readLimit))
	defer cancel()
	ids := mtm.Nodes(w.cfg.NodeID)
	if s := w.cfg.Core.Status(); s != nil {
		ids = s.Generation.Members.With(w.cfg.NodeID)
	}
	req := &mtmpb.ListLocksRequest{WaitsOnly: waitsOnly}
	nodes := make([]*mtmpb.NodeLocks, mtm.MaxNodes+1)
	errs := admin.Each(ids, func(id mtm.NodeID) (err error) {
		if id == w.cfg.NodeID {
			nodes[id], err = w.list(ctx, database, req)
		} else {
			nodes[id], err = w.peers.list(ctx, id, database, req)
		}
		if err != nil {
			return fmt.Errorf("node %d: %w", id, err)
		}
		return nil
	})
	nodes = slices.DeleteFunc(nodes, func(n *mtmpb.NodeLocks) bool { return n == nil })
	joinQueues(nodes)
	joinIndexWorkers(nodes)
	return nodes, errors.Join(errs...)
}

// joinQueues gives the requests that wait for the lock manager the blockers that its master lists.
func joinQueues(nodes []*mtmpb.NodeLocks) {
	type request struct {
		node   uint32
		ticket uint64
	}
	blockers := map[request][]*mtmpb.LockProcess{}
	for _, n := range nodes {
		for _, q := range n.Queued {
			blockers[request{q.Node, q.Ticket}] = q.Blockers
		}
	}
	for _, n := range nodes {
		for _, row := range n.Rows {
			if row.Source == mtmpb.LockSource_LOCK_SOURCE_MANAGER && !row.Granted {
				row.Blockers = blockers[request{n.Node, row.Ticket}]
			}
		}
	}
}

// joinIndexWorkers lets an index worker stand for its client's session, as a reservation does, while that session waits for it.
func joinIndexWorkers(nodes []*mtmpb.NodeLocks) {
	awaited := map[mtm.LockOwner]bool{}
	for _, n := range nodes {
		for _, pid := range n.AwaitsIndex {
			awaited[mtm.LockOwner{Node: mtm.NodeID(n.Node), PID: pid}] = true
		}
	}
	for _, n := range nodes {
		if n.Reserved == nil {
			n.Reserved = map[uint32]*mtmpb.LockProcess{}
		}
		for pid, owner := range n.IndexWorkers {
			if awaited[ownerOf(owner)] {
				n.Reserved[pid] = owner
			}
		}
	}
}

// peers keeps a connection to each node that has answered.
type peers struct {
	dial  admin.Dialer
	mu    sync.Mutex
	conns [mtm.MaxNodes + 1]*admin.Conn // that are not in use
}

func (p *peers) list(ctx context.Context, id mtm.NodeID, database mtm.DatabaseID, req *mtmpb.ListLocksRequest) (_ *mtmpb.NodeLocks, err error) {
	conn := p.swap(id, nil)
	if conn == nil {
		if conn, err = p.dial(id); err != nil {
			return nil, err
		}
	}
	locks, err := admin.In(conn, database).LockWatch().ListLocks(ctx, req)
	if err == nil { // after a failure the node may have another address, and gRPC would pause ever longer
		conn = p.swap(id, conn)
	}
	if conn != nil {
		_ = conn.Close()
	}
	if err != nil {
		return nil, errors.New(status.Convert(err).Message())
	}
	return locks, nil
}

func (p *peers) swap(id mtm.NodeID, conn *admin.Conn) *admin.Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	conn, p.conns[id] = p.conns[id], conn
	return conn
}

func (p *peers) close() {
	for id := range mtm.NodeID(len(p.conns)) {
		if conn := p.swap(id, nil); conn != nil {
			_ = conn.Close()
		}
	}
}
