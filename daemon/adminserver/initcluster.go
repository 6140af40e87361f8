package adminserver

import (
	"context"
	"fmt"
	"slices"

	ctl "mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/daemon/store"
	"mtm/internal/mtm"
)

// This file is mtm.init_cluster(): mtmctl init-cluster, by this node. It implements api.Founder.

// Clusterless reports whether this node does not run as a member.
func (svc *Service) Clusterless() bool { return svc.cfg.Core.Status() == nil }

// InitCluster creates a cluster of this node, at the address self, and of peers.
func (svc *Service) InitCluster(ctx context.Context, self string, peers []string) *mtm.Error {
	nodes, failure := foundingNodes(svc.cfg.NodeID, self, peers)
	if failure != nil {
		return failure
	}
	var conns []*ctl.Conn
	defer func() {
		for _, conn := range conns {
			_ = conn.Close()
		}
	}()
	for i, n := range nodes {
		conn, err := ctl.Dial(svc.cfg.Members.PeerAddress(store.Node{ID: mtm.NodeID(n.ID), Peer: n.Peer}), n.ID, svc.cfg.Certs)
		if err != nil {
			return &mtm.Error{Code: "55000", Msg: err.Error(), Err: err}
		}
		conns, nodes[i].Admin = append(conns, conn), conn
	}
	checks, err := lifecycle.PrecheckAll(ctx, svc.cfg.Cluster, nodes)
	if err == nil {
		err = lifecycle.Init(ctx, svc.cfg.Cluster, nodes)
	}
	problem := "could not create the cluster: "
	if err == nil {
		problem = "could not replicate all databases: "
		err = lifecycle.CompleteInit(ctx, nodes, func(string) {})
	}
	if err == nil {
		return nil
	}
	failure = &mtm.Error{Code: "55000", Msg: problem + err.Error(), Detail: failedChecks(checks), Err: err}
	if ctx.Err() != nil {
		failure.Code = mtm.CodeQueryCanceled
	}
	return failure
}

// foundingNodes reads the arguments. A peer without an ID gets the lowest one that is free.
func foundingNodes(id mtm.NodeID, self string, peers []string) ([]ctl.Node, *mtm.Error) {
	invalid := func(format string, args ...any) *mtm.Error {
		return &mtm.Error{
			Code: "22023", Msg: fmt.Sprintf(format, args...),
			Hint: "Give each node as id=host:port, with the address of its mtmd (peer_advertise), such as '2=db2:7433'.",
		}
	}
	if len(peers) >= mtm.MaxNodes {
		return nil, invalid("a cluster has at most %d nodes", mtm.MaxNodes)
	}
	var nodes []ctl.Node
	for i, text := range append([]string{self}, peers...) {
		n, err := ctl.ParseNode(text, false)
		if i == 0 && n.ID == 0 {
			n.ID = int(id)
		}
		switch {
		case err != nil: // not the text: a connection string may hold a password
			return nil, invalid("address %d of the call: %v", i+1, err)
		case i == 0 && n.ID != int(id):
			return nil, invalid("my_conninfo names node %d, but this is node %d", n.ID, id)
		case slices.ContainsFunc(nodes, func(o ctl.Node) bool { return o.Peer == n.Peer || n.ID != 0 && o.ID == n.ID }):
			return nil, invalid("node %.100q: this node or address was given before", text)
		}
		nodes = append(nodes, n)
	}
	for i := range nodes {
		for free := 1; nodes[i].ID == 0; free++ {
			if !slices.ContainsFunc(nodes, func(o ctl.Node) bool { return o.ID == free }) {
				nodes[i].ID = free
			}
		}
	}
	slices.SortFunc(nodes, func(a, b ctl.Node) int { return a.ID - b.ID }) // calls on two nodes at once meet at the same node first
	return nodes, nil
}
