package membership

import (
	"mtm"
	"mtm/cmd/internal/admin"
)

// Dial prepares to call another node of the running cluster as this one.
func (mgr *Manager) Dial(id mtm.NodeID) (*admin.Conn, error) {
	r, err := mgr.Roster()
	if err != nil {
		return nil, err
	}
	return mgr.DialNode(r.Cluster(), id)
}

// Adding are the nodes that add-node has introduced, whether or not they have become members since.
func (mgr *Manager) Adding() (nodes mtm.NodeSet) {
	if r := mgr.roster.Load(); r != nil {
		cluster := r.Cluster()
		for _, n := range cluster.Nodes {
			if cluster.Awaits(n.ID) {
				nodes = nodes.With(n.ID)
			}
		}
	}
	return nodes
}
