package devcluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"

	"mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/admin/movein"
	"mtm/internal/network/cert"
)

func (c *Cluster) certDir() string { return filepath.Join(c.dir, "certs") }

// makeCerts makes an authority for this cluster, a certificate for each node, and one for mtmctl.
func (c *Cluster) makeCerts() error {
	err := cert.InitCA(c.certDir(), c.st.Name)
	for _, n := range c.st.Nodes {
		if err == nil {
			err = cert.Issue(c.certDir(), cert.NodeName(n.ID), "127.0.0.1", "localhost")
		}
	}
	if err == nil && c.st.Referee != nil {
		err = cert.Issue(c.certDir(), string(Referee), "127.0.0.1", "localhost")
	}
	if err == nil {
		err = cert.Issue(c.certDir(), cert.AdminName)
	}
	return err
}

// AdminNodes prepares to call every node as the operator, straight and not through the fault proxy. The returned
// function ends the connections.
func (c *Cluster) AdminNodes() (nodes []admin.Node, done func(), err error) {
	var conns []*admin.Conn
	done = func() {
		for _, conn := range conns {
			conn.Close()
		}
	}
	for _, n := range c.st.Nodes {
		conn, err := admin.Dial(addr(n.PeerPort), n.ID, cert.In(c.certDir(), cert.AdminName))
		if err != nil {
			done()
			return nil, nil, err
		}
		conns = append(conns, conn)
		nodes = append(nodes, admin.Node{ID: n.ID, Peer: addr(n.PeerPort), Conninfo: c.url(n), Admin: conn})
	}
	return nodes, done, nil
}

// Name is the cluster's name.
func (c *Cluster) Name() string { return c.st.Name }

// Init makes one cluster of the nodes: what "mtmctl init-cluster" does.
func (c *Cluster) Init(ctx context.Context) error {
	nodes, done, err := c.AdminNodes()
	if err != nil {
		return err
	}
	defer done()
	return c.initOf(ctx, nodes)
}

func (c *Cluster) initOf(ctx context.Context, nodes []admin.Node) error {
	if err := c.waitAdmin(ctx); err != nil {
		return err
	}
	if all, err := lifecycle.Precheck(ctx, c.st.Name, nodes); forbids(all, err) {
		return fmt.Errorf("%w:\n%s", err, lifecycle.Failed(all))
	}
	if err := lifecycle.InitRouted(ctx, c.st.Name, nodes, c.st.Route); err != nil {
		for _, n := range c.st.Nodes {
			err = errors.Join(err, fmt.Errorf("--- %s:\n%s", n.MtmdLog, tail(n.MtmdLog, 15)))
		}
		return err
	}
	if !c.st.AllDatabases {
		return nil
	}
	plan := []lifecycle.LocalDatabase{{Name: "postgres", From: nodes[0]}} // the only other that a new server has
	return lifecycle.ReplicateAll(ctx, nodes[0], plan, func(string) {})
}

// forbids reports whether the result of a precheck keeps a dev cluster from going on. That may do without rules for its gateways, which listen
// on loopback, whatever Options.HBA says.
func forbids(all []admin.NodeChecks, err error) bool {
	if !errors.Is(err, admin.ErrPrecheck) {
		return err != nil
	}
	return slices.ContainsFunc(all, func(n admin.NodeChecks) bool {
		return n.Err != "" || slices.ContainsFunc(n.Checks, func(c admin.Check) bool { return c.Fatal() && c.Name != movein.CheckRules })
	})
}

// waitAdmin waits until every mtmd listens where it serves mtmctl, which is a moment after it answers /status.
func (c *Cluster) waitAdmin(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, mtmdStartWait, fmt.Errorf("after %v", mtmdStartWait))
	defer cancel()
	return c.forEach(func(n *node) error { return n.waitAdmin(ctx) })
}

func (n *node) waitAdmin(ctx context.Context) error {
	err := poll(ctx, fmt.Sprintf("peer_listen of node %d", n.ID), func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr(n.PeerPort))
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return n.explain(err)
}
