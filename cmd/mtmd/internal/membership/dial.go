package membership

import (
	"mtm"
	"mtm/cmd/mtmctl/admin"
)

// Dial prepares to call another node of the running cluster as this one.
func (mgr *Manager) Dial(id mtm.NodeID) (*admin.Conn, error) {
	r, err := mgr.Roster()
	if err != nil {
		return nil, err
	}
	return mgr.DialNode(r.Cluster(), id)
}
