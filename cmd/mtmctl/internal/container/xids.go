package container

import (
	"context"
	"fmt"

	"mtm/internal/operator/admin"
	"mtm/internal/xidskip"
)

// behindError ends the servers of an empty node, which must skip to that transaction ID before it gets its copy.
type behindError struct{ target uint64 }

func (e behindError) Error() string {
	return fmt.Sprintf("its transaction IDs are far behind the cluster's %d", e.target)
}

// checkXIDs gives a behindError if fresh waits for a copy, and is far behind a node that is online. Both fresh and the node that would
// admit it ask.
func checkXIDs(ctx context.Context, fresh admin.Node, others []admin.Node) error {
	var target uint64
	for _, other := range others {
		if says, err := statusOf(ctx, other); err == nil && len(says.Online) > 0 {
			target = max(target, admin.NextXID(ctx, other))
		}
	}
	if target <= xidskip.Far || !xidskip.IsFar(admin.NextXID(ctx, fresh), target) {
		return nil
	}
	if state, err := inspect(ctx, fresh); err != nil || state.Phase != admin.CopyWaiting || !state.Blank {
		return err
	}
	return behindError{target}
}
