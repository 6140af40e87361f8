package membership

// This file lets a node of release 0.7.0 be the donor of a node of this release, and the other way round.

import (
	"context"
	"errors"
	"fmt"

	"mtm/admin"
)

// previousFlags are what a new node can keep of a copy. A donor of release 0.7.0 refuses one that does not set them.
type previousFlags struct {
	Settings  bool `json:"settings"`
	Databases bool `json:"databases"`
	AllTables bool `json:"all_tables"`
}

var allPreviousFlags = previousFlags{Settings: true, Databases: true, AllTables: true}

// admitPrevious decides on a new node that takes no deals. A refusal here keeps one older than 0.7.0 from storing an incomplete copy.
func (mgr *Manager) admitPrevious(req CopyRequest) error {
	switch {
	case !req.AllTables: // the last of the flags to be introduced
		return fmt.Errorf("node %d could not keep all of the copy: %w", req.NodeID, admin.ErrTooOld)
	case mgr.cfg.Deals != nil && mgr.cfg.Deals():
		return fmt.Errorf("node %d would repeat the first values of sequences: %w", req.NodeID, admin.ErrTooOld)
	}
	return nil
}

// admitDonor refuses a donor older than 0.7.0, whose copy would be incomplete. Only such a donor lacks the call that is tried. Any other
// refuses it to a node.
func admitDonor(ctx context.Context, donor *admin.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, joinCallWait)
	defer cancel()
	_, err := admin.ReadDefinitions(ctx, donor, nil)
	if errors.Is(err, admin.ErrTooOld) || errors.Is(err, admin.ErrNotReachable) {
		return err
	}
	return nil
}
