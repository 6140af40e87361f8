package membership

import (
	"mtm/admin"
	"mtm/internal/mtm"
)

// Dial prepares to call another node of the running cluster as this one.
func (mgr *Manager) Dial(id mtm.NodeID) (*admin.Conn, error) {
	r, err := mgr.Roster()
	if err != nil {
		return nil, err
	}
	return mgr.DialNode(r.Cluster(), id)
}

// Adding are the nodes that add-node has introduced. They stay so for a moment after they have become members.
func (mgr *Manager) Adding() (nodes mtm.NodeSet) {
	if r := mgr.roster.Load(); r != nil {
		for _, n := range r.Cluster().Nodes {
			if n.Pending() {
				nodes = nodes.With(n.ID)
			}
		}
	}
	return nodes
}
