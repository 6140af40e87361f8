package membership

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
)

// This file keeps the list of nodes: who they are and where they are reached. It is no matter of votes (generations say who
// counts), so every change is taken over at once, saved, and told to the other nodes; who was away asks when he is back.

// Roster is the list of nodes of a daemon that serves.
type Roster struct {
	mgr    *Manager
	peers  Peers
	status func() *coordinator.Status // nil: not known yet
	now    atomic.Pointer[store.Cluster]
	mu     sync.Mutex      // of changes
	ask    chan mtm.NodeID // who came up; 0: the list was changed
}

// Peers are the links to other nodes (dmq.Queue).
type Peers interface {
	AddPeer(id mtm.NodeID, addr string) error
	RemovePeer(id mtm.NodeID)
	Invite(ctx context.Context, id mtm.NodeID)
}

const (
	rosterRetry = time.Second
	rosterWait  = 3 * time.Second // for the answer of one node
)

func newRoster(mgr *Manager, c *store.Cluster, p Peers, status func() *coordinator.Status) *Roster {
	r := &Roster{mgr: mgr, peers: p, status: status, ask: make(chan mtm.NodeID, 4*mtm.MaxNodes)}
	r.now.Store(c)
	return r
}

// Cluster is the current list. It is never changed, only replaced.
func (r *Roster) Cluster() *store.Cluster { return r.now.Load() }

// RosterMessage is what nodes tell one another: each list in exchange for the other.
type RosterMessage struct {
	Nodes []store.Node `json:"nodes"`
}

// merge takes over what is newer in nodes; it is durable, and the links are as they should be, when merge returns.
func (r *Roster) merge(nodes []store.Node) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	old := r.now.Load()
	fresh := *old
	fresh.Nodes = slices.Clone(old.Nodes)
	var moved []store.Node
	for _, n := range nodes {
		if err := n.Check(); err != nil {
			return err
		}
		at := slices.IndexFunc(fresh.Nodes, func(o store.Node) bool { return o.ID == n.ID })
		if at < 0 {
			at, fresh.Nodes = len(fresh.Nodes), append(fresh.Nodes, n)
		}
		if fresh.Nodes[at] = fresh.Nodes[at].Merge(n); at >= len(old.Nodes) || fresh.Nodes[at].Peer != old.Nodes[at].Peer {
			moved = append(moved, fresh.Nodes[at])
		}
	}
	if slices.Equal(fresh.Nodes, old.Nodes) {
		return nil
	}
	if err := r.mgr.cfg.Store.SaveCluster(&fresh); err != nil {
		return err
	}
	r.now.Store(&fresh)
	for _, n := range moved {
		if err := r.link(n); err != nil {
			return err
		}
	}
	r.Wake(0)
	return nil
}

// link makes the link to n what it should be.
func (r *Roster) link(n store.Node) error {
	switch {
	case n.ID == r.mgr.cfg.NodeID:
		return nil
	case n.Gone():
		r.peers.RemovePeer(n.ID)
		return nil
	}
	r.mgr.cfg.Log.Info("peer address is set", logkey.Node, n.ID, "peer", r.mgr.PeerAddress(n))
	return r.peers.AddPeer(n.ID, r.mgr.PeerAddress(n))
}

// relink follows changed settings.
func (r *Roster) relink() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.now.Load().Nodes {
		if err := r.link(n); err != nil {
			r.mgr.cfg.Log.Error("setting peers", logkey.Node, n.ID, logkey.Error, err)
		}
	}
}

// introduce lets a node in that is to be added, or moves one that is. A configured node keeps its address.
func (r *Roster) introduce(n store.Node) error {
	s := r.status()
	switch {
	case s == nil:
		return fmt.Errorf("node %d is not ready yet", r.mgr.cfg.NodeID)
	case s.Generation.Configured.Has(n.ID):
		return fmt.Errorf("there is a node %d already: the cluster has nodes %v", n.ID, s.Generation.Configured)
	}
	n.Since, n.Asked = max(s.Generation.Num, 1), s.Generation.Num
	for _, o := range r.now.Load().Nodes {
		switch {
		case o.ID == n.ID && o.Peer == n.Peer && o.Conninfo == n.Conninfo && o.Pending():
			return nil
		case o.ID == n.ID:
			n.Since = max(n.Since, o.Since+1)
		case !o.Gone() && o.Peer == n.Peer && s.Generation.Configured.Has(o.ID):
			return fmt.Errorf("%s is the address of node %d", n.Peer, o.ID)
		}
	}
	return r.merge([]store.Node{n})
}

// noteJoined marks the pending nodes that gen has configured: once dropped, they would look as if they were being added again. A generation
// from before the introduction says nothing.
func (r *Roster) noteJoined(gen mtm.Generation) error {
	var joined []store.Node
	for _, n := range r.now.Load().Nodes {
		if n.Pending() && gen.Configured.Has(n.ID) && gen.Num > cmp.Or(n.Asked, n.Since) {
			n.Joined = true
			joined = append(joined, n)
		}
	}
	return r.merge(joined)
}

// forget undoes introduce.
func (r *Roster) forget(id mtm.NodeID) error {
	if s := r.status(); s == nil || s.Generation.Configured.Has(id) {
		return fmt.Errorf("node %d is part of the cluster", id)
	}
	for _, o := range r.now.Load().Nodes {
		if o.ID == id && !o.Gone() {
			return r.merge([]store.Node{{ID: id, Since: o.Since + 1}})
		}
	}
	return nil
}

// Wake has Run exchange lists; it never blocks.
func (r *Roster) Wake(id mtm.NodeID) {
	select {
	case r.ask <- id:
	default: // there is more to be done than fits: Run asks everybody
	}
}

// Run exchanges lists with who comes up, and with everybody after a change, until ctx ends.
func (r *Roster) Run(ctx context.Context) error {
	var due mtm.NodeSet
	again := time.NewTicker(rosterRetry)
	defer again.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case id := <-r.ask:
			if due = due.With(id); id == 0 {
				due = r.Others()
			}
		case <-again.C:
			again.Reset(retry.Until(rosterRetry))
			s := r.status()
			if s == nil {
				break
			}
			if !r.now.Load().Members().Contains(s.Generation.Configured) {
				due = r.Others()
			}
			if err := r.noteJoined(s.Generation); err != nil {
				r.mgr.cfg.Log.Debug("could not save the list of nodes", logkey.Error, err)
			}
		}
		due = due.Intersect(r.Others())
		for _, id := range due.IDs() {
			if err := r.exchange(ctx, id); err != nil {
				r.mgr.cfg.Log.Debug("could not exchange the list of nodes", logkey.Node, id, logkey.Error, err)
				continue
			}
			due = due.Without(id)
		}
	}
}

// Others are the nodes in reach.
func (r *Roster) Others() mtm.NodeSet {
	s := r.status()
	if s == nil {
		return 0
	}
	return s.Connected.Intersect(r.now.Load().Members()).Without(r.mgr.cfg.NodeID)
}

func (r *Roster) exchange(ctx context.Context, id mtm.NodeID) error {
	state := r.now.Load()
	dial := admin.Dialer(func(id mtm.NodeID) (*admin.Conn, error) { return r.mgr.DialNode(state, id) })
	var answer RosterMessage
	err := dial.Call(ctx, id, rosterWait, func(ctx context.Context, conn *admin.Conn) error {
		return conn.Call(ctx, "roster", RosterMessage{state.Nodes}, &answer)
	})
	if err != nil {
		return err
	}
	return r.merge(answer.Nodes)
}

// DialNode prepares to call another node as this one.
func (mgr *Manager) DialNode(c *store.Cluster, id mtm.NodeID) (*admin.Conn, error) {
	for _, n := range c.Nodes {
		if n.ID == id && !n.Gone() {
			return admin.Dial(mgr.PeerAddress(n), int(id), mgr.cfg.Certs)
		}
	}
	return nil, fmt.Errorf("node %d is not known here", id)
}

// Roster is the list of a daemon that serves.
func (mgr *Manager) Roster() (*Roster, error) {
	if r := mgr.roster.Load(); r != nil {
		return r, nil
	}
	return nil, fmt.Errorf("node %d is not part of a running cluster", mgr.cfg.NodeID)
}

// Introduce lets a node in that is to be added, or takes that back.
func (mgr *Manager) Introduce(in bool, n store.Node) error {
	r, err := mgr.Roster()
	switch {
	case err != nil:
		return err
	case in:
		return r.introduce(n)
	}
	return r.forget(n.ID)
}

// ExchangeRoster answers another node's exchange.
func (mgr *Manager) ExchangeRoster(m RosterMessage) (RosterMessage, error) {
	r, err := mgr.Roster()
	if err != nil {
		return RosterMessage{}, err
	}
	if err := r.merge(m.Nodes); err != nil {
		return RosterMessage{}, err
	}
	return RosterMessage{r.now.Load().Nodes}, nil
}
